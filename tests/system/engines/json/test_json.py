"""Tests JSON documents against Redis's recorded replies and a model of large documents, through every way of persisting or copying them."""
import base64
import json
import random
import shlex
import shutil
import struct
from pathlib import Path

import pytest

from moonlib import offload
from moonlib.cdc import commands_since
from moonlib.psync import assert_equal, catch_up, follow, info
from moonlib.resp import ReplyError
from moonlib.server import ROOT, start_moon, start_oracle
from moonlib.setups import FULL
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal

DEBUG = ["--enable-debug-command", "yes"]
FIXTURES = Path(ROOT, "tests/fixtures")


def text(value):
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, appendonly="yes", args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.call("FLUSHALL")
        yield client


def test_recorded_replies_of_redis(c):
    for line in (FIXTURES / "json-redis/replies.txt").read_text().splitlines():
        command, wanted = line.split("\t")
        if command in ("JSON.MSET k $.x.y 1", "JSON.MSET k $.u {} k $.u.v 1"):
            wanted = "$-1"  # Since Redis 8.10, OK means that every value was stored, so these two commands reply nil.
        if command.endswith(("[::-1]'", "[::0]'")):
            continue  # Redis refuses these slices of RFC 9535.
        got = c.call_raw(*shlex.split(command))
        assert wanted == "any" or ("error" if got[:1] == b"-" else got.decode().replace("\r\n", " ").strip().replace("\n", " ")) == wanted, command


@pytest.mark.parametrize("path, wanted", [
    ("$.a[?!(@ == 1)]", [2, 3.5]), ("$.a[?@ * 2 - 1 == 3]", [2]), ("$.a[?@ nin [1, 2]]", [3.5]), ("$.a[?ceiling(@) == 4]", [3.5]),
    ("$.r[?@.t subsetof ['x']].n", None), ('$.r[?@.t anyof ["y"]].n', [2]), ("$.r[?@.t empty true].n", [1]), ("$.r[?@.t size 2].n", [2]),
    ('$.r[?match(first(@.t), "x")].n', [2]), ('$.r[?@.t == ["x","y"]].n', [2]), ("$.r[?count(@.t.*) == 0].n", [1]),
    ("$.a.length()", [3]), ("length($.s)", [2]), ("($.a[0] + $.a[1]) / 2", [1.5]), ("$.a[0] / 0", []), ("-$.a[0]", [-1]),
    ("$~", ["a", "r", "s"]), ("$.keys().count()", [3]), ("$.a.append(9)", [1, 2, 3.5, 9]), ("$.a.sum()", [6.5]), ("max($.r[*].n)", [2]),
    ("index($.a, -1)", [3.5]), ('concat($.s, "!")', ["né!"]), ("$.a[0] + $.s", []), ("$.a.first(1)", []), ("$~.a", None),
])
def test_expressions_in_paths(c, path, wanted):
    c.call("JSON.SET", "k", "$", text({"a": [1, 2, 3.5], "r": [{"n": 1, "t": []}, {"n": 2, "t": ["x", "y"]}], "s": "né"}))
    if wanted is None:
        assert "position" in refusal(c, "JSON.GET", "k", path)
    else:
        assert json.loads(c.call("JSON.GET", "k", path)) == wanted


def test_numbers_come_back_exactly(c):
    rng = random.Random(1)
    numbers = [struct.unpack("d", rng.randbytes(8))[0] for _ in range(3000)] + [rng.random() * 10 ** rng.randint(-12, 18) for _ in range(30000)]
    words = [repr(n) for n in numbers if n - n == 0] + [f"{rng.getrandbits(rng.randint(1, 64))}e{rng.randint(-30, 25)}" for _ in range(30000)]
    c.call("JSON.SET", "k", "$", f"[{','.join(words)}]")
    assert json.loads(c.call("JSON.GET", "k")) == [float(word) for word in words]
    c.call("JSON.SET", "k", "$", "[[1.1,2,0.1234567891],[1,2]]", "FPHA", "FP32")
    assert c.call("JSON.GET", "k") == b"[[1.1,2.0,0.12345679],[1,2]]"
    assert "out of range" in refusal(c, "JSON.SET", "k", "$", "[1e5]", "FPHA", "FP16")
    for name in "JSON", "STRING":
        assert c.call("JSON.SET", name, "$", "[1]", "FORMAT", name, "NX") == b"OK" and c.call("JSON.GET", name) == b"[1]"
    assert "wrong format" in refusal(c, "JSON.SET", "k", "$", 1, "FORMAT", "x") and "send JSON" in refusal(c, "JSON.SET", "k", "$", 1, "FORMAT", "BSON")
    c.call("JSON.SET", "k", "$", 2 ** 63 - 1)
    assert "overflow" in refusal(c, "JSON.NUMINCRBY", "k", "$", 1)


def test_set_makes_parents_and_sets_times(c):
    assert c.call("JSON.SET", "k", "$.a.b", 1, "MKPATH", "EX", 1000) == c.call("JSON.SET", "k", "$.a.c.d", "[]", "MKPATH") == b"OK"
    assert c.pipeline([("JSON.SET", "k", "$.a.b.c", 1, "MKPATH"), ("JSON.SET", "k", "$.x[0].y", 1, "MKPATH"), ("JSON.SET", "k", "$", 1, "NX", "EX", 5)]) == [None] * 3
    assert c.call("JSON.GET", "k") == b'{"a":{"b":1,"c":{"d":[]}}}' and c.call("TTL", "k") > 900
    assert "invalid expire" in refusal(c, "JSON.SET", "k", "$", 1, "EX", 0)
    assert c.pipeline([("JSON.SET", "k", "$", 1, "PXAT", 1), ("EXISTS", "k")]) == [b"OK", 0]


def test_a_command_changes_all_or_nothing(c):
    c.call("JSON.SET", "k", "$", '{"a":[1,2],"b":[]}')
    assert refusal(c, "JSON.ARRINSERT", "k", "$.*", 1, 0) and refusal(c, "JSON.MSET", "k", "$.a", 1, "other", "$.a", 1)
    assert c.call("JSON.GET", "k") == b'{"a":[1,2],"b":[]}'
    assert c.pipeline([("JSON.DEL", "k", "$.a"), ("EXISTS", "k"), ("JSON.DEL", "k", "$.b"), ("EXISTS", "k")]) == [1, 1, 1, 0]


def test_limits(c):
    c.call("JSON.SET", "k", "$", "[" * 128 + "]" * 128)
    for command in [("JSON.SET", "o", "$", "[" * 129 + "]" * 129), ("JSON.ARRAPPEND", "k", "$..*", "[]"), ("JSON.SET", "k", "$[0]", "[" * 128 + "]" * 128)]:
        assert "recursion limit" in refusal(c, *command)
    assert "too many steps" in refusal(c, "JSON.TYPE", "k", "$" + "..*" * 9 + ".none")
    c.call("JSON.SET", "k", "$", text(["a" * 60 + "b"]))
    assert "too many steps" in refusal(c, "JSON.GET", "k", '$[?@ =~ "^(a|aa)+$"]')
    c.call("JSON.SET", "o", "$", text({"s": "a" * 10 ** 6, "t": "a" * 10 ** 6, "a": [0] * 20_000}))
    assert "too many steps" in refusal(c, "JSON.GET", "o", "$.a[?($.s < $.t)]")
    assert "nesting" in refusal(c, "JSON.GET", "k", "$[?" + "(" * 9000)
    assert all(refusal(c, "JSON.SET", "k", "$", bad) for bad in ("1 2", "01", "nul", b'"\xff"', '"\\ud800"', "[1,]", "", "1e999"))


class Model:
    """Generates commands for random places in one document, and applies them to a Python copy too. Values grow and shrink across the size
    at which they are stored as trees."""

    def __init__(self, seed):
        self.rng, self.root = random.Random(seed), {"kept": 1}

    def name(self):
        return self.rng.choice(("a", "é", 'q"\\', "", "n" * 300)) if self.rng.random() < 0.2 else f"m{self.rng.randrange(600)}"

    def value(self, budget=2000):
        kind, count = self.rng.randrange(8), min(budget, self.rng.choice((0, 2, 5, 40, 700)))
        if kind < 2 and budget > 1:
            return [self.value(budget // count // 2) for _ in range(count)]
        if kind < 4 and budget > 1:
            return {self.name(): self.value(budget // count // 2) for _ in range(count)}
        return self.rng.choice((7, -300, 2.5, True, "x", "é\n" * count, "y" * 70))

    def place(self):
        path, parent, step, value = "$", None, None, self.root
        while isinstance(value, (list, dict)) and value and len(path) < 600 and self.rng.random() < 0.7:
            parent, step = value, self.rng.choice(list(value)) if isinstance(value, dict) else self.rng.randrange(len(value))
            path, value = f"{path}[{text(step).decode()}]", value[step]
        return path, parent, step, value

    def merge(self, target, patch):
        if not isinstance(patch, dict):
            return patch
        target = target if isinstance(target, dict) else {}
        for name, value in patch.items():
            if value is None:
                target.pop(name, None)
            else:
                target[name] = self.merge(target.get(name), value)
        return target

    def change_array(self, path, array):
        at, kind = self.rng.randint(0, len(array)), self.rng.randrange(8)
        if kind < 5 or not array:
            more = [self.value(20) for _ in range(self.rng.choice((1, 3, 600)))]
            at = at if kind < 3 else len(array)
            array[at:at] = more
            return "JSON.ARRINSERT", "k", path, at, *map(text, more)
        if kind < 7:
            array.pop(min(at, len(array) - 1))
            return "JSON.ARRPOP", "k", path, at
        array[:] = array[at // 3:at + 1]
        return "JSON.ARRTRIM", "k", path, at // 3, at

    def change(self):
        path, parent, step, value = self.place()
        if isinstance(value, list) and self.rng.random() < 0.9:
            return self.change_array(path, value)
        if isinstance(value, dict) and (parent is None or self.rng.random() < 0.9):
            patch = {self.name(): self.rng.choice((None, self.value(200))) for _ in range(self.rng.choice((1, 2, 30)))}
            command = "JSON.MERGE", "k", path, text(patch)
            self.merge(value, patch)
            return command
        if isinstance(value, str) and self.rng.random() < 0.5:
            parent[step] += "z" * 500
            return "JSON.STRAPPEND", "k", path, text("z" * 500)
        if step != "kept" and self.rng.random() < 0.3:
            del parent[step]
            return "JSON.DEL", "k", path
        parent[step] = self.value()
        return "JSON.SET", "k", path, text(parent[step])

    def run(self, client, count):
        commands = [self.change() for _ in range(count)]
        path, _, _, value = self.place()
        *replies, part = client.pipeline([*commands, ("JSON.GET", "k", path)])
        assert not [reply for reply in replies if reply is None or isinstance(reply, ReplyError)]
        assert part == text([value])


@pytest.mark.parametrize("seed", range(12 if FULL else 1))
def test_a_large_document_equals_its_model_in_every_copy(tmp_path, seed):
    model = Model(seed)
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node, start_moon(shards=3, args=DEBUG) as second:
        c, replica = node.client(), second.client()
        c.call("JSON.SET", "k", "$", text(model.root), "EX", 100000)
        for turn in range(40 if FULL else 20):
            if turn == 10:
                follow(replica, node.port)
            if turn % 5 == 0:
                c.pipeline([("BGREWRITEAOF",)])
            model.run(c, 25)
            if turn % 8 == 0:
                before, state = text(model.root), model.rng.getstate()
                c.call("TXN", "BEGIN")
                model.run(c, 20)
                assert node.client().call("JSON.GET", "k") == before
                c.call("TXN", "ABORT" if turn % 16 else "COMMIT")
                if turn % 16:
                    model.root = json.loads(before)
                    model.rng.setstate(state)
        c.call("RESTORE", "restored", 0, c.call("DUMP", "k"))
        c.call("COPY", "k", "copied")
        assert c.call("JSON.MGET", "k", "restored", "copied", ".") == [text(model.root)] * 3
        assert_equal(c, replica)
        node.kill()
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path)) as node:
        assert node.client().pipeline([("JSON.GET", "k"), ("PERSIST", "k")]) == [text(model.root), 1]


def test_captured_changes_are_commands_that_make_the_same_document(c):
    model, cursor = Model(77), c.call("CDC.READ", "*", "$")[0]
    c.call("JSON.SET", "k", "$", text(model.root))
    model.run(c, 200)
    c.pipeline([("JSON.SET", "e", "$", '{"a":1}'), ("JSON.MERGE", "e", "$", '{"a":null}')])
    commands = commands_since(c, cursor, [b"JSON.MERGE", b"e", b"$", b'{"a":null}'])
    assert all(command[0].startswith(b"JSON.") for command in commands)
    c.pipeline([("FLUSHALL",), *commands])
    assert c.call("JSON.MGET", "k", "e", ".") == [text(model.root), b"{}"]


def test_a_change_in_a_million_elements_logs_only_its_path(c):
    c.call("JSON.SET", "k", "$", text({"a": list(range(1_000_000)), "o": {f"m{i}": i for i in range(50_000)}}))
    assert c.call("MEMORY", "USAGE", "k") < 7_000_000
    cursor = c.call("CDC.READ", "*", "$")[0]
    c.pipeline([("JSON.NUMINCRBY", "k", "$.a[-500000]", 1), ("JSON.MERGE", "k", "$", '{"o":{"m7":null}}')])
    until(lambda: len(c.call("CDC.READ", "*", cursor)) == 3)
    assert [event[3] for event in c.call("CDC.READ", "*", cursor, "FORMAT", "RESP")[1:]] == [
        [b"JSON.SET", b"k", b"$.a[500000]", b"500001"], [b"JSON.DEL", b"k", b"$.o.m7"]]


def test_history_and_workspaces(node, c):
    c.pipeline([("TEMPORAL.RETAIN", "h", 100000), ("JSON.SET", "h", "$", '{"n":1}')])
    then = c.call("TEMPORAL.SNAPSHOT_AT")
    c.call("JSON.NUMINCRBY", "h", "$.n", 1)
    assert c.call("TEMPORAL.GET", "h", "AS_OF", then) == b'{"n":1}'
    assert c.call("TEMPORAL.HISTORY", "h")[-1][1:] == [b"JSON.SET", b"$.n", b"2"]
    c.call("TEMPORAL.RETAIN", "h", 0)
    inside = Workspace(node).client()
    assert inside.pipeline([("JSON.MSET", "a", "$", 1, "b", "$", 2), ("JSON.MGET", "a", "h", "b", ".")]) == [b"OK", [b"1", None, b"2"]]


def test_documents_are_offloaded():
    with start_moon(shards=2, args=offload.ALL_COLD) as node:
        c = node.client()
        c.call("JSON.SET", "k", "$", text({"a": list(range(5000))}))
        offload.until_cold(c, "k")
        assert c.call("JSON.ARRPOP", "k", "$.a") == [b"4999"]
        offload.until_cold(c, "k")
        assert c.call("JSON.GET", "k") == text({"a": list(range(4999))})


def payload(version, *parts):
    """Builds an RDB payload without a checksum, for a module value of the type ReJSON-RL."""
    module = int.from_bytes(base64.urlsafe_b64decode("ReJSON-RLAAA"), "big") >> 18 << 10 | version
    body = b"".join(b"\x05" + bytes([len(part)]) + part if isinstance(part, bytes) else bytes([2, part]) for part in parts)
    return b"REDIS0012\xfe\x00\x07\x01k\x81" + module.to_bytes(8, "big") + body + b"\x00\xff" + bytes(8)


@pytest.mark.parametrize("dump, wanted", [
    (payload(2, b"[1]", 1, b"i", b"f"), b"[1]"), (payload(3, b'{"a":2.0}'), b'{"a":2.0}'),
    (payload(4, b"\xa3\x61a\xd8\x55\x48" + struct.pack("<2f", 1, 1.1) + b"\x61b\x84\x20\xf9\x3c\x00\xf6\xda\x00\x01\x00\x00\x42\xc0\x3f\x61c\xd8\x4d\x42\xfe\xff"),
     b'{"a":[1.0,1.1],"b":[-1,1.0,null,[1.5]],"c":[-2]}')], ids=["2", "3", "4"])
def test_every_version_of_redis_is_read(tmp_path, dump, wanted):
    (tmp_path / "dump.rdb").write_bytes(dump)
    with start_moon(folder=str(tmp_path)) as node:
        assert node.client().call("JSON.GET", "k") == wanted
        assert b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05" in node.client().call("DUMP", "k")


def test_the_first_format_still_opens(tmp_path):
    shutil.copytree(FIXTURES / "documents-v1", tmp_path / "data")
    with start_moon(folder=str(tmp_path / "data"), appendonly="yes") as node:
        assert node.client().pipeline([("JSON.GET", "doc"), ("ARSCAN", "array", 0, 999), ("ARNEXT", "array")]) == [
            text({"a": [-3, 200, 2.5, 0.12345678901234568, None], "s": "é!", "t": True, "o": {"x": 2 ** 64 - 1, "y": []}}),
            [[0, b"a"], [2, b"c"], [300, b"long-enough"]], 3]


def test_a_redis_without_modules_can_follow():
    with start_moon(shards=2, args=["--repl-send-module-types", "no"]) as node, start_oracle() as oracle:
        c, redis = node.client(), oracle.client()
        c.call("JSON.SET", "k", "$", "[]")
        follow(redis, node.port)
        c.pipeline([("JSON.ARRAPPEND", "k", "$", 1), ("COPY", "k", "o")])
        catch_up(c, redis)
        assert redis.call("DBSIZE") == 1 and info(redis, "stats")["unexpected_error_replies"] == "0"


@pytest.mark.parametrize("command", ["JSON.SET", "JSON.MSET", "JSON.MERGE", "JSON.ARRAPPEND"])
def test_a_value_is_not_multiplied_without_bound(command):
    with start_moon() as node, node.client() as c:
        document = text([[]] * 12000)
        c.call("JSON.SET", "k", "$", document)
        assert b"more than 64 MB" in c.call_raw(command, "k", "$[*]", text({"list": list(range(12000))}))
        assert c.call("JSON.GET", "k") == document
        c.call(command, "k", "$[*]", text("x" * 100))


@pytest.mark.parametrize("name", ["größe", "a\nb\tc\b", "😀", 'quote " and \\ /'])
def test_a_name_that_a_library_has_quoted_finds_its_member(c, name):
    c.call("JSON.SET", "k", "$", json.dumps({name: name, "list": [name]}))
    assert json.loads(c.call("JSON.GET", "k", f"$[{json.dumps(name)}]")) == [name]
    if "\b" not in name:
        assert json.loads(c.call("JSON.GET", "k", f"$.list[?@ == {json.dumps(name)}]")) == [name]


def test_corners_of_paths_and_options(c):
    c.call("JSON.SET", "k", "$", '{"a~1b": "one two", "FORMAT": 1}')
    assert c.call("JSON.GET", "k", "FORMAT", "STRING", "$.a~1b") == b'["one two"]'
    assert c.call("JSON.GET", "k", r'$[?@ =~ "\btwo\b"]') == b'["one two"]'
    assert c.call("JSON.GET", "k", "FORMAT") == b"1"
    assert "RESP2" in refusal(c, "JSON.GET", "k", "FORMAT", "EXPAND", "$")


@pytest.mark.parametrize("pattern", ["|".join(f"word{i:05}" for i in range(815)), "(" * 60 + "w" + ")" * 60], ids=["long", "deep"])
def test_a_pattern_that_cannot_be_evaluated_deletes_nothing(c, pattern):
    c.call("JSON.SET", "k", "$", '["w0001", "other"]')
    assert "regular expression" in refusal(c, "JSON.DEL", "k", f'$[?!(@ =~ "{pattern}")]')
    assert c.call("JSON.GET", "k") == b'["w0001","other"]'


def test_integers_above_the_signed_ones_stay_exact(c):
    c.call("JSON.SET", "k", "$", 2**64 - 3)
    assert c.call("JSON.NUMINCRBY", "k", ".", 2) == b"%d" % (2**64 - 1)
    assert "overflow" in refusal(c, "JSON.NUMINCRBY", "k", ".", 1) and "overflow" in refusal(c, "JSON.NUMMULTBY", "k", ".", 2**63)
    assert c.call("JSON.NUMINCRBY", "k", ".", -2**63) == b"%d" % (2**63 - 1)

"""Tests vector sets, and through them the generic key commands on any engine's key type."""
import ast
import json
import math
import random
import shlex
import shutil
import struct
from pathlib import Path

import pytest
import redis

from moonlib.resp import ReplyError, parse
from moonlib.server import ROOT, start_moon
from moonlib.slots import key_on
from moonlib.together import until, until_at_rest

FIXTURES = Path(ROOT, "tests/fixtures")
DEBUG = ["--enable-debug-command", "yes"]
HERE, NEAR, FAR = key_on(0, 2), key_on(0, 2, "near"), key_on(1, 2)


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(resp=3, timeout=120) as client:
        client.call("FLUSHALL")
        yield client


def vector(seed, dim=40):
    rng = random.Random(seed)
    return [rng.gauss(0, 1) for _ in range(dim)]


def blob(seed, dim=40):
    return struct.pack(f"<{dim}f", *vector(seed, dim))


def fill(c, key, count, *options):
    assert c.pipeline([("VADD", key, "FP32", blob(i), i, "SETATTR", f'{{"n": {i}}}', *options) for i in range(count)]) == [1] * count


def digest(c, key):
    return c.call("DEBUG", "DIGEST-VALUE", key)


def info(c, name):
    return c.call("INFO", "everything").decode().split(f"\n{name}:")[1].split()[0]


def alike(ours, theirs):
    """Returns whether two replies are equal in type and content, apart from float rounding and the case of a command's name."""
    if ours == theirs or ours.kind != theirs.kind or None in (ours.held, theirs.held):
        return ours == theirs
    if ours.is_aggregate:
        return len(ours.held) == len(theirs.held) and all(map(alike, ours.held, theirs.held))
    if ours.is_error:
        return b"number of arguments" in ours.held and ours.held.lower() == theirs.held.lower()
    try:
        return ours.kind != ":" and math.isclose(float(ours.held), float(theirs.held), abs_tol=1e-3)
    except ValueError:
        return False


@pytest.mark.parametrize("resp", [2, 3])
def test_replies_are_those_of_redis(node, resp):
    different = []
    with node.client(resp=resp) as c:
        for line in (FIXTURES / "vset-redis-8.2.3/replies.txt").read_text().splitlines():
            command, _, replies = line.partition(" => ")
            ours, theirs = c.call_node(*shlex.split(command)), parse(ast.literal_eval(replies)[resp - 2])
            if command.startswith("VINFO") and theirs.held:  # Leave out the values that describe the server's own graph.
                ours.held, theirs.held = ([*r.held[:11], *r.held[12:15], r.held[16]] for r in (ours, theirs))
            if not alike(ours, theirs):
                different.append((command, ours, theirs))
    assert different == []


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py(node, c, protocol):
    with redis.Redis(host="127.0.0.1", port=node.port, socket_timeout=60, protocol=protocol, decode_responses=True) as client:
        v = client.vset()
        assert v.vadd("k", [1, 0], "east", attributes={"city": "Zürich 🌙", "open": True})
        assert v.vadd("k", struct.pack("<2f", 0, 2), "north")
        assert (v.vcard("k"), v.vdim("k"), v.vinfo("k")["quant-type"]) == (2, 2, "int8")
        assert v.vsim("k", [1, 0], with_scores=True) == {"east": 1, "north": 0.5}
        assert v.vsim("k", "north", filter=".city == 'Zürich 🌙' and .open == true") == ["east"]
        assert v.vemb("k", "north") == [0, 2]
        assert v.vemb("k", "north", raw=True)["l2"] == 2
        assert v.vlinks("k", "east", with_scores=True) == [{"north": 0.5}]
        assert v.vsetattr("k", "north", {"a": 1}) and v.vgetattr("k", "north") == {"a": 1}
        assert v.vrange("k", "-", "+") == sorted(v.vrandmember("k", 5)) == ["east", "north"]
        assert v.vrem("k", "east") and not v.vrem("k", "east")


def test_ranges_and_samples(c):
    fill(c, "k", 200)
    names = sorted(b"%d" % i for i in range(200))
    assert c.call("VRANGE", "k", "-", "+", -1) == names
    assert c.call("VRANGE", "k", "(10", "[102") == [b"100", b"101", b"102"]
    assert c.call("VRANGE", "k", "[10", "(102", 2) == [b"10", b"100"]
    assert c.call("VRANGE", "k", "[5", "[4") == c.call("VRANGE", "none", "-", "+") == c.call("VRANGE", "k", "-", "+", 0) == []
    for count in (1, 50, 199, 200):
        assert len(set(c.call("VRANDMEMBER", "k", count)) & set(names)) == count


def test_limits(c):
    fill(c, "k", 1)
    assert c.call("VSIM", "k", "ELE", 0, "COUNT", 2**63 - 1, "FILTER", "(" * 30000 + "1" + ")" * 30000) == [b"0"]
    for says, *command in [
        ("finite", "VADD", "new", "FP32", struct.pack("<2f", 1, math.nan), "a"),
        ("finite", "VADD", "new", "VALUES", 1, "1e300", "a"),
        ("65536", "VADD", "new", "FP32", bytes(4 * 65537), "a"),
        ("65536", "VADD", "new", "REDUCE", 2**40, "VALUES", 1, 1, "a"),
        ("65536", "VSIM", "k", "ELE", 0, "FILTER", "1" * 65537),
        ("below", "VRANDMEMBER", "k", -2**63),
        ("start", "VRANGE", "k", "a", "+"),
    ]:
        with pytest.raises(ReplyError, match=says):
            c.call(*command)
    assert c.call("EXISTS", "new") == 0


def test_scores_are_cosines(c):
    fill(c, "k", 100, "NOQUANT")
    q = vector("query")
    scores = {b"%d" % i: (1 + sum(a * b for a, b in zip(q, vector(i))) / math.hypot(*q) / math.hypot(*vector(i))) / 2 for i in range(100)}
    found = c.call("VSIM", "k", "VALUES", 40, *q, "WITHSCORES", "COUNT", 100, "EPSILON", 0.45)
    assert list(found) == sorted((name for name in scores if scores[name] >= 0.55), key=scores.get, reverse=True)
    assert found == pytest.approx({name: scores[name] for name in found}, abs=1e-5)


def recall(c, key, *options):
    hits = 0
    for seed in range(10):
        asked = ("VSIM", key, "FP32", blob(f"query {seed}"), "WITHSCORES", *options)
        found, truth = c.call(*asked), c.call(*asked, "TRUTH")
        assert len(found) == len(truth) == 10
        hits += sum(score >= min(truth.values()) for score in found.values())
    return hits / 100


@pytest.mark.parametrize("quantization", ["Q8", "BIN", "NOQUANT"])
def test_the_index_follows_changes(c, quantization):
    fill(c, "first", 1200, quantization)
    c.call("COPY", "first", "k")
    until(lambda: c.call("VINFO", "k")[b"indexed"] == 1200)
    c.pipeline([("VREM", "k", i) for i in range(0, 600, 2)])
    c.pipeline([("VADD", "k", "FP32", blob(f"moved {i}"), i, quantization) for i in range(300)])
    assert recall(c, "k") >= 0.95
    for every in (3, 50):
        assert recall(c, "k", "FILTER", f".n % {every} == 1") >= 0.95
        found = c.call("VSIM", "k", "ELE", 1, "WITHATTRIBS", "FILTER", f".n % {every} == 1")
        assert [json.loads(text)["n"] % every for text in found.values()] == [1] * 10


def test_links_of_a_graph(c):
    fill(c, "k", 2100, "EF", 20)
    until(lambda: c.call("VINFO", "k")[b"max-level"] > 0)
    c.pipeline([("VREM", "k", i) for i in range(1, 2100, 2)])
    linked = {int(name) for levels in c.pipeline([("VLINKS", "k", i) for i in range(2000, 2100, 2)]) for level in levels for name in level}
    assert {i % 2 for i in linked} == {0}


def test_generic_commands(c):
    fill(c, HERE, 700)
    c.pipeline([("SET", "other", "v"), ("EXPIRE", HERE, 10000)])
    was = digest(c, HERE)
    assert 700 * 40 < c.call("MEMORY", "USAGE", HERE) < 700 * 1000
    cursor, keys = c.call("SCAN", 0, "TYPE", "vectorset")
    while cursor != b"0":
        cursor, more = c.call("SCAN", cursor, "TYPE", "vectorset")
        keys += more
    assert keys == [HERE.encode()]
    for command in [("RENAME", HERE, NEAR), ("RENAME", NEAR, FAR), ("COPY", FAR, HERE), ("DEBUG", "RELOAD")]:
        assert c.call(*command)
    c.call("RESTORE", "other", 10**7, c.call("DUMP", FAR), "REPLACE")
    assert c.call("VSETATTR", FAR, 5, "{}")
    assert digest(c, HERE) == digest(c, "other") == was != digest(c, FAR)
    assert c.call("MOVE", HERE, 1) and c.call("SELECT", 1)
    assert digest(c, HERE) == was and c.call("TTL", HERE) > 0
    until(lambda: info(c, "lazyfree_pending_objects") == "0")
    freed = int(info(c, "lazyfreed_objects"))
    c.call("PEXPIRE", HERE, 1)
    until(lambda: int(info(c, "lazyfreed_objects")) > freed)
    assert c.call("VCARD", HERE) == 0


def sealed(value):
    """Appends the version and the CRC-64 of a DUMP payload."""
    data, crc = value + b"\x08\0", 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x95AC9329AC4BC9B5 * (crc & 1)
    return data + struct.pack("<Q", crc)


def test_restore_refuses_a_set_that_is_empty_or_cut_short(c):
    c.call("VADD", "k", "VALUES", 2, 1, 2, "a")
    payload = c.call("DUMP", "k")
    head, effect = payload[:11], payload[12:-11]
    *cut, whole = c.pipeline([("RESTORE", "new", 0, sealed(head + bytes([n]) + effect[:n] + b"\0")) for n in range(len(effect) + 1)])
    assert all("Bad data format" in str(reply) for reply in cut) and whole == b"OK"


def test_transactions_scripts_and_events(node, c):
    c.call("CONFIG", "SET", "notify-keyspace-events", "Kdg")
    with node.client() as listener:
        listener.call("SUBSCRIBE", f"__keyspace@0__:{HERE}")
        c.call("WATCH", HERE)
        assert c.call("EVAL", "return redis.call('VADD', KEYS[1], 'VALUES', 1, 1, 'a')", 1, HERE) == 1
        commands = [("MULTI",), ("VADD", FAR, "VALUES", 1, 1, "b"), ("VSIM", FAR, "ELE", "b"), ("VREM", HERE, "a"), ("EXEC",)]
        assert c.pipeline(commands)[-1] is None
        assert c.pipeline(commands)[-1] == [True, [b"b"], True]
        assert [parse(listener.read_raw()).held[2].held for _ in range(3)] == [b"vadd", b"vrem", b"del"]


def test_sets_are_evicted():
    with start_moon() as node, node.client() as c:
        wide, limit = blob(0, 8000), int(info(c, "used_memory")) + 10_000_000
        c.pipeline([("VADD", f"k{i % 50}", "FP32", wide, i, "NOQUANT") for i in range(500)])
        c.call("CONFIG", "SET", "maxmemory", limit)
        until(lambda: isinstance(c.pipeline([("VADD", "k0", "FP32", wide, 0, "NOQUANT")])[0], ReplyError))
        assert c.call("VREM", "k0", 0) == 1
        c.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        until(lambda: c.call("DBSIZE") < 40)


def changes(seed, count):
    rng = random.Random(seed)
    for i in range(count):
        key, name = rng.choice([(HERE, rng.randrange(1500))] * 4 + [(FAR, rng.randrange(2))])
        yield rng.choice([("VADD", key, "FP32", blob(f"{seed} {i}"), name), ("VREM", key, name), ("VSETATTR", key, name, f'{{"n": {i}}}')])


def state(c):
    return [(digest(c, key), c.call("VCARD", key), c.call("PEXPIRETIME", key)) for key in (HERE, NEAR, FAR)]


def test_kill_loses_nothing(tmp_path):
    """The node recovers from the WAL alone, and then from a checkpoint written during changes, each time with another number of shards."""
    was = None
    for turn, shards in enumerate([2, 3, 1]):
        with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes", args=DEBUG) as node, node.client(timeout=120) as c:
            if was is None:
                fill(c, HERE, 1500)
                c.pipeline([("EXPIRE", HERE, 10000), ("COPY", HERE, NEAR)])
            else:
                assert state(c) == was
                assert c.call("VSIM", NEAR, "FP32", blob(7), "COUNT", 1) == [b"7"]
                c.call("BGREWRITEAOF")
            assert set(c.pipeline(list(changes(turn, 500)))) == {0, 1}
            until(lambda c=c: info(c, "aof_rewrite_in_progress") == "0")
            assert info(c, "aof_last_bgrewrite_status") == "ok"
            was = state(c)
            node.kill()


def test_a_replica_has_the_same_sets():
    with start_moon(shards=2, args=DEBUG) as primary, start_moon(args=DEBUG) as replica:
        with primary.client(timeout=120) as c, replica.client(timeout=120) as r:
            fill(c, HERE, 600)
            r.call("REPLICAOF", "127.0.0.1", primary.port)
            until(lambda: info(r, "master_link_status") == "up")
            c.pipeline([*changes(0, 200), ("COPY", HERE, NEAR)])
            until(lambda: state(r) == state(c))


def test_a_dump_is_read_back(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path), args=DEBUG) as node, node.client(timeout=120) as c:
        fill(c, HERE, 1000)
        fill(c, FAR, 2, "BIN")
        c.call("EXPIRE", HERE, 10000)
        c.call("SAVE")
        was = state(c)
        node.kill()
    with start_moon(shards=3, folder=str(tmp_path), args=DEBUG) as node, node.client(resp=3) as c:
        assert state(c) == was
        until(lambda: c.call("VINFO", HERE)[b"indexed"] == 1000)


def links_of(c, key, elements):
    return [{*levels[-1]} for levels in c.pipeline([("VLINKS", key, n) for n in elements])]


@pytest.mark.parametrize("way", ["dump", "checkpoint", "sync"])
def test_links_come_back(tmp_path, way):
    """Most elements were added twice, so a rebuilt graph would have different links. A link to a removed element is replaced."""
    def share_of_same(copy, count):
        return sum(a >= b for a, b in zip(links_of(copy, HERE, sample[:count]), was[:count], strict=True)) / count

    def same_links(copy):
        """Until the graph is back, each VLINKS scans the set and holds up the load. So a few come first."""
        return share_of_same(copy, 20) > 0.6 and share_of_same(copy, len(sample)) > 0.9
    sample, appendonly = range(2, 2400), "yes" if way == "checkpoint" else "no"
    with start_moon(shards=2, folder=str(tmp_path), appendonly=appendonly) as node, node.client() as c:
        for numbers in range(2400), random.Random(1).sample(range(2400), 1800):
            # Repairs between the replacements would leave a thin graph, in which a load mends many links.
            c.pipeline([("MULTI",), *[("VADD", HERE, "FP32", blob(n + len(numbers), 8), n, "M", 4, "EF", 10) for n in numbers], ("EXEC",)])
            until_at_rest(node.pid)
        was = links_of(c, HERE, sample)
        if way == "sync":
            with start_moon() as other, other.client() as replica:
                replica.call("REPLICAOF", "127.0.0.1", node.port)
                until(lambda: info(replica, "master_link_status") == "up" and same_links(replica))
            return
        c.call("SAVE" if way == "dump" else "BGREWRITEAOF")
        until(lambda: info(c, "aof_rewrite_in_progress") == "0" == info(c, "aof_rewrite_scheduled"))
        c.call("VREM", HERE, 1)
    with start_moon(shards=3, folder=str(tmp_path), appendonly=appendonly) as node, node.client() as c:
        until(lambda: same_links(c))


def test_links_of_version_2_still_open(tmp_path):
    shutil.copy(FIXTURES / "vset-links-v2/dump.rdb", tmp_path)
    with start_moon(folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("VCARD", "set") == 2100
        until(lambda: links_of(c, "set", [0]) == [set((FIXTURES / "vset-links-v2/links-of-0").read_bytes().split())])


@pytest.mark.parametrize("form, appendonly", [("logged", "yes"), ("dumped", "no")])
def test_the_first_format_still_opens(tmp_path, form, appendonly):
    shutil.copytree(FIXTURES / "engine-values-v1" / form, tmp_path / "data")
    with start_moon(folder=str(tmp_path / "data"), appendonly=appendonly) as node, node.client(resp=3) as c:
        assert c.call("VSIM", "int8", "VALUES", 2, 0, 1, "WITHSCORES", "WITHATTRIBS") == {b"a": [1, b'{"n":1}']}
        assert c.call("VEMB", "bin", "a") == [1, -1]
        assert c.call("VEMB", "reduced", "a") == pytest.approx([5, -1])


VALUES = [0, 1, -1, 2.5, 7, 16777216, 16777217, 1e300, -1e-300, "", "0", "7", "a", "ab", "é", None, True, [], [7, "a"], ["7", 0, 0],
          list(range(70)), {"a": 1}]
FIELDS = ["a", "b", "n" * 70]


def some_attributes(rng):
    """Returns random attributes. The last of the 40 rare fields do not fit in the attribute index."""
    return json.dumps({name: rng.choice(VALUES) for name in [*FIELDS, f"rare{rng.randrange(40)}"] if rng.random() < 0.8})


def some_filter(rng, depth=2):
    if depth > 0 and rng.random() < 0.6:
        return f"({some_filter(rng, depth - 1)} {rng.choice(['and', 'or'])} {some_filter(rng, depth - 1)})"
    field, literal = "." + rng.choice(FIELDS * 3 + ["a"] * 5 + [f"rare{rng.randrange(41)}"]), json.dumps(rng.choice(VALUES[:-1]))
    op = rng.choice(["==", "==", "!=", "<", "<=", ">", ">=", "in", "in"])
    return rng.choice([f"{field} {op} {literal}", f"{literal} {op} {field}"] * 3 + [field, f"!{field}", f"{field} + 1 {op} {literal}"])


@pytest.mark.heavy
def test_the_index_of_attributes_loses_no_element(c):
    """Sets of up to 256 elements have no attribute index, so two such sets show what the large one must find."""
    rng = random.Random(5)
    for changes in range(400), rng.sample(range(400), 200), rng.sample(range(400), 200):
        for n in changes:
            add = ("VADD", "FP32", blob(n, 4), n, "SETATTR", some_attributes(rng))
            verb, *words = add if len(changes) == 400 else rng.choice([add, ("VREM", n), ("VSETATTR", n, rng.choice(["", add[-1]]))])
            c.pipeline([(verb, key, *words) for key in ("all", f"half{n % 2}")])
        for text in [some_filter(rng) for _ in range(400)]:
            found, *halves = c.pipeline([("VSIM", key, "FP32", blob(0, 4), "COUNT", 400, "FILTER", text) for key in ("all", "half0", "half1")])
            assert sorted(found) == sorted(halves[0] + halves[1]), text


def test_a_narrow_filter_needs_no_effort(c):
    c.pipeline([("VADD", "k", "FP32", blob(i, 8), i, "SETATTR", f'{{"n": {i}}}', "M", 4, "EF", 20) for i in range(4000)])
    until(lambda: c.call("VINFO", "k")[b"indexed"] == 4000)
    assert sorted(c.call("VSIM", "k", "ELE", 0, "FILTER", ".n > 3996 or .n in [5, 6]", "FILTER-EF", 1)) == [b"3997", b"3998", b"3999", b"5", b"6"]
    wide = ("FILTER", ".n >= 1000 and .n < 2500 and .n % 500 == 499")
    assert c.call("VSIM", "k", "ELE", 0, "COUNT", 3, *wide) == c.call("VSIM", "k", "ELE", 0, "TRUTH", *wide) != []


def test_the_index_of_attributes_counts_as_the_sets_memory(c):
    """Both attribute texts are equally long, but the second is not JSON, so it has no index entries."""
    c.pipeline([("VADD", "k", "FP32", blob(i, 4), i, "SETATTR", '{"a": 1, "b": 2, "c": 3}') for i in range(1000)])
    until(lambda: c.call("VINFO", "k")[b"indexed"] == 1000)
    c.call("VSETATTR", "k", 0, "")  # A write makes the node measure the set's memory again.
    with_entries = c.call("MEMORY", "USAGE", "k")
    c.pipeline([("VSETATTR", "k", i, '["a": 1, "b": 2, "c": 3]') for i in range(1, 1000)])
    assert with_entries - c.call("MEMORY", "USAGE", "k") >= 3 * 999 * 16

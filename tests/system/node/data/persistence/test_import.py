"""Data of redis-server or Valkey in a new node's directory is imported at the first start, and only once."""
import functools
import json
import os
import random
import shutil
import string

import pytest

from moonlib.contents import contents
from moonlib.resp import encode
from moonlib.server import ROOT, Server, StartFailed, free_port, moon_binary, start_moon, start_oracle
from moonlib.setups import FULL, IOS, crossing, seconds, usually
from moonlib.together import let_pass, until

SAMPLES = os.environ.get("MOON_SAMPLES") or os.path.join(ROOT, "..", "shared", "samples", "rdb")
LATE_MS = 4102444800000
LIBRARY = "#!lua name=lib\nredis.register_function('double', function(keys, args) return 2 * args[1] end)"


def expected():
    path = os.path.join(SAMPLES, "expected.json")
    if not os.path.exists(path):
        return {}
    with open(path, encoding="utf-8") as f:
        return json.load(f)


def with_floats(keys):
    """JSON has no infinities."""
    for key in keys.values():
        if isinstance(key, dict) and key["type"] == "zset":
            key["value"] = [[member, float(score)] for member, score in key["value"]]
    return keys


@pytest.mark.parametrize("name, sample", expected().items())
def test_samples_of_all_versions(name, sample, tmp_path):
    source = os.path.join(SAMPLES, name)
    if os.path.isdir(source):
        shutil.copytree(source, tmp_path, dirs_exist_ok=True, copy_function=shutil.copy)
    else:
        shutil.copy(source, tmp_path / "dump.rdb")
    # The second start reads the node's own WAL, which does not depend on the sample's version. The usual run does it only for these
    # samples, which cover all types.
    for _ in range(2 if FULL or name.startswith(("aof-", "own-", "v12-")) or "stream" in name else 1):
        with start_moon(folder=str(tmp_path), appendonly="yes", shards=2) as node, node.client() as c:
            assert contents(c) == with_floats(sample["keys"])


# ---- Data generated here by redis-server

@functools.cache
def filling(seed):
    """Generates all types in all encodings, with and without a TTL, in several databases."""
    rng, requests = random.Random(seed), []

    def add(*command):
        requests.append(encode(command))

    def word():
        return rng.choice([str(rng.randrange(-70000, 70000)), str(rng.randrange(1 << 40)), "w" * rng.randrange(90),
                           rng.randbytes(rng.randrange(30))])

    for db in (0, 3, 15):
        add("SELECT", db)
        for size in (1, 5, 200, 700):
            words = [word() for _ in range(size)]
            add("RPUSH", f"list {size}", *words)
            add("SADD", f"set {size}", *words)
            add("SADD", f"numbers {size}", *range(size))
            add("HSET", f"hash {size}", *[part for w in words for part in (w, word())])
            add("ZADD", f"zset {size}", *[part for w in words for part in (rng.choice((rng.random(), rng.randrange(9), 1e300)), w)])
        for i in range(50):
            add("SET", f"string {i}", word())
        add("SET", "long", b"abc" * 100000)
        add("SET", "random", rng.randbytes(100000))
        add("RPUSH", "large elements", rng.randbytes(20000), b"x" * 20000)
        add("SET", b"\x00key\xff", "v", "PXAT", LATE_MS)
        add("PEXPIREAT", "hash 200", LATE_MS + 1)
        fill_streams(add, word)
    add("SELECT", 0)
    return requests


def fill(c, seed=1):
    c.send(b"".join(filling(seed)))
    assert not [reply for reply in (c.read_raw() for _ in filling(seed)) if reply.startswith(b"-")]


def fill_streams(add, word):
    add("DEL", "stream", "hollow")
    add("XGROUP", "CREATE", "hollow", "none", "$", "MKSTREAM")
    for i in range(1, 400):
        add("XADD", "stream", f"{i // 3}-{i}", "a", word(), "b", i, *(["c", word()] if i % 7 == 0 else []))
    add("XDEL", "stream", "1-3", "50-151", "133-399")
    for name, start in (("readers", "0"), ("late", "$"), ("between", "60-0")):
        add("XGROUP", "CREATE", "stream", name, start)
    for consumer in ("ann", "bob"):
        add("XREADGROUP", "GROUP", "readers", consumer, "COUNT", 40, "STREAMS", "stream", ">")
    add("XREADGROUP", "GROUP", "readers", "ann", "COUNT", 10, "STREAMS", "stream", "0")
    add("XACK", "stream", "readers", "2-6", "3-9")
    add("XGROUP", "CREATECONSUMER", "stream", "between", "idle")
    add("XTRIM", "stream", "MINID", "2")


@pytest.fixture(scope="module", name="dump")
def fixture_dump(tmp_path_factory):
    """Returns a folder with a dump.rdb from redis-server, and the dump's contents."""
    folder = tmp_path_factory.mktemp("dump")
    with start_oracle(folder=str(folder)) as server, server.client() as c:
        fill(c)
        c.call("FUNCTION", "LOAD", LIBRARY)
        c.call("SAVE")
        return folder / "dump.rdb", contents(c)


@pytest.mark.parametrize("shards, io", usually((4, "uring"), of=crossing((1, 2, 4), IOS)))
def test_a_dump_is_taken_over_once(dump, tmp_path, shards, io):
    path, held = dump
    shutil.copy(path, tmp_path)
    start = {"folder": str(tmp_path), "appendonly": "yes", "shards": shards, "io": io}
    with start_moon(**start) as node, node.client() as c:
        assert contents(c) == held
        assert c.call("FCALL", "double", 0, 21) == 42
        assert b"redis_files_read:dump.rdb\r" in c.call("INFO", "persistence")
        c.call("DEL", "long", "list 200")
        c.call("SET", "later", "1")
    changed = {key: value for key, value in held.items() if key not in ("0/long", "0/list 200")}
    changed["0/later"] = {"type": "string", "expires": -1, "value": "1"}
    with start_moon(**start) as node, node.client() as c:
        assert contents(c) == changed
        c.call("FLUSHALL")
        c.call("FUNCTION", "FLUSH")
    with start_moon(**start) as node, node.client() as c:
        assert contents(c) == {}


def test_a_node_without_a_log_reads_the_dump_each_time(dump, tmp_path):
    path, held = dump
    shutil.copy(path, tmp_path)
    for _ in range(2):
        with start_moon(folder=str(tmp_path), shards=2, args=["--save", ""]) as node, node.client() as c:
            assert contents(c) == held
            c.call("FLUSHALL")


def test_a_node_with_data_of_its_own_leaves_a_dump_alone(dump, tmp_path):
    start = {"folder": str(tmp_path), "appendonly": "yes"}
    with start_moon(**start) as node, node.client() as c:
        c.call("SET", "own", "1")
    shutil.copy(dump[0], tmp_path)
    with start_moon(**start) as node, node.client() as c:
        assert c.call("KEYS", "*") == [b"own"]
        assert b"redis_files_not_read:dump.rdb\r" in c.call("INFO", "persistence")


def test_a_node_that_was_emptied_stays_empty(dump, tmp_path):
    """An emptied node does not import a dump, even if a checkpoint has since left its WAL without any records."""
    start = {"folder": str(tmp_path), "appendonly": "yes", "shards": 2}
    with start_moon(**start) as node, node.client() as c:
        c.call("SET", "own", "1")
        c.call("FLUSHALL")
        c.call("BGREWRITEAOF")
        until(lambda: b"aof_rewrite_in_progress:0\r" in c.call("INFO", "persistence"))
    shutil.copy(dump[0], tmp_path)
    with start_moon(**start) as node, node.client() as c:
        assert c.call("DBSIZE") == 0


@pytest.mark.parametrize("shards", (1, 3))
def test_an_import_that_was_killed_begins_anew(dump, tmp_path, shards):
    path, held = dump
    shutil.copy(path, tmp_path)
    mark = tmp_path / "log" / "IMPORT"
    for wait in (0, 0.05, 0.2):
        port = free_port()
        argv = [moon_binary(), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(tmp_path), "--shards", str(shards),
                "--key-load-delay", "2000000"]
        node = Server(argv, port, str(tmp_path), False)
        until(lambda: mark.exists() and mark.read_text().startswith("begun"))
        let_pass(wait, "the kill comes this far into the import")
        node.kill()
        assert mark.read_text() == "begun dump.rdb\n"
    with start_moon(folder=str(tmp_path), appendonly="yes", shards=shards) as node, node.client() as c:
        assert contents(c) == held
        assert mark.read_text() == "done dump.rdb\n"


# ---- append-only files

def redis_log(folder, *args):
    """Starts redis-server in that folder, with an append-only file and without snapshots."""
    return start_oracle(folder=str(folder), args=["--appendonly", "yes", "--appendfsync", "no", *args])


@pytest.fixture(scope="module", name="log")
def fixture_log(tmp_path_factory):
    """Returns a folder with an append-only file of two parts, and its contents."""
    folder = tmp_path_factory.mktemp("log")
    with redis_log(folder) as server, server.client() as c:
        fill(c)
        c.call("BGREWRITEAOF")
        until(lambda: b"aof_rewrite_in_progress:0\r" in c.call("INFO", "persistence"))
        fill(c, seed=2)
        c.pipeline([("MULTI",), ("SELECT", 3), ("INCRBY", "counter", 5), ("SELECT", 0), ("RENAME", "hash 5", "renamed"), ("EXEC",)])
        c.call("SET", "soon", "x", "PX", 1)
        c.call("RPUSH", "waited for", "a", "b")
        c.call("BLPOP", "waited for", 1)
        c.call("MSET", *[f"many {i}" for i in range(40)])
        c.call("EVAL", "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('INCR', KEYS[2])", 2, "by script", "counted", "v")
        c.call("SPOP", "set 200", 20)
        c.call("SWAPDB", 3, 4)
        c.call("FUNCTION", "LOAD", LIBRARY)
        until(lambda: c.call("EXISTS", "soon") == 0)
    with redis_log(folder) as server, server.client() as c:  # redis-server does not log everything that it knows about streams.
        held = contents(c)
    return folder / "appendonlydir", held


@pytest.mark.parametrize("shards, io", usually((4, "uring"), of=crossing((1, 2, 4), IOS)))
def test_a_log_is_taken_over_once(log, tmp_path, shards, io):
    source, held = log
    shutil.copytree(source, tmp_path / "appendonlydir")
    (tmp_path / "dump.rdb").write_bytes(b"an older file, of no interest")
    start = {"folder": str(tmp_path), "appendonly": "yes", "shards": shards, "io": io}
    with start_moon(**start) as node, node.client() as c:
        assert contents(c) == held
        facts = c.call("INFO", "persistence")
        assert b"redis_files_read:appendonlydir\r" in facts and b"redis_files_not_read:dump.rdb\r" in facts
        c.call("FLUSHDB")
        c.call("SET", "later", 1)
    with start_moon(**start) as node, node.client() as c:
        assert c.call("KEYS", "*") == [b"later"]
        assert c.call("SELECT", 4) == b"OK" and c.call("GET", "counter") == b"5"


@pytest.mark.parametrize("single", (False, True))
def test_a_log_of_valkey_is_taken_over(tmp_path, single):
    """Valkey 9 begins its dumps with a different magic word. This dump has a hash with a field TTL in Valkey's own format."""
    base = b"VALKEY080\xfe\x00\x16\x01h\x01\x01f\x01v" + LATE_MS.to_bytes(8, "little") + b"\xff" + bytes(8)
    commands = encode(["SELECT", 0]) + encode(["HSET", "h", "g", "w"])
    if single:
        (tmp_path / "appendonly.aof").write_bytes(base + commands)
    else:
        folder = tmp_path / "appendonlydir"
        folder.mkdir()
        (folder / "base").write_bytes(base)
        (folder / "incr").write_bytes(commands)
        (folder / "appendonly.aof.manifest").write_text("file base seq 1 type b\nfile incr seq 1 type i\n")
    with start_moon(folder=str(tmp_path), appendonly="yes", shards=2) as node, node.client() as c:
        assert c.call("HMGET", "h", "f", "g") == [b"v", b"w"]
        assert c.call("HPEXPIRETIME", "h", "FIELDS", 2, "f", "g") == [LATE_MS, -1]


def last_part(folder):
    return max((folder / "appendonlydir").glob("*.incr.aof"))


@pytest.mark.parametrize("tail, words", [
    (b"*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n", "a transaction (MULTI)"),
    (b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$9\r\nb", "a command"),
    (b"*3", "a command"),
    (b"#TS:17", "a command"),
])
def test_a_log_that_was_cut_off_keeps_what_comes_later(log, tmp_path, tail, words):
    """redis-server leaves an open MULTI in the file, and at its next start loses what was written after it."""
    source, held = log
    shutil.copytree(source, tmp_path / "appendonlydir")
    with open(last_part(tmp_path), "ab") as f:
        f.write(tail)
    start = {"folder": str(tmp_path), "appendonly": "yes"}
    with start_moon(**start) as node, node.client() as c:
        assert f"ends in the middle of {words}" in node.log_tail()
        assert contents(c) == held
        c.call("SET", "later", 1)
    with start_moon(**start) as node, node.client() as c:
        assert c.call("GET", "later") == b"1"
        assert c.call("DBSIZE") == 1 + sum(key.startswith("0/") for key in held)


# ---- Data that cannot be imported

def refusal(folder, **more):
    """Starts a node that must refuse the data, and returns the log line with the reason."""
    with pytest.raises(StartFailed) as refused:
        start_moon(folder=str(folder), appendonly="yes", **more)
    told = [line for line in str(refused.value).splitlines() if "cannot be imported" in line]
    assert told and "move it away" in told[-1], refused.value
    return told[-1]


@pytest.mark.parametrize("content, told", [
    (b"hello, I am a letter", "it does not begin with REDIS"),
    (b"REDIS0099" + b"\xff" * 9, "RDB version 99"),
    (b"REDIS", "too short"),
    (b"REDIS0010\x00\x01k\x01v", "bytes are to follow"),
    (b"REDIS0010\x07\x01k" + bytes.fromhex("81 2a 8e f6 5a 2b 1a 70 00") + b"\x00\xff", "the module type"),
    (b"REDIS0010\xfe\x10\x00\x01k\x01v\xff" + bytes(8), "set databases 17"),
])
def test_a_foreign_file_is_refused_in_a_line(tmp_path, content, told):
    (tmp_path / "dump.rdb").write_bytes(content)
    for _ in range(2):
        line = refusal(tmp_path)
        assert told in line and "dump.rdb, at offset " in line
    os.remove(tmp_path / "dump.rdb")
    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        assert c.call("DBSIZE") == 0


def module_aux(name, *parts):
    """Builds a module's auxiliary data. Its strings end with a zero byte, as those of RediSearch do."""
    letters = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"
    number = sum(letters.index(letter) << 6 * place for place, letter in enumerate(reversed(name))) << 10
    saved = (b"\x05%c%s\0" % (len(part) + 1, part.encode()) if isinstance(part, str) else b"\x02\x80" + part.to_bytes(4, "big") for part in (1, *parts))
    return b"\xf7\x81" + number.to_bytes(8, "big") + b"".join(saved) + b"\0"


def test_search_indexes_of_an_unknown_layout_are_named_in_the_log(tmp_path):
    aux = module_aux("ft_index0", 2, "films", 179, "what", 1, "books") + module_aux("othertype", 7) + module_aux("Vk-Search", 1, "x")
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0010" + aux + b"\x00\x01k\x01v\xff" + bytes(8))
    with start_moon(folder=str(tmp_path), shards=2) as node, node.client() as c:
        assert c.call("GET", "k") == b"v"
        assert node.log_tail().count('2 search indexes of Redis, from "films" on, are NOT taken over') == 1
        assert "othertype" in node.log_tail() and "Valkey Search are NOT taken over" in node.log_tail()


def test_a_damaged_byte_is_never_served(dump, tmp_path):
    with open(dump[0], "rb") as f:
        whole = f.read()
    rng = random.Random(7)
    places = [0, 5, 9, len(whole) - 9, len(whole) - 1, *(rng.randrange(len(whole)) for _ in range(seconds(15)))]
    for at in places:
        damaged = bytearray(whole)
        damaged[at] ^= 1 << rng.randrange(8)
        (tmp_path / "dump.rdb").write_bytes(damaged)
        assert "dump.rdb, at offset " in refusal(tmp_path, shards=2), at
    (tmp_path / "dump.rdb").write_bytes(whole[:-1000])
    assert "dump.rdb, at offset " in refusal(tmp_path)


@pytest.mark.parametrize("spoil, told", [
    (lambda parts: parts[0].write_bytes(parts[0].read_bytes()[:-40]), "appendonlydir/appendonly.aof.2.base.rdb, at offset "),
    (lambda parts: parts[1].write_bytes(b"x" + parts[1].read_bytes()), "appendonlydir/appendonly.aof.2.incr.aof, at offset 0: "),
    (lambda parts: parts[1].unlink(), "appendonlydir/appendonly.aof.2.incr.aof: No such file"),
    (lambda parts: parts[2].write_bytes(b"file a type q\n"), "appendonly.aof.manifest: "),
])
def test_a_damaged_log_is_refused(log, tmp_path, spoil, told):
    shutil.copytree(log[0], tmp_path / "appendonlydir")
    spoil(sorted((tmp_path / "appendonlydir").iterdir()))
    assert told in refusal(tmp_path)


@pytest.mark.parametrize("head, unknown", [(b"REDIS0016", 33), (b"VALKEY081", 24)])
def test_a_newer_dump_is_read_up_to_its_first_unknown_type(tmp_path, head, unknown):
    for name, more in (("known", b""), ("unknown", bytes([unknown]) + b"\x01k\x00")):
        (tmp_path / name).mkdir()
        (tmp_path / name / "dump.rdb").write_bytes(head + b"\x00\x04city\x04Oslo" + more + b"\xff" + bytes(8))
    with pytest.raises(StartFailed, match=f"0x{unknown:02x}.*does not know"), start_moon(folder=tmp_path / "unknown"):
        pass
    with start_moon(folder=tmp_path / "known") as node:
        c, payload = node.client(), b"\x00\x01v" + int(head[-3:]).to_bytes(2, "little") + bytes(8)
        assert c.call("GET", "city") == b"Oslo" and "version" in str(c.pipeline([("RESTORE", "k", 0, payload)])[0])
        assert c.pipeline([("CONFIG", "SET", "rdb-version-check", "relaxed"), ("RESTORE", "k", 0, payload), ("GET", "k")]) == [b"OK", b"OK", b"v"]

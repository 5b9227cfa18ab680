"""Tests offloading values to disk (docs/operating/sizing.md)."""
import json
import os
import pathlib
import random
import resource
import struct

import pytest

from moonlib.cluster import start_cluster
from moonlib.offload import ALL_COLD, ON, chill, count, limit_memory, number, until_cold
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import StartFailed, start_moon
from moonlib.setups import usually
from moonlib.together import client_of, together, until
from moonlib.workspaces import Workspace
from system.engines.test_queue import Queue
from system.node.cluster.migration.test_migration import TAGS, begin, outcome, sides
from system.node.data.cdc.test_cdc import checkpoint, end, read_all
from system.node.data.persistence.test_disk_faults import fixture_small_disk, free_bytes  # noqa: F401 (fixture)

MB = 1 << 20


def value(seed, size=1000):
    return random.Random(seed).randbytes(size)


def fill(c, numbers, size=1000, version=0):
    """Sets the numbered keys, and returns the replies."""
    return [reply for at in range(0, len(numbers), 20)
            for reply in c.pipeline([["SET", f"k{i}", value(f"{i} {version}", size)] for i in numbers[at:at + 20]])]


def check(c, numbers, size=1000, version=0):
    for at in range(0, len(numbers), 20):
        some = numbers[at:at + 20]
        assert c.pipeline([["GET", f"k{i}"] for i in some]) == [value(f"{i} {version}", size) for i in some]


def keys(n):
    return [f"k{i}" for i in range(n)]


def make_all_kinds(c):
    """Creates values of every encoding, values and elements that span several chunks, and values in a large encoding that would fit a
    packed one."""
    many = [f"element {i}" for i in range(1500)]
    pairs = [word for i, name in enumerate(many) for word in (i / 4, name)]
    commands = [["SET", "int", 7], ["SET", "", ""], ["SET", "raw", value(1), "EX", 9000], ["SET", "long", value(2, 1200_000)],
                ["SET", "zeros", bytes(200_000)], ["RPUSH", "list", 1, "a"], ["RPUSH", "quick", *many, value(3, 70_000), 5, ""],
                ["RPUSH", "middle", *many[:100]], ["SADD", "ints", 1, 2], ["SADD", "few", "a"], ["SADD", "set", *many, 3],
                ["HSET", "small", "a", 1], ["HSET", "hash", *pairs, "big", value(4, 70_000)], ["ZADD", "rank", 1, "a"],
                ["ZADD", "zset", *pairs, "-inf", "low"], ["HSET", "shrunk", "a", value(5)], ["HSET", "shrunk", "a", 1],
                ["XADD", "stream", "1-1", "big", value(6, 70_000)], ["XGROUP", "CREATE", "empty stream", "g", "$", "MKSTREAM"]]
    for command in commands:
        c.call(*command)
    return sorted({command[2 if command[0] == "XGROUP" else 1] for command in commands})


def until_within(c, limit):
    until(lambda: number(c, "used_memory") - number(c, "mem_not_counted_for_evict") <= limit)


def offload_file(node):
    # Unlike readlink(), realpath() allows that a descriptor was closed since the listing.
    return next(fd for fd in pathlib.Path(f"/proc/{node.pid}/fd").iterdir() if os.path.realpath(fd).endswith("(deleted)"))


@pytest.fixture(scope="module", params=[(1, "epoll"), (3, None)], ids=str)
def node(request):
    with start_moon(*request.param, args=[*ON, "--disk-offload-min-value-size", 0]) as started:
        yield started


@pytest.fixture
def c(node):
    with node.client() as client:
        yield client
        client.call("FLUSHALL")
        until(lambda: count(client, "cold_keys") == count(client, "live_bytes") == 0)


def test_every_kind_comes_back_as_it_was(c):
    names = make_all_kinds(c)
    looks = [[*words, name] for name in names for words in (["DEBUG", "DIGEST-VALUE"], ["OBJECT", "ENCODING"], ["PEXPIRETIME"])]
    before, digest = c.pipeline(looks), c.call("DEBUG", "DIGEST")
    chill(c, *names)
    assert c.call("DEBUG", "DIGEST") == digest
    assert count(c, "cold_keys") == len(names)
    assert c.call("MEMORY", "USAGE", "long") < 100
    blocking = count(c, "blocking_loads")
    assert c.pipeline(looks) == before
    assert c.call("OBJECT", "TIER", "long") == b"memory"
    assert count(c, "blocking_loads") == blocking


def test_what_needs_no_value_reads_none(c):
    fill(c, range(8))
    c.call("HSET", "h", "f", "v")
    chill(c, "h", *keys(8))
    loads = count(c, "loads")
    assert c.pipeline([["EXISTS", "k0", "h"], ["TYPE", "h"], ["EXPIRE", "h", 9000], ["PERSIST", "h"], ["TTL", "h"], ["DEL", "k0", "k1"],
                       ["SET", "k2", "new"], ["MSET", "k3", value(0), "k4", 4], ["MSETNX", "k5", 1, "k6", 1], ["PEXPIRE", "k7", 1]]
                      ) == [2, b"hash", 1, 1, -1, 2, b"OK", b"OK", 0, 1]
    until(lambda: c.call("DBSIZE") == 6)
    assert c.call("SCAN", 0, "COUNT", 100_000, "TYPE", "hash")[1] == [b"h"]
    assert c.call("RANDOMKEY") in c.call("KEYS", "*")
    assert count(c, "loads") == loads
    assert c.call("SET", "k5", 1, "GET") == value("5 0")
    assert c.call("HGETALL", "h") == [b"f", b"v"]


def test_declared_keys_do_not_block_the_shard(c):
    fill(c, range(70))
    c.call("RPUSH", "queue", "job")
    c.call("WATCH", "k50")
    chill(c, "queue", *keys(70))
    blocking = count(c, "blocking_loads")
    check(c, range(40))
    assert c.call("MGET", *keys(50)[40:]) == [value(f"{i} 0") for i in range(40, 50)]
    assert c.pipeline([["MULTI"], *(["APPEND", f"k{i}", "x"] for i in range(50, 56)), ["EXEC"]])[-1] == [1001] * 6
    assert c.call("EVAL", "return redis.call('STRLEN', KEYS[1]) + redis.call('STRLEN', KEYS[2])", 2, "k56", "k57") == 2000
    assert c.pipeline([["RENAME", "k58", "k59"], ["GET", "k59"], ["SET", "k60", 1], ["GET", "k60"]]) == [b"OK", value("58 0"), b"OK", b"1"]
    assert c.call("RESTORE", "twin", 0, c.call("DUMP", "k61")) == b"OK"
    assert c.call("BLPOP", "queue", 0) == [b"queue", b"job"]
    assert c.pipeline([["SWAPDB", 0, 1], ["SELECT", 1], ["GET", "k62"]])[-1] == value("62 0")
    assert count(c, "blocking_loads") == blocking


def test_a_script_waits_for_undeclared_keys_until_it_has_written(c):
    fill(c, range(100))
    chill(c, *keys(100))
    blocking = count(c, "blocking_loads")
    total = "local n = 0 for i = ARGV[1], ARGV[2] do n = n + redis.call('STRLEN', 'k' .. math.floor(i)) end return redis.call('INCRBY', 'total', n)"
    assert c.pipeline([["EVAL", total, 0, 0, 9], ["GET", "total"], ["EVAL", "return redis.call('APPEND', 'k10', 'x')", 0]]) == [10_000, b"10000", 1001]
    assert count(c, "blocking_loads") == blocking
    assert c.call("EVAL", "redis.call('INCR', 'runs') return redis.call('GET', 'k11')", 0) == value("11 0")
    assert (c.call("GET", "runs"), count(c, "blocking_loads")) == (b"1", blocking + 1)
    assert c.call("EVAL", total, 0, 20, 99) == 90_000  # The script reads more cold keys than the number of times it may be restarted to load one.
    assert count(c, "blocking_loads") == blocking + 1 + 80 - 64


def test_a_script_waits_for_an_undeclared_key_after_it_has_used_another_shard():
    with start_moon(2, args=ALL_COLD) as node, node.client() as c:
        c.pipeline([["SADD", f"set{tag}", *range(600)] for tag in ("{a}", "{b}")])
        for used, cold in (("{a}", "{b}"), ("{b}", "{a}")):
            until_cold(c, "set{a}", "set{b}")
            assert c.call("EVAL", "redis.call('TYPE', KEYS[1]) return redis.call('SCARD', ARGV[1])", 1, f"none{used}", f"set{cold}") == 600
        until_cold(c, "set{a}", "set{b}")


def test_a_trimmed_stream_keeps_the_count_of_what_its_groups_have_read(c):
    c.pipeline([["XADD", "s", f"{i}-1", "text", value(i, 500)] for i in range(1, 300)] + [["XGROUP", "CREATE", "s", "g", 0]])
    c.pipeline([["XREADGROUP", "GROUP", "g", "a", "COUNT", 290, "NOACK", "STREAMS", "s", ">"], ["XTRIM", "s", "MAXLEN", 20]])
    before = c.call("XINFO", "GROUPS", "s")
    assert before[0][-4:] == [b"entries-read", 290, b"lag", 9]
    chill(c, "s")
    assert c.call("XINFO", "GROUPS", "s") == before


@pytest.mark.heavy
def test_a_dump_finds_series_that_compaction_moves_meanwhile(tmp_path):
    """An offloaded series with labels leaves a stand-in in memory, so its stub has a list of chunks although the series is small."""
    def add_cold_series(c, i):  # Each call leaves an almost empty block, which compaction soon rewrites.
        c.call("TS.ADD", f"series{i}", 1, i, "LABELS", "room", "hall")
        until_cold(c, f"series{i}")

    with start_moon(1, args=ALL_COLD, folder=str(tmp_path)) as node, node.client() as c:
        c.pipeline([["SET", f"filler{i}", os.urandom(30_000)] for i in range(1000)])  # The dump reads these first.
        until(lambda: count(c, "cold_keys") == 1000)
        c.call("SELECT", 1)
        for added in range(100):
            add_cold_series(c, added)
        c.call("BGSAVE")
        while number(c, "rdb_bgsave_in_progress"):
            add_cold_series(c, added := added + 1)
        node.kill()
    with start_moon(1, folder=str(tmp_path)) as node, node.client() as c:
        c.call("SELECT", 1)
        assert c.pipeline([["TS.GET", f"series{i}"] for i in range(100)]) == [[1, b"%d" % i] for i in range(100)]


def test_a_stream_keeps_its_groups_and_producers(c):
    c.pipeline([["XADD", "s", f"{i}-1", "n", i, "text", value(i, 50)] for i in range(1, 3000)])
    sent = [c.call("XADD", "s", "IDMP", f"producer{i % 3}", i, "*", "n", i) for i in range(9)]
    c.pipeline([["XGROUP", "CREATE", "s", group, 0] for group in ("g", "idle")] + [["XGROUP", "CREATECONSUMER", "s", "g", "silent"]])
    c.pipeline([["XREADGROUP", "GROUP", "g", name, "COUNT", 700, "STREAMS", "s", ">"] for name in ("a", "b")])
    c.pipeline([["XACK", "s", "g", "5-1"], ["XDEL", "s", "1-1", "7-1"], ["XCLAIM", "s", "g", "b", 0, "9-1"], ["XNACK", "s", "g", "FAIL", "IDS", 1, "11-1"],
                ["XREADGROUP", "GROUP", "g", "c", "COUNT", 20, "CLAIM", 0, "STREAMS", "s", ">"]])
    looks = [["XINFO", "STREAM", "s", "FULL", "COUNT", 0], ["XINFO", "STREAM", "s"], ["DEBUG", "DIGEST-VALUE", "s"]]
    before = c.pipeline(looks)
    chill(c, "s")
    blocking = count(c, "blocking_loads")
    assert c.pipeline(looks) == before
    chill(c, "s")
    assert c.call("XADD", "s", "IDMP", "producer1", 4, "*", "n", 4) == sent[4]
    assert count(c, "blocking_loads") == blocking


def test_a_cold_stream_serves_its_waiting_readers_and_remembers_their_visits():
    with start_moon(args=ALL_COLD) as node, node.client() as c, node.client() as reader:
        def seen():
            until_cold(c, "s")
            return c.call("XINFO", "STREAM", "s", "FULL")[-1][0][-1][0][3]

        read = ["XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", ">"]
        c.pipeline([["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"], read])
        first = seen()
        until(lambda: c.call(*read) is None and seen() > first)
        reader.send(encode([*read[:4], "BLOCK", 0, *read[4:]]))
        until(lambda: number(c, "blocked_clients") == 1)
        until_cold(c, "s")
        c.call("XADD", "s", "1-1", "f", "news")
        assert b"news" in reader.read_raw()


@pytest.mark.parametrize("shards", usually(3, of=[1, 3]))
def test_it_is_switched_on_and_off_while_the_node_runs(tmp_path, shards):
    with start_moon(shards) as node, node.client() as c:
        limit = limit_memory(c, 6 * MB)
        fill(c, range(500), 8000)
        with pytest.raises(ReplyError, match="No such file"):
            c.call("CONFIG", "SET", "disk-offload", "yes", "disk-offload-dir", str(tmp_path / "no" / "such"))
        c.call("CONFIG", "SET", "disk-offload", "yes", "disk-offload-dir", str(tmp_path / "cold"))
        assert set(fill(c, range(500, 1500), 8000)) == {b"OK"}
        until_within(c, limit)
        check(c, range(1500), 8000)
        # A few blocking loads are allowed, because a worker's hint whether another shard's key is cold may be wrong.
        assert count(c, "blocking_loads") < 100 < count(c, "disk_hits")
        assert os.readlink(offload_file(node)).startswith(str(tmp_path / "cold"))
        with pytest.raises(ReplyError, match="restart"):
            c.call("CONFIG", "SET", "disk-offload-dir", str(tmp_path))
        c.call("CONFIG", "SET", "disk-offload", "no")
        assert "OOM" in str(fill(c, range(1500, 2500), 8000)[-1])
        c.call("CONFIG", "SET", "maxmemory", 0, "disk-offload-memory-percent", 0)
        check(c, range(1500), 8000)
        until(lambda: count(c, "cold_keys") == 0)


@pytest.mark.parametrize("io", usually(None, of=["epoll", None]))
def test_the_file_shrinks_when_values_go(io):
    with start_moon(1, io, args=ALL_COLD) as node, node.client() as c:
        def space():
            return offload_file(node).stat().st_blocks * 512

        fill(c, range(4000), 8000)
        until(lambda: count(c, "cold_keys") == 4000 and space() > 30 * MB)
        c.call("DEL", *(f"k{i}" for i in range(4000) if i % 10))
        until(lambda: space() < 14 * MB and count(c, "file_bytes") < 14 * MB)
        size = offload_file(node).stat().st_size
        for at in range(4000, 5500, 250):  # Write the values in a few large commands, because values that trickle in leave blocks half empty.
            c.call("MSET", *(word for i in range(at, at + 250) for word in (f"k{i}", value(f"{i} 0", 8000))))
        until(lambda: count(c, "cold_keys") == 1900)
        check(c, [*range(0, 4000, 10), *range(4000, 5500, 7)], 8000)
        assert offload_file(node).stat().st_size < size + 8 * MB  # The holes in the file are reused.
        c.call("FLUSHALL")
        until(lambda: space() < 4 * MB)


def change_cold_values(c, r):
    """The client c writes to a primary, whose replica r has all values on disk."""
    names = [f"{{a}}{i}" for i in range(300)]
    c.pipeline([["HSET", name, "v", value(name)] for name in names] + [["JSON.SET", "{a}json", "$", '{"n":1}']])
    until_cold(r, *names, "{a}json")
    c.pipeline([["HINCRBY", name, "n", 1] for name in names[:100]] + [["JSON.NUMINCRBY", "{a}json", "$.n", 1]])
    c.pipeline([["MULTI"], *(["HDEL", name, "v"] for name in names[100:]), ["SET", "{a}done", 1], ["EXEC"]])
    until(lambda: r.call("EXISTS", "{a}done"))
    assert count(r, "blocking_loads") == 0
    assert r.call("DEBUG", "DIGEST") == c.call("DEBUG", "DIGEST")


def test_a_replica_does_not_block_on_cold_values():
    with start_moon(2, args=[*ON, "--repl-diskless-sync-delay", 0]) as primary, start_moon(3, args=ALL_COLD) as replica:
        r = replica.client()
        r.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: b"master_link_status:up" in r.call("INFO"))
        change_cold_values(primary.client(), r)


def test_a_replica_in_a_cluster_does_not_block_on_cold_values():
    with start_cluster(primaries=1, replicas=1, args=[*ALL_COLD, "--cluster-lease-time", 10000]) as cluster:
        primary = cluster.nodes[0]
        r = cluster.replicas_of(primary)[0].client()
        r.call("READONLY")
        change_cold_values(primary.client(), r)


def test_clients_that_leave_while_they_wait(node, c):
    fill(c, range(20), 100_000)
    chill(c, *keys(20))
    for i in range(20):
        with node.client() as leaver:
            leaver.send(encode(["GET", f"k{i}"]))
            c.call("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
    check(c, range(20), 100_000)


def test_transactions_over_cold_values(c):
    fill(c, range(3))
    chill(c, *keys(3))
    assert c.pipeline([["TXN", "BEGIN"], ["APPEND", "k0", "x"], ["DEL", "k1"]]) == [b"OK", 1001, 1]
    c.call("TXN", "COMMIT")
    assert c.call("MGET", "k0", "k1") == [value("0 0") + b"x", None]


def test_a_workspace_counts_its_values_wherever_they_are(node, c):
    ws = Workspace(node, "TAGGED")
    inside = ws.client()
    inside.call("SET", "last", 1)
    chill(c, ws.prefix + b"last")
    alone = ws.info()["bytes"]
    names = make_all_kinds(inside)
    chill(c, *(ws.prefix + name.encode() for name in names))
    assert ws.info()["bytes"] > 1200_000
    blocking = count(c, "blocking_loads")
    assert inside.pipeline([["GET", "raw"], ["HLEN", "hash"], ["SET", "zeros", 0], ["EXPIRE", "set", 9000]]) == [value(1), 1501, b"OK", 1]
    assert count(c, "blocking_loads") == blocking
    c.call("EVAL", "return redis.call('RPUSH', ARGV[1], 1)", 0, ws.prefix + b"quick")  # The value is loaded while the transaction is open.
    inside.call("DEL", *names)
    assert ws.info()["bytes"] == alone


@pytest.mark.heavy
def test_no_search_blocks_on_cold_documents(c):
    c.pipeline([["HSET", f"k{i}", "n", i, "word", f"w{i * 7 % 600}", "other", i % 3] for i in range(600)])
    chill(c, *keys(600))
    blocking = count(c, "blocking_loads")
    c.call("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC", "word", "TEXT")
    assert c.call("FT.SEARCH", "ix", "*", "LIMIT", 0, 0) == [600]
    for query in (["FT.AGGREGATE", "ix", "*", *"LOAD 1 @other GROUPBY 1 @other REDUCE SUM 1 @n SORTBY 1 @other".split()],
                  ["FT.AGGREGATE", "ix", "@n:[100 500]", "LOAD", "*"], ["FT.AGGREGATE", "ix", "*", "LOAD", "*", "LIMIT", 0, 5],
                  ["FT.SEARCH", "ix", "*", "SORTBY", "word", "DESC"]):
        chill(c, *keys(600))
        from_disk = c.call(*query)
        c.pipeline([["HLEN", key] for key in keys(600)])
        assert c.call(*query) == from_disk and len(from_disk) > 3
        assert count(c, "blocking_loads") == blocking, query
    c.call("FT.DROPINDEX", "ix")


@pytest.mark.heavy
def test_rescoring_and_path_filters_do_not_block_on_cold_documents(c):
    c.call("FT.CREATE", "ix", *"ON JSON SCHEMA $.n AS n NUMERIC $.v[*] AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2".split())
    draw = random.Random(1)
    vectors = [[[draw.random() for _ in range(8)] for _ in range(2)] for _ in range(700)]
    c.pipeline([["JSON.SET", f"k{i}", "$", json.dumps({"n": i, "items": [i % 3, i % 5], "v": vectors[i]})] for i in range(700)])
    near = ["PARAMS", 2, "q", struct.pack("8f", *vectors[5][1]), "DIALECT", 2]
    for query in (["*=>[KNN 50 @v $q]", *near], ["@v:[VECTOR_RANGE 0.7 $q]", *near],
                  ["@n:[10 690] exists($.items[?(@ == 2)]) -exists($.items[?(@ == 4)])"]):
        def search(query=query):
            return c.call("FT.SEARCH", "ix", *query, "NOCONTENT", "SORTBY", "n", "LIMIT", 0, 700)
        c.pipeline([["JSON.TYPE", key] for key in keys(700)])
        expected = search()
        chill(c, *keys(700))
        blocking = count(c, "blocking_loads")
        assert search() == expected and len(expected) > 20
        assert count(c, "blocking_loads") == blocking, query[0]
    c.call("FT.DROPINDEX", "ix")


def test_keys_that_a_value_names_do_not_block_the_shard():
    with start_moon(args=ALL_COLD) as node, node.client() as c:
        c.pipeline([["HSET", f"k{i}", "rank", -i, "name", i] for i in range(200)])
        c.call("RPUSH", "list", *range(200))
        c.pipeline([["TS.CREATE", "raw"], ["TS.CREATE", "sums"], ["TS.CREATERULE", "raw", "sums", "AGGREGATION", "sum", 10], ["TS.ADD", "raw", 1, 7]])
        until_cold(c, "list", "raw", "sums", *keys(200))
        blocking = count(c, "blocking_loads")
        assert c.call("SORT", "list", "BY", "k*->rank", "GET", "k*->name") == [b"%d" % i for i in reversed(range(200))]
        assert c.call("TS.ADD", "raw", 11, 1) == 11
        assert count(c, "blocking_loads") == blocking
        assert c.call("TS.GET", "sums") == [0, b"7"]
        q = Queue(c, "{q}").create("MAXDELIVERY", 1)
        for dead in 1, 2:
            pushed = q("PUSH", "n", dead)
            assert q.ids("POP") == [pushed] and q("NACK", pushed) == 1
            until_cold(c, "{q}::mq:dlq")
            assert q("DLQLEN") == dead
        until_cold(c, "{q}::mq:dlq")
        pushed = q("PUSH", "n", 3)
        assert q.ids("POP", "LEASE", 20) == [pushed]
        until(lambda: q("LEN") == 0)
        assert count(c, "blocking_loads") == blocking


@pytest.mark.parametrize("order, first, weights", [(["BY", "weight*"], 194, 200), (["DESC"], 194, 0), (["BY", "nosort"], 5, 0)])
def test_a_page_of_sort_loads_only_its_values_and_does_not_block(order, first, weights):
    with start_moon(args=ALL_COLD) as node, node.client() as c:
        fill(c, range(200))
        c.pipeline([["SET", f"weight{i}", f"{-i:0100}"] for i in range(200)] + [["RPUSH", "list", *range(200)]])
        until_cold(c, "list", *keys(200), *(f"weight{i}" for i in range(200)))
        before = [count(c, name) for name in ("blocking_loads", "loads")]
        page = range(first, first + 3) if "nosort" in order else range(first, first - 3, -1)
        assert c.call("SORT", "list", *order, "LIMIT", 5, 3, "GET", "k*") == [value(f"{i} 0") for i in page]
        assert [count(c, name) for name in ("blocking_loads", "loads")] == [before[0], before[1] + 1 + weights + 3]


def test_search_over_cold_hashes(c):
    for i in range(20):
        c.call("HSET", f"k{i}", "n", i, "v", struct.pack("2f", i, 1))
    chill(c, *keys(20))
    c.call("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC", "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")
    until(lambda: c.call("FT.SEARCH", "ix", "@n:[0 99]", "LIMIT", 0, 0) == [20])
    blocking = count(c, "blocking_loads")
    assert len(c.call("FT.SEARCH", "ix", "@n:[12 99]")) == 17
    c.call("DEL", "k7")
    assert count(c, "blocking_loads") == blocking
    nearest = ["FT.SEARCH", "ix", "*=>[KNN 1 @v $q]", "PARAMS", 2, "q", struct.pack("2f", 7.2, 1), "RETURN", 1, "n", "DIALECT", 2]
    until(lambda: c.call(*nearest) == [1, b"k8", [b"n", b"8"]])
    c.call("FT.DROPINDEX", "ix")


def test_more_data_than_memory_survives_a_checkpoint_and_a_crash(tmp_path):
    with start_moon(2, folder=str(tmp_path), appendonly="yes", args=ON) as first:
        c = first.client()
        limit = limit_memory(c, 6 * MB)
        make_all_kinds(c)
        assert set(fill(c, range(2400), 8000)) == {b"OK"}
        until_within(c, limit)
        loads = count(c, "loads")
        c.call("BGREWRITEAOF")
        fill(c, range(0, 2400, 10), 8000, version=1)
        until(lambda: count(c, "snapshot_values") > 0 and number(c, "aof_rewrite_in_progress") == 0)
        assert (count(c, "loads"), count(c, "blocking_loads")) == (loads, 0)
        digest = c.call("DEBUG", "DIGEST")
        first.kill()
    with start_moon(1, folder=str(tmp_path), appendonly="yes", args=[*ON, "--maxmemory", limit]) as second:
        c = second.client()
        until(lambda: number(c, "loading") == 0)
        assert count(c, "cold_keys") > 0
        assert c.call("DEBUG", "DIGEST") == digest
        check(c, range(0, 2400, 10), 8000, version=1)


def test_a_dump_has_the_values_of_its_moment_and_a_replica_all(tmp_path):
    with start_moon(2, folder=str(tmp_path), args=[*ALL_COLD, "--repl-diskless-sync-delay", 0]) as primary, start_moon(1, args=ALL_COLD) as replica:
        c, r = primary.client(), replica.client()
        fill(c, range(300))
        until_cold(c, *make_all_kinds(c), *keys(300))
        r.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: b"master_link_status:up" in r.call("INFO"))
        until_cold(r, "hash")
        c.call("HSET", "hash", "later", 1)
        digest = c.call("DEBUG", "DIGEST")
        until(lambda: r.call("HGET", "hash", "later"))
        r.call("REPLICAOF", "NO", "ONE")
        assert r.call("DEBUG", "DIGEST") == digest
        until(lambda: number(c, "rdb_bgsave_in_progress") == 0)
        saved = count(c, "snapshot_values")
        c.call("BGSAVE")
        until(lambda: count(c, "snapshot_values") > saved)
        c.pipeline([["APPEND", "long", "x"], ["DEL", "zset"], ["SET", "k1", 1], ["FLUSHDB"]])
        until(lambda: number(c, "rdb_bgsave_in_progress") == 0)
        primary.kill()
    with start_moon(3, folder=str(tmp_path), args=ALL_COLD) as again:
        c = again.client()
        until(lambda: number(c, "loading") == 0)
        assert c.call("DEBUG", "DIGEST") == digest


def test_half_dead_blocks_are_used_again():
    with start_moon(args=[*ON, "--disk-offload-max-size", 12 * MB]) as node:
        c = node.client()
        limit_memory(c, 2 * MB)
        for at in range(0, 3000, 750):  # This writes 24 MB, of which every fifth value stays.
            assert set(fill(c, range(at, at + 750), 8000)) == {b"OK"}
            c.call("DEL", *(f"k{i}" for i in range(at, at + 750) if i % 5))
        check(c, range(0, 3000, 5), 8000)
        assert count(c, "compactions") > 0
        assert offload_file(node).stat().st_size <= 12 * MB


@pytest.mark.parametrize("cause", ["size limit", pytest.param("write errors", marks=pytest.mark.full)])
def test_a_full_disk_leaves_it_to_the_policy(cause):
    with start_moon(2, args=ON, prefix=["env", "--ignore-signal=XFSZ"]) as node:
        c = node.client()

        def allow(size):
            if cause == "size limit":
                c.call("CONFIG", "SET", "disk-offload-max-size", size)
            else:
                resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (size // 2, resource.RLIM_INFINITY))

        allow(2 * MB)
        limit_memory(c, 2 * MB)
        replies = fill(c, range(1800), 8000)
        assert {reply.text[:3] for reply in replies if isinstance(reply, ReplyError)} == {b"OOM"}
        stored = [i for i, reply in enumerate(replies) if reply == b"OK"]
        check(c, stored, 8000)
        c.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        assert set(fill(c, range(2000, 2600), 8000)) == {b"OK"}
        assert number(c, "evicted_keys") > 0
        assert node.log_tail().count("no more values can be offloaded") == 1
        c.call("CONFIG", "SET", "maxmemory-policy", "noeviction")
        allow(100 * MB)
        until(lambda: count(c, "disk_full") == 0 and set(fill(c, range(3000, 3600), 8000)) == {b"OK"}, pause=0.2)
        check(c, range(3000, 3600), 8000)


@pytest.mark.full
@pytest.mark.parametrize("io", ["epoll", "uring"])
@pytest.mark.parametrize("filler", ["the node", "another program"])
def test_a_full_file_system_loses_nothing(small_disk, tmp_path, io, filler):
    disk = small_disk(32 * MB)
    options = {"folder": str(tmp_path), "appendonly": "yes", "args": [*ON, "--disk-offload-dir", disk]}
    (disk / "other").write_bytes(bytes(24 * MB))
    with start_moon(2, io, **options) as node:
        c = node.client()
        limit = limit_memory(c, 2 * MB)
        replies = fill(c, range(600), 8000)
        if filler == "another program":  # The other program also takes the blocks that the node had counted on.
            with (disk / "rest").open("wb", buffering=0) as file:
                file.write(bytes(8 * MB))
        replies += fill(c, range(600, 2000), 8000)
        assert {reply.text[:3] for reply in replies if isinstance(reply, ReplyError)} == {b"OOM"}
        assert count(c, "disk_full") == 1 and (filler == "the node" or count(c, "write_errors") > 0)
        stored = [i for i, reply in enumerate(replies) if reply == b"OK"]
        checkpoint(c)
        check(c, stored, 8000)
        assert node.log_tail().count("no more values can be offloaded") == 1
        (disk / "other").unlink()
        until(lambda: count(c, "disk_full") == 0 and set(fill(c, range(3000, 3600), 8000)) == {b"OK"}, pause=0.2)
        stored += range(3000, 3600)
        check(c, stored, 8000)
        node.kill()
    (disk / "other").write_bytes(bytes(free_bytes(disk)))
    options["args"] += ["--maxmemory", limit]
    with start_moon(3, io, **options) as node:
        check(node.client(), stored, 8000)


def test_queues_and_the_change_stream_beside_cold_values():
    with start_moon(2, appendonly="yes", args=[*ON, "--cdc-before-images", "yes"]) as node:
        c = node.client()
        queue = Queue(c).create()
        message = queue("PUSH", "body", value(1))
        old = {key: key * 100 for key in keys(5)}
        c.pipeline([["SET", *pair] for pair in old.items()])
        chill(c, *old)
        assert "WRONGTYPE" in Queue(c, "k4").refusal("PUSH", "a", 1)
        cursor = end(c)
        for command in ["SET", "k0", 1], ["DEL", "k1"], ["APPEND", "k2", "x"], ["EXPIRE", "k3", 9000]:
            c.call(*command)
        assert {event["after"]["key"]: event["before"]["value"] for event in read_all(c, cursor)[1]} == {key: old[key] for key in keys(4)}
        assert c.call("OBJECT", "TIER", "q") == b"memory"
        assert queue.ids("POP") == [message]


def test_more_than_maxmemory_in_flight_evicts_nothing():
    with start_moon(2, args=[*ON, "--maxmemory-policy", "allkeys-lru"]) as node:
        c = node.client()
        limit_memory(c, 2 * MB)
        for i in range(24):
            fill(c, [i], 500_000)
        readers = [node.client() for _ in range(24)]
        for i, reader in enumerate(readers):
            reader.send(encode(["STRLEN", f"k{i}"]))
        assert {reader.read_raw() for reader in readers} == {b":500000\r\n"}
        assert c.call("MGET", *keys(24)) == [value(f"{i} 0", 500_000) for i in range(24)]
        assert c.call("EVAL", "for i = 0, 23 do redis.call('STRLEN', 'k' .. i) end", 0) is None
        together(*(client_of(node, lambda own, i=i: own.call("SET", f"new{i}", value(i, 500_000))) for i in range(16)))
        assert number(c, "evicted_keys") == 0


@pytest.mark.parametrize("write", [False, True])
def test_the_copies_of_a_txn_evict_nothing(write):
    with start_moon(2, args=[*ON, "--maxmemory-policy", "allkeys-lru"]) as node:
        c, txn = node.client(), node.client()
        limit = limit_memory(c, 2 * MB)
        fill(c, range(1500), 5000)
        txn.call("TXN", "BEGIN")
        lengths = txn.pipeline([("APPEND", key, "x") if write else ("STRLEN", key) for key in keys(1500)])
        assert set(lengths) == {5000 + write}
        assert c.call("SET", "other", 1) == txn.call("TXN", "COMMIT") == b"OK"
        until_within(c, limit)
        assert number(c, "evicted_keys") == 0


def test_the_policy_applies_when_nothing_can_go_and_not_before():
    with start_moon(2, args=[*ON, "--maxmemory-policy", "allkeys-lru"]) as node:
        c = node.client()
        limit_memory(c, 2 * MB)
        for i in range(100):  # The other shard has nothing to offload.
            c.call("SET", f"{{one}}{i}", value(i, 60_000))
        assert number(c, "evicted_keys") == 0
        c.call("CONFIG", "SET", "maxmemory-policy", "noeviction", "disk-offload-min-value-size", MB)
        assert any(isinstance(reply, ReplyError) for reply in fill(c, range(1000), 8000))


@pytest.mark.parametrize("cipher", ["off", "aes-256-gcm"])
def test_the_file_is_encrypted_as_the_log_is_and_damage_is_noticed(tmp_path, cipher):
    (tmp_path / "keys").write_text("0123456789abcdef" * 4)
    with start_moon(args=[*ALL_COLD, "--encryption-key-file", tmp_path / "keys", "--encryption-at-rest", cipher,
                          "--disk-offload-dir", tmp_path / "cold"]) as node:
        c = node.client()
        c.call("SET", "secret-name", value(1))
        until(lambda: count(c, "written_bytes") > 0)
        path = offload_file(node)
        assert os.readlink(path).startswith(str(tmp_path / "cold"))
        assert (b"secret-name" in path.read_bytes()) == (value(1) in path.read_bytes()) == (cipher == "off")
        assert c.call("GET", "secret-name") == value(1)
        until_cold(c, "secret-name")
        with path.open("r+b") as file:
            # The block's parity follows its one page, and would undo damage to that alone.
            for at in (500 - 2 * 4096, 600 - 4096):
                file.seek(at, os.SEEK_END)
                file.write(b"rotten")
        with pytest.raises(Disconnected):
            c.call("GET", "secret-name")
        assert node.process.wait(60) == 1
        assert "cannot be read back" in node.log_tail()


def test_a_directory_that_cannot_be_used(tmp_path):
    with pytest.raises(StartFailed, match="disk-offload-dir .*No such file"):
        start_moon(args=[*ON, "--disk-offload-dir", tmp_path / "no" / "such"])


@pytest.mark.full
def test_clients_see_their_own_writes_under_pressure(tmp_path):
    """Half of the keys are cold, blocks are compacted and checkpoints run."""
    def work(c, name):
        rng, model = random.Random(name), {}
        for _ in range(1500):
            a, b = (f"{name}{rng.randrange(400)}" for _ in range(2))
            more = rng.randbytes(rng.choice([100, 3000, 3000, 40_000]))
            appends = rng.random() < 0.3
            model[a] = model.get(a, b"") * appends + more
            assert c.pipeline([["APPEND" if appends else "SET", a, more], ["MGET", a, b]])[1] == [model[a], model.get(b)]
            if rng.random() < 0.003:
                c.call_raw("BGREWRITEAOF")

    with start_moon(3, folder=str(tmp_path), appendonly="yes", args=ON) as node:
        c = node.client()
        limit_memory(c, 12 * MB)
        together(*(client_of(node, lambda own, name=name: work(own, name)) for name in "abcd"))
        assert count(c, "compactions") > 0
        digest = c.call("DEBUG", "DIGEST")
        node.kill()
    with start_moon(2, folder=str(tmp_path), appendonly="yes", args=ON) as again:
        assert again.client().call("DEBUG", "DIGEST") == digest


@pytest.mark.full
def test_large_values_change_while_they_are_written_and_read():
    def grow(c):
        for i in range(300):
            assert c.pipeline([["RPUSH", "list", *range(200)], ["SADD", "set", *range(i * 100, i * 100 + 100)]]) == [200 * (i + 1), 100]
            if i % 20 == 0:
                until_cold(c, "list", "set")

    def disturb(c):
        for _ in range(300):
            c.pipeline([["EXPIRE", "list", 9000], ["SCARD", "set"], ["PERSIST", "list"], ["BGSAVE"]])

    with start_moon(2, args=ALL_COLD) as node:
        together(client_of(node, grow), client_of(node, disturb))
        assert node.client().call("LRANGE", "list", 0, -1) == [b"%d" % i for i in range(200)] * 300


@pytest.mark.full
@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_a_start_offloads_as_it_loads(tmp_path, appendonly):
    options = {"folder": str(tmp_path), "appendonly": appendonly, "args": [*ON, "--maxmemory", "40mb"]}
    with start_moon(2, **options) as node:
        c = node.client()
        fill(c, range(6000), 30_000)
        if appendonly == "no":
            c.call("SAVE")
        node.kill()
    with start_moon(3, **options) as node:
        c = node.client()
        assert number(c, "used_memory_peak") < 90 * MB
        check(c, range(0, 6000, 100), 30_000)
        node.kill()


@pytest.mark.full
def test_a_slot_moves_without_reading_the_others():
    with start_cluster(primaries=2, args=[*ALL_COLD, "--cluster-lease-time", 10000]) as cluster:
        source, target = sides(cluster, 0)
        c = source.client()
        names = [f"{tag}{i}" for tag in TAGS[:2] for i in range(20)]
        for name in names:
            c.call("SET", name, value(name, 40_000 if name.endswith("0") else 1000))
        until_cold(c, *names)
        digests = c.call("DEBUG", "DIGEST-VALUE", *names[:20])
        until_cold(c, *names)
        begin(source, target, 0, 0)
        assert outcome(source) == b"success"
        assert sides(cluster, 0)[0].call("DEBUG", "DIGEST-VALUE", *names[:20]) == digests
        assert (count(c, "snapshot_values"), count(c, "blocking_loads")) == (20, 0)


@pytest.mark.parametrize("word, value", [("enable", b"yes"), ("disable", b"no")])
def test_disk_offload_takes_enable_and_disable(word, value):
    with start_moon(args=["--disk-offload", word, "--memory-thp", "--checkpoint-timeout", 60]) as node:
        assert node.client().call("CONFIG", "GET", "disk-offload")[1] == value

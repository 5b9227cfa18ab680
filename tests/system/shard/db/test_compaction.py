"""Memory is freed after deletes, and a cache stays near its limit whatever sizes its values have.

tests/bench/drift.py runs the drifting cache for an hour, and checks its peaks and its cost."""
import random
import struct
import threading

import pytest

from moonlib.drift import DriftingCache
from moonlib.server import start_moon
from moonlib.setups import FULL, usually
from moonlib.together import together, until
from moonlib.workspaces import Workspace

DEBUG = ["--enable-debug-command", "yes"]
EAGER = ["--active-defrag-ignore-bytes", 1, "--active-defrag-threshold-lower", 0, "--active-defrag-cycle-min", 50, "--active-defrag-cycle-max", 50]
# For each type, the commands that add element i of `size` bytes and that remove it. A key has `each` elements.
KINDS = {
    "strings": ("'SET', key, text", "'DEL', key", 1, 300),
    "blobs": ("'SET', key, text", "'DEL', key", 1, 1500),
    "timed hashes": ("'HSETEX', key, 'EX', 9999, 'FIELDS', 1, i, text", "'HDEL', key, i", 10000, 200),
    "sets": ("'SADD', key, i .. text", "'SREM', key, i .. text", 10000, 200),
    "sorted sets": ("'ZADD', key, i % 7, i .. text", "'ZREM', key, i .. text", 10000, 200),
    "long members": ("'ZADD', key, i % 7, i .. text", "'ZREM', key, i .. text", 10000, 1500),
    "long fields": ("'HSETEX', key, 'EX', 9999, 'FIELDS', 1, i .. text, 1", "'HDEL', key, i .. text", 10000, 1500),
    "vector sets": ("'VADD', key, 'VALUES', 2, i % 9 + 1, i % 7, i .. text, 'M', 4, 'EF', 10, 'SETATTR', '{\"a\":\"' .. text .. '\"}'", "'VREM', key, i .. text", 10000, 3000),
    "lists": ("'RPUSH', key, text, text, text, text, text", "'DEL', key", 1, 1700),
    "streams": ("'XADD', key, '*', 'f', text", "'DEL', key", 1, 1500),
    "documents": ("'JSON.SET', key, '$', '[\"' .. text .. '\"]'", "'DEL', key", 1, 700),
    "large documents": ("'JSON.MERGE', key, '$', '{\"f' .. i .. '\":[\"' .. text .. '\"]}'", "'JSON.DEL', key, '$.f' .. i", 1000, 1500),
    "arrays": ("'ARSET', key, i, text", "'ARDEL', key, i", 10000, 300),
    "small arrays": ("'ARSET', key, 0, 1", "'DEL', key", 1, 300),
    "series": ("'TS.ADD', key, 1, 1, 'LABELS', 'a', 'b'", "'DEL', key", 1, 1500),
    "filters": ("'BF.RESERVE', key, 0.01, 1000", "'DEL', key", 1, 1500),
}


def figure(client, name):
    return int(next(line for line in client.call("INFO", "everything").split() if line.startswith(name.encode() + b":")).split(b":")[1])


def measures_pages(client):
    return b"mem_allocator:jemalloc" in client.call("INFO", "memory")


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=pytest.mark.full) if kind in ("documents", "filters") else kind for kind in KINDS])
def test_memory_comes_back_and_nothing_changes(kind):
    add, remove, each, size = KINDS[kind]
    count = 24_000_000 // (size * (5 if kind == "lists" else 1))
    loop = f"local text = string.rep('x', {size}) for i = 1, {count} do local key = 'k' .. math.floor(i / {each}) %s end"
    with start_moon(shards=2, args=[*DEBUG, *EAGER, "--activedefrag", "no", "--busy-reply-threshold", 0]) as node, node.client() as c:
        c.call("EVAL", loop.replace("%s", f"redis.call({add})"), 0)
        c.call("EVAL", loop.replace("%s", f"if i % 5 ~= 0 then redis.call({remove}) end"), 0)
        digest = c.call("DEBUG", "DIGEST")
        c.call("CONFIG", "SET", "activedefrag", "yes")
        until(lambda: figure(c, "active_defrag_cycles") >= 2 and figure(c, "active_defrag_hits") > 0, pause=0.05)
        if measures_pages(c):
            until(lambda: figure(c, "resident_fragmentation") < 7 << 20, pause=0.05)
        assert c.call("DEBUG", "DIGEST") == digest
        if kind == "series":
            assert len(c.call("TS.MGET", "FILTER", "a=b")) == count // 5
        c.call("EVAL", loop.replace("%s", f"if i % 5 == 0 then assert(redis.call({remove}) == 1) end"), 0)
        if kind == "large documents":
            assert {c.call("JSON.GET", key) for key in c.call("KEYS", "*")} <= {b"{}"}
        else:
            assert c.call("DBSIZE") == 0


def thin_out_graph(c):
    c.call("GRAPH.QUERY", "g", "CREATE INDEX FOR (a:N) ON (a.i)")
    c.call("GRAPH.QUERY", "g", "CREATE (:Hub)")
    for first in range(0, 20_000, 1000):
        c.call("GRAPH.QUERY", "g", f"CYPHER text='{'x' * 600}' MATCH (h:Hub) UNWIND range({first}, {first + 999}) AS i "
                                   "CREATE (h)-[:R {text: $text}]->(:N {i: i, text: $text})")
    c.call("GRAPH.QUERY", "g", "MATCH (a:N) WHERE a.i % 10 <> 0 DETACH DELETE a")


READS_GRAPH = ("GRAPH.QUERY", "g", "MATCH (a:N) WHERE a.i >= 0 WITH a MATCH (a)<-[r]-(:Hub) RETURN count(a), sum(a.i), sum(size(a.text) + size(r.text))")
THINNED_GRAPH = [[2000, sum(range(0, 20_000, 10)), 2000 * 1200]]


def compact(c):
    cycles = figure(c, "active_defrag_cycles")
    c.call("CONFIG", "SET", "activedefrag", "yes")
    until(lambda: figure(c, "active_defrag_cycles") > cycles, pause=0.05)
    if measures_pages(c):
        until(lambda: figure(c, "resident_fragmentation") < 9 << 20, pause=0.05)


def test_a_graph_is_compacted_under_open_txns():
    with start_moon(args=[*DEBUG, *EAGER, "--activedefrag", "no"]) as node, node.client() as c:
        thin_out_graph(c)
        digest, drafters = c.call("DEBUG", "DIGEST"), [node.client() for _ in range(3)]
        for i, drafter in enumerate(drafters):
            drafter.call("TXN", "BEGIN")
            drafter.call("GRAPH.QUERY", "g", f"MATCH (:Hub)-[r]->(a:N) WHERE a.i % 70 = {10 * i} SET a.new = 1, r.new = 1 CREATE (a)-[:S]->()")
        while drafters:
            compact(c)
            assert all(drafter.call(*READS_GRAPH)[1] == THINNED_GRAPH for drafter in drafters)
            assert c.call("DEBUG", "DIGEST") == digest
            drafter = drafters.pop(len(drafters) // 2)
            drafter.call("TXN", "ABORT" if drafters else "COMMIT")
        compact(c)
        assert c.call("DEBUG", "CHECK") == b"OK" and c.call(*READS_GRAPH)[1] == THINNED_GRAPH


def test_a_document_is_compacted_under_an_open_txn():
    with start_moon(args=[*DEBUG, *EAGER, "--activedefrag", "no"]) as node, node.client() as c, node.client() as drafter:
        c.pipeline([("JSON.MERGE", "j", "$", f'{{"f{i}": ["{i:1500}"]}}') for i in range(20_000)])
        c.pipeline([("JSON.DEL", "j", f"$.f{i}") for i in range(20_000) if i % 8])
        stored = c.call("JSON.GET", "j")
        drafted = drafter.pipeline([("TXN", "BEGIN"), ("JSON.SET", "j", "$.f800", 1), ("JSON.GET", "j")])[-1]
        compact(c)
        assert c.call("JSON.GET", "j") == stored != drafted
        assert drafter.pipeline([("JSON.GET", "j"), ("TXN", "COMMIT"), ("JSON.GET", "j"), ("DEBUG", "CHECK")]) == [drafted, b"OK", drafted, b"OK"]


def test_a_graph_is_compacted_beside_steady_writers_and_readers():
    write = ("GRAPH.QUERY", "g", "MATCH (a:N) WHERE a.i % 500 = 0 SET a.n = coalesce(a.n, 0) + 1 WITH a UNWIND range(1, 200) AS n RETURN sum(size(a.text))")
    with start_moon(shards=2, args=[*DEBUG, *EAGER, "--activedefrag", "no", "--workspace-time-share", 100]) as node, node.client() as c:
        tenant, ends, replies = Workspace(node, "BYTES", "100mb"), threading.Event(), []
        thin_out_graph(tenant.client())

        def repeat(query, wanted):
            client = tenant.client()
            while not ends.is_set():
                assert client.call(*query)[1] == wanted
                replies.append(query)

        def watch():
            try:
                until(lambda: replies.count(write) > 3)
                compact(c)
                until(lambda: replies.count(write) > 12)
            finally:
                ends.set()

        together(watch, *[lambda: repeat(write, [[40 * 200 * 600]])] * 3, *[lambda: repeat(READS_GRAPH, THINNED_GRAPH)] * 2)
        assert tenant.client().call("GRAPH.QUERY", "g", "MATCH (a:N) RETURN sum(a.n)")[1] == [[40 * replies.count(write)]]
        assert c.call("DEBUG", "CHECK") == b"OK"


def add_linked_parts(i):
    """Returns commands that make blocks to which several others point."""
    name, group = f"{i}".ljust(300, "n"), f"g{i % 3}"
    return [("XADD", "s", "IDMP", f"p{i % 7}", name, "*", "f", 1), ("XREADGROUP", "GROUP", group, name if i % 5 == 0 else "busy", "COUNT", 3, "STREAMS", "s", ">"),
            ("TS.CREATE", f"t{i}", "LABELS", "a", "b", "name", name), ("TS.CREATE", f"{{t{i}}}sum"), ("TS.CREATERULE", f"t{i}", f"{{t{i}}}sum", "AGGREGATION", "sum", 10),
            ("MQ", "PUSH", "q", "f", name, "DEDUP", i, "DELAY", i % 2 * 10**7), ("MQ", "CREATE", f"q{i}"), ("MQ", "PUSH", f"q{i}", "f", 1, "DELAY", 10**7),
            ("GRAPH.QUERY", f"g{i % 10}", f"CREATE (:`L{name}` {{`p{name}`: 1}})-[:`R{name}`]->()"), ("SET", f"past{i % 100}", name)]


def test_blocks_that_others_point_to_are_moved_while_they_change():
    count = 1500
    with start_moon(appendonly="yes", args=[*DEBUG, *EAGER]) as node, node.client() as c:
        c.pipeline([("TEMPORAL.RETAIN", "past", 10**7), ("MQ", "CREATE", "q"), ("GRAPH.QUERY", "g0", "CREATE INDEX FOR (a:N) ON (a.i)"),
                    *[("XGROUP", "CREATE", "s", f"g{i}", 0, "MKSTREAM") for i in range(3)]])
        for i in range(count):
            assert not [reply for reply in c.pipeline_raw(add_linked_parts(i)) if reply.startswith(b"-")]
            if i % 500 == 400:
                c.call_raw("BGREWRITEAOF")
        c.call("DEL", *[f"{kind}{i}" for i in range(count) if i % 5 for kind in "tq"])
        reads = [("DEBUG", "DIGEST"), ("DEBUG", "CHECK"), ("TS.QUERYINDEX", "a=b"), ("TEMPORAL.HISTORY", "past7"), ("XPENDING", "s", "g1")]
        before, cycles = c.pipeline(reads), figure(c, "active_defrag_cycles")
        c.pipeline([("MQ", "CREATE", "late"), ("MQ", "PUSH", "late", "f", 1, "DELAY", 300)])
        assert len(c.call("MQ", "POP", "late", "BLOCK", 0)) == 1
        c.call("DEL", "late")
        until(lambda: figure(c, "active_defrag_cycles") >= cycles + 2, pause=0.05)
        assert c.pipeline(reads) == before
        assert before[1] == b"OK" and len(before[2]) == count // 5 and len(before[3]) == count // 100


INDEXES = [("FT.CREATE", "ix", "SCHEMA", "t", "TEXT", "g", "TAG", "SORTABLE", "n", "NUMERIC", "s", "GEOSHAPE", "FLAT",
            "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2"),
           ("GRAPH.QUERY", "g", "CREATE INDEX FOR (a:N) ON (a.i)"), ("GRAPH.QUERY", "g", "CREATE FULLTEXT INDEX FOR (a:N) ON (a.t)")]


def change_document(rng, i, keeps):
    if not keeps:
        return [("DEL", i), ("GRAPH.QUERY", "g", f"CYPHER i={i} MATCH (a:N {{i: $i}}) DELETE a")]
    text = "all words " + " ".join(f"w{rng.randrange(10 ** rng.randint(1, 5))}walk{rng.choice(['', 's', 'ing'])}" for _ in range(rng.randint(1, 12)))
    return [("HSET", i, "t", text, "g", f"c{i % 3},t{i // 2}".ljust(i // 2 % 3 * 50, "x"), "n", i, "s", f"POINT({i} 1)", "v", struct.pack("<2f", i, 0)),
            ("GRAPH.QUERY", "g", f"CYPHER i={i} t='{text}' MERGE (a:N {{i: $i}}) SET a.t = $t")]


def search_indexes(c):
    words = ["w1walked", "w2*", "*7walks", '"all words"']
    others = ["@g:{c1}", "@g:{t1*}", "@s:[WITHIN $area]", "*=>[KNN 20 @v $v]"]
    options = ["SORTBY", "n", "LIMIT", 0, 100, "PARAMS", 4, "area", "POLYGON((0 0, 900 0, 900 2, 0 2, 0 0))", "v", bytes(8), "DIALECT", 2]
    return [[c.call("FT.SEARCH", "ix", query, "NOCONTENT", *options) for query in words + others],
            [c.call("GRAPH.QUERY", "g", f"CALL db.idx.fulltext.queryNodes('N', '{query}') YIELD node RETURN count(node), sum(node.i)")[1] for query in words],
            c.call("FT.AGGREGATE", "ix", "*", "GROUPBY", 1, "@g", "REDUCE", "COUNT", 0, "SORTBY", 1, "@g", "MAX", 500)]


@pytest.mark.parametrize(("rounds", "documents"), [(3, 1000), pytest.param(8, 4000, marks=pytest.mark.full)])
def test_indexes_that_are_compacted_answer_like_those_that_are_not(rounds, documents):
    rng = random.Random(rounds)
    with (start_moon(shards=2, appendonly="yes", args=[*DEBUG, *EAGER]) as node, node.client() as c, node.client() as drafter,
          start_moon(shards=2, args=["--activedefrag", "no"]) as other, other.client() as control):
        for turn in range(rounds):
            commands = [command for i in range(documents) for command in change_document(rng, i, turn % 2 == 0 or rng.random() < 0.2)]
            for client in (c, control):
                assert not [reply for reply in client.pipeline_raw(commands if turn else INDEXES + commands) if reply.startswith(b"-")]
            c.pipeline_raw([("FT.DROPINDEX", "brief"), ("FT.CREATE", "brief", "SCHEMA", "t", "TEXT"), ("BGREWRITEAOF",)])
            drafter.pipeline([("TXN", "BEGIN"), *change_document(rng, 1, True)])
            drafted, wanted, cycles = search_indexes(drafter), search_indexes(control), figure(c, "active_defrag_cycles")
            while figure(c, "active_defrag_cycles") < cycles + 4:
                assert search_indexes(c) == wanted
            assert search_indexes(drafter) == drafted
            drafter.call("TXN", "ABORT")
        assert c.call("DEBUG", "CHECK") == b"OK"


def test_what_a_checkpoint_has_kept_of_a_graph_is_freed_without_another_write():
    with start_moon(appendonly="yes", args=["--auto-aof-rewrite-percentage", 0]) as node, node.client() as c:
        c.call("SET", "first", 1)
        before = figure(c, "used_memory") - figure(c, "mem_not_counted_for_evict")
        for _ in range(10):
            c.call("GRAPH.QUERY", "g", f"CYPHER text='{'x' * 20_000}' UNWIND range(1, 200) AS i CREATE ({{text: $text}})")
        c.pipeline([("BGREWRITEAOF",), ("PING",)])
        until(lambda: figure(c, "current_save_keys_total") > 0 or figure(c, "aof_rewrite_in_progress") == 0, pause=0)
        c.call("GRAPH.QUERY", "g", "MATCH (a) DELETE a")
        until(lambda: figure(c, "used_memory") - figure(c, "mem_not_counted_for_evict") < before + (8 << 20), pause=0.05)


def test_small_hashes_with_field_times_are_packed():
    with start_moon() as node, node.client() as c:
        c.call("SET", "first", 1, "EX", 999)
        before = figure(c, "used_memory_dataset")
        c.pipeline([("HSETEX", f"session:{i}", "EX", 999, "FIELDS", 3, "user", i, "cart", "abcdefgh", 7, "0123456789abcdef") for i in range(1000)])
        assert figure(c, "used_memory_dataset") - before <= 120 * 1000
        assert c.call("OBJECT", "ENCODING", "session:1") == b"listpackex"
        assert c.call("HPERSIST", "session:1", "FIELDS", 3, "user", "cart", 7) == [1, 1, 1]
        assert c.call("OBJECT", "ENCODING", "session:1") == b"listpack"
        assert c.call("HGETALL", "session:1") == [b"user", b"1", b"cart", b"abcdefgh", b"7", b"0123456789abcdef"]


@pytest.mark.parametrize("documents", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_cache_whose_sizes_drift_keeps_near_its_limit(documents):
    limit = (256 if FULL else 128) << 20
    with start_moon(shards=2, args=DriftingCache.settings(limit)) as node, node.client() as c:
        if not measures_pages(c):
            pytest.skip("a sanitizer has its own allocator")
        cache = DriftingCache(node, c, limit, documents)
        for _ in range(480 if FULL else 180):
            cache.turn()
            assert figure(c, "used_memory_rss") < 1.25 * limit
        assert figure(c, "evicted_keys") > 0
        assert cache.evicted_for_reads == 0


@pytest.mark.parametrize("policy", usually("allkeys-lru", "volatile-ttl", of=["allkeys-lru", "allkeys-lfu", "volatile-ttl", "allkeys-random"]))
def test_eviction_frees_whole_pages_and_spares_the_useful_keys_in_them(policy):
    """Every twentieth key is in use, so it is stored among keys that get evicted."""
    with start_moon(args=[*DEBUG, "--maxmemory-policy", policy, "--lfu-log-factor", 0, "--lfu-decay-time", 0]) as node, node.client() as c:
        def restore(i):
            use = {"allkeys-lru": ("IDLETIME", 1000 if i % 20 else 0), "allkeys-lfu": ("FREQ", 1 if i % 20 else 99)}.get(policy, ())
            return "RESTORE", i, 10**6 if i % 20 else 10**8, dump, *use
        c.call("SET", "model", "x" * 200)
        dump = c.call("DUMP", "model")
        c.pipeline([restore(i) for i in range(40000)])
        used = figure(c, "used_memory")
        c.call("CONFIG", "SET", "maxmemory", used - (4 << 20))
        until(lambda: figure(c, "used_memory") < used - (3 << 20))
        left = {int(key) for key in c.call("KEYS", "[0-9]*")}
        if policy != "allkeys-random":
            assert left >= set(range(0, 40000, 20))
        if measures_pages(c):
            gone = set(range(40000)) - left
            assert sum(i + 1 in gone for i in gone) > 0.85 * len(gone)

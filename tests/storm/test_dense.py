"""A tenant fills most of its quota with one value that is as compact as its type allows, and then names the whole value in small requests.
Scratch memory, replies and WAL records are many times as large as such a value. No node may end, and the neighbour may not notice."""
import contextlib
import json
import os
import struct

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.resp import HANG_SECONDS, Disconnected, encode
from moonlib.server import start_process
from moonlib.together import let_pass, together, until
from moonlib.watch import used_at_rest
from moonlib.workspaces import Workspace

SEED = int(os.environ.get("MOON_STORM_SEED", "1"))
QUOTA, ADDRESS_SPACE, ALL = 20 << 20, 260 << 20, 2 ** 30
LIMIT, CROWD, NEIGHBOURS_KEYS = 160 << 20, 400, 2700
WIDE = 20_000  # The elements that one request adds.
NAME = "f" * 2000
CROWDED = b"Read their replies or close them, or have its quota raised with WS QUOTA id BYTES n\r\n"
PING_PAUSE = 0.05


def numbers(i):
    return range(i * WIDE, (i + 1) * WIDE)


def flat(items):
    return [word for item in items for word in item]


def script(body):
    return lambda i: ("EVAL", f"for i = ARGV[1] * 2000 + 1, ARGV[1] * 2000 + 2000 do {body} end", 1, "k", i)


SMALL_SETS = [f"s{i}" for i in range(6900)]
FIFTY_SETS = "for s = ARGV[1] * 50, ARGV[1] * 50 + 49 do local t = {} for i = 1, 400 do t[i] = s * 400 + i end redis.call('SADD', 's' .. s, unpack(t)) end"
DOCUMENT = "redis.call('HSET', i, 't', 'a w' .. i, 'g', 't' .. i, 'n', i, 'p', '1,1', 'v', struct.pack('<ff', i % 97, i))"
VECTOR = ("PARAMS", 2, "v", "aaaaaaaa", "DIALECT", 2)
COMMON = [("DUMP", "k"), ("COPY", "k", "to"), ("MEMORY", "USAGE", "k", "SAMPLES", 0), ("RENAME", "k", "to"), ("RENAME", "to", "k")]
SORTS = [("SORT", "k", "ALPHA"), ("SORT", "k", "BY", "w*", "GET", "g*", "GET", "#"), ("SORT", "k", "BY", "nosort", "STORE", "to")]
# For each kind, the i-th command that builds it, and the requests. Those that shrink the value come last.
KINDS = {
    "list": (lambda i: ("EVAL", "local t = {} for i = 1, 5000 do t[i] = '1' end for i = 1, 20 do redis.call('RPUSH', KEYS[1], unpack(t)) end", 1, "k"),
             [*SORTS, ("LRANGE", "k", 0, -1), ("LPOS", "k", 1, "COUNT", 0), ("LMOVEM", "k", "k", "LEFT", "RIGHT", "COUNT", ALL, "BULK"),
              ("LINSERT", "k", "BEFORE", 2, 3), ("LMPOP", 1, "k", "LEFT", "COUNT", ALL), ("RPOP", "k", ALL), ("LREM", "k", 0, 1)]),
    "integer sets": (lambda i: ("EVAL", FIFTY_SETS, 0, i),
                     [("SUNION", *SMALL_SETS), ("SUNIONCARD", len(SMALL_SETS), *SMALL_SETS), ("SUNIONSTORE", "to", *SMALL_SETS),
                      ("ZUNION", len(SMALL_SETS), *SMALL_SETS), ("ZUNIONSTORE", "to", len(SMALL_SETS), *SMALL_SETS), ("SDIFF", *SMALL_SETS)]),
    "set": (lambda i: ("SADD", "k", *numbers(i)),
            [*SORTS, ("SMEMBERS", "k"), ("SSCAN", "k", 0, "COUNT", ALL), ("SRANDMEMBER", "k", ALL), ("SRANDMEMBER", "k", -10 ** 7), ("ZINTER", 2, "k", "k"),
             ("ZDIFFSTORE", "to", 1, "k"), ("SPOP", "k", 10 ** 6)]),
    "hash": (lambda i: ("HSET", "k", *flat((n, 1) for n in numbers(i))),
             [("HGETALL", "k"), ("HSCAN", "k", 0, "COUNT", ALL), ("HRANDFIELD", "k", ALL, "WITHVALUES"), ("HRANDFIELD", "k", -10 ** 7, "WITHVALUES")]),
    "places": (lambda i: ("ZADD", "k", *flat((3479099956230698 + n, n) for n in numbers(i))),
               [("GEOSEARCH", "k", "FROMMEMBER", 1, "BYRADIUS", 9000, "km", "ASC", "WITHCOORD", "WITHDIST", "WITHHASH"),
                ("GEOSEARCHSTORE", "to", "k", "FROMMEMBER", 1, "BYRADIUS", 9000, "km"), ("ZRANGESTORE", "to", "k", 0, -1), ("ZSCAN", "k", 0, "COUNT", ALL),
                ("ZRANDMEMBER", "k", ALL, "WITHSCORES"), ("ZPOPMIN", "k", ALL)]),
    "stream": (script(f"redis.call('XADD', KEYS[1], i .. '-0', '{NAME[:200]}', 1)"),
               [("XRANGE", "k", "-", "+"), ("XINFO", "STREAM", "k", "FULL", "COUNT", 0), ("XGROUP", "CREATE", "k", "g", 0),
                ("XREADGROUP", "GROUP", "g", "a", "NOACK", "STREAMS", "k", ">"), ("XGROUP", "SETID", "k", "g", 0),
                ("XREADGROUP", "GROUP", "g", "a", "STREAMS", "k", ">"), ("XAUTOCLAIM", "k", "g", "b", 0, 0, "COUNT", 10 ** 7), ("XTRIM", "k", "MAXLEN", 1, "ACKED")]),
    "series": (lambda i: ("TS.MADD", *flat(("k", n + 1, 1) for n in numbers(i))) if i else ("TS.CREATE", "k", "LABELS", "a", 1),
               [("TS.RANGE", "k", "-", "+"), ("TS.REVRANGE", "k", "-", "+", "AGGREGATION", "avg", 1), ("TS.MRANGE", "-", "+", "FILTER", "a=1"),
                ("TS.MRANGE", "-", "+", "FILTER", "a=1", "GROUPBY", "a", "REDUCE", "sum"), ("TS.INFO", "k", "DEBUG"), ("TS.DEL", "k", 5, ALL)]),
    "JSON": (lambda i: ("JSON.ARRAPPEND", "k", "$", json.dumps([1] * WIDE)) if i else ("JSON.SET", "k", "$", "[]"),
             [("JSON.GET", "k"), ("JSON.GET", "k", "INDENT", " " * 40, "NEWLINE", "\n", "$"), ("JSON.RESP", "k"), ("JSON.TYPE", "k", "$..*"),
              ("JSON.NUMINCRBY", "k", "$[*][*]", 0.1), ("JSON.ARRAPPEND", "k", "$[*]", json.dumps(NAME * 100)), ("JSON.DEL", "k", "$[*][*]")]),
    "array": (lambda i: ("ARSET", "k", i * WIDE, *[b"1"] * WIDE),
              [("ARGETRANGE", "k", 0, 999_999), ("ARSCAN", "k", 0, ALL), ("ARGREP", "k", "-", "+", "EXACT", 1, "WITHVALUES"), ("ARLASTITEMS", "k", ALL),
               ("ARRING", "k", ALL // 1000, 1), ("ARDELRANGE", "k", 0, ALL)]),
    "queue": (lambda i: script("redis.call('MQ', 'PUSH', KEYS[1], 'f', 1)")(i) if i else ("MQ", "CREATE", "k"), [("MQ", "POP", "k", "COUNT", 10 ** 6)]),
    "vectors": (lambda i: ("VADD", "k", "FP32", struct.pack("<30000f", *[i % 7 - 3.5] * 30000), i, "BIN", "EF", 1, "M", 4),
                [("VRANDMEMBER", "k", -10 ** 7), ("VRANGE", "k", "-", "+"), ("VSIM", "k", "ELE", 1, "COUNT", 10 ** 6, "TRUTH")]),
    "graph": (lambda i: ("GRAPH.QUERY", "k", "UNWIND range(1, 20000) AS i CREATE (:N {i: 1})-[:R]->(:N)"),
              [("GRAPH.COPY", "k", "to"), ("GRAPH.RO_QUERY", "k", "MATCH (a)-[r]->(b) RETURN a, r, b"), ("GRAPH.QUERY", "k", "CREATE INDEX FOR (a:N) ON (a.i)"),
               ("GRAPH.QUERY", "k", "CALL algo.pageRank(null, null) YIELD node RETURN count(node)"), ("GRAPH.QUERY", "k", "MATCH (a) DETACH DELETE a")]),
    "suggestions": (script("redis.call('FT.SUGADD', KEYS[1], 'a' .. i, 1)"), [("FT.SUGGET", "k", "a", "FUZZY", "MAX", ALL, "WITHSCORES")]),
    "short vectors": (script("redis.call('VADD', KEYS[1], 'VALUES', 2, i % 97 + 1, i, i, 'EF', 4, 'M', 4, 'SETATTR', '{\"a\":1}')"),
                      [("VSIM", "k", "ELE", 1, "COUNT", 10 ** 6, "WITHATTRIBS"), ("VSIM", "k", "ELE", 1, "COUNT", 3000, "EF", 4000, "FILTER", ".a < 2")]),
    "documents": (lambda i: script(DOCUMENT)(i) if i else ("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "g", "TAG", "n", "NUMERIC", "p", "GEO", "v", "VECTOR", "HNSW", 10,
                                                           "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2", "M", 4, "EF_CONSTRUCTION", 4),
                  [("FT.SEARCH", "i", "a", "LIMIT", 0, 10_000), ("FT.SEARCH", "i", "w1*|*12*|@g:{t1*}", "SORTBY", "n", "LIMIT", 9990, 10),
                   ("FT.SEARCH", "i", "@n:[0 inf] @p:[1 1 10 km]", "NOCONTENT"), ("FT.SEARCH", "i", "*=>[KNN 10000 @v $v]", *VECTOR, "NOCONTENT"),
                   ("FT.SEARCH", "i", "a=>[KNN 10 @v $v EF_RUNTIME 4000]", *VECTOR), ("FT.SEARCH", "i", "@v:[VECTOR_RANGE 1e30 $v]", *VECTOR),
                   ("FT.HYBRID", "i", "SEARCH", "a", "VSIM", "@v", "$v", "KNN", 2, "K", 5000, "PARAMS", 2, "v", "aaaaaaaa"),
                   ("FT.AGGREGATE", "i", "*", "LOAD", "*", "SORTBY", 1, "@n", "MAX", 10 ** 6), ("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@g", "REDUCE", "TOLIST", 1, "@t"),
                   ("FT.AGGREGATE", "i", "*", "LOAD", "*", "WITHCURSOR", "COUNT", 1), ("FT.TAGVALS", "i", "g"), ("FT.SPELLCHECK", "i", "w1x", "DISTANCE", 4),
                   ("FT.PROFILE", "i", "SEARCH", "QUERY", "w1*"), ("FT.DROPINDEX", "i", "DD")]),
    "short documents": (lambda i: script("redis.call('HSET', i, 'n', i)")(i) if i else ("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"),
                        [("FT.SEARCH", "i", "*", "NOCONTENT", "LIMIT", 0, 10 ** 6), ("FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT", 250_000, 10),
                         ("FT.SEARCH", "i", "*", "LIMIT", 0, 50_000), ("FT.AGGREGATE", "i", "*", "SORTBY", 1, "@n", "MAX", 10 ** 6)]),
    "many series": (script("redis.call('TS.ADD', i, 1, 1, 'LABELS', 'a', 1, 'b', i)"),
                    [("TS.MGET", "WITHLABELS", "FILTER", "a=1"), ("TS.QUERYINDEX", "a=1"), ("TS.MRANGE", "-", "+", "FILTER", "a=1", "GROUPBY", "b", "REDUCE", "sum")]),
    "graph of vectors": (lambda i: ("GRAPH.QUERY", "k", "UNWIND range(1, 2000) AS i CREATE (:N {t: 'a', v: vecf32([rand(), i])})" if i else
                                    "CREATE VECTOR INDEX FOR (a:N) ON (a.v) OPTIONS {dimension: 2, similarityFunction: 'euclidean', M: 4, efConstruction: 4}"),
                         [("GRAPH.RO_QUERY", "k", "CALL db.idx.vector.queryNodes('N', 'v', 1000000, vecf32([1, 2])) YIELD node RETURN count(node)"),
                          ("GRAPH.QUERY", "k", "CALL db.idx.fulltext.createNodeIndex('N', 't')"),
                          ("GRAPH.RO_QUERY", "k", "CALL db.idx.fulltext.queryNodes('N', 'a') YIELD node RETURN count(node)")]),
    "digest": (lambda i: ("TDIGEST.ADD", "k", *numbers(i)) if i else ("TDIGEST.CREATE", "k", "COMPRESSION", 100_000),
               [("TDIGEST.MERGE", "to", 3, "k", "k", "k"), ("TDIGEST.QUANTILE", "k", 0.5)]),
    "filter": (lambda i: ("BF.RESERVE", "k", 0.01, 11_000_000), [("BF.SCANDUMP", "k", 1), ("BF.MADD", "k", 1, 2)]),
    "keys": (script("redis.call('SET', i, 1)"),
             [("KEYS", "*"), ("SCAN", 0, "COUNT", ALL), ("FT.CREATE", "i", "SCHEMA", "a", "TAG"), ("TEMPORAL.RETAIN", "", 10 ** 9), ("FLUSHALL",)]),
    "bitmap": (lambda i: ("SETBIT", "k", (i + 1) * 2 ** 23, 1),
               [("BITOP", "NOT", "to", "k"), ("LCS", "k", "k", "LEN"), ("GETEX", "k"), ("SET", "k", 1, "GET")]),
}
IN_SLICES = ["vectors", "short vectors", "documents", "many series", "graph", "graph of vectors"]  # Many of their requests are under way at once.
# These grow by too little for the work budget to refuse: the first in many slices, the second once, before it becomes a job.
SMALL_STEPS = {"graph": ("GRAPH.QUERY", "k", "CALL algo.pageRank(null, null) YIELD node RETURN count(node)"),
               "short vectors": ("VSIM", "k", "ELE", 1, "COUNT", 10 ** 6)}
MANY_KEYS = ["integer sets", "documents", "short documents", "many series", "keys"]  # These are small values, and none is named k.
STEPS_MAX = {"integer sets": len(SMALL_SETS) // 50, "series": 100, "vectors": 100, "stream": 300, "digest": 30, "filter": 1}
WATCHERS = [("TEMPORAL.RETAIN", "", 10 ** 9), ("FT.CREATE", "h", "SCHEMA", 1, "TAG"), ("FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$..*", "AS", "n", "NUMERIC")]
WAYS = {
    "plain": lambda words: [words],
    "in MULTI": lambda words: [("MULTI",), words, words, ("EXEC",)],
    "in a script": lambda words: [("EVAL", "return redis.call(unpack(ARGV))", 0, *words)],
    "in a TXN": lambda words: [("TXN", "BEGIN"), ("HSET", "doc", "n", 1), words, ("TXN", "ABORT")],  # A search after a write holds all shards.
}


def restore(client, payload):
    with contextlib.suppress(Disconnected):  # A workspace whose input is far too large loses its connection.
        client.call_raw("RESTORE", "k", 0, payload)


def start_capped(*more, shards):
    args = ["--save", "", "--busy-reply-threshold", 500, *more]
    return start_process(shards=shards, appendonly="yes", args=args, prefix=["prlimit", f"--as={ADDRESS_SPACE}", "--core=0"])


def fill(tenant, client, kind, quota=QUOTA):
    """The scripts that build a value get all the time that they need."""
    threshold, = tenant.admin.call("CONFIG", "GET", "busy-reply-threshold").values()
    tenant.admin.call("CONFIG", "SET", "busy-reply-threshold", int(HANG_SECONDS * 1000))
    for i in range(STEPS_MAX.get(kind, 10 ** 4)):
        assert not (reply := client.call_raw(*KINDS[kind][0](i))).startswith(b"-"), reply
        if (i < 100 or i % 10 == 0) and tenant.info()["bytes"] > quota * 0.7:
            break
    tenant.admin.call("CONFIG", "SET", "busy-reply-threshold", threshold)


def send_and_drop(client, commands):
    """Reads the replies without parsing them, which would take far longer than the commands. A PING marks their end. It is refused too
    while another connection of the tenant has a huge reply unread, and is then sent again with another text."""
    client.send(b"".join(map(encode, commands)))
    first = b""
    for attempt in range(int(HANG_SECONDS / PING_PAUSE)):
        mark, tail = b"the end %d" % attempt, b""
        client.send(encode(["PING", mark]))
        while not tail.endswith((mark + b"\r\n", CROWDED)):
            more = client.socket.recv(1 << 20)
            if not more:
                raise Disconnected("the connection was closed")
            first, tail = first or more[:80], tail[-200:] + more[-200:]
        if not tail.endswith(CROWDED):
            return first
        let_pass(PING_PAUSE, "the other connection reads its reply")
    raise AssertionError("the tenant stays refused")


@pytest.mark.timeout(1800)
@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS)
def test_no_request_on_a_dense_value_harms_a_node(kind):
    with start_capped(shards=2) as node:
        tenant, neighbour = Workspace(node, "BYTES", QUOTA), Workspace(node, "BYTES", "1mb").client()
        c = tenant.client()
        fill(tenant, c, kind)
        for turn, words in enumerate([*COMMON, *KINDS[kind][1]], SEED):
            for way in [list(WAYS)[1 + turn % 3], "plain"][words[0] == "RENAME":]:
                print(words[:3], way, end=" ", flush=True)
                print(send_and_drop(c, WAYS[way](words)))
                assert neighbour.call("SET", "k", 1) == b"OK"
                if words[0] != "RENAME":
                    assert c.call("DEL", "to") in (0, 1)
        assert "outside the work budget" not in node.log_tail()


@pytest.mark.timeout(1800)
@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS)
def test_nor_with_history_indexes_events_and_a_replica(kind):
    with start_capped("--notify-keyspace-events", "KEAm", shards=2) as node, start_capped("--replicaof", "127.0.0.1", node.port, shards=1) as replica:
        tenant, neighbour = Workspace(node, "SPREAD", "BYTES", QUOTA), Workspace(node, "BYTES", "1mb").client()
        c, other, way = tenant.client(), tenant.client(), list(WAYS)[1 + SEED % 3]
        fill(tenant, c, kind)
        c.pipeline(WATCHERS)
        then = c.call("TEMPORAL.SNAPSHOT_AT")
        for words in [*COMMON, *KINDS[kind][1], ("FT.SEARCH", "h", "*"), ("FT.SEARCH", "j", "*"), ("DEL", "k"), ("TEMPORAL.HISTORY", "k"), ("TEMPORAL.GET", "k", "AS_OF", then)]:
            print(words[:3], flush=True)
            together(lambda words=words: send_and_drop(c, [words]), lambda words=words: send_and_drop(other, WAYS[way](words)))
            assert neighbour.call("SET", "k", 1) == b"OK"
        neighbour.call("SET", "last", 1)
        until(lambda: replica.client().call_raw("DBSIZE") == tenant.admin.call_raw("DBSIZE"), pause=0.05)


@pytest.mark.timeout(1800)
@pytest.mark.full
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind not in MANY_KEYS])
def test_no_restore_of_a_dense_value_harms_a_node(kind):
    """The value comes from a node with more memory. Tenants with a small and a large quota restore it at once."""
    with start_process() as source:
        tenant = Workspace(source, "BYTES", "1gb")
        fill(tenant, tenant.client(), kind)
        payload = tenant.client().call("DUMP", "k")
    with start_capped(shards=3) as node:
        neighbour = Workspace(node, "BYTES", "1mb").client()
        clients = [Workspace(node, "BYTES", quota).client() for quota in ("1mb", "1mb", "1mb", "1mb", QUOTA, QUOTA)]
        together(*[lambda c=c: restore(c, payload) for c in clients])
        assert neighbour.call("SET", "k", 1) == b"OK"


def send_at_once(tenant, neighbour, commands):
    """A crowd sends the commands, and leaves soon without having read."""
    with contextlib.ExitStack() as leaving:
        for client in [leaving.enter_context(tenant.client()) for _ in range(CROWD)]:
            client.socket.setblocking(False)
            with contextlib.suppress(BlockingIOError, ConnectionError):
                client.socket.send(b"".join(map(encode, commands)))
        for _ in range(20):
            assert neighbour.call("SET", 0, bytes(32_000)) == b"OK"
            let_pass(0.02, "the requests of the crowd run")
    until(lambda: int(tenant.admin.call("INFO", "clients").split(b"connected_clients:")[1].split()[0]) < 10)


@contextlib.contextmanager
def full_node(kind):
    """Gives a node, its tenant and the neighbour's client. The quotas leave the node no memory beyond their sum."""
    args = ["--save", "", "--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru", "--workspace-time-share", 100]
    with start_process(shards=2, appendonly="yes", args=args, prefix=in_container(LIMIT)) as node:
        tenant, neighbour = Workspace(node, "SPREAD", "BYTES", QUOTA), Workspace(node, "SPREAD", "BYTES", "102mb").client()
        fill(tenant, tenant.client(), kind)
        assert set(neighbour.pipeline([("SETBIT", i, 256_000, 1) for i in range(NEIGHBOURS_KEYS)])) == {0}
        full = used_at_rest(tenant.admin) + (2 << 20)
        tenant.quota("BYTES", tenant.info()["bytes"] + (1 << 20))
        tenant.admin.call("CONFIG", "SET", "maxmemory", full, "busy-reply-threshold", 50)
        yield node, tenant, neighbour


@pytest.mark.timeout(1800)
@pytest.mark.full
@pytest.mark.parametrize("kind", IN_SLICES)
def test_nor_when_a_crowd_sends_it_to_a_full_node(kind):
    with full_node(kind) as (node, tenant, neighbour):
        for words in [*COMMON[:2], *KINDS[kind][1]]:
            send_at_once(tenant, neighbour, WAYS[list(WAYS)[(SEED - 1) % len(WAYS)]](words))
            assert peak_bytes(node) < LIMIT, words
            assert neighbour.call("DBSIZE") == NEIGHBOURS_KEYS, words


@pytest.mark.timeout(1800)
@pytest.mark.full
@pytest.mark.parametrize("kind", SMALL_STEPS)
def test_a_crowd_of_queries_ends_well_before_all_writes_stop(kind):
    with full_node(kind) as (node, tenant, neighbour):
        send_at_once(tenant, neighbour, [SMALL_STEPS[kind]])
        assert peak_bytes(node) < LIMIT * 31 // 32


@pytest.mark.timeout(1800)
@pytest.mark.full
@pytest.mark.parametrize("is_watched", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_nor_when_the_value_takes_half_of_a_full_node(kind, is_watched):
    """Scratch memory of the value's own size no longer fits. A watched value has history and indexes."""
    args = ["--save", "", "--maxmemory", "128mb", "--workspace-time-share", 100, "--busy-reply-threshold", 500]
    with start_process(shards=1 + is_watched, appendonly="yes", args=args, prefix=in_container(LIMIT)) as node:
        tenant = Workspace(node, "BYTES", 4 * QUOTA)
        fill(tenant, tenant.client(), kind, 4 * QUOTA)
        room = (120 << 20) - used_at_rest(tenant.admin)
        tenant.quota("BYTES", tenant.info()["bytes"] + (4 << 20))
        neighbour = Workspace(node, "BYTES", room).client()
        assert set(neighbour.pipeline([("SETBIT", i, 256_000, 1) for i in range(room // 34_000)])) == {0}
        for words in [*WATCHERS * is_watched, *COMMON[:3], *KINDS[kind][1]]:
            for way in reversed(WAYS):
                with tenant.client() as c, contextlib.suppress(Disconnected):  # A TXN that holds the neighbour's memory loses its connection.
                    send_and_drop(c, [*WAYS[way](words), ("DEL", "to")])
                assert peak_bytes(node) < LIMIT, (words[:4], way)
                assert neighbour.call("SET", "k", 1) == b"OK", (words[:4], way)

"""A search runs at its position among the commands of its transaction, and shows only documents that match it."""
import struct

import pytest

from moonlib.cluster import start_cluster
from moonlib.contents import pairs_of
from moonlib.offload import ALL_COLD, until_cold
from moonlib.psync import follow
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.together import client_of, together, until

SCHEMA = ("PREFIX", 1, "d", "SCHEMA", "t", "TEXT", "n", "NUMERIC", "status", "TAG",
          "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")


def vector(x):
    return struct.pack("<2f", x, 0)


ORIGIN = ("PARAMS", 2, "b", vector(0))
# Each query, and how many documents its reply shows.
COUNTING = [
    (("FT.SEARCH", "i", "word", "LIMIT", 0, 100), lambda reply: len(reply) // 2),
    (("FT.SEARCH", "i", "@status:{open}=>[KNN 50 @v $b]", "NOCONTENT", "LIMIT", 0, 100, *ORIGIN), lambda reply: len(reply) - 1),
    (("FT.AGGREGATE", "i", "wor*", "LOAD", "*"), lambda reply: len(reply) - 1),
    (("FT.HYBRID", "i", "SEARCH", "word", "VSIM", "@v", "$b", "LIMIT", 0, 100, *ORIGIN), lambda reply: len(reply[3])),
    (("FT.INFO", "i"), lambda reply: int(reply[reply.index(b"num_docs") + 1])),
]


def document(i, key=None):
    return ("HSET", key or f"d{i}", "t", "word", "n", i, "status", "open", "v", vector(i))


def multi(client, *commands):
    reply = client.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]
    if isinstance(reply, ReplyError):
        raise reply
    return reply


@pytest.fixture(name="node", scope="module", params=[1, 3])
def fixture_node(request):
    with start_moon(shards=request.param) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.pipeline([*[("FT.DROPINDEX", name) for name in client.call("FT._LIST")], ("FLUSHALL",), ("FT.CREATE", "i", *SCHEMA)])
        yield client


def test_a_search_in_a_pipeline_sees_the_earlier_writes_and_not_the_later_ones(c):
    """The pipeline is long, so that some searches are answered within their batch and others after it."""
    for query, count in COUNTING:
        replies = c.pipeline([query, *map(document, range(5)), query, ("ECHO", "x"), ("DEL", "d0", "d1"), query, ("DEL", "d2", "d3", "d4")] * 40)
        assert [count(replies[first + at]) for first in range(0, len(replies), 11) for at in (0, 6, 9)] == [0, 5, 3] * 40, query


def test_a_search_in_multi_sees_the_earlier_writes_and_not_the_later_ones(c):
    for query, count in COUNTING:
        replies = multi(c, query, *map(document, range(5)), query, ("ECHO", "x"), ("DEL", "d0", "d1"), query, ("DEL", "d2", "d3", "d4"))
        assert [count(replies[at]) for at in (0, 6, 9)] == [0, 5, 3], query
        assert replies[7] == b"x"


def test_definitions_and_select_keep_their_places_in_multi(c):
    c.pipeline([document(i) for i in range(3000)])
    search, rows = ("FT.SEARCH", "j", "*", "LIMIT", 0, 0), ("FT.AGGREGATE", "j", "*", "SORTBY", 1, "@n", "MAX", 3000)
    replies = multi(c, search, ("FT.CREATE", "j", *SCHEMA), search, rows, ("SELECT", 1), search, ("SELECT", 0), ("FT.DROPINDEX", "j", "DD"), search)
    assert replies[2] == [3000] and len(replies[3]) == 3001
    assert all("no such index" in str(replies[at]) for at in (0, 5, 8))


def test_queries_by_label_and_graph_list_keep_their_places_in_multi(c):
    get, graphs = ("TS.MGET", "FILTER", "x=y"), ("GRAPH.LIST",)
    replies = multi(c, ("TS.ADD", "s", 1, 5, "LABELS", "x", "y"), ("GRAPH.QUERY", "g", "CREATE ()"), get, graphs, ("DEL", "s", "g"), get, graphs)
    assert replies[2:] == [[[b"s", [], [1, b"5"]]], [b"g"], 2, [], []]


def test_no_other_client_comes_between_a_search_and_its_transaction(node, c):
    def work(client):
        for _ in range(150):
            _, found, keys, _ = multi(client, document(0, f"d{id(client)}"), ("FT.SEARCH", "i", "word", "NOCONTENT"), ("KEYS", "*"),
                                      ("DEL", f"d{id(client)}"))
            assert found == [1, *keys]

    together(*[client_of(node, work)] * 3)


def test_a_search_in_multi_reads_offloaded_documents():
    with start_moon(shards=2, args=ALL_COLD) as node, node.client() as c:
        c.pipeline([(*document(i), "body", "x" * 2000) for i in range(50)])
        until_cold(c, *[f"d{i}" for i in range(50)])
        replies = multi(c, ("FT.CREATE", "i", *SCHEMA), ("FT.SEARCH", "i", "word", "SORTBY", "t", "LIMIT", 0, 50), ("FLUSHALL",))
        assert [pairs_of(fields)["body"] for fields in replies[1][2::2]] == [b"x" * 2000] * 50


@pytest.mark.parametrize("primaries", [1, 2])
def test_a_search_in_the_multi_of_a_cluster(primaries):
    with start_cluster(primaries) as cluster, cluster.nodes[0].client() as c:
        search = ("FT.SEARCH", "i", "word", "NOCONTENT")
        c.call("FT.CREATE", "i", *SCHEMA)
        assert multi(c, document(1, "d{b}"), search, ("FT.DROPINDEX", "i")) == [4, [1, b"d{b}"], b"OK"]
        c.call("FT.CREATE", "i", *SCHEMA)
        assert multi(c, search, ("SET", "other{b}", 1)) == [[1, b"d{b}"], b"OK"]
        if primaries == 1:
            assert multi(c, search, ("DEL", "d{b}"), search) == [[1, b"d{b}"], 1, [0]]
            return
        for write in [("DEL", "d{b}"), ("EVAL", "redis.call('DEL', 'd{b}')", 1, "other{b}")]:
            with pytest.raises(ReplyError, match="EXECABORT.*FT.SEARCH runs after the writes"):
                multi(c, ("DEL", "other{b}"), search, write)
        assert c.call("EXISTS", "d{b}", "other{b}") == 2
        assert multi(c, ("DEL", "d{b}"), search) == [1, [0]]


MANY = 10_000  # The fields of this many hits are loaded in three batches.
ALL_IN_ORDER = ("FT.SEARCH", "i", "word", "SORTBY", "n", "RETURN", 1, "n", "LIMIT", 0, MANY)


def reply_showing(keys):
    """Returns the reply to ALL_IN_ORDER if the document of keys[i] has the number i."""
    return [len(keys), *(part for i, key in enumerate(keys) for part in (key.encode(), [b"n", b"%d" % i]))]


def test_a_search_in_multi_shows_all_of_many_hits_that_are_then_deleted(c):
    keys = [f"d{i}" for i in range(MANY)]
    replies = multi(c, *map(document, range(MANY)), ALL_IN_ORDER, ("DEL", *keys), ALL_IN_ORDER)
    assert replies[-3:] == [reply_showing(keys), MANY, [0]]


def test_a_search_shows_all_of_many_hits_on_two_primaries():
    keys = ["d%d{%s}" % (i, "ba"[i % 2]) for i in range(MANY)]  # The first primary has {b}, and the second has {a}.
    with start_cluster(2) as cluster, cluster.nodes[0].client() as first, cluster.nodes[1].client() as second:
        first.call("FT.CREATE", "i", *SCHEMA)
        for start, client in enumerate((first, second)):
            assert set(client.pipeline([document(i, keys[i]) for i in range(start, MANY, 2)])) == {4}
        assert second.call(*ALL_IN_ORDER) == reply_showing(keys)
        assert multi(first, ALL_IN_ORDER) == [reply_showing(keys)]


def test_a_search_in_a_txn_sees_its_own_writes_and_leaves_no_trace(node, c):
    c.pipeline([(*document(i), *(word for j in range(300 * (i == 1)) for word in (f"f{j}", "x" * 100))) for i in range(5)])
    queries = [query for query, _ in COUNTING if query[0] not in ("FT.INFO", "FT.HYBRID")] + [("FT.TAGVALS", "i", "status")]
    with node.client() as other:
        before = other.pipeline(queries)
        c.pipeline([("TXN", "BEGIN"), document(5), document(6), ("DEL", "d0"), ("HSET", "d1", "n", 99), ("SET", "d2", 1),
                    ("HSET", "d3", "n", "no number")])
        assert [count(c.call(*query)) for query, count in COUNTING] == [4] * len(COUNTING)
        _, key, fields = c.call("FT.SEARCH", "i", "word @n:[99 99]")
        assert (key, pairs_of(fields)["n"], len(fields)) == (b"d1", b"99", 2 * 304)
        c.pipeline([("HSET", f"d{i}", "status", "closed") for i in (1, 4, 5, 6)])
        assert c.call("FT.TAGVALS", "i", "status") == [b"closed"]
        assert other.pipeline(queries) == before and pairs_of(other.call("FT.INFO", "i"))["hash_indexing_failures"] in (0, b"0")
        assert c.call("TXN", "COMMIT") == b"OK"
        assert sorted(other.call("FT.SEARCH", "i", "@status:{closed}", "NOCONTENT")[1:]) == [b"d1", b"d4", b"d5", b"d6"]


def test_a_txn_cannot_search_other_nodes_for_its_own_documents():
    with start_cluster(2) as cluster, cluster.nodes[0].client() as c:
        search = ("FT.SEARCH", "i", "word", "NOCONTENT")
        c.call("FT.CREATE", "i", *SCHEMA)
        replies = c.pipeline([("TXN", "BEGIN", "READCOMMITTED"), ("SET", "other{b}", 1), search, document(1, "d{b}"), search, ("TXN", "COMMIT"), search])
        assert replies[2] == [0] and "cannot see the documents" in str(replies[4]) and replies[5:] == [b"OK", [1, b"d{b}"]]


def commit_and_search(primary, replica, keys, rounds):
    """Commits add and delete all the keys together, while the replica is searched."""
    done = []

    def write(client):
        while not done:
            client.pipeline([("TXN", "BEGIN"), *(document(0, key) for key in keys), ("TXN", "COMMIT"),
                             ("TXN", "BEGIN"), *(("DEL", key) for key in keys), ("TXN", "COMMIT")])

    def search(client):
        try:
            for _ in range(rounds):
                assert client.call("FT.SEARCH", "i", "word", "NOCONTENT", "SORTBY", "t")[0] % len(keys) == 0
        finally:
            done.append(True)

    together(lambda: write(primary), lambda: search(replica))


def test_a_replica_matches_all_documents_of_a_commit_or_none(node, c):
    with start_moon(shards=2) as copy, copy.client() as replica:
        c.pipeline([document(i, f"d:{i}") for i in range(1600)])
        follow(replica, node.port)
        commit_and_search(c, replica, [f"d{i}" for i in range(8)], 60)


def test_a_replica_of_a_group_matches_all_documents_of_a_commit_or_none():
    with start_cluster(1, 1, shards=2) as cluster, cluster.nodes[0].client() as c, cluster.nodes[1].client() as replica:
        c.call("FT.CREATE", "i", *SCHEMA)
        c.pipeline([document(i, f"d:{i}") for i in range(1600)])
        replica.call("READONLY", "AFTER", c.call("CLIENT", "TOKEN"))
        until(lambda: replica.pipeline([("FT.SEARCH", "i", "word", "LIMIT", 0, 0)]) == [[1600]])
        commit_and_search(c, replica, [f"d{i}" for i in range(8)], 60)


def test_a_replica_does_not_find_an_expired_field():
    with (start_moon(args=["--enable-debug-command", "yes"]) as source, start_moon(shards=2) as copy,
          source.client() as c, copy.client() as replica):
        c.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("FT.CREATE", "i", *SCHEMA), *map(document, range(4))])
        follow(replica, source.port)
        c.pipeline([("HPEXPIRE", "d0", 1, "FIELDS", 1, "status"), ("HPEXPIRE", "d1", 1, "FIELDS", 2, "t", "v"),
                    ("HPEXPIRE", "d2", 1, "FIELDS", 4, "t", "n", "status", "v"), ("HEXPIRE", "d1", 9000, "FIELDS", 1, "n")])
        until(lambda: replica.call("HGETALL", "d2") == [])

        def found(query, *options):
            return sorted(replica.call("FT.SEARCH", "i", query, "NOCONTENT", *options)[1:])

        assert found("*") == [b"d0", b"d1", b"d3"] and b"d0" not in found("@status:{open}")
        assert found("word") == found("*=>[KNN 4 @v $b]", *ORIGIN) == [b"d0", b"d3"]
        assert sorted(pairs_of(replica.call("FT.SEARCH", "i", "@n:[0 0]")[2])) == ["n", "t", "v"]
        c.pipeline([document(0), document(2), ("DEL", "d1")])
        until(lambda: found("word @status:{open}") == found("*") == [b"d0", b"d2", b"d3"])


def test_a_long_reply_is_the_same_as_its_short_pages(c):
    """Replies of more than 1,024 hits or rows are written in slices."""
    c.pipeline([document(i) for i in range(2500)])
    for query in [("FT.SEARCH", "i", "*", "SORTBY", "n"), ("FT.AGGREGATE", "i", "*", "LOAD", "*", "SORTBY", 1, "@n", "MAX", 2500)]:
        pages = [one for offset in range(0, 2500, 500) for one in c.call(*query, "LIMIT", offset, 500)[1:]]
        assert c.call(*query, "LIMIT", 0, 2500)[1:] == multi(c, (*query, "LIMIT", 0, 2500), ("PING",))[0][1:] == pages
    first, cursor = c.call(*query, "WITHCURSOR", "COUNT", 1300)
    c.call("HSET", "d2000", "status", "OPEN")
    rest, cursor = c.call("FT.CURSOR", "READ", "i", cursor)
    assert ([row[:4] for row in first[1:] + rest[1:]], cursor) == ([row[:4] for row in pages], 0)


def test_a_request_that_must_wait_is_not_dropped_after_an_exec_that_waited_for_its_query():
    with start_cluster(2, 0, args=["--cluster-mode", "proxy"]) as cluster, cluster.nodes[0].client() as c:
        c.call("FT.CREATE", "i", *SCHEMA)
        assert multi(c, ("FT.SEARCH", "i", "word"), ("FT.SEARCH", "i", "word"), ("FT.SEARCH", "i", "word")) == [[0]] * 3
        replies = c.pipeline([("CLIENT", "PAUSE", 200, "WRITE"), ("TXN", "BEGIN"), ("SET", "b", 1), ("TXN", "COMMIT"), ("GET", "b")])
        assert replies == [b"OK"] * 4 + [b"1"]


def test_a_query_that_would_miss_the_writes_of_its_txn_is_refused(c):
    series, graphs = ("TS.MRANGE", "-", "+", "FILTER", "a=b"), ("GRAPH.LIST",)
    follows = ("FT.EXPAND", "i", "d0", "DEPTH", 1, "GRAPH", "g")
    c.pipeline([("TS.ADD", "s", 1, 1, "LABELS", "a", "b"), ("GRAPH.QUERY", "g", "CREATE ()")])
    for write, refused in [(("SET", "other", 1), []), (("TS.GET", "s"), []), (("TS.ADD", "s", 2, 2), [series]), (("DEL", "s"), [series]),
                           (("TS.CREATE", "new"), [series]), (("GRAPH.QUERY", "g", "CREATE ()"), [follows]),
                           (("GRAPH.QUERY", "h", "CREATE ()"), [graphs, follows]), (("DEL", "g"), [graphs, follows])]:
        c.pipeline([("TXN", "BEGIN"), write])
        assert [query for query in (series, graphs, follows) if b"cannot see" in c.call_raw(*query)] == refused, write
        assert c.call("TXN", "COMMIT") == b"OK"

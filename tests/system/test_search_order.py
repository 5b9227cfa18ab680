"""A search has its place among the commands of its transaction, and shows only documents that match it."""
import struct

import pytest

from moonlib.cluster import start_cluster
from moonlib.contents import pairs_of
from moonlib.offload import ALL_COLD, until_cold
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.together import client_of, together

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

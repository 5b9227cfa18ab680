"""While documents change, a search returns only versions that match it, in their order, and no page is short."""
import itertools
import random
import struct
import threading

import pytest

from moonlib.contents import pairs_of
from moonlib.server import start_moon
from moonlib.together import client_of, together

STABLE, HOT, PAGE = 3000, 12, 10
SCHEMA = ("SCHEMA", "t", "TEXT", "n", "NUMERIC", "status", "TAG", "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")
ORIGIN = ("PARAMS", 2, "b", bytes(8))


def document(key, n, status, text=None):
    """A document is at the distance n * n from the origin."""
    return ("HSET", key, "n", n, "status", status, "v", struct.pack("<2f", n, 0), "copy", n, *(("t", text) if text else ()))


def change_hot_documents(client, rng):
    """Changes the hot documents. They sort first in every order while their status is closed, and sometimes while it is open."""
    commands = []
    for _ in range(40):
        key, status = f"hot{rng.randrange(HOT)}", rng.choice(["open", "closed"])
        write = document(key, rng.randrange(0, 50) if status == "closed" else rng.randrange(50, 150), status,
                         rng.choice([None, None, f"word other{rng.randrange(3)}"]))
        commands += [("MULTI",), ("DEL", key), write, ("EXEC",)] if rng.random() < 0.2 else [write]
    client.pipeline(commands)


def hits(reply):
    assert len(set(reply[1::2])) == len(reply[1::2])
    return [pairs_of(fields) for fields in reply[2::2]]


def check(documents, count=PAGE, is_sorted=True):
    assert len(documents) == count
    numbers = [int(one["n"]) for one in documents]
    assert not is_sorted or numbers == sorted(numbers)
    for one, n in zip(documents, numbers):
        assert (one["status"], int(one["copy"])) == (b"open", n) and float(one.get("distance", n * n)) == n * n


def sorted_page(c):
    check(hits(c.call("FT.SEARCH", "i", "@status:{open}", "SORTBY", "n")))


def nearest(c):
    check(hits(c.call("FT.SEARCH", "i", "@status:{open}=>[KNN 10 @v $b AS distance]", *ORIGIN)))
    reply = c.call("FT.SEARCH", "i", "@status:{open}=>[KNN 10 @v $b AS distance]", "RETURN", 1, "distance", *ORIGIN)
    assert len(hits(reply)) == PAGE and all(float(one["distance"]) >= 50 * 50 for one in hits(reply))


def many_nearest(c):
    """Runs a search with so many hits that they are reported in several slices."""
    for query in ("@status:{open}=>[KNN 2500 @v $b AS distance]", "@status:{open} @v:[VECTOR_RANGE 1e9 $b]=>{$YIELD_DISTANCE_AS: distance}"):
        check(hits(c.call("FT.SEARCH", "i", query, "SORTBY", "distance", "LIMIT", 0, 200, *ORIGIN)), 200)


def within_radius(c):
    query = "@status:{open} @v:[VECTOR_RANGE 20000 $b]=>{$YIELD_DISTANCE_AS: distance}"
    check(hits(c.call("FT.SEARCH", "i", query, "SORTBY", "distance", *ORIGIN)))


def rows(c):
    check([pairs_of(row) for row in c.call("FT.AGGREGATE", "i", "@status:{open}", "LOAD", "*", "SORTBY", 1, "@n", "MAX", PAGE)[1:]])


def groups(c):
    reply = c.call("FT.AGGREGATE", "i", "@status:{open}", "GROUPBY", 1, "@status", "REDUCE", "MIN", 1, "@n", "AS", "least")
    assert len(reply) == 2 and reply[1][1] == b"open" and int(reply[1][3]) >= 50


def hybrid(c):
    query = ("FT.HYBRID", "i", "SEARCH", "@status:{open} @n:[0 120]", "VSIM", "@v", "$b", "FILTER", "@status:{open}", "LOAD", "*")
    for steps in [(), ("APPLY", "1", "AS", "one")]:
        check([pairs_of(row) for row in c.call(*query, *steps, *ORIGIN)[3]], is_sorted=False)


def similar(c):
    check(hits(c.call("FT.CACHESEARCH", "i", "none", "@status:{open}=>[KNN 10 @v $b AS distance]", "THRESHOLD", 0, *ORIGIN)))


@pytest.fixture(name="node", scope="module", params=[1, 3])
def fixture_node(request):
    with start_moon(shards=request.param) as node, node.client() as c:
        c.call("FT.CREATE", "i", *SCHEMA)
        c.pipeline([document(f"d{i}", 100 + i, "open", "word") for i in range(STABLE)])
        yield node


@pytest.mark.parametrize("search", [sorted_page, nearest, many_nearest, within_radius, rows, groups, hybrid, similar])
@pytest.mark.parametrize("rounds", [25, pytest.param(1000, marks=pytest.mark.full)])
def test_what_is_returned_matches(node, search, rounds):
    done = threading.Event()

    def write(client):
        rng = random.Random(rounds)
        while not done.is_set():
            change_hot_documents(client, rng)

    def read(client):
        try:
            for _ in range(rounds // 5 if search is many_nearest else rounds):  # One search for many hits meets many changes.
                search(client)
        finally:
            done.set()

    together(client_of(node, write), client_of(node, read))


@pytest.mark.parametrize("shown", [(), ("LOAD", 1, "@n"), ("APPLY", "1", "AS", "one")], ids=["keys", "fields", "steps"])
@pytest.mark.parametrize("rounds", [60, pytest.param(2000, marks=pytest.mark.full)])
def test_a_fused_score_is_that_of_one_version(node, shown, rounds):
    """One version of the document ranks first by text and has a distant vector, and the other is the reverse."""
    done = threading.Event()
    versions = [document("both", 1e6, "open", "rare"), document("both", 0, "open", "other")]
    query = ("FT.HYBRID", "i", "SEARCH", "rare", "VSIM", "@v", "$b", "FILTER", "@n:[0 0] | @n:[100 110]", *shown, *ORIGIN)

    def write(client):
        for version in itertools.takewhile(lambda _: not done.is_set(), itertools.cycle(versions)):
            client.pipeline([version] * 3)

    def read(client):
        try:
            for _ in range(rounds):
                rows = [pairs_of(row) for row in client.call(*query)[3]]
                assert len(rows) >= PAGE - 1 and all(float(row["__score"]) < 1.01 / 61 for row in rows)
        finally:
            done.set()

    try:
        together(client_of(node, write), client_of(node, read))
    finally:
        with node.client() as c:
            c.call("DEL", "both")


@pytest.mark.parametrize("order", [(), ("SORTBY", 1, "@n", "MAX", 100)])
def test_a_cursor_judges_changed_documents_again(order):
    with start_moon(shards=2) as node, node.client() as c:
        c.call("FT.CREATE", "i", *SCHEMA)
        c.pipeline([document(f"d{i}", i, "open", "word") for i in range(30)])
        page, cursor = c.call("FT.AGGREGATE", "i", "word @status:{open}", "LOAD", "*", *order, "WITHCURSOR", "COUNT", 1)
        closed, reworded, moved, deleted = itertools.islice((i for i in range(5, 30) if i != int(pairs_of(page[1])["n"])), 4)
        c.pipeline([("HSET", f"d{closed}", "status", "closed"), ("HSET", f"d{reworded}", "t", "new word"), document(f"d{moved}", 77, "open"),
                    ("DEL", f"d{deleted}")])
        found = [pairs_of(row) for row in page[1:] + c.call("FT.CURSOR", "READ", "i", cursor, "COUNT", 100)[0][1:]]
        check(found, 28, is_sorted=False)
        assert not order or [int(one["n"]) for one in found] == [77 if i == moved else i for i in range(30) if i not in (closed, deleted)]
        assert [int(one["n"]) for one in found if one["t"] == b"new word"] == [reworded]


def test_a_cursor_finds_a_document_by_a_word_that_is_newer_than_the_cursor():
    with start_moon(shards=2) as node, node.client() as c:
        c.call("FT.CREATE", "i", *SCHEMA)
        for others in (0, 3000):  # 3,000 other changes are more than a shard remembers.
            c.pipeline([document(f"d{i}", i, "open", "word") for i in range(3)])
            _, cursor = c.call("FT.AGGREGATE", "i", "wor*", "ADDSCORES", "LOAD", "*", "SORTBY", 1, "@n", "WITHCURSOR", "COUNT", 1)
            c.call("HSET", "d2", "t", f"worn{others} " + " ".join(f"other{i}" for i in range(others)))
            assert [pairs_of(row)["n"] for row in c.call("FT.CURSOR", "READ", "i", cursor, "COUNT", 10)[0][1:]] == [b"1", b"2"]


@pytest.mark.parametrize("query", [("wor* | only*", "SORTBY", "n", "WITHSCORES"), ("wor* | only*", "SORTBY", "n"),
                                   ("@status:{open}=>[KNN 10 @v $b]", *ORIGIN), ("*=>[KNN 10 @v $b]", *ORIGIN),
                                   ("@v:[VECTOR_RANGE 1e9 $b]", "SORTBY", "n", *ORIGIN)], ids=["scored", "pattern", "filtered", "knn", "range"])
@pytest.mark.parametrize("rounds", [40, pytest.param(1000, marks=pytest.mark.full)])
def test_a_document_that_matches_in_every_version_is_found(node, query, rounds):
    done = threading.Event()

    def write(client):
        for n in itertools.takewhile(lambda _: not done.is_set(), itertools.count(0, 2)):
            client.pipeline([("MULTI",), ("DEL", "first"), document("first", -0.5, "open", f"only{n}"), ("EXEC",),
                             ("HSET", "first", "t", f"only{n + 1}")])

    def read(client):
        try:
            for _ in range(rounds):
                assert client.call("FT.SEARCH", "i", *query, "NOCONTENT").count(b"first") == 1
        finally:
            done.set()

    with node.client() as c:
        c.call(*document("first", -0.5, "open", "only"))
        try:
            together(client_of(node, write), client_of(node, read))
        finally:
            c.call("DEL", "first")


@pytest.mark.parametrize("procedure", ["db.idx.fulltext.queryNodes('N', 'open')", "db.idx.vector.queryNodes('N', 'v', 20, vecf32([0, 0]))"])
@pytest.mark.parametrize("rounds", [9, pytest.param(300, marks=pytest.mark.full)])
def test_cypher_finds_the_nodes_of_its_snapshot(procedure, rounds):
    """In every version of the graph, 20 nodes are open and near. The statement pauses before it searches."""
    done = threading.Event()
    turn = "MATCH (n:N) WHERE n.i < 100 WITH n, n.i % 5 = {} AS is SET n.t = CASE WHEN is THEN 'open' ELSE 'closed' END, " \
           "n.v = vecf32([CASE WHEN is THEN 1 ELSE 1000 END, n.i])"

    def write(client):
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            client.call("GRAPH.QUERY", "g", turn.format(number % 5))

    def read(client):
        try:
            for number in range(rounds):
                query = f"UNWIND range(0, {number % 3 * 50000}) AS i WITH count(i) AS c CALL {procedure} YIELD node RETURN node.t, count(node)"
                assert client.call("GRAPH.RO_QUERY", "g", query)[1] == [[b"open", 20]]
        finally:
            done.set()

    with start_moon(shards=1) as node, node.client() as c:
        for statement in ["UNWIND range(0, 999) AS i CREATE (:N {i: i, t: 'closed', v: vecf32([1000, i])})", turn.format(0),
                          "CALL db.idx.fulltext.createNodeIndex('N', 't')", "CREATE VECTOR INDEX FOR (n:N) ON (n.v) OPTIONS {dimension: 2}"]:
            c.call("GRAPH.QUERY", "g", statement)
        together(client_of(node, write), client_of(node, read), client_of(node, read))

"""The shards of a node share one HNSW graph for each vector field. Whatever happens to its documents, a KNN finds the nearest."""
import math
import random
import struct

import pytest

from moonlib.contents import pairs_of
from moonlib.psync import follow, info
from moonlib.server import start_moon
from moonlib.together import until

DOCS, DIM, K = 4000, 4, 5
POINTS = [struct.unpack(f"<{DIM}f", struct.pack(f"<{DIM}f", *[r.random() for _ in range(DIM)])) for r in [random.Random(1)] for _ in range(DOCS)]


def blob(point):
    return struct.pack(f"<{len(point)}f", *point)


def fill(c, points=POINTS):
    c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "t", "TEXT", "v", "VECTOR", "HNSW", 12, "TYPE", "FLOAT32", "DIM", len(points[0]),
           "DISTANCE_METRIC", "L2", "M", 6, "EF_CONSTRUCTION", 40, "EF_RUNTIME", 30)
    write(c, points)


def write(c, points=POINTS):
    c.pipeline([("HSET", n, "n", n, "t", "rare" if n % 10 == 0 else "usual", "v", blob(point)) for n, point in enumerate(points)])
    c.call("FT.COMPACT", "i")


def knn(point, among="*", *more):
    return "FT.SEARCH", "i", f"({among})=>[KNN {K} @v $q]", "NOCONTENT", "PARAMS", 2, "q", blob(point), *more


def found(reply):
    return [int(key) for key in reply[1:]]


def nearest(point, among=range(DOCS), count=K, points=POINTS):
    return sorted(among, key=lambda n: math.dist(point, points[n]))[:count]


def recall(c, among="*", numbers=range(DOCS), points=POINTS, step=200):
    queries = points[::step]
    replies = [found(reply) for reply in c.pipeline([knn(point, among) for point in queries])]
    assert all(len(reply) == K and set(reply) <= set(numbers) for reply in replies)
    return sum(len(set(reply) & set(nearest(point, numbers, points=points))) for point, reply in zip(queries, replies, strict=True)) / K / len(queries)


def graphs(c):
    return [pairs_of(graph) for graph in c.call("FT.TRACE", "i", "v", blob(POINTS[0]))]


def has_one_graph(c):
    """Returns whether there is one graph, with the documents of all shards linked into it."""
    [graph] = graphs(c)
    return graph["linked"] == DOCS and b"0" in [step[0] for step in graph["steps"]]


@pytest.fixture(scope="module", params=["all", "load"])
def filled(request):
    with start_moon(shards=4, args=["--shard-threads", request.param, "--enable-debug-command", "yes"]) as node, node.client() as c:
        fill(c)
        yield c


def test_filters_and_ranges(filled):
    c = filled
    until(lambda: has_one_graph(c))
    assert recall(c) > 0.9
    assert recall(c, "@n:[500 +inf]", range(500, DOCS)) > 0.9
    assert recall(c, "usual", [n for n in range(DOCS) if n % 10]) > 0.9
    assert recall(c, "rare", range(0, DOCS, 10)) == 1
    scored = c.call(*knn(POINTS[1], "usual", "WITHSCORES"))
    assert scored[1] == b"1" and float(scored[2]) > 0
    two = c.call("FT.SEARCH", "i", "@v:[VECTOR_RANGE 0.02 $a] | @v:[VECTOR_RANGE 0.01 $b]", "NOCONTENT", "LIMIT", 0, 100,
                 "PARAMS", 4, "a", blob(POINTS[1]), "b", blob(POINTS[2]))
    assert set(found(two)) == {n for n, p in enumerate(POINTS) if math.dist(p, POINTS[1]) ** 2 <= 0.02 or math.dist(p, POINTS[2]) ** 2 <= 0.01}
    rows = c.call("FT.AGGREGATE", "i", f"(@n:[1 +inf])=>[KNN {K} @v $q AS d]", "LOAD", 1, "@n", "SORTBY", 2, "@d", "ASC", "PARAMS", 2, "q", blob(POINTS[0]))
    assert [int(pairs_of(row)["n"]) for row in rows[1:]] == nearest(POINTS[0], range(1, DOCS))


@pytest.mark.parametrize("change", [("DEL",), ("HSET", "v", blob([9] * DIM)), ("PEXPIRE", 1)], ids=lambda change: change[0])
@pytest.mark.parametrize("in_multi", [False, True])
def test_a_search_sees_the_writes_before_it(filled, change, in_multi):
    """More neighbours are removed than a graph walk has candidates."""
    c = filled
    gone = nearest(POINTS[7], count=45)
    c.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    commands = [(change[0], n, *change[1:]) for n in gone] + [("HSET", DOCS, "v", blob(POINTS[7]))]
    if change[0] == "PEXPIRE":
        c.pipeline(commands)
        until(lambda: c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [DOCS + 1 - len(gone)])
        commands = []
    commands.append(knn(POINTS[7]))
    reply = found(c.pipeline([("MULTI",), *commands, ("EXEC",)])[-1][-1] if in_multi else c.pipeline(commands)[-1])
    assert len(reply) == K and reply[0] == DOCS
    assert set(reply[1:]) <= set(nearest(POINTS[7], count=60)) - set(gone)
    c.pipeline([("DEL", n) for n in [*gone, DOCS]])
    c.pipeline([("HSET", n, "n", n, "t", "rare" if n % 10 == 0 else "usual", "v", blob(POINTS[n])) for n in gone])


def test_as_of_gives_each_shard_its_own_filter():
    with start_moon(shards=4) as node, node.client() as c:
        c.call("FT.CREATE", "i", "TEMPORAL", "RETAIN", 600000, "SCHEMA", "n", "NUMERIC", "t", "TEXT", "v", "VECTOR", "HNSW", 6,
               "TYPE", "FLOAT32", "DIM", DIM, "DISTANCE_METRIC", "L2")
        write(c, POINTS[:200])
        for point in POINTS[:20]:
            assert found(c.call(*knn(point, "@n:[50 +inf]", "AS_OF", 1 << 45))) == nearest(point, range(50, 200))


def test_near_copies_on_several_shards():
    """The vectors' quantized codes are equal, so each shard has to pass its full floats to the others."""
    r = random.Random(2)
    originals = [[r.gauss(0, 1) for _ in range(32)] for _ in range(100)]
    points = [[x + r.gauss(0, 0.001) for x in originals[n % 100]] for n in range(DOCS)]
    with start_moon(shards=4) as node, node.client() as c:
        fill(c, points)
        until(lambda: recall(c, points=points, step=41) > 0.95)  # With this step, each query is a copy of a different original.


def test_a_flush_frees_the_graph_and_all_shards_join_the_next():
    with start_moon(shards=2, args=["--search-flush-drops-indexes", "no"]) as node, node.client() as c, start_moon(shards=3) as other, other.client() as replica:
        follow(replica, node.port)
        fill(c)
        full = int(info(c, "everything")["search_used_memory"])
        c.call("FLUSHALL")
        until(lambda: int(info(c, "everything")["search_used_memory"]) < full / 10)
        write(c)
        for copy in c, replica:
            until(lambda copy=copy: copy.call("DBSIZE") == DOCS and has_one_graph(copy), pause=0.05)
            assert recall(copy) > 0.9

"""On a node that is full already, a tenant's holes are found and closed while it makes them."""
import threading

import pytest

from moonlib.container import peak_bytes
from moonlib.resp import ReplyError
from moonlib.together import together, until
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_holes import LIMIT, MIB, MOVED, Kind, start, stores, turn_over

MARGIN = LIMIT // 32  # All writes are refused in half of it.
HASH = Kind(lambda i, text: [("HSET", "k", i, text)], lambda i, _: [("HDEL", "k", i)])
SET = Kind(lambda _, text: [("SADD", "k", text)], lambda _, text: [("SREM", "k", text)])
SORTED_SET = Kind(lambda i, text: [("ZADD", "k", i, text)], lambda _, text: [("ZREM", "k", text)])


def wasted(node):
    with node.client() as admin:
        return int(admin.call("INFO", "memory").split(b"resident_fragmentation:")[1].split()[0])


@pytest.mark.parametrize("kind", [HASH, pytest.param(SET, marks=pytest.mark.full), pytest.param(SORTED_SET, marks=pytest.mark.full)])
def test_compaction_reaches_into_a_large_value(kind):
    with start() as node:
        assert stores(Workspace(node, "BYTES", "92mb").client(), 88)
        turn_over(Workspace(node, "BYTES", "32mb"), kind)
        until(lambda: wasted(node) < 16 * MIB, pause=0.05)
        assert peak_bytes(node) < LIMIT - MARGIN


GRAPH = MOVED["texts of graphs"]._replace(setup=MOVED["texts of graphs"].setup[:1])
READS_GRAPH = ("GRAPH.RO_QUERY", "g", "MATCH (a:N) UNWIND range(1, 20) AS n WITH a WHERE NOT a.t STARTS WITH toString(a.i + n - n) + 'x' RETURN count(a)")
VECTORS = Kind(lambda i, text: [("VADD", "v", "VALUES", 2, i % 101, i % 997 + 1, text, "EF", 8)], lambda _, text: [("VREM", "v", text)],
               [("VADD", "v", "VALUES", 2, -1, -1, "far", "EF", 8)])
READS_VECTORS = ("VSIM", "v", "ELE", "far", "COUNT", 1, "TRUTH")


@pytest.mark.parametrize(("kind", "read", "answer"), [(GRAPH, READS_GRAPH, [[0]]), (VECTORS, READS_VECTORS, b"far")], ids=["graph", "vector set"])
@pytest.mark.full
@pytest.mark.timeout(900)  # The readers leave the writer little time.
def test_a_value_that_is_always_being_read_is_compacted(kind, read, answer):
    with start("--enable-debug-command", "yes") as node:
        tenant, ends = Workspace(node, "BYTES", "32mb"), threading.Event()
        tenant.client().pipeline(kind.setup)

        def keep_reading():
            c = tenant.client()
            while not ends.is_set():
                reply, = c.pipeline([read])  # A slow query may keep too much of the versions that were replaced.
                assert str(reply).startswith("OOM") if isinstance(reply, ReplyError) else answer in reply

        def write():
            try:
                turn_over(tenant, kind._replace(setup=()))
                until(lambda: wasted(node) < 20 * MIB, pause=0.05)
            finally:
                ends.set()

        together(write, *[keep_reading] * 4)
        assert tenant.admin.call("DEBUG", "CHECK") == b"OK"


def on_graph(*queries):
    return [("GRAPH.QUERY", query) for query in queries]


# How many keys are made, the command that makes one, and commands whose last reply has the word `moving`.
SMALL = {
    "text indexes": (12_000, *on_graph("CREATE FULLTEXT INDEX FOR (a:N) ON (a.t) OPTIONS {stopwords: []}", "CREATE (:N {t: 'moving'})",
                                       "CALL db.idx.fulltext.queryNodes('N', 'moves') YIELD node RETURN node.t")),
    "vector indexes": (12_000, *on_graph("CREATE VECTOR INDEX FOR (a:N) ON (a.v) OPTIONS {dimension: 2}", "CREATE (:N {t: 'moving', v: vecf32([1, 2])})",
                                         "CALL db.idx.vector.queryNodes('N', 'v', 1, vecf32([1, 1])) YIELD node RETURN node.t")),
    "vector sets": (90_000, ("VADD", "VALUES", 2, 1, 2, "moving"), ("VSIM", "VALUES", 2, 1, 1)),
}


@pytest.mark.parametrize("kind", SMALL)
def test_many_small_values_with_indexes_are_compacted(kind):
    count, make, *uses = SMALL[kind]
    with start("--enable-debug-command", "yes", "--active-defrag-ignore-bytes", "1mb", "--active-defrag-cycle-min", 25) as node:
        tenant = Workspace(node, "BYTES", "100mb")
        c = tenant.client()
        for first in range(0, count, 500):
            c.pipeline([(make[0], i, *make[1:]) for i in range(first, first + 500)])
        c.pipeline([("DEL", *range(i + 1, i + 6)) for i in range(0, count, 6)])
        until(lambda: wasted(node) < 18 * MIB, pause=0.05)
        for i in range(0, count, 600):
            assert b"moving" in c.pipeline_raw([(name, i, *words) for name, *words in uses])[-1]
        assert tenant.admin.call("DEBUG", "CHECK") == b"OK"

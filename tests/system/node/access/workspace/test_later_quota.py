"""What tenants have taken above their quotas leaves a workspace that is created later the room for its own."""
import random

import pytest

from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal

MIB = 1 << 20
SMALL = ["--maxmemory", "32mb", "--workspace-time-share", 100]
LABELS = [f"L{i}" for i in range(8)]
INDEXES = {
    "text": ("CREATE FULLTEXT INDEX FOR (n:%s) ON (n.t)", "CALL db.idx.fulltext.queryNodes('%s', 'word') YIELD node RETURN count(node)"),
    "vector": ("CREATE VECTOR INDEX FOR (n:%s) ON (n.v) OPTIONS {dimension: 512}",
               "CALL db.idx.vector.queryNodes('%s', 'v', 999, vecf32(range(1, 512))) YIELD node RETURN count(node)"),
}


def index_graph(client, kind, words=30):
    """Makes 200 nodes that fit into a megabyte, and indexes that do not. Returns a search for each index."""
    create, search = INDEXES[kind]
    values = [f"t: 'word {random.randbytes(3 * words).hex(' ', 3)}'" if kind == "text" else f"v: vecf32(range({i}, {i + 511}))" for i in range(200)]
    statements = [f"CREATE (:{':'.join(LABELS)} {{{value}}})" for value in values] + [create % label for label in LABELS]
    client.pipeline([("MULTI",), *[("GRAPH.QUERY", "g", statement) for statement in statements], ("EXEC",)])
    return [("GRAPH.RO_QUERY", "g", search % label) for label in LABELS]


def stores(client, megabytes):
    return all(client.call_raw("SET", i, bytes(65_000)) == b"+OK\r\n" for i in range(16 * megabytes))


def rests_below(tenant, server, most):
    """The indexes are tried in turn, so the size also dips between two of them."""
    sizes = {tenant.info(server)["bytes"] for _ in range(20)}
    return len(sizes) == 1 and sizes.pop() < most


def test_an_index_of_a_graph_that_does_not_fit_holds_no_memory_on_any_copy():
    with start_process(args=SMALL) as node, start_process(args=[*SMALL, "--replicaof", "127.0.0.1", node.port]) as replica:
        tenant, _ = Workspace(node, "BYTES", "1mb"), Workspace(node, "BYTES", "30mb")
        c = tenant.client()
        search, *others = index_graph(c, "text", words=150)
        until(lambda: replica.client().call_raw("DBSIZE") == b":1\r\n")
        for server in (node, replica):
            # An index that has yet to be built takes little too, but would use up the higher quota.
            assert all("does not fit" in refusal(tenant.client(server), *each) for each in (search, *others))
            until(lambda server=server: rests_below(tenant, server, MIB // 2))
        c.call("GRAPH.QUERY", "g", "CALL db.idx.fulltext.drop('L1')")
        c.call("GRAPH.QUERY", "g", "UNWIND range(1, 300) AS i CREATE (:L0 {t: 'word'})")
        tenant.quota("BYTES", "8mb")
        until(lambda: tenant.info(replica)["quota_bytes"] == 8 * MIB)
        assert [tenant.client(server).call(*search)[1] for server in (node, replica)] == [[[500]]] * 2


FIELDS = {"text": (["TEXT"], lambda: random.randbytes(4000).hex(" ", 4)),
          "tags": (["TAG"], lambda: random.randbytes(4000).hex(",", 4)),
          "vectors": (["VECTOR", "HNSW", 6, "TYPE", "UINT8", "DIM", 32000, "DISTANCE_METRIC", "L2"], lambda: random.randbytes(32000))}


@pytest.mark.parametrize("kind", [kind if kind == "text" else pytest.param(kind, marks=pytest.mark.full) for kind in FIELDS])
def test_overwritten_documents_of_a_tenant_do_not_pile_up_in_an_operators_index(kind, tmp_path):
    field, value = FIELDS[kind]
    search, settings = ("FT.SEARCH", "all", "*", "LIMIT", 0, 0), {"shards": 2, "args": SMALL, "appendonly": "yes", "folder": str(tmp_path)}
    with start_process(**settings) as node:
        tenant, neighbour = Workspace(node, "BYTES", "4mb"), Workspace(node, "BYTES", "26mb")
        tenant.admin.call("FT.CREATE", "all", "SCHEMA", "f", *field)
        c, other = tenant.client(), neighbour.client()
        assert stores(other, 20)
        for _ in range(5):
            assert set(c.pipeline([("HSET", i % 5, "f", value()) for i in range(100)])) <= {0, 1}
            other.call("SET", "k", 1)
        assert node.client().call(*search) == [5]
    with start_process(**settings) as node:
        until(lambda: node.client().call_raw(*search) == b"*1\r\n:5\r\n")


RESULTS = {
    "JSON": (120, "32kb", [("JSON.SET", "j", "$", str([0] * 200)), ("JSON.SET", "j", "$[*]", '"' + "x" * 1000 + '"')]),
    "small JSON": (700, "4kb", [("JSON.SET", "j", "$", str([0] * 15)), ("JSON.SET", "j", "$[*]", '"' + "x" * 1000 + '"')]),
    "property indexes": (30, "128kb", [*[("GRAPH.QUERY", "g", f"CREATE INDEX FOR (n:{label}) ON (n.a, n.b, n.c, n.d, n.e)") for label in LABELS],
                                       ("GRAPH.QUERY", "g", f"UNWIND range(1, 400) AS i CREATE (:{':'.join(LABELS)} {{a: i, b: i, c: i, d: i, e: i}})")]),
}


@pytest.mark.parametrize("kind", RESULTS)
def test_results_above_quotas_take_only_what_maxmemory_leaves_out(kind):
    count, quota, commands = RESULTS[kind]
    with start_process(args=SMALL) as node:
        for _ in range(count):
            tenant = Workspace(node, "BYTES", quota)
            with tenant.admin, tenant.client() as c:
                c.pipeline(commands)
        assert stores(Workspace(node, "BYTES", "26mb").client(), 25)

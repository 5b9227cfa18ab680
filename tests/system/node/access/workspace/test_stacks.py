"""Near a limit on address space, a graph query takes only the stack that its statement needs."""
import select

import pytest

from moonlib.resp import encode
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_veto import capped

pytestmark = pytest.mark.heavy
ENDLESS = "UNWIND range(1, 999) AS a UNWIND range(1, 999) AS b UNWIND range(1, 999) AS c RETURN sum(a + b + c)"
DEEP = [
    "RETURN null" + ".a" * 3900,
    "WITH 1 AS a RETURN a" + "=a" * 3900,
    "RETURN size(" + "[" * 190 + "]" * 190 + ")",
    *[("MATCH()" + ",()" * 330) * clauses + "RETURN 1" for clauses in (1, 50)],
    "MATCH()--()" * 3000 + "RETURN 1 LIMIT 1",
    "CYPHER p=" + "[" * 190 + "]" * 190 + " RETURN size(toJSON($p))" + "+1" * 3900,
    "RETURN string.matchRegEx('a', '(?<=(?1))' + reduce(s = '', i IN range(2, 990) | s + '((?' + i + '))') + '(a)')",
]


@pytest.fixture
def node():
    with start_process(shards=2, prefix=capped(230)) as started:
        yield started


def is_answered(client):
    return bool(select.select([client.socket], [], [], 0)[0])


@pytest.mark.parametrize("padding", [0, 10_000, 70_000])
def test_running_queries_of_many_workspaces_leave_room_for_a_short_one(node, padding):
    neighbour, *tenants = [Workspace(node, "BYTES", "4mb") for _ in range(7)]
    for tenant in tenants:
        tenant.client().call("GRAPH.QUERY", "g", "CREATE ()")
    clients = [tenant.client() for tenant in tenants for _ in range(4)]
    for client in clients:
        client.send(encode(["GRAPH.RO_QUERY", "g", f"WITH '{'x' * padding}' AS x {ENDLESS}"]))
    until(lambda: sum(map(is_answered, clients)) + len(neighbour.admin.call("QUERY", "LIST")) >= len(clients))
    for size in (1, 100_000):
        assert neighbour.client().call("GRAPH.QUERY", "g", f"CYPHER p='{'x' * size}' CREATE () RETURN size($p)")[1] == [[size]]


@pytest.mark.parametrize("statement", DEEP, ids=len)
def test_the_deepest_statements_of_their_length_fit_their_stacks(node, statement):
    with node.client() as c:
        c.call("GRAPH.QUERY", "g", "CREATE (a)-[:R]->(a)")
        assert len(c.call("GRAPH.QUERY", "g", statement)[1]) == 1
        # Profiling takes more stack. The indentation of a deep plan's lines would fill the process.
        assert c.call_raw("GRAPH.PROFILE", "g", statement).startswith(b"-OOM" if len(statement) > 30_000 else b"*")

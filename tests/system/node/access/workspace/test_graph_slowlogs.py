"""Workspaces share the room for the slow logs of graphs."""
from moonlib.container import in_container
from moonlib.server import start_process
from moonlib.workspaces import Workspace


def logs(client, graph):
    """Returns true if the graph logs a slow statement."""
    rows = 50_000
    while float(client.call("GRAPH.QUERY", graph, f"UNWIND range(1, {rows // 1000}) AS i UNWIND range(1, 1000) AS j RETURN sum(i * j)")[-1][-1].split()[-2]) < 11:
        rows *= 2
    return client.call("GRAPH.SLOWLOG", graph) != []


def test_the_first_workspace_cannot_keep_all_slow_logs():
    with start_process(shards=2, args=["--workspace-time-share", 100], prefix=in_container(96 << 20)) as node:
        first, neighbour = (Workspace(node, "SPREAD", "BYTES", "4mb").client() for _ in range(2))
        assert not all(logs(first, graph) for graph in range(100))
        assert all(logs(neighbour, graph) for graph in range(5))
        assert not logs(first, "another")
        first.call("FLUSHALL")
        assert logs(first, "another") and all(neighbour.call("GRAPH.SLOWLOG", graph) for graph in range(5))

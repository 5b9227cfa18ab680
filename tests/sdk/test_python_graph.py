"""The namespace graph of the Python SDK."""
import pytest
import redis
from moondb import GraphEdge, GraphNode, GraphPath, encode_vector

pytestmark = pytest.mark.full


def test_parameters_arrive_unchanged(client):
    for value in ['a\\" RETURN 1 //', "it's\n\\n é", "007", -(2**62), 1.5e20, 2.0, True, None, [1, ["a"]], {"a b": {"c": False}}]:
        result = client.graph.query("g", "RETURN $v AS v", {"v": value})
        assert (result.headers, repr(result.rows)) == (["v"], repr([[value]]))


def test_nodes_edges_and_paths(client):
    io = GraphNode(client.graph.add_node("g", "Big moon", label="007"), ["Big moon"], {"label": "007"})
    jupiter = GraphNode(client.graph.add_node("g", "Planet"), ["Planet"], {})
    edge = GraphEdge(client.graph.add_edge("g", io.id, jupiter.id, "ORBITS", days=1.75), "ORBITS", io.id, jupiter.id, {"days": 1.75})
    assert client.graph.ro_query("g", "MATCH p = ()-->() RETURN p").rows == [[GraphPath([io, jupiter], [edge])]]
    assert client.graph.neighbors("g", jupiter.id, edge_type="ORBITS", depth=2) == [io]
    assert "Scan" in client.graph.explain("g", "MATCH (n) RETURN n")[-1]
    assert "Scan" in client.graph.profile("g", "MATCH (n) RETURN n")[-1]
    with pytest.raises(LookupError):
        client.graph.add_edge("g", io.id, 999, "ORBITS")
    with pytest.raises(redis.ResponseError):
        client.graph.ro_query("g", "CREATE ()")
    client.graph.delete("g")
    rebuilt = client.graph.query("g", "CREATE (n:Star) RETURN n")
    assert (rebuilt.rows[0][0].labels, rebuilt.stats["Nodes created"], client.graph.list_graphs()) == (["Star"], 1, ["g"])


def test_a_node_with_a_vector(client):
    client.graph.add_node("g", "Doc", vector=[0.5, 2])
    assert client.graph.query("g", "MATCH (n) RETURN n.vec").rows == [[[0.5, 2]]]


def test_temporal_values_are_text(client):
    assert client.graph.query("g", "RETURN date('2020-01-02'), [duration('P1M')]").rows == [["2020-01-02", ["P1M"]]]


def test_an_empty_graph(client):
    client.graph.create("g")
    assert client.graph.info("g")["node_count"] == 0


def test_a_search_expands_through_a_graph(client):
    client.graph.query("g", "CREATE ({_key: 'doc:1'})-[:R]->()<-[:R]-({_key: 'doc:2'})-[:R]->({_key: 'doc:3'})")
    assert [(hit.key, hit.graph_hops) for hit in client.vector.expand("doc:1", 9, graph_name="g")] == [("doc:2", 2), ("doc:3", 3)]
    client.vector.create_index("docs", dim=2)
    client.hset("doc:1", "vec", encode_vector([1, 0]))
    assert [hit.key for hit in client.vector.search("docs", [1, 0], expand_graph="g")] == ["doc:1", "doc:2"]

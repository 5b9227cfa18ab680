"""QUERY STATS counts searches, graph queries and transactions by their shapes."""
from moonlib.cluster import start_cluster
from moonlib.contents import pairs_of
from moonlib.server import start_moon
from moonlib.workspaces import Workspace

WANTED = {
    ("ft.search", "i", "? @tag:{?} @n:[?] SORTBY n"): (2, 0, 0),
    ("ft.search", "i", "@nothing:{?}"): (1, 1, 0),
    ("ft.aggregate", "i", "* GROUPBY @tag REDUCE COUNT"): (1, 0, 0),
    ("graph.query", "g", "MERGE (u:User {id: ?})-[:HAS]->(:Tag {names: ?}) RETURN ? / u.id"): (3, 1, 0),
    ("txn", "", "INCR from:?; INCR to:?;"): (3, 0, 1),
}


def work(c, other):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "tag", "TAG", "n", "NUMERIC")
    c.pipeline_raw([("FT.SEARCH", "i", "lamp @tag:{a|b} @n:[1 2.5]", "SORTBY", "n"),
                    ("FT.SEARCH", "i", 'red  "desk lamp" @tag:{secret} @n:[0 9]', "SORTBY", "n", "PARAMS", 2, "p", "@secret"),
                    ("FT.SEARCH", "i", "@nothing:{x}"), ("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@tag", "REDUCE", "COUNT", 0),
                    *[("GRAPH.QUERY", "g", f"MERGE (u:User {{id: {n}}})-[:HAS]->(:Tag {{names: {['a]'] * (n + 1)}}}) RETURN 1 / u.id") for n in range(3)]])
    for n in range(3):
        c.pipeline([("TXN", "BEGIN"), *[("INCR", f"from:{n}")] * (n + 1), ("INCR", f"to:{n}")])
        other.call("SET", "to:1", 7)
        c.call_raw("TXN", "COMMIT")


def table(c):
    rows = [pairs_of(row) for row in c.call("QUERY", "STATS")]
    assert [row["total_us"] for row in rows] == sorted((row["total_us"] for row in rows), reverse=True)
    return {tuple(row[name].decode() for name in ("command", "name", "shape")): (row["calls"], row["errors"], row["conflicts"]) for row in rows}


def test_values_make_no_new_shape_and_a_workspace_sees_its_own():
    with start_moon(shards=2) as node, node.client() as c, (workspace := Workspace(node)).client() as tenant, workspace.client() as other:
        c.call("GRAPH.QUERY", "private", "RETURN 1")
        work(tenant, other)
        assert table(tenant) == WANTED
        assert table(c) == {**WANTED, ("graph.query", "private", "RETURN ?"): (1, 0, 0)}
        tenant.call("QUERY", "STATS", "RESET")
        assert len(table(c)) == 1
        c.pipeline([("GRAPH.QUERY", "g", f"RETURN 1 AS a{i}") for i in range(2000)])
        assert 200 < len(table(c)) <= 256


def test_the_one_address_adds_up_all_nodes():
    with start_cluster(primaries=3, args=["--cluster-mode", "proxy"]) as cluster, cluster.nodes[0].client() as c:
        work(c, cluster.nodes[1])
        assert table(cluster.nodes[2]) == WANTED
        cluster.nodes[1].call("QUERY", "STATS", "RESET")
        assert not table(c)

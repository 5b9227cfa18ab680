"""Tests the query plans that avoid a scan. Each must give the same result as the plain plan, and touch few rows."""
import random
import re

import pytest

COUNT = 1500


@pytest.fixture(name="people")
def fixture_people(g):
    r = random.Random(1)
    others = [None, "a", "ab", True, 2.5, [1]]
    rows = [{"id": i, "born": r.randrange(400), "mail": f"m{i}", "mixed": r.choice(others) if i % 3 else r.randrange(50)} for i in range(COUNT)]
    for key in ("id", "born", "mail", "mixed"):
        g.rows(f"CREATE INDEX FOR (p:P) ON (p.{key})")
    g.rows("CREATE INDEX FOR ()-[f:F]-() ON (f.at)")
    g.rows("UNWIND $rows AS row CREATE (p:P) SET p = row", rows=rows)
    g.rows("MATCH (h:P {id: 0}), (p:P) WHERE p.id > 0 CREATE (p)-[:F {at: p.born}]->(h)")
    return g


def most_rows(g, query):
    lines = g.client.call("GRAPH.PROFILE", g.key, query)
    return max(int(re.search(rb"Records produced: (\d+)", line)[1]) for line in lines)


@pytest.mark.parametrize("match", [
    "(t:T {state: 'new'}) WITH t", "(t:T) WHERE t.state IN ['old', 'new'] WITH t", "(t:T) WHERE t.state STARTS WITH 'n' WITH t",
    "(t:T) WHERE t.state > 'a' OR t.state = 'b' WITH t", "()-[t:E {state: 'new'}]->() WITH t", "(:Hub)-[*]->(t) WITH DISTINCT t"])
def test_a_limit_ends_the_read_of_an_index(g, match):
    """The ids of all matches would not fit into the query's memory."""
    g.rows("CREATE INDEX FOR (t:T) ON (t.state)")
    g.rows("CREATE INDEX FOR ()-[e:E]-() ON (e.state)")
    g.rows("CREATE (h:Hub) WITH h UNWIND range(1, 20000) AS i CREATE (h)-[:E {state: 'new'}]->(:T {state: 'new'})")
    before = g.client.call("GRAPH.CONFIG", "GET", "QUERY_MEM_CAPACITY")[1]
    g.client.call("GRAPH.CONFIG", "SET", "QUERY_MEM_CAPACITY", 150000)
    try:
        assert g.rows(f"MATCH {match} LIMIT 2 SET t.state = 'done' RETURN count(t)") == [[2]]
    finally:
        g.client.call("GRAPH.CONFIG", "SET", "QUERY_MEM_CAPACITY", before)


@pytest.mark.parametrize("query", [
    "MATCH (p:P) WHERE p.born > 7 RETURN p.born ORDER BY p.born DESC LIMIT 10",
    "MATCH (p:P) WHERE p.born >= 7 AND p.born < 300 RETURN p.born AS b, p.id ORDER BY b DESC, p.id SKIP 5 LIMIT 10",
    "MATCH (p:P) RETURN p.born, p.mail ORDER BY p.born, p.mail DESC LIMIT 10",
    "MATCH (p:P) WITH p AS q ORDER BY q.mail DESC LIMIT 3 RETURN q.id",
    "MATCH (p:P) WITH p ORDER BY p.mail DESC RETURN p.id SKIP 2 LIMIT 3",
    "MATCH (p:P) WHERE p.mail < 'm5' AND p.id % 2 = 0 RETURN p.mail ORDER BY p.mail DESC LIMIT 7",
    "MATCH (p:P)-[f:F]->() WHERE f.at > 100 RETURN f.at ORDER BY f.at LIMIT 5",
    "MATCH (p:P)-[f:F]-() RETURN f.at, p.id ORDER BY f.at DESC, p.id LIMIT 5",
    "MATCH (p:P) WHERE p.mail STARTS WITH 'm1' RETURN p.mail ORDER BY p.mail DESC LIMIT 3",
    "MATCH (p) RETURN p.mail ORDER BY id(p) SKIP 3 LIMIT 10",
    "MATCH (p:P) WHERE id(p) > 700 RETURN id(p) AS id ORDER BY id LIMIT 10",
    "MATCH (p:P) WHERE p.id = 5 OR p.mail = 'm77' OR (p.born = 3 AND p.id > 9) OR id(p) = 5 RETURN p.id ORDER BY p.id",
    "MATCH (p:P) WHERE p.id IN [1, 2] OR p.mail STARTS WITH 'm140' OR p.id > 1490 RETURN p.id ORDER BY p.id",
    "MATCH (p) WHERE id(p) >= 500.5 AND id(p) < 510 RETURN p.id ORDER BY p.id",
    "MATCH (p:P) WHERE 1490 < id(p) RETURN p.id ORDER BY p.id",
    "MATCH ()-[f:F]->() WHERE id(f) <= 3 RETURN id(f) ORDER BY id(f)",
    "MATCH (:P {id: 0})<-[f:F]-(:P {id: 777}) RETURN count(f)",
    "MATCH (h:P {id: 0})-[f]-(p) WHERE id(p) = 9 RETURN p.id, f.at",
])
def test_few_rows_are_touched(people, query):
    rows = people.rows(query)
    assert rows and rows == people.rows(query, "--no-optimizer", "--no-indexes")
    assert most_rows(people, query) < 60


def test_an_order_over_mixed_and_missing_values(people):
    for order in ("ASC", "DESC"):
        for skip in range(0, COUNT + 100, 97):
            query = f"MATCH (p:P) RETURN p.mixed, p.id ORDER BY p.mixed {order}, p.id SKIP {skip} LIMIT 9"
            assert people.rows(query) == people.rows(query, "--no-optimizer"), query


def test_an_order_over_edges_that_lack_the_key(people):
    people.rows("MATCH ()-[f:F]->(h) WHERE id(f) % 200 = 0 SET f.at = null CREATE (h)-[:G]->(h)")
    for order, skip in ("DESC", 0), ("ASC", COUNT - 20):
        query = f"MATCH ()-[f:F]->() RETURN f.at, id(f) ORDER BY f.at {order}, id(f) SKIP {skip} LIMIT 30"
        assert people.rows(query) == people.rows(query, "--no-optimizer"), query


def test_further_best_paths_are_searched_from_both_ends(g):
    """The target has only one incoming path, so most branches lead nowhere. A search from the start alone would have to hold the whole
    graph in memory to find that out."""
    g.rows("UNWIND range(0, 29999) AS i CREATE ()")
    g.rows("MATCH (a) UNWIND [1, 2, 3] AS j MATCH (b) WHERE id(b) = (id(a) * 3 + j) % 30000 CREATE (a)-[:R {w: 1 + id(a) % 7 + j}]->(b)")
    g.rows("MATCH (a) WHERE id(a) = 17777 CREATE (a)-[:R]->()-[:R]->(:End)")
    g.client.call("GRAPH.CONFIG", "SET", "QUERY_MEM_CAPACITY", 2 << 20)
    try:
        assert g.rows("MATCH (s), (t:End) WHERE id(s) = 5 CALL algo.SPpaths({sourceNode: s, targetNode: t, weightProp: 'w', pathCount: 2}) "
                      "YIELD path RETURN count(DISTINCT path)") == [[2]]
    finally:
        g.client.call("GRAPH.CONFIG", "SET", "QUERY_MEM_CAPACITY", 1 << 30)


@pytest.mark.parametrize("extra", ["", ", null"])
def test_long_lists(people, extra):
    items = ", ".join(map(str, range(20))) + ", 30.0, 'ab', [1], true" + extra
    for query in [f"MATCH (p:P) RETURN p.mixed IN [{items}] ORDER BY p.id",
                  f"UNWIND [0, 25] AS n WITH [i IN range(n, n + 20)] + [{items}][20..] AS some MATCH (p:P) WHERE NOT p.mixed IN some RETURN some[0], count(p)",
                  f"MATCH (p:P) RETURN p.born IN [p.id, {items}] ORDER BY p.id"]:
        assert people.rows(query) == people.rows(query, "--no-optimizer"), query


def test_a_unique_constraint_is_an_index_for_equality(g):
    g.rows("CREATE (:U {k: -1})")
    g.client.call("GRAPH.CONSTRAINT", "CREATE", g.key, "UNIQUE", "NODE", "U", "PROPERTIES", 1, "k")
    g.rows("UNWIND range(0, 999) AS i MERGE (:U {k: i % 500})")
    assert g.rows("MATCH (u:U) RETURN count(u)") == [[501]]
    assert g.rows("MATCH (u:U) WHERE u.k IN [7.0, 8, 'x'] RETURN u.k ORDER BY u.k") == [[7], [8]]
    assert most_rows(g, "MATCH (u:U {k: 7}) RETURN u") == 1
    assert g.rows("MATCH (u:U) WHERE u.k > 497 RETURN count(u)") == [[2]]


def test_shortest_cycles_and_huge_averages(g):
    g.rows("CREATE (a {v: 1})-[:R]->(b {v: 2})-[:R]->(c {v: 3})-[:R]->(a), (b)-[:R]->({v: 4})-[:R]->(a), (c)-[:R]->({v: 5})-[:R]->(a)")
    cycles = "MATCH (a {v: 1}) MATCH p = allShortestPaths((a)-[*]%s(a)) RETURN [n IN nodes(p) | n.v] AS v ORDER BY v"
    assert g.rows(cycles % "->") == [[[1, 2, 3, 1]], [[1, 2, 4, 1]]]
    assert len(g.rows(cycles % "-")) == 6
    assert g.rows("UNWIND [1.5e308, 1.7e308] AS x RETURN avg(x)") == [[pytest.approx(1.6e308)]]
    assert g.rows("CALL db.idx.fulltext.queryNodes('None', 'kiwi') YIELD node RETURN node") == []


def test_the_short_form_of_drop_index_takes_nodes_before_edges(g):
    """Graphiti drops the indexes of edges this way."""
    g.rows("CREATE INDEX FOR (n:Same) ON (n.k)")
    g.rows("CREATE INDEX FOR ()-[e:Same]-() ON (e.k)")
    for left in ([["RELATIONSHIP"]], []):
        g.rows("DROP INDEX ON :Same(k)")
        assert g.rows("CALL db.indexes() YIELD entitytype") == left

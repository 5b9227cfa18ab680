"""Tests FalkorDB's additions to openCypher, and the texts of its errors, which its users' programs match."""
import pytest

from moonlib.resp import ReplyError


def test_prev_is_the_value_of_the_row_before(g):
    assert g.rows("UNWIND [1, 2, 3] AS x RETURN prev(x), prev(prev([toString(x)]))") == [[None, None], [1, None], [2, ["1"]]]
    assert g.rows("UNWIND [3, 3, 4, 4, 3] AS x WITH x WHERE coalesce(prev(x), 0) <> x RETURN collect(x)") == [[[3, 4, 3]]]


def test_a_condition_on_a_chain_holds_for_each_relationship(g):
    g.rows("CREATE ({n: 1})-[:R {w: 1}]->({n: 2})-[:R {w: 5}]->({n: 3})-[:R {w: 6}]->({n: 4})")
    for options in (), ("--no-optimizer",):
        assert g.rows("MATCH (a)-[e*]->(b) WHERE e.w > 1 AND size(e) < 3 RETURN a.n, b.n ORDER BY a.n, b.n", *options) == [[2, 3], [2, 4], [3, 4]]
        assert g.rows("MATCH (a)-[e*2]->(b) WHERE e.w = a.n OR e.w = 5 RETURN a.n, b.n", *options) == [[1, 3]]
        assert g.rows("MATCH (a)-[e*2]->() WHERE any(e IN e WHERE e.w = 6) RETURN a.n", *options) == [[2]]


def test_create_may_repeat_the_labels_of_a_bound_node(g):
    g.rows("CREATE (a:A:B)-[:R]->(b:C), (a:B)-[:R]->(b:C)")
    g.rows("MATCH (a:A), (b:C) MERGE (b:C)-[:S]->(a:A)")
    assert g.rows("MATCH (n) RETURN count(n), sum(outdegree(n))") == [[2, 3]]


def test_prefixes_and_semicolons_may_repeat(g):
    assert g.rows("CYPHER a=1 CYPHER CYPHER cypher=2 RETURN $a + $cypher;;") == [[3]]


def test_functions_are_listed(g):
    listed = {name: rest for name, *rest in g.rows("CALL dbms.functions() YIELD name, return_type, arguments, aggregation, variable_len")}
    assert listed["left"] == ["String or Null", ["String or Null", "Integer or Null"], False, False]
    assert listed["count"][2] and listed["coalesce"][3] and not listed["prev"][2]
    for name in listed:
        with pytest.raises(ReplyError, match="Received 300 arguments|not defined"):
            g.value(f"{name}({', '.join(['x'] * 300)})")


def test_the_words_of_errors(g):
    g.rows("CREATE (:A {v: 1})-[:R]->()")
    for statement, words in {
        " ": "empty query",
        "RETURN 2; RETURN 3": "more than one statement",
        "RETURN 2 MATCH (n)": "Unexpected clause following RETURN",
        "RETURN reverse(2)": "expected List, String, or Null but was Integer",
        "UNWIND [2] AS x RETURN left('a', toString(x))": "expected Integer but was String",
        "MATCH (n:A) RETURN toIntegerList(n.v)": "expected List or Null but was Integer",
        "RETURN toIntegerList(1)": "^SyntaxError: Type mismatch",
        "MATCH (n) WHERE n.v NOT IN [1] RETURN n": "Invalid usage of 'NOT'",
        "MATCH (n) WHERE 2 RETURN n": "Expected boolean predicate",
        "MATCH (n) SET n.v.part = 2": "has no parts",
        "MATCH (n:A) CREATE (n:B)-[:R]->()": "bound variable 'n' can't be redeclared in a CREATE",
        "MATCH (n:A|B) MERGE (n:A)-[:R]->()": "bound variable 'n' can't be redeclared in a MERGE",
        "MATCH ()-[r]->() UNWIND [r] AS x SET x:B": "expected Node but was Relationship",
        "MERGE ()-[:R {v: null}]->()": "Cannot merge relationship using null property value",
        "RETURN sum(count(1))": "aggregate functions inside of aggregate functions",
        "RETURN left(abs(1, 2))": "Received 1 arguments to function .left.",
        "RETURN reduce(s = 0, x IN [1])": "Unknown function .*write reduce",
        "RETURN reduce(x IN [1] | x)": "without a total",
        "RETURN shortestPath(1)": "Unknown function",
        "RETURN 5 {v: 1}": "begins with a variable",
        "MERGE (a {v: a.v})": "Cannot merge node using null",
        "CALL algo.MSF({relationshipTypes: ['X']})": "unknown type",
        "RETURN single(x IN [1])": "'SINGLE' function requires a WHERE predicate",
        "RETURN -99999999999999999999": "Integer overflow '-99999999999999999999'",
        "CREATE INDEX FOR (n:A) ON (m.v)": "'m' not defined",
        "CREATE VECTOR INDEX FOR (n:A) ON (n.v) OPTIONS {dimension: 'x'}": "^TypeError: Invalid vector index configuration: Type mismatch",
    }.items():
        with pytest.raises(ReplyError, match=words):
            g.rows(statement)


def test_a_constraint_may_name_a_property_twice(g):
    g.rows("CREATE (:A {v: 1})")
    assert g.client.call("GRAPH.CONSTRAINT", "CREATE", "g", "MANDATORY", "NODE", "A", "PROPERTIES", 2, "v", "v") == b"PENDING"


def test_a_pattern_is_the_list_of_its_paths(g):
    g.rows("CREATE (a {n: 1})-[:R]->({n: 2})-[:R]->({n: 3}), (a)-[:S]->({n: 4})")
    assert g.rows("MATCH (a) WHERE size((a)-->()) > 0 RETURN a.n, size((a)-[*]->()) ORDER BY a.n") == [[1, 3], [2, 1]]
    assert g.rows("MATCH (a {n: 2}) RETURN [(a)-->(), 1] = [[p = (a)-->() | p], 1], NOT (a)<--()") == [[True, False]]
    for statement, words in {"RETURN size((typo)-->())": "'typo' not defined", "MATCH (a {p: ()-->()}) RETURN a": "no property can hold"}.items():
        with pytest.raises(ReplyError, match=words):
            g.rows(statement)


def test_a_pattern_is_compared_only_with_a_list(g):
    g.rows("CREATE ({n: 1})-[:R]->({n: 2, flag: false})")
    assert g.rows("MATCH (a) WHERE (a)-->() = [] RETURN a.n") == [[2]]
    for condition in "(a)-->() = true", "false <> (a)-->()", "(a)-->() > 0", "(a)-->() = a.flag", "(a)-->() IS NULL", "(a)-->() IS NOT NULL":
        with pytest.raises(ReplyError, match="write EXISTS"):
            g.rows(f"MATCH (a) WHERE {condition} RETURN a")


def test_what_was_deleted_reads_as_it_was_just_before(g):
    g.rows("UNWIND range(1, 2000) AS i CREATE (:A {v: i, s: 'old'})-[:R {v: i}]->(:B)")
    rows = g.rows("MATCH (n:A)-[e]->() FOREACH (_ IN CASE WHEN n.v % 2 = 0 THEN [1] END | SET n.s = 'new', n:C, e.v = null) DELETE n "
                  "CREATE (:A {s: 'other'}) RETURN n.v, n.s, labels(n), properties(e) ORDER BY n.v")
    assert rows == [[i, "old", ["A"], {"v": i}] if i % 2 else [i, "new", ["A", "C"], {}] for i in range(1, 2001)]
    assert g.rows("CREATE (n {v: [1]})-[e:T {v: 2}]->() DELETE n SET n.v = 3 RETURN n.v, e.v, type(e), startNode(e) = n") == [[[1], 2, "T", True]]


def test_distinct_sorts_by_the_first_value_of_what_is_no_column(g):
    pairs = "UNWIND [['a', 2], ['b', 1], ['b', 9], ['c', 5], ['a', 3]] AS p "
    assert g.rows(pairs + "RETURN DISTINCT p[0] ORDER BY p[1]") == [["b"], ["a"], ["c"]]
    assert g.rows(pairs + "WITH DISTINCT p[0] AS x ORDER BY p[1] DESC, x LIMIT 2 RETURN *") == [["b"], ["c"]]
    assert g.rows("UNWIND [] AS p RETURN DISTINCT 1 ORDER BY p") == []
    with pytest.raises(ReplyError, match="'p' not defined"):
        g.rows(pairs + "RETURN DISTINCT p[0] AS x ORDER BY x + p[1]")


def test_a_chain_has_a_length_and_relationships(g):
    g.rows("CREATE ()-[:R {w: 1}]->()-[:R {w: 5}]->()")
    assert g.rows("MATCH ()-[e*]->() WHERE length(e) > 1 RETURN [r IN relationships(e) | r.w]") == [[[1, 5]]]


@pytest.mark.parametrize("statement", ["RETURN size(()-->())", "CREATE (n) DELETE n RETURN n.v", "MATCH (n) RETURN DISTINCT n.a ORDER BY n.b",
                                       "MATCH ()-[e*]->() RETURN length(e)", "MATCH (n) RETURN size(n)"])
def test_strict_refuses_what_opencypher_forbids(g, statement):
    g.rows(statement)
    with pytest.raises(ReplyError, match="^SyntaxError|^EntityNotFound"):
        g.rows(statement, "--strict")


def test_an_entity_that_a_function_cannot_take_fails_when_it_gets_there(g):
    g.rows("CREATE ()")
    assert g.rows("MATCH (n) OPTIONAL MATCH (m:None) RETURN size(m), CASE WHEN n:None THEN type(n) END") == [[None, None]]
    with pytest.raises(ReplyError, match="^SyntaxError: Type mismatch: expected Edge or Null but was Node"):
        g.rows("MATCH (n) RETURN type(n)")


def test_a_random_id_is_drawn_once(g):
    g.rows("UNWIND range(1, 50) AS i CREATE (:A)")
    picks = "UNWIND range(1, 1000) AS x MATCH (a:A), (b) WHERE id(a) = toInteger(rand() * 50) AND toInteger(rand() * 50) = id(b) "
    (count, rows, nodes), = g.rows(picks + "RETURN count(*), count(DISTINCT x), count(DISTINCT a)")
    assert count == rows == 1000 and nodes > 25
    assert g.rows("MATCH (a:B) WHERE id(a) = toInteger(rand() * 50) RETURN a") == []

"""Tests what the TCK leaves out: plans, limits, the positions of errors, and clauses that it lacks."""
import random
import re
from pathlib import Path

import pytest

from moonlib.resp import ReplyError
from moonlib.server import ROOT, start_moon

PLAIN = ("--no-indexes", "--no-optimizer")
PATIENT = ("TIMEOUT", 600_000)


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=1) as node:
        with node.client(resp=3, timeout=120) as c:
            rng = random.Random(7)
            pairs = [[rng.randrange(24), rng.randrange(24), i % 5] for i in range(30)] + [[3, 3, 0], [22, 23, 1], [22, 23, 2]]
            for statement in ("CREATE INDEX FOR (n:P) ON (n.id, n.name)", "CREATE INDEX FOR ()-[r:K]-() ON (r.w)",
                              "UNWIND range(0, 23) AS i CREATE (:P {id: i, name: 'n' + i, age: i % 7})",
                              f"UNWIND {pairs} AS p MATCH (a:P {{id: p[0]}}), (b:P {{id: p[1]}}) CREATE (a)-[:K {{w: p[2]}}]->(b)"):
                rows(c, statement, graph="fixed")
            rows(c, "UNWIND range(1, 12) AS i CREATE () WITH count(*) AS n MATCH (a), (b) CREATE (a)-[:K]->(b)", graph="dense")
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(resp=3, timeout=120) as client:
        client.call("DEL", "g")
        yield client


def rows(c, query, *options, graph="g"):
    reply = c.call("GRAPH.QUERY", graph, query, *PATIENT, *options)
    return reply[1] if len(reply) == 3 else None


def plan(c, query, *options, graph="fixed"):
    return b"\n".join(c.call("GRAPH.EXPLAIN", graph, query, *options)).decode()


def short(value):
    return ascii(value)[:50]


@pytest.mark.parametrize("operator, query", [
    ("Node By Index Scan | (b:P)", "MATCH (a:P)-->(b:P {id: 23.0}) RETURN a.id"),
    ("Node By Index Scan", "MATCH (a:P) WHERE 3 < a.id <= 7.5 RETURN a.id"),
    ("Node By Index Scan", "MATCH (a:P) WHERE a.id IN [1, 1.0, null, 'x', [2], 5] RETURN a.id"),
    ("Node By Index Scan", "MATCH (a:P) WHERE a.id = 1 OR a.id = 2 RETURN a.id"),
    ("Node By Index Scan", "MATCH (a:P) WHERE a.name STARTS WITH 'n1' RETURN a.id"),
    ("Edge By Index Scan", "MATCH (a)-[:K {w: 0}]-(b) RETURN a.id, b.id"),
    ("NodeByIdSeek", "MATCH (a:P) WHERE id(a) IN [2, 2.0, 3.5, -1, 9999] RETURN a.id"),
    ("EdgeByIdSeek", "MATCH (a)<-[r]-(b) WHERE id(r) = 4 RETURN a.id, b.id"),
    ("Value Hash Join", "MATCH (a:P), (b:P) WHERE a.age = b.age * 1.0 AND b.id < 9 RETURN a.id, b.id"),
    ("Count From Statistics", "MATCH (a:P) RETURN count(a) + 1"),
    ("Count From Statistics", "MATCH ()-[:K]->() RETURN count(*)"),
    *[("Breadth First", f"MATCH (a){hops}(b) RETURN DISTINCT a.id, b.id")
      for hops in ("-[*]->", "<-[*0..2]-", "-[*1]-", "-[*..2]-", "-[*..3]-", "-[*..4]-", "-[*..5]-", "-[*..4 {w: 1}]-")],
], ids=short)
def test_a_shortcut_is_taken_and_gives_the_rows_of_the_plain_way(c, operator, query):
    assert operator in plan(c, query)
    assert operator not in plan(c, query, "--no-indexes" if "Index" in operator else "--no-optimizer")
    assert sorted(rows(c, query, graph="fixed")) == sorted(rows(c, query, *PLAIN, graph="fixed")) != []


@pytest.mark.parametrize("pattern", ["(:L {few: 1, id: 1})", "(:L {id: 1, few: 1})", "(:L {few: 1})-->(:L {id: 1})"])
def test_of_two_indexes_the_more_selective_is_used(c, pattern):
    rows(c, "CREATE INDEX ON :L(few, id)")
    rows(c, "UNWIND range(1, 100) AS i CREATE (:L {id: i, few: i % 2})")
    assert b"Index Scan | (:L) | Records produced: 1," in c.call("GRAPH.PROFILE", "g", f"MATCH {pattern} RETURN 1")[-1]


def test_a_limited_sort_is_the_head_of_the_whole_one(c):
    query = "UNWIND range(1, 999) AS i RETURN toString(i) ORDER BY i * 7 % 100 DESC SKIP 3 LIMIT 25"
    assert rows(c, query) == [[b"%d" % i] for i in sorted(range(1, 1000), key=lambda i: -(i * 7 % 100))[3:28]]


@pytest.mark.parametrize("hops", ["-[*..4]-", "<-[*..6]-"])
@pytest.mark.parametrize("where", ["true", "all(r IN relationships(p) WHERE r.w > 0)", "none(n IN nodes(p) WHERE n.age = 2)"])
def test_shortest_paths_are_the_shortest_of_all_paths(c, hops, where):
    def paths(function, *options):
        return sorted(rows(c, f"MATCH p = {function}((a){hops}(b)) WHERE a <> b AND {where} "
                              "RETURN a.id * 100 + b.id, length(p), [r IN relationships(p) | id(r)]", *options, graph="fixed"))
    every = paths("", *PLAIN)
    least = {ends: length for ends, length, _ in reversed(every)}
    assert paths("allShortestPaths") == [path for path in every if path[1] == least[path[0]]]
    assert [(ends, length) for ends, length, _ in paths("shortestPath")] == sorted(least.items())


def test_a_cached_plan_follows_names_and_indexes(c):
    query = "MATCH (n:L {k: 1}) RETURN count(n)"
    for change, count, indexed in [("CREATE ()", 0, False), ("CREATE (:L {k: 1})", 1, False),
                                   ("CREATE INDEX ON :L(k)", 1, True), ("DROP INDEX ON :L(k)", 1, False)]:
        rows(c, change)
        assert rows(c, query) == [[count]]
        assert ("Index" in plan(c, query, graph="g")) == indexed
    assert b"Cached execution: 1" in c.call("GRAPH.QUERY", "g", "CYPHER other=1 " + query)[2]


def test_profile_counts_the_rows_of_each_operator(c):
    lines = c.call("GRAPH.PROFILE", "fixed", "MATCH (a:P) WHERE a.age = 0 RETURN count(a)")
    assert [line.decode().split(",")[0] for line in lines] == [
        "Results | Records produced: 1", "    Aggregate | Records produced: 1", "        Filter | Records produced: 4",
        "            Node By Label Scan | (a:P) | Records produced: 24"]


@pytest.mark.parametrize("query, expected", [
    (r"""CYPHER s="\\\"' RETURN 1 //" RETURN $s""", [[rb"""\"' RETURN 1 //"""]]),
    ("\ufeffreturn\u00a0'\\ud83d\\ude00' as `a``b` // note\r\n;", [["😀".encode()]]),
    ("CYPHER m={a: 1, a: 2} RETURN $m.a, size(keys($m)), {a: 1, a: 3}.a", [[2, 1, 3]]),
    ("RETURN CASE null WHEN null THEN 1 ELSE 2 END, 4 IN [1, null]", [[2, None]]),
    ("CREATE ()-[:R]->() WITH null AS a OPTIONAL MATCH (a)-->(b) RETURN b", [[None]]),
    ("UNWIND [2, 3, 1] AS i WITH i ORDER BY i OPTIONAL MATCH (n {i: i}) RETURN i", [[1], [2], [3]]),
    ("CREATE (a:A {old: 1})-[r:R]->() DELETE a, r MERGE (b:A) RETURN b.old", [[None]]),
    ("FOREACH (i IN [1, 2, 1] | MERGE (n {i: i}) SET n['c'] = coalesce(n.c, 0) + 1) MATCH (n) RETURN n.c ORDER BY n.i", [[2], [1]]),
    ("UNWIND [1, 2] AS i CALL { WITH i RETURN i AS j UNION RETURN 1 AS j } RETURN i, j", [[1, 1], [2, 2], [2, 1]]),
    ("UNWIND [2, 3] AS i CALL (i) { UNWIND range(1, i) AS j RETURN j ORDER BY j DESC LIMIT 1 } RETURN j", [[2], [3]]),
    ("UNWIND [1, 2] AS i CALL { CREATE () WITH 1 AS x MATCH (n) RETURN count(n) AS n } RETURN n", [[1], [2]]),
    ("CREATE (a:A)-[:R]->(:B {v: 4}) RETURN COUNT { (:A|B) }, COLLECT { MATCH (a)-->(b) RETURN b.v }[0]", [[2, 4]]),
    ("CREATE (a)-[:R]->(b) RETURN length(shortestPath((a)-[*]->(b))), shortestPath((b)-[*]->(a))", [[1, None]]),
    ("WITH {a: 1, b: 2} AS m, 3 AS c WITH m {.*, b: 5, c} AS p RETURN p.a, p.b, p.c", [[1, 5, 3]]),
    ("RETURN size(reduce(l = [], i IN range(1, 600) | l + toString(i)))", [[600]]),
    ("RETURN " + "(" * 190 + "1" + ")" * 190 + " + 1" * 3900, [[3901]]),
    ("UNWIND [7] AS i WITH i WHERE " + " OR ".join(f"i = {i}" for i in range(10_000)) + " RETURN i", [[7]]),
    ("".join(f"CREATE (n{i}) " for i in range(25_000)) + "RETURN id(n24999) - id(n0)", [[24_999]]),
    ("CREATE (a)-[:R]->(a) " + "MATCH (a)-[*1]->(a) " * 6000 + "RETURN 1" + " + 1" * 3900, [[3901]]),
], ids=short)
def test_answers(c, query, expected):
    assert rows(c, query) == expected


@pytest.mark.parametrize("query, what, line, column", [
    ("", "empty query", 1, 1),
    ("RETURN", "end of the query", 1, 7),
    ("MATCH (n)\r\nRETRUN n", "'RETRUN'", 2, 1),
    ("CYPHER a=1 RETURN 'é', m", "'m' not defined", 1, 13),
    ("MATCH (n RETURN n", "expected ')'", 1, 10),
    ("RETURN 'abc", "never closed", 1, 8),
    ("RETURN “a”", "typographic", 1, 8),
    (b"RETURN \xff", "UTF-8", 1, 8),
    ("RETURN 1; RETURN 2", "one statement", 1, 11),
    ("MATCH (n) DELETE 1", "Type mismatch", 1, 18),
    ("WITH 1 AS a CALL { RETURN a AS b } RETURN b", "'a' not defined", 1, 27),
], ids=short)
def test_an_error_names_its_place(c, query, what, line, column):
    with pytest.raises(ReplyError, match=rf"{re.escape(what)}.*\(line {line}, column {column}\)"):
        rows(c, query)


@pytest.mark.parametrize("head, piece, tail", [
    *[("RETURN ", piece, "1") for piece in ("(", "[", "{a: ", "NOT ", "- ", "abs(", "CASE WHEN ", "1 + ", "1 < ", "EXISTS { RETURN ")],
    *[("RETURN $a", piece, "") for piece in (".a", "[0]", " IS NULL")],
    ("", "CALL { ", ""), ("", "WITH 1 AS a ", "RETURN a"), ("MATCH ()", "--()", " RETURN 1"), ("CYPHER a=", "[", ""),
])
def test_any_depth_is_refused_with_its_place(c, head, piece, tail):
    with pytest.raises(ReplyError, match=r"more than \d+ .*\(line 1, column \d+\)"):
        rows(c, head + piece * 25_000 + tail)


RUNAWAYS = [
    "MATCH " + ", ".join(["()"] * 14) + " RETURN count(*)",
    "MATCH ()-[*]->() RETURN count(*)",
    "MATCH ()-[*999..]-() RETURN 1",
    "UNWIND range(1, 9223372036854775807) AS i RETURN max(i)",
    "WITH range(1, 9999) AS l RETURN any(x IN l WHERE any(y IN l WHERE any(z IN l WHERE false)))",
    "WITH [1] AS l " + "WITH [l, l] AS l " * 60 + "RETURN count(DISTINCT l)",
    "CREATE (:Undone) RETURN COUNT { ()-[*]->() }",
]


@pytest.mark.parametrize("query", RUNAWAYS, ids=short)
def test_a_runaway_ends_at_its_timeout(c, query):
    with pytest.raises(ReplyError, match="timed out"):
        c.call("GRAPH.QUERY", "dense", query, "TIMEOUT", 30)
    assert rows(c, "MATCH (n) RETURN count(n)", graph="dense") == [[12]]


def test_only_what_is_held_counts_against_the_memory_cap(c):
    _, before = c.call("GRAPH.CONFIG", "GET", "QUERY_MEM_CAPACITY")
    c.call("GRAPH.CONFIG", "SET", "QUERY_MEM_CAPACITY", 1 << 20)
    many = "UNWIND range(1, 50000) AS i WITH i, [i, i, i] AS l "
    try:
        for tail in ("RETURN size(collect(l))", "WITH l ORDER BY l RETURN count(l)", "RETURN count(DISTINCT l)"):
            with pytest.raises(ReplyError, match="QUERY_MEM_CAPACITY"):
                rows(c, many + tail)
        for tail in ("RETURN count(l)", "RETURN max(l[0])", "RETURN i ORDER BY l[0] DESC LIMIT 1"):
            assert rows(c, many + tail) == [[50_000]]
    finally:
        c.call("GRAPH.CONFIG", "SET", "QUERY_MEM_CAPACITY", before)


def test_the_examples_of_the_manual(c):
    examples = re.findall(r"```cypher\n(.*?)```", Path(ROOT, "docs/guides/graph.md").read_text(encoding="utf-8"), re.S)
    assert [rows(c, example) for example in examples] == [None, [[b"Gothenburg", 290], ["Malmö".encode(), 560]], None]

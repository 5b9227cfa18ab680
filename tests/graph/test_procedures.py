"""Compares the graph procedures with their definitions, computed the slow way."""
import math
import random
import re
import select
from collections import Counter, namedtuple

import pytest

from cypher import Graph, literal
from moonlib.packages import ROOT
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.setups import FULL

Edge = namedtuple("Edge", "id source target kind weight cost")
SEEDS = range(100 if FULL else 6)


def random_graph(g, rng):
    """Creates a random graph, and returns the labels of each node and the edges. It has self-loops, parallel edges, weights of 0 and a gap
    in the ids."""
    parts = [f"(n{i}:{rng.choice('AAAB')})" for i in range(10)]
    parts += [f"(n{rng.randrange(10)})-[:{rng.choice('RRS')} {literal({'w': rng.choice([0, 1, 2, 2.5, 7, None]), 'c': rng.randrange(5)})}]->(n{rng.randrange(10)})"
              for _ in range(rng.randint(10, 26))]
    g.rows(f"CREATE {', '.join(parts)} DETACH DELETE n3")
    return (dict(g.rows("MATCH (n) RETURN id(n), labels(n)[0]")),
            [Edge(*row) for row in g.rows("MATCH (a)-[e]->(b) RETURN id(e), id(a), id(b), type(e), coalesce(e.w, 1), e.c")])


def simple_paths(edges, nodes):
    """Yields every list of edges that continues from the last of `nodes` without visiting a node twice."""
    for edge in edges:
        if edge.source == nodes[-1] and edge.target not in nodes:
            yield [edge]
            yield from ([edge, *rest] for rest in simple_paths(edges, [*nodes, edge.target]))


def pagerank(out):
    ranks = dict.fromkeys(out, 1 / len(out))
    for _ in range(120):
        ranks = {v: 0.15 / len(out) + 0.85 * sum(ranks[u] / len(out[u] or out) for u in out if v in (out[u] or out)) for v in out}
    return ranks


def betweenness(out):
    scores, edges = dict.fromkeys(out, 0), [Edge(0, a, b, "", 1, 1) for a in out for b in out[a]]
    for source in out:
        paths = sorted(simple_paths(edges, [source]), key=len)
        for target in out:
            there = [path for path in paths if path[-1].target == target]
            shortest = [path for path in there if len(path) == len(there[0])]
            for edge in (edge for path in shortest for edge in path[:-1]):
                scores[edge.target] += 1 / len(shortest)
    return scores


def spread(out, choose, rounds):
    """Label propagation: in each round, every node takes one of its own and its neighbours' labels."""
    labels = {v: v for v in out}
    for _ in range(rounds):
        labels = {v: choose([labels[u] for u in out if u == v or u in out[v] or v in out[u]]) for v in out}
    return labels


@pytest.mark.parametrize("seed", SEEDS)
def test_algorithms_over_a_whole_graph(g, seed):
    labels, edges = random_graph(g, random.Random(seed))

    def call(procedure, column):
        return dict(g.rows(f"CALL algo.{procedure} YIELD node, {column} RETURN id(node), {column}"))

    for label, kind in [(None, None), ("A", None), (None, "R")]:
        nodes = {v for v in labels if label in (None, labels[v])}
        out = {v: {e.target for e in edges if e.source == v and kind in (None, e.kind)} & nodes for v in nodes}
        options = literal({"nodeLabels": label and [label, label], "relationshipTypes": kind and [kind, "Unknown"]})
        assert call(f"pageRank({literal(label)}, {literal(kind)})", "score") == pytest.approx(pagerank(out), abs=1e-6)
        assert call(f"betweenness({options})", "score") == pytest.approx(betweenness(out))
        assert call(f"WCC({options})", "componentId") == spread(out, min, len(out))
        assert call(f"labelPropagation({options})", "communityId") == spread(out, lambda seen: Counter(sorted(seen)).most_common()[0][0], 10)
    assert call("pageRank('Unknown', null)", "score") == {}


def test_sampled_betweenness_starts_from_so_many_nodes(g):
    g.rows("CREATE (a)-[:R]->()-[:R]->()-[:R]->()-[:R]->(a)")
    assert g.rows("CALL algo.betweenness({samplingSize: 2, samplingSeed: 7}) YIELD score RETURN sum(score)") == [[2 * (2 + 1)]]


@pytest.mark.parametrize("seed", SEEDS)
def test_breadth_first_search(g, seed):
    labels, edges = random_graph(g, random.Random(seed))
    for source in labels:
        depth, kind = source % 3, [None, "R"][source % 2]
        paths = sorted(simple_paths([e for e in edges if kind in (None, e.kind)], [source]), key=len, reverse=True)
        hops = {path[-1].target: len(path) for path in paths if len(path) <= (depth or 99)}
        rows = g.rows("MATCH (s) WHERE id(s) = $source CALL algo.BFS(s, $depth, $kind) YIELD nodes, edges UNWIND range(0, size(nodes) - 1) AS i "
                      "RETURN id(nodes[i]), id(startNode(edges[i])), id(endNode(edges[i]))", source=source, depth=depth, kind=kind)
        assert sorted(row[0] for row in rows) == sorted(hops)
        assert [hops[row[0]] for row in rows] == sorted(hops.values())
        assert all(node == end and hops[node] == hops.get(start, 0) + 1 for node, start, end in rows)


@pytest.mark.parametrize("seed", SEEDS)
def test_best_paths(g, seed):
    rng = random.Random(seed)
    labels, edges = random_graph(g, rng)
    back = [e._replace(source=e.target, target=e.source) for e in edges]
    for _ in range(25):
        source, target, to_one = *rng.choices(list(labels), k=2), rng.random() < 0.8
        direction, followed = rng.choice([("outgoing", edges), ("incoming", back), ("both", edges + back)])
        count, length, cost, kinds = (rng.choice(among) for among in ([0, 1, 4, 50], [None, 2, 4], [None, 4, 8], [None, None, ["R"]]))
        ranks = {tuple(e.id for e in path): [sum(e.weight for e in path), sum(e.cost for e in path), len(path)]
                 for path in simple_paths([e for e in followed if e.kind in (kinds or "RS")], [source]) if not to_one or path[-1].target == target}
        best = sorted(rank for rank in ranks.values() if rank[1] <= (cost or 99) and rank[2] <= (length or 99))
        rows = g.rows(f"MATCH (s), (t) WHERE id(s) = {source} AND id(t) = {target} CALL algo.{'SPpaths({targetNode: t, ' if to_one else 'SSpaths({'}"
                      "sourceNode: s, weightProp: 'w', costProp: 'c'} + $more) YIELD path, pathWeight, pathCost "
                      "RETURN [e IN relationships(path) | id(e)], pathWeight, pathCost, length(path)",
                      more={"relDirection": direction, "pathCount": count, "maxLen": length, "maxCost": cost, "relTypes": kinds})
        assert [row[1:] for row in rows] == (best[:count] if count else [rank for rank in best if rank[0] == best[0][0]])
        assert all(ranks.pop(tuple(row[0])) == row[1:] for row in rows)


@pytest.mark.parametrize("endless", [
    "CALL algo.betweenness() YIELD score RETURN max(score)",
    "MATCH (s) WITH s LIMIT 1 CALL algo.SPpaths({sourceNode: s, targetNode: [(t)-->(s) | t][0], pathCount: 999999999}) YIELD path RETURN count(*)",
    "UNWIND range(1, 1000) AS i RETURN 'aaaaaaaaaaaaaaaaaaaaab' + i =~ '(a+)+'"], ids=["betweenness", "paths", "regex"])
def test_long_work_lets_others_in_and_ends_at_its_timeout(g, node, endless):
    g.rows("UNWIND range(1, 20000) AS i CREATE (n) WITH collect(n) AS ns UNWIND range(0, 19999) AS i WITH ns[i - 1] AS a, ns[i] AS b "
           "CREATE (a)-[:R]->(b), (a)-[:R]->(b)")
    with node.client() as slow:
        slow.send(encode(["GRAPH.RO_QUERY", "g", endless, "TIMEOUT", 100_000]))
        with pytest.raises(ReplyError, match="timed out"):
            g.rows(endless, "TIMEOUT", 30)
        assert g.rows("CREATE (n {x: 1}) RETURN n.x") == [[1]]
        assert not select.select([slow.socket], [], [], 0)[0], "it has ended already"


def found(g, text):
    return [n for n, in g.rows("CALL db.idx.fulltext.queryNodes('Doc', $text) YIELD node RETURN node.n", text=text)]


def nearest(g, vector, k):
    return g.rows("CALL db.idx.vector.queryNodes('Doc', 'v', $k, vecf32($v)) YIELD node, score RETURN node.n, score", v=vector, k=k)


def test_full_text_queries(g):
    g.rows("CREATE (:Doc {n: 1, title: 'The Jungle Book', plot: 'A boy and wolves'}), (:Doc {n: 2, title: 'Books', plot: 'jungle boy, running'}), "
           "(:Doc {n: 3, title: 7, plot: 'desert'}), (:Other {title: 'jungle'})")
    g.rows("CALL db.idx.fulltext.createNodeIndex({label: 'Doc', language: 'English'}, {field: 'title', weight: 5}, 'plot')")
    assert found(g, "jungle") == [1, 2]
    for text, wanted in {"the book wolves": [1], "run|desert": [2, 3], "jung* -wolves": [2], "-boy": [3], '"jungle boy"': [2], "@title:jungle": [1],
                         "%dessert%": [3], "*": [1, 2, 3], "the": [], "boy ~desert": [1, 2]}.items():
        assert sorted(found(g, text)) == wanted, text
    g.rows("CREATE INDEX FOR (d:Doc) ON (d.title)")
    assert g.rows("CALL db.indexes() YIELD label, types, language") == [["Doc", {"title": ["RANGE", "FULLTEXT"], "plot": ["FULLTEXT"]}, "English"]]
    g.rows("CALL db.idx.fulltext.drop('Doc')")
    assert not found(g, "jungle")


def test_words_with_hyphens_match_in_a_row(g):
    g.rows("CREATE FULLTEXT INDEX FOR (d:Doc) ON (d.t, d.u)")
    g.rows("CREATE (:Doc {n: 1, t: 'a well-known book'}), (:Doc {n: 2, t: 'known well', u: 'state-of-the-art'}), (:Doc {n: 3, u: 'well known'})")
    for text, wanted in {"well-known": [1, 3], "@t:well-known": [1], "well -well-known": [2], "well-known-books": [1], "state-of-the-art": [2]}.items():
        assert sorted(found(g, text)) == wanted, text


@pytest.mark.full
def test_a_search_for_each_new_node_takes_linear_time(g):
    """If each search had to process all the new nodes again, this would take 2.5 billion steps."""
    g.rows("CREATE FULLTEXT INDEX FOR (d:Doc) ON (d.t)")
    assert g.rows("UNWIND range(1, 50000) AS i CREATE (d:Doc {t: 'w' + i}) WITH d CALL db.idx.fulltext.queryNodes('Doc', d.t) YIELD node "
                  "WITH * WHERE node = d RETURN count(*)", "TIMEOUT", 90_000) == [[50_000]]


def test_indexes_of_edges(g):
    g.rows("CREATE FULLTEXT INDEX FOR ()-[e:R]-() ON (e.t)")
    g.rows("CREATE VECTOR INDEX FOR ()-[e:R]-() ON (e.v) OPTIONS {dimension: 2, similarityFunction: 'cosine'}")
    g.rows("CREATE ()-[:R {t: 'zero', v: vecf32([0, 0])}]->()-[:R {t: 'up', v: vecf32([0, 5])}]->()-[:R {t: 'right', v: vecf32([9, 0])}]->()")
    assert g.rows("CALL db.idx.fulltext.queryRelationships('R', 'up') YIELD relationship AS e RETURN e.t") == [["up"]]
    assert g.rows("CALL db.idx.vector.queryRelationships('R', 'v', 9, [1, 0]) YIELD relationship AS e, score RETURN e.t, score") == [
        ["right", 0], ["up", 1], ["zero", 2]]


def test_indexes_follow_writes_rollbacks_and_a_restart(tmp_path):
    rng, docs, words = random.Random(1), {}, ["red", "green", "blue"]

    def check(g):
        word, at = rng.choice(words), [rng.random(), rng.random()]
        assert sorted(found(g, word)) == sorted(n for n in docs if docs[n][0] == word)
        assert nearest(g, at, 3) == [[n, pytest.approx(far, abs=1e-5)] for far, n in sorted((math.dist(at, docs[n][1]), n) for n in docs)[:3]]

    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client(resp=3) as client:
        g = Graph(client)
        g.rows("CREATE FULLTEXT INDEX FOR (d:Doc) ON (d.t)")
        g.rows("CREATE VECTOR INDEX FOR (d:Doc) ON (d.v) OPTIONS {dimension: 2}")
        for _ in range(2000 if FULL else 150):
            n, word, at, action = rng.randrange(12), rng.choice(words), [rng.random(), rng.random()], rng.randrange(4)
            write = (f"MERGE (d {{n: {n}}}) SET d:Doc, d.t = '{word}', d.v = vecf32({at}) WITH d CALL db.idx.fulltext.queryNodes('Doc', d.t) YIELD node "
                     "CALL db.idx.vector.queryNodes('Doc', 'v', 1, d.v) YIELD node AS near WITH * WHERE node = d AND near = d ")
            if action == 0:
                g.rows(f"MATCH (d {{n: {n}}}) " + rng.choice(["DELETE d", "REMOVE d:Doc", "SET d.t = 1, d.v = vecf32([1])", f"SET d = {{n: {n}}}"]))
                docs.pop(n, None)
            elif action == 1:
                with pytest.raises(ReplyError, match="by zero"):
                    g.rows(write + "RETURN d.n / 0")
            else:
                assert g.rows(write + "RETURN d.n") == [[n]]
                docs[n] = word, at
            check(g)
    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client(resp=3) as client:
        check(Graph(client))


def test_errors_name_their_cause(g):
    g.rows("CREATE VECTOR INDEX FOR (d:Doc) ON (d.v) OPTIONS {dimension: 2}")
    for query, cause in {
        "CALL algo.WCC({labels: []})": "unknown option 'labels': there are nodeLabels",
        "CALL algo.SPpaths({})": "Node for sourceNode",
        "CREATE (a)-[:R {w: -1}]->() WITH a CALL algo.SSpaths({sourceNode: a, weightProp: 'w'}) YIELD path RETURN path": "negative",
        "CALL db.idx.vector.queryNodes('Doc', 'v', 1, [1])": "expected 2 but got 1",
        "CREATE VECTOR INDEX FOR (d:Doc) ON (d.w)": "dimension",
        "CREATE FULLTEXT INDEX FOR (d:Doc) ON (d.t) OPTIONS {language: 'xx'}": "unknown language",
    }.items():
        with pytest.raises(ReplyError, match=cause):
            g.rows(query)


def test_the_examples_of_the_manual(g):
    g.rows("CREATE (:Page {url: 'a'}), (:City {name: 'Oslo'})-[:ROAD {km: 9}]->(:City {name: 'Rome'}), (:Movie {title: 'Jungle', embedding: vecf32([1, 1, 1])})")
    examples = re.findall(r"```cypher\n(.*?)```", (ROOT / "docs/reference/cypher.md").read_text(encoding="utf-8"), re.S)
    assert [g.rows(example) for example in examples] == [[["a", 1]], [[["Oslo", "Rome"], 9]], [], [["Jungle"]], [], [["Jungle"]]]
    assert g.rows("CALL db.meta.stats()") == [[{"Page": 1, "City": 2, "Movie": 1}, {"ROAD": 1}, 1, 4, 3, 1, 6]]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("objective, sign", [("minimize", 1), ("maximize", -1)])
def test_spanning_forest_is_that_of_kruskal(g, seed, objective, sign):
    labels, edges = random_graph(g, random.Random(seed))
    parts, taken = {v: frozenset([v]) for v in labels if labels[v] == "A"}, set()
    for e in sorted(edges, key=lambda e: (sign * e.cost, e.id)):
        if e.kind == "R" and {e.source, e.target} <= parts.keys() and parts[e.source] != parts[e.target]:
            joined = parts[e.source] | parts[e.target]
            parts.update(dict.fromkeys(joined, joined))
            taken.add(e.id)
    trees = g.rows(f"CALL algo.MSF({{nodeLabels: ['A'], relationshipTypes: ['R'], weightAttribute: 'c', objective: '{objective}'}}) "
                   "YIELD edges, nodes RETURN [e IN edges | id(e)], [n IN nodes | id(n)]")
    assert sorted(sorted(nodes) for _, nodes in trees) == sorted(map(sorted, set(parts.values())))
    assert sorted(e for tree, _ in trees for e in tree) == sorted(taken)

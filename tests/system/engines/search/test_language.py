"""Tests the syntax of RediSearch 8 and Valkey Search: dialects, words, geo shapes, scores, aggregation steps and long sorts."""
import math
import random
import struct
import threading

import pytest

from moonlib.contents import pairs_of
from moonlib.server import start_moon
from moonlib.workspaces import refusal

FLAT = ("VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.pipeline([*[("FT.DROPINDEX", name) for name in client.call("FT._LIST")], ("FLUSHALL",)])
        yield client


def make(c, schema, *values, before=""):
    c.call("FT.CREATE", "i", *before.split(), "SCHEMA", "f", *schema.split())
    c.pipeline([("HSET", i, "f", value) for i, value in enumerate(values)])


def found(c, query, *more):
    return sorted(map(int, c.call("FT.SEARCH", "i", query, "NOCONTENT", "LIMIT", 0, 1000, *more)[1:]))


def rows(reply):
    return [{name: value.decode() for name, value in pairs_of(row).items()} for row in reply]


def test_dialect_1_has_its_own_precedences(c):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "u", "TEXT")
    c.pipeline([("HSET", i, "t", t, "u", u) for i, (t, u) in enumerate([("red moon", "x"), ("red", "moon"), ("sun", "red"), ("moon", "sky")])])
    for query, first, second in [("@t:red moon", [0], [0, 1]), ("-red moon", [2, 3], [3]), ("@t:sun|sky", [2], [2, 3]),
                                 ('sun | "moon" red', [0, 1, 2], [0, 1, 2]), ('sky | "sun" red', [2], [2, 3]), ("-red -sky", [], [])]:
        assert (found(c, query, "DIALECT", 1), found(c, query)) == (first, second), query
    assert c.call("FT.AGGREGATE", "i", "@t:red moon", "GROUPBY", 0, "REDUCE", "COUNT", 0, "AS", "n", "DIALECT", 1)[1] == [b"n", b"1"]
    c.call("FT.CONFIG", "SET", "DEFAULT_DIALECT", 1)
    try:
        assert c.call("CONFIG", "GET", "search-default-dialect")[1] == b"1"
        assert (found(c, "@t:red moon"), found(c, "@t:red moon", "DIALECT", 2)) == ([0], [0, 1])
    finally:
        c.call("CONFIG", "SET", "search-default-dialect", 2)


def test_what_a_person_typed_is_never_a_syntax_error(c):
    make(c, "TEXT", "e-mail to bob@example.org", "red moon", "moon red", "blue sky")
    for query, expected in [("bob@example.org (e-mail", [0]), ('"red moon', [1]), ("moon -\"red moon\"", [2]), ("sky OR bob", [0, 3]),
                            ("mo* red:", [1, 2]), ("@{[", []), ("", []), ("| red | OR ", [1, 2])]:
        assert found(c, query, "LENIENT") == expected, query
    r = random.Random(1)
    for _ in range(300):
        c.call("FT.SEARCH", "i", "".join(r.choices(' "\\|-*@${}[]()%~:=>w\'aOR', k=12)), "LENIENT")


def test_accents_symbols_and_case(c):
    make(c, "TEXT", "Crème brûlée", "creme brulee", "résumé", "a bargain🔥 today", "5€ ❤️you", "Łódź")
    assert found(c, "creme brulee") == found(c, "crème brûlée") == [0, 1]
    assert c.call("FT.SEARCH", "i", "crème", "NOCONTENT")[1] == b"0", "the spelling that was asked for comes first"
    assert (found(c, "crème", "VERBATIM"), found(c, "resumes"), found(c, "lodz")) == ([0], [2], [5])
    assert (found(c, "bargain"), found(c, "🔥"), found(c, "5 you")) == ([3], [3], [4])
    c.call("FT.DROPINDEX", "i", "DD")
    make(c, "TEXT", "får", "far", before="LANGUAGE swedish")
    assert found(c, "far") == [1], "å is a letter of its own there"
    c.call("FT.DROPINDEX", "i", "DD")
    make(c, "TAG SORTABLE", "École", "ΟΔΟΣ", "écru", "Ecole")
    assert (found(c, "@f:{école}"), found(c, "@f:{οδος}"), found(c, "@f:{w'?cole'}")) == ([0], [1], [0, 3])
    assert c.call("FT.SEARCH", "i", "*", "NOCONTENT", "SORTBY", "f")[1:] == [b"3", b"0", b"2", b"1"]
    assert c.call("FT.AGGREGATE", "i", "@f:{écru}", "APPLY", "upper(@f)", "AS", "f")[1] == [b"f", "ÉCRU".encode()]


def test_sounds_and_empty_texts(c):
    make(c, "TEXT PHONETIC dm:en INDEXEMPTY", "Jon Smyth", "John Smith", "Catherine", "Kathryn", "", "Wright")
    assert (found(c, "john smith"), found(c, "katherine"), found(c, "rite")) == ([0, 1], [2, 3], [5])
    assert found(c, "john=>{$phonetic:false}") == [1]
    assert found(c, '@f:""') == found(c, "@f:$p", "PARAMS", 2, "p", "") == [4]
    c.pipeline([("DEL", i) for i in range(6)])
    assert pairs_of(c.call("FT.INFO", "i"))["num_terms"] == 0


@pytest.mark.parametrize("system", ["FLAT", "SPHERICAL"])
def test_shapes_agree_with_their_boxes(c, system):
    """Boxes with odd corners never touch those with even ones, and are small enough to treat the sphere as a plane."""
    def box(parity):
        (x0, x1), (y0, y1) = [sorted(r.sample(range(parity, 40, 2), 2)) for _ in "xy"]
        return x0, y0, x1, y1

    def text(x0, y0, x1, y1):
        return "POLYGON((%s))" % ", ".join(f"{x / 100} {y / 100}" for x, y in [(x0, y0), (x1, y0), (x1, y1), (x0, y1), (x0, y0)])

    def within(a, b):
        return b[0] < a[0] and b[1] < a[1] and a[2] < b[2] and a[3] < b[3]

    def meets(a, b):
        return a[0] < b[2] and b[0] < a[2] and a[1] < b[3] and b[1] < a[3]

    r = random.Random(2)
    boxes = [box(1) for _ in range(60)] + [box(1)[:2] * 2 for _ in range(30)]
    make(c, f"GEOSHAPE {system}", *[text(*b) if b[0] < b[2] else f"POINT({b[0] / 100} {b[1] / 100})" for b in boxes])
    for query in [box(0) for _ in range(20)]:
        for name, holds in [("WITHIN", within), ("CONTAINS", lambda a, b: within(b, a)), ("INTERSECTS", meets), ("DISJOINT", lambda a, b: not meets(a, b))]:
            assert found(c, f"@f:[{name} $s]", "PARAMS", 2, "s", text(*query)) == [i for i, b in enumerate(boxes) if holds(b, query)]


def test_holes_borders_and_the_date_line(c):
    ring, hole = "(0 0, 9 0, 9 9, 0 9, 0 0)", "(3 3, 6 3, 6 6, 3 6, 3 3)"
    make(c, "GEOSHAPE FLAT", f"POLYGON({hole})", "POINT(4 4)", "POINT(0 5)", f"POLYGON({ring})", f"POLYGON({ring}, {hole})", "POINT(1 1)", "CIRCLE")
    assert found(c, "@f:[WITHIN $s]", "PARAMS", 2, "s", f"POLYGON({ring}, {hole})") == [4, 5]
    assert found(c, "@f:[DISJOINT $s]", "PARAMS", 2, "s", f"POLYGON({ring}, {hole})") == [1]
    assert found(c, "@f:[CONTAINS $s]", "PARAMS", 2, "s", "POINT(4 4)") == [0, 1, 3]
    assert b"POINT(x y)" in pairs_of(pairs_of(pairs_of(c.call("FT.INFO", "i"))["field statistics"][0])["Index Errors"])["last indexing error"]
    assert "POINT(x y)" in refusal(c, "FT.SEARCH", "i", "@f:[WITHIN $s]", "PARAMS", 2, "s", "POLYGON((0 0, 1 1))")
    c.call("FT.DROPINDEX", "i", "DD")
    make(c, "GEOSHAPE", "POINT(180 0)", "POINT(0 0)", "POINT(-175 3)")
    assert found(c, "@f:[WITHIN $s]", "PARAMS", 2, "s", "POLYGON((170 -5, -170 -5, -170 5, 170 5, 170 -5))") == [0, 2]


def test_scores_and_payloads_of_documents(c):
    c.call("FT.CREATE", "i", "SCORE", 0.5, "SCORE_FIELD", "s", "PAYLOAD_FIELD", "p", "SCHEMA", "t", "TEXT")
    c.pipeline([("HSET", "a", "t", "red red moon", "s", 0.1, "p", "x"), ("HSET", "b", "t", "red", "s", 0.9), ("HSET", "c", "t", "red", "s", "no")])

    def scores(query, scorer):
        reply = c.call("FT.SEARCH", "i", query, "NOCONTENT", "WITHSCORES", "SCORER", scorer)
        return dict(zip(reply[1::2], map(float, reply[2::2])))

    assert scores("*", "DOCSCORE") == {b"b": 0.9, b"c": 0.5, b"a": 0.1}
    assert (scores("red moon", "DISMAX")[b"a"], scores("red|moon", "DISMAX")[b"a"]) == (3, 2)
    plain = scores("red", "BM25STD")
    assert list(plain) == [b"b", b"c", b"a"]
    assert scores("red", "BM25STD.TANH") == pytest.approx({key: math.tanh(score / 4) for key, score in plain.items()})
    assert c.call("FT.SEARCH", "i", "moon", "WITHPAYLOADS")[1:] == [b"a", b"x", [b"t", b"red red moon", b"s", b"0.1"]]
    c.call("FT.ALTER", "i", "SCHEMA", "ADD", "n", "NUMERIC")
    assert scores("*", "DOCSCORE")[b"b"] == 0.9
    assert len(pairs_of(c.call("FT.INFO", "i"))["attributes"]) == 2


def test_options_of_valkey_and_of_redis_8(c):
    c.call("FT.CREATE", "i", "NOSTOPWORDS", "MINSTEMSIZE", 8, "WITHOFFSETS", "INDEXALL", "ENABLE", "SCHEMA", "t", "TEXT", "NOSUFFIXTRIE",
           "v", "VECTOR", "SVS-VAMANA", 8, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2", "GRAPH_MAX_DEGREE", 16)
    c.pipeline([("HSET", 0, "t", "the cats wandering")] + [("HSET", i, "v", struct.pack("<f", i)) for i in range(1, 6500)])
    assert (found(c, "the wander", "ALLSHARDS", "WITHOUTCOUNT"), found(c, "cat")) == ([0], [])
    assert c.call("FT.COMPACT", "i") == b"OK"
    info = pairs_of(c.call("FT.INFO", "i", "LOCAL"))
    assert info["stopwords_list"] == []
    assert float(pairs_of(info["field statistics"][1])["sampled_recall"]) > 0.9
    assert c.call("FT.SEARCH", "i", "*=>[KNN 0 @v $q]", "PARAMS", 2, "q", "AAAA") == [0]
    assert "not found" in refusal(c, "FT.INFO", "nothing")
    c.call("FT.ALIASADD", "other", "i")
    assert c.call("FT.ALIASLIST", "i") == [b"other"]
    assert b"ft.search" in c.call("ACL", "CAT", "search")


def test_steps_behind_a_fusion(c):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "price", "NUMERIC", "kind", "TAG", "v", *FLAT)
    c.pipeline([("HSET", f"d{i}", "t", "kiwi" if i < 3 else "fig", "price", 100 - 9 * i, "kind", "ab"[i % 2], "v", struct.pack("<f", -i)) for i in range(12)])

    def hybrid(*steps):
        return c.call("FT.HYBRID", "i", "SEARCH", "kiwi", "VSIM", "@v", "$q", "KNN", 2, "K", 2, *steps, "PARAMS", 2, "q", struct.pack("<f", -20))

    assert [row["price"] for row in rows(hybrid("LOAD", 1, "@price", "SORTBY", 2, "@price", "ASC")[3])] == ["1", "10", "82", "91", "100"]
    assert [row["__key"] for row in rows(hybrid("APPLY", "1", "AS", "one")[3])] == [row["__key"] for row in rows(hybrid()[3])]
    assert all(float(row["twice"]) == 2 * float(row["__score"]) for row in rows(hybrid("APPLY", "@__score * 2", "AS", "twice")[3]))
    assert rows(hybrid("GROUPBY", 1, "@kind", "REDUCE", "SUM", 1, "price", "AS", "sum", "SORTBY", 1, "@kind")[3]) == [
        {"kind": "a", "sum": "192"}, {"kind": "b", "sum": "92"}]
    assert sorted(row["p"] for row in rows(hybrid("LOAD", 3, "@price", "AS", "p", "FILTER", "@p < 50")[3])) == ["1", "10"]
    cursors = pairs_of(hybrid("WITHCURSOR", "COUNT", 2))
    pages = [rows(c.call("FT.CURSOR", "READ", "i", cursors[leg])[0][1:]) for leg in ("SEARCH", "SEARCH", "VSIM")]
    assert [len(page) for page in pages] == [2, 1, 2] and {row["__key"] for row in pages[0] + pages[1]} == {"d0", "d1", "d2"}
    assert [(row["__key"], float(row["__score"])) for row in pages[2]] == [("d11", 1 / 82), ("d10", 1 / 101)]
    assert c.call("FT.AGGREGATE", "i", "*=>[KNN 1 @v $q AS far]", "PARAMS", 2, "q", struct.pack("<f", 3))[1] == [b"far", b"9"]


@pytest.mark.parametrize("shape", ["rising", "falling", "few", "random"])
@pytest.mark.heavy
def test_any_page_of_an_order(c, shape):
    r = random.Random(shape)
    numbers = {i: {"rising": i, "falling": -i, "few": r.randrange(4), "random": r.random()}[shape] for i in range(15000) if i % 50}
    c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "odd", "TAG")
    c.pipeline([("HSET", i, "odd", i % 2, *(("n", numbers[i]) if i in numbers else ())) for i in range(15000)])
    for query, among in [("*", range(15000)), ("@odd:{1}", range(1, 15000, 2))]:
        for order, offset in [("ASC", 0), ("DESC", 0), ("DESC", 300), ("ASC", 1500), ("DESC", 7000)]:
            expected = sorted((numbers[i] for i in among if i in numbers), reverse=order == "DESC")[offset:offset + 10]
            reply = c.call("FT.SEARCH", "i", query, "NOCONTENT", "SORTBY", "n", order, "LIMIT", offset, 10)
            assert (reply[0], [numbers[int(key)] for key in reply[1:]]) == (len(among), expected)
            reply = c.call("FT.AGGREGATE", "i", query, "LOAD", 2, "@odd", "@__key", "SORTBY", 2, "@n", order, "APPLY", "1", "AS", "one", "LIMIT", offset, 10)
            assert (reply[0], [float(row["n"]) for row in rows(reply[1:])]) == (len(among), expected)
            assert all(int(row["odd"]) == int(row["__key"]) % 2 for row in rows(reply[1:]))


def test_a_long_join_in_multi_and_beside_others(node, c):
    make(c, "TAG SORTABLE", *[f"u{i % 9000}" for i in range(10000)])
    query = ("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@f", "REDUCE", "COUNT", 0, "AS", "n", "FILTER", "@n > 1", "GROUPBY", 0, "REDUCE", "COUNT", 0, "AS", "twice")
    assert c.pipeline([("MULTI",), query, ("PING",), ("EXEC",)])[-1] == [[1, [b"twice", b"1000"]], b"PONG"]
    replies = []

    def ask():
        with node.client() as own:
            replies.extend(own.pipeline([query] * 3))

    threads = [threading.Thread(target=ask) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert replies == [[1, [b"twice", b"1000"]]] * 9


@pytest.mark.parametrize("load", [("*",), (1, "@body")])
def test_a_cursor_reads_its_documents_page_by_page(c, load):
    make(c, "NUMERIC", *range(300))
    c.pipeline([("HSET", i, "body", "old") for i in range(300)])
    page, cursor = c.call("FT.AGGREGATE", "i", "*", "LOAD", *load, "SORTBY", 1, "@f", "MAX", 300, "WITHCURSOR", "COUNT", 100)
    seen = rows(page[1:])
    c.pipeline([("HSET", 150, "body", "new"), ("DEL", 250)])
    while cursor:
        page, cursor = c.call("FT.CURSOR", "READ", "i", cursor)
        seen += rows(page[1:])
    assert seen == [{"f": str(i), "body": "new" if i == 150 else "old"} for i in range(300) if i != 250]


def test_shapes_that_would_hold_the_shard_are_refused(c):
    def ring(radius):
        return "POLYGON((%s))" % ", ".join(f"{radius * math.cos(i * math.tau / 4000)} {radius * math.sin(i * math.tau / 4000)}" for i in range(4000))

    c.call("FT.CREATE", "i", "SCHEMA", "g", "GEOSHAPE", "FLAT")
    query = ("i", "@g:[WITHIN $p]", "LIMIT", 0, 0, "PARAMS", 2, "p", ring(2))
    c.call("HSET", "point", "g", "POINT(0 0)")
    assert c.call("FT.SEARCH", *query) == [1]
    c.call("HSET", "ring", "g", ring(1))
    for command in ("FT.SEARCH", "FT.AGGREGATE"):
        assert "simplify" in refusal(c, command, *query)

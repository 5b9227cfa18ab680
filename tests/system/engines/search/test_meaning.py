"""A query means what it says: typed values, joined words, escaped parameters, FILTER, several sort fields, and searches in scripts."""
import functools
import json
import random
import struct

import pytest

from moonlib.contents import pairs_of
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.workspaces import Workspace

VECTOR = struct.pack("<2f", 1, 0)


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.pipeline([*[("FT.DROPINDEX", name) for name in client.call("FT._LIST")], ("FLUSHALL",)])
        yield client


def found(c, query, *options):
    return sorted(key.decode() for key in c.call("FT.SEARCH", "i", query, "NOCONTENT", *options)[1:])


def column(c, name, *steps):
    return [pairs_of(row)[name].decode() for row in c.call("FT.AGGREGATE", "i", "*", *steps)[1:]]


@pytest.mark.parametrize("dialect", [2, 3])
def test_json_values_keep_their_type_in_an_aggregation(c, dialect):
    c.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.price", "AS", "price", "NUMERIC", "NOINDEX", "$.stocked", "AS", "stocked", "TAG")
    for i, price in enumerate([9, 100, -25, 7.5]):
        c.call("JSON.SET", f"d{i}", "$", json.dumps({"price": price, "stocked": i == 1, "zip": str(price), "id": 2 ** 60 + i}))
    options = ("DIALECT", dialect)
    for path in "$.price", "@price":
        assert column(c, "v", "LOAD", 3, path, "AS", "v", "SORTBY", 2, "@v", "DESC", *options) == ["100", "9", "7.5", "-25"]
    assert column(c, "v", "LOAD", 3, "$.zip", "AS", "v", "SORTBY", 1, "@v", *options) == ["-25", "100", "7.5", "9"]
    for path in "$.stocked", "@stocked":
        assert column(c, "__key", "LOAD", 4, "@__key", path, "AS", "v", "FILTER", "@v", *options) == ["d1"]
    assert column(c, "v", "LOAD", 3, "$.id", "AS", "v", "GROUPBY", 1, "@v", "SORTBY", 1, "@v", *options) == [str(2 ** 60 + i) for i in range(4)]


@pytest.mark.parametrize("dialect", [1, 2])
def test_punctuation_inside_a_word_is_no_operator(c, dialect):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "u", "TEXT")
    c.pipeline([("HSET", "a", "t", "order SKU-1234 has left example.com"), ("HSET", "b", "t", "SKU-77 replaces PO-1234 example", "u", "com"),
                ("HSET", "c", "t", "order SKU-5, a state-of-the-art lamp")])
    for query, keys in {"SKU-1234": "a", "@t:SKU-1234": "a", "SKU -1234": "c", "-SKU-1234": "bc", "SKU-12*": "a", "*KU-77": "b", "SKU~77": "b",
                        "SKU-$n": "a", "SKU-77|SKU-5": "bc", "state-of-the-art": "c", "order SKU-5": "c", "@t:example.com": "a",
                        "-example.com": "c", "left,order": "a"}.items():
        assert found(c, query, "PARAMS", 2, "n", 1234, "DIALECT", dialect) == list(keys), query
    for typed, keys in {"SKU-12": "a", "order SKU-12": "a", "SKU-": "abc", "state-of-the-ar": "c", "example.co": "a", "PO-77": "", "-": ""}.items():
        assert found(c, "@t:$p*", "PARAMS", 2, "p", typed, "DIALECT", dialect) == list(keys), typed
    for typed, keys in {"SKU-12*": "a", "order -SKU-12*": "c", "example.co*": "a", "(repl*": "b", "state-of-the-ar*": "c", "PO-77*": "",
                        "SKU-12* OR lamp": "ac", "SKU-*": "abc", "SKU-12": ""}.items():
        assert found(c, typed, "LENIENT", "DIALECT", dialect) == list(keys), typed
    assert found(c, "order SKU-1234 left", "SLOP", 1, "DIALECT", dialect) == ["a"]


def test_a_phrase_goes_on_after_words_without_spaces(c):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    c.pipeline([("HSET", "a", "t", "北京-上海 苹果-15"), ("HSET", "b", "t", "上海-北京 苹果 手机 15")])
    for query, keys in {"北京-上海": "a", '"上海 北京"': "b", "苹果-15": "a", '"苹果 手机 15"': "b", '"北京"': "ab", "北京 上海": "ab"}.items():
        assert found(c, query) == list(keys), query


def test_a_parameter_may_be_escaped(c):
    c.call("FT.CREATE", "i", "SCHEMA", "id", "TAG", "t", "TEXT")
    c.pipeline([("HSET", "a", "id", "7c-40 x", "t", r"north\-west"), ("HSET", "b", "id", r"\\host\share")])
    for query, value, key in [("@id:{$p}", "7c-40 x", "a"), ("@id:{$p}", r"7c\-40\ x", "a"), ("@id:{no|$p*|never}", r"7c\-4", "a"),
                              ("-@id:{$p}", r"7c\-40\ x", "b"), ("@id:{$p}", r"\\host\share", "b"), ("@id:{$p}", r"\\\\host\\share", "b"),
                              ("$p", r"north\-west", "a"), ("$p*", r"north\-w", "a"), ("%$p%", r"north\-wast", "a")]:
        assert found(c, query, "PARAMS", 2, "p", value) == [key], (query, value)


@pytest.mark.parametrize("mode", [None, "SPREAD"])
def test_filter_restricts_linked_documents(node, c, mode):
    c = Workspace(node, mode).client() if mode else c
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "owner", "TAG", "n", "NUMERIC", "links", "TAG", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")
    c.pipeline([("HSET", "a", "t", "start", "owner", "ann", "n", 1, "links", "b,c", "v", VECTOR), ("HSET", "b", "owner", "bob", "n", 2, "links", "e"),
                ("HSET", "c", "owner", "ann", "n", 1, "links", "d"), ("HSET", "d", "owner", "ann", "n", 1), ("HSET", "e", "owner", "bob", "n", 2)])
    c.call("GRAPH.QUERY", "g", "CREATE (a {_key: 'a'})-[:R]->({_key: 'b'})-[:R]->({_key: 'e'}), (a)-[:R]->({_key: 'c'})-[:R]->({_key: 'd'})")
    knn, params = "*=>[KNN 10 @v $q]", ("PARAMS", 4, "q", VECTOR, "who", "ann")
    for words, keys in [(("FT.NAVIGATE", "i", knn, "LINKS", "links", "HOPS", 2), "acd"), (("FT.NAVIGATE", "i", knn, "GRAPH", "g", "HOPS", 2), "acd"),
                        (("FT.SEARCH", "i", "start", "LENIENT", "EXPAND", "GRAPH", "g", 2), "acd"), (("FT.EXPAND", "i", "a", "DEPTH", 2, "GRAPH", "g"), "cd")]:
        assert c.call(*words, "NOCONTENT", *params)[0] == len(keys) + 2
        for narrowing in [("FILTER", "@owner:{$who}"), ("FILTER", "n", 0, 1), ("INKEYS", 3, *"acd")]:
            assert c.call(*words, "NOCONTENT", *narrowing, *params) == [len(keys), *map(str.encode, keys)], (words, narrowing)
    assert c.call("FT.EXPAND", "i", "a", "DEPTH", 2, "GRAPH", "g", "FILTER", "@owner:{bob}", "RETURN", 0)[1:] == [b"b", b"e"]
    assert [pairs_of(row)["__graph_hops"] for row in c.call("FT.EXPAND", "i", "a", "DEPTH", 2, "GRAPH", "g", "FILTER", "@owner:{ann}")[2::2]] == [b"1", b"2"]
    assert c.call("FT.NAVIGATE", "i", knn, "LINKS", "links", "NOCONTENT", "INKEYS", 1, "a", *params) == [1, b"a"]


def test_filter_restricts_every_ranking_except_in_the_form_of_redis(c):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "owner", "TAG", "kind", "TAG", "s", "SPARSE",
           "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")
    sparse = struct.pack("<If", 1, 1)
    for key, owner, kind in ("mine", "ann", "x"), ("foreign", "bob", "x"), ("other", "ann", "y"):
        c.call("HSET", key, "t", "salary", "owner", owner, "kind", kind, "v", VECTOR, "s", sparse)
    only, params = ("FILTER", "@owner:{ann}", "FILTER", "@kind:{x}"), ("PARAMS", 4, "q", VECTOR, "s", sparse)
    hybrid, mixed = ("FT.HYBRID", "i", "SEARCH", "salary", "VSIM", "@v", "$q"), ("FT.SEARCH", "i", "salary", "HYBRID", "VECTOR", "@v", "$q")

    def keys(*command):
        reply = str(c.call(*command))
        return [key for key in ("mine", "foreign", "other") if key in reply]
    for command in [(*hybrid, *only, "LENIENT", *params), (*hybrid, *params, *only), (*hybrid, "COMBINE", "RRF", 0, *only, *params),
                    (*hybrid, *only, "SPARSE", "@s", "$s", *params), (*mixed, *only, *params), ("FT.SEARCH", "i", "salary", *only),
                    (*mixed, "FILTER", "TAG", "@owner", "ann", "FILTER", "@kind:{x}", *params),
                    ("FT.SEARCH", "i", "*=>[KNN 5 @v $q]", "SPARSE", "@s", "$s", *only, *params)]:
        assert keys(*command) == ["mine"], command
    assert len(keys(*hybrid, "FILTER", "@owner:{ann}", *params)) == 3
    assert keys("FT.SEARCH", "i", "salary", "FILTER", "@t:it") == keys(*mixed, "FILTER", "@t:it", *params) == [], "a stop word matches nothing"
    with pytest.raises(ReplyError, match="Syntax error"):
        c.call(*mixed, "FILTER", "@owner:{ann}", "FILTER", "@kind:{y}) | (@kind:{x}", *params)


def test_a_search_sorts_by_several_fields(c):
    rng = random.Random(1)
    c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "t", "TAG", "m", "NUMERIC", "NOINDEX", "id", "NUMERIC")
    choices = {"n": [-2.5, 0, 9, 100, None], "t": ["a", "a\0", "ab", "b", None], "m": [-1, 3, 20, None]}
    docs = [{"id": i, **{name: rng.choice(values) for name, values in choices.items()}} for i in range(3000)]
    c.pipeline([("HSET", d["id"], *(word for pair in d.items() if pair[1] is not None for word in pair)) for d in docs])

    def compare(order, a, b):
        for name, direction in order:
            x, y = a[name], b[name]
            if x != y:
                return (x is None) - (y is None) or (1 if (x > y) == (direction == "ASC") else -1)
        return 0
    for _ in range(30):
        order = [(name, rng.choice(["ASC", "DESC"])) for name in [*rng.sample(list(choices), rng.randint(1, 3)), "id"]]
        offset = rng.choice([0, 0, 700, 2990])
        wanted = sorted(docs, key=functools.cmp_to_key(functools.partial(compare, order)))[offset:offset + 10]
        words = rng.choice([[w for pair in order for w in pair], [2 * len(order), *(w for n, d in order for w in (f"@{n}", d))]])
        reply = c.call("FT.SEARCH", "i", "*", "NOCONTENT", "WITHSORTKEYS", "SORTBY", *words, "LIMIT", offset, 10)
        assert (reply[0], [int(key) for key in reply[1::2]]) == (3000, [d["id"] for d in wanted]), words
        firsts = [d[order[0][0]] for d in wanted]
        assert reply[2::2] == [v if v is None else f"{'$' if isinstance(v, str) else '#'}{v}".encode() for v in firsts]
    with pytest.raises(ReplyError, match="not loaded nor in schema"):
        c.call("FT.SEARCH", "i", "*", "SORTBY", "n", "ASC", "nothing", "DESC")


def test_a_script_searches_its_own_writes_with_its_users_rights():
    delete_hits = ("redis.call('HSET', 'd9', 'n', 1) local r = redis.call('FT.SEARCH', 'i', '@n:[0 1]', 'NOCONTENT') "
                   "for i = 2, #r do redis.call('DEL', r[i]) end return r[1]")
    with start_moon(shards=3) as node, node.client() as plain, Workspace(node).client() as tenant:
        if len(node.members) > 1:
            plain.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
            assert b"send the query by itself" in plain.call_raw("EVAL", delete_hits, 0)
            return
        for c in plain, tenant:
            c.pipeline([*[("HSET", f"d{i}", "n", i, "t", "lamp", "g", "x") for i in range(5)],
                        ("FT.CREATE", "i", "PREFIX", 1, "d", "SCHEMA", "n", "NUMERIC", "t", "TEXT", "g", "TAG")])
            assert c.call("EVAL", delete_hits, 0) == 3
            for query in [("FT.SEARCH", "i", "lam*", "SORTBY", "n"), ("FT.AGGREGATE", "i", "*", "LOAD", "*", "SORTBY", 1, "@n"),
                          ("FT.TAGVALS", "i", "g"), ("FT.SPELLCHECK", "i", "lanp"), ("FT.EXPLAIN", "i", "lamp")]:
                assert c.call("EVAL_RO", "return redis.call(unpack(ARGV))", 0, *query) == c.call(*query)
        plain.pipeline([("ACL", "SETUSER", "narrow", "on", "nopass", "~x*", "+@all"), ("AUTH", "narrow", "")])
        assert plain.call_raw("EVAL", "return redis.call('FT.SEARCH', 'i', '*')", 0).startswith((b"-NOPERM", b"-ERR ACL"))

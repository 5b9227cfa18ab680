"""Tests indexes ON JSON against RediSearch's replies, and against a model while documents change."""
import json
import random
import re
import struct

import pytest

from moonlib.server import start_moon
from moonlib.together import until
from moonlib.watch import cpu_seconds
from moonlib.workspaces import refusal

SCHEMA = ("SCHEMA $.t AS t TEXT $.g AS g TAG $.n AS n NUMERIC SORTABLE $.b AS b TAG $.items[*].p AS p NUMERIC $.items[*].c AS c TAG "
          "$.loc AS loc GEO $.s AS s TAG SEPARATOR , SORTABLE $.v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2").split()
FIRST = ('{"t":["red fox","blue sky"],"g":["A,b","c"],"n":[3,1.5],"b":true,"items":[{"p":1,"c":"x"},{"p":9,"c":"y"}],"loc":["1,1","20,20"],'
         '"v":[1,2],"s":"Q,r","o":{"z":1},"f":2.5,"big":1766714400987123}')
SECOND = '{"t":"sky","g":"a,B","n":2.0,"b":false,"items":[],"v":[3,4],"s":["z","a"],"loc":null}'


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as c:
        c.pipeline([("FLUSHALL",), ("JSON.SET", "d:1", "$", FIRST), ("HSET", "d:h", "t", "sky")])
        c.call("FT.CREATE", "i", "ON", "JSON", "PREFIX", 1, "d:", *SCHEMA)
        c.call("JSON.SET", "d:2", "$", SECOND)
        yield c


def decoded(reply):
    return [decoded(item) for item in reply] if isinstance(reply, list) else reply.decode() if isinstance(reply, bytes) else reply


def keys(c, query, *more):
    return decoded(c.call("FT.SEARCH", "i", query, "NOCONTENT", "LIMIT", 0, 1000, *more)[1:])


@pytest.mark.parametrize("query, wanted", [
    ("sky", [1, 2]), ('"fox blue"', []), ("fox blue", [1]), ('"blue sky"', [1]), (r"@g:{a\,b}", [1, 2]), ("@g:{a}", []), ("@s:{r}", [1]), ("@b:{false}", [2]),
    ("@n:[1 1.6]", [1]), ("@loc:[20 20 1 km]", [1]), ("@c:{x} @p:[5 10]", [1]), ('@c:{x} exists($.items[?(@.c == "x" && @.p > 5)])', []),
    ("""exists($.items[?(@.c == 'y' && @.c != ")" && @.p > 5)])""", [1]), ("sky -exists($.o)", [2]), ("exists($path)", [1])])
def test_queries(c, query, wanted):
    assert sorted(keys(c, query, "PARAMS", 2, "path", "$.o.z")) == [f"d:{n}" for n in wanted]


@pytest.mark.parametrize("command, wanted", [
    ("SEARCH i sky SORTBY n", [2, "d:2", ["n", "2", "$", SECOND], "d:1", ["n", "3", "$", FIRST]]),
    ("SEARCH i fox RETURN 10 t b p s $.o AS o $.big $.none nope",
     [1, "d:1", ["t", '["red fox","blue sky"]', "b", "1", "p", "1", "s", "Q,r", "o", '{"z":1}', "$.big", "1766714400987123"]]),
    ("SEARCH i fox RETURN 4 b p s $.f DIALECT 3", [1, "d:1", ["b", "[true]", "p", "[1,9]", "s", "Q,r", "$.f", "[2.5]"]]),
    ("SEARCH i fox DIALECT 3", [1, "d:1", ["$", f"[{FIRST}]"]]),
    ("AGGREGATE i fox LOAD *", [1, ["$", FIRST]]),
    ("AGGREGATE i fox LOAD 4 $.f AS f @c APPLY @f*2 AS d", [1, ["f", "2.5", "c", "x", "d", "5"]]),
    ("AGGREGATE i sky LOAD 1 $.b SORTBY 1 @n DIALECT 3", [2, ["$.b", "[false]", "n", "2"], ["$.b", "[true]", "n", "3"]]),
    ("AGGREGATE i sky GROUPBY 1 @s REDUCE SUM 1 @n AS k SORTBY 1 @k", [2, ["s", "z", "k", "2"], ["s", "Q,r", "k", "3"]])])
def test_replies(c, command, wanted):
    assert decoded(c.call(*f"FT.{command}".split())) == wanted


def test_a_wrong_value_keeps_a_document_out_until_it_is_corrected(c):
    for path, wrong, right in [("$.n", '"1"', "1"), ("$.t", '["a",1]', '""'), ("$.t", "{}", "[]"), ("$.v", "[1]", "[[1,2],[3,4]]"), ("$.v", "[[1,2],[1e99,4]]", "null"),
                               ("$.loc", '["1,1","x"]', '"2,2"')]:
        c.call("JSON.SET", "d:1", path, wrong)
        assert keys(c, "*") == ["d:2"]
        c.call("JSON.SET", "d:1", path, right)
        assert sorted(keys(c, "*")) == ["d:1", "d:2"]
    c.pipeline([("RENAME", "d:h", "d:2"), ("FT.CREATE", "h", "SCHEMA", "t", "TEXT")])
    assert (keys(c, "*"), c.call("FT.SEARCH", "h", "*", "NOCONTENT")) == (["d:1"], [1, b"d:2"])
    assert "ON JSON" in refusal(c, "FT.SEARCH", "h", "exists($.a)") and "JSONPath" in refusal(c, "FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$[", "TAG")


def test_the_past_of_documents_is_searched(c):
    c.call("FT.CREATE", "past", "ON", "JSON", "PREFIX", 1, "p:", "TEMPORAL", "RETAIN", 100000, *SCHEMA)
    c.call("JSON.SET", "p:1", "$", SECOND)
    then = c.call("TEMPORAL.SNAPSHOT_AT")
    c.call("JSON.MERGE", "p:1", "$", '{"t":"sea"}')
    assert decoded(c.call("FT.SEARCH", "past", "sky exists($.v)", "AS_OF", then)) == [1, "p:1", ["$", SECOND]]
    c.call("FT.DROPINDEX", "past")


def test_a_change_reads_only_the_fields_that_it_touches(c):
    c.call("JSON.SET", "d:1", "$.t", json.dumps([f"word{i}" for i in range(20000)]))
    before = cpu_seconds(c)
    c.pipeline([("JSON.NUMINCRBY", "d:1", path, 1) for path in ("$.f", "$.n[0]", "$.items[1].p") for _ in range(200)])
    assert cpu_seconds(c) - before < 0.2
    assert keys(c, "word7 @n:[203 203] @p:[209 209]") == ["d:1"]


def test_the_paths_of_a_query_share_their_steps(c):
    costly = "$..*..*..*.x"
    c.pipeline([("JSON.SET", f"d:{i}", "$", '{"a":' * 110 + "1" + "}" * 110) for i in range(300)])
    assert c.call("FT.SEARCH", "i", "*", "RETURN", 1, costly, "LIMIT", 0, 2)[0] == 300
    for query in [("FT.SEARCH", "i", f"exists({costly})"), ("FT.SEARCH", "i", "*", "RETURN", 99, *[costly] * 99), ("FT.AGGREGATE", "i", "*", "LOAD", 1, costly)]:
        assert "too many steps" in refusal(c, *query)
    before = cpu_seconds(c)
    c.call("FT.CREATE", "wide", "ON", "JSON", "PREFIX", 1, "d:299", "SCHEMA", *(word for i in range(1000) for word in (costly, "AS", f"f{i}", "TAG")))
    assert c.call("FT.SEARCH", "wide", "*") == [0] and cpu_seconds(c) - before < 1


def test_partial_changes_leave_the_index_as_a_new_one(node, c):
    rng = random.Random(2)
    paths = ["$.t", "$.g", "$.g[0]", "$.n", "$.n[*]", "$.items", "$.items[0]", "$.items[*].p", "$.items[0].c", "$..p", "$.o.z", "$.v", "$.s", "$.lang", "$.*"]
    values = ['"sky"', '"running"', '["c","x"]', "7", "7", "[1,2]", "null", '{"p":7,"c":"x"}', '"german"']
    schema = ["ON", "JSON", "LANGUAGE_FIELD", "$.lang", "FILTER", "@z!=7", *SCHEMA, "$.o.z", "AS", "z", "NUMERIC", "INDEXMISSING", "$.g", "AS", "m", "TAG", "INDEXMISSING"]
    queries = ["*", "sky", "run", "@g:{c}", "@n:[7 7]", "@p:[7 9]", "@c:{x}", "@s:{sky}", "ismissing(@z)", "ismissing(@m)"]

    def found(client, index):
        return [sorted(hits[1:]) for hits in client.pipeline([("FT.SEARCH", index, query, "NOCONTENT", "LIMIT", 0, 99, "DIALECT", 2) for query in queries])]
    with start_moon(args=["--replicaof", "127.0.0.1", node.port]) as replica, replica.client() as copy:
        c.call("FT.CREATE", "old", *schema)
        for _ in range(15):
            c.pipeline([("JSON.SET", f"d:{i}", "$", FIRST) for i in range(30) if rng.random() < 0.6])
            c.pipeline([(name, f"d:{rng.randrange(30)}", rng.choice(paths), *[rng.choice(values)] * (name not in ("JSON.DEL", "JSON.ARRPOP")))
                        for name in rng.choices(["JSON.SET", "JSON.MSET", "JSON.MERGE", "JSON.DEL", "JSON.ARRAPPEND", "JSON.ARRPOP", "JSON.NUMINCRBY"], k=60)])
            c.call("FT.CREATE", "new", *schema)
            assert found(c, "old") == found(c, "new")
            c.call("FT.DROPINDEX", "new")
            until(lambda: c.call("WAIT", 1, 1000))
            assert found(copy, "old") == found(c, "old")
        c.call("FT.DROPINDEX", "old")


def test_several_values_follow_changes(c):
    rng, docs = random.Random(5), {}
    c.call("DEL", "d:1", "d:2")

    def draw(name):
        one = {"n": lambda: rng.randrange(100), "g": lambda: rng.choice("abcdefgh"), "t": lambda: f"w{rng.randrange(9)}",
               "v": lambda: [rng.randrange(4000), rng.randrange(4000)]}[name]
        return [one() for _ in range(rng.choice((0, 1, 2, 30)))]

    for _ in range(12):
        commands = []
        for key in (f"d:{rng.randrange(150)}" for _ in range(100)):
            if key not in docs:
                docs[key] = {name: draw(name) for name in "ngtv"}
                commands.append(("JSON.SET", key, "$", json.dumps(docs[key])))
            elif rng.random() < 0.2:
                del docs[key]
                commands.append(("DEL", key))
            else:
                docs[key][name] = draw(name := rng.choice("ngtv"))
                commands.append(("JSON.SET", key, f"$.{name}", json.dumps(docs[key][name])))
        c.pipeline(commands)
        for query, name, wanted in [("@n:[7 7]", "n", 7), ("@g:{c}", "g", "c"), ("w3", "t", "w3")]:
            assert set(keys(c, query)) == {key for key, doc in docs.items() if wanted in doc[name]}
        x, y = rng.randrange(4000), rng.randrange(4000)
        near = ("PARAMS", 2, "q", struct.pack("<2f", x, y))
        away = {key: min((a - x) ** 2 + (b - y) ** 2 for a, b in doc["v"]) for key, doc in docs.items() if doc["v"]}
        nearest = sorted(away, key=away.get)
        assert keys(c, "*=>[KNN 20 @v $q EF_RUNTIME 500 AS d]", *near, "SORTBY", "d") == nearest[:20]
        assert keys(c, "@g:{c}=>[KNN 5 @v $q AS d]", *near, "SORTBY", "d") == [key for key in nearest if "c" in docs[key]["g"]][:5]
        assert set(keys(c, "@v:[VECTOR_RANGE 90000 $q]", *near)) == {key for key in away if away[key] <= 90000}


def fill_one_window(c):
    """Writes documents into one window of one shard, so that only the evaluation of a path can notice the time."""
    c.pipeline([("JSON.SET", f"d:{{a}}{i}", "$", json.dumps({"list": list(range(i % 2, 600 + i % 2))})) for i in range(1000)])
    return "-exists($.list[?(@ < 0)]) exists($.list[?(@ == 600)])"


def test_paths_obey_the_timeout_of_their_query(c):
    query = fill_one_window(c)
    for command in "FT.SEARCH", "FT.AGGREGATE":
        assert "Timeout limit was reached" in refusal(c, command, "i", query, "TIMEOUT", 1)
    assert c.call("FT.SEARCH", "i", query, "LIMIT", 0, 0, "TIMEOUT", 0) == [500]


@pytest.mark.full
def test_a_query_pauses_between_the_paths_of_one_window(c):
    query = fill_one_window(c)
    c.call("CONFIG", "RESETSTAT")
    before = cpu_seconds(c)
    assert c.call("FT.SEARCH", "i", query, "LIMIT", 0, 0) == [500]
    seconds = cpu_seconds(c) - before
    assert max(map(float, re.findall(rb"pass_max_usec=([\d.]+)", c.call("INFO", "everything")))) / 1e6 < seconds / 2

"""Tests graph nodes that have a name and properties in JSON, as the README of the original Moon, written in Rust, shows them."""
import re

import pytest

from moonlib.resp import ReplyError
from moonlib.server import start_moon


def typing(node):
    client = node.client(resp=3)
    return lambda line: client.call(*(quoted or double or bare for quoted, double, bare in re.findall(r"""'([^']*)'|"([^"]*)"|(\S+)""", line)))


@pytest.fixture(name="typed")
def fixture_typed():
    with start_moon(shards=2) as node:
        yield typing(node)


def refusal(typed, line):
    with pytest.raises(ReplyError) as caught:
        typed(line)
    return caught.value.text.decode()


def node_of(typed, name):
    node = typed(f"GRAPH.GETNODE g {name}")
    return node[b"labels"], node[b"properties"]


def test_named_nodes_survive_a_restart(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node:
        typed = typing(node)
        typed("GRAPH.CREATE g")
        assert typed("""GRAPH.ADDNODE g alice Person '{"name":"Alice","age":30}'""") == 0
        typed("""GRAPH.ADDNODE g bob Person '{"name":"Bob","age":25}'""")
        typed("GRAPH.ADDNODE g Paris City")
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node:
        typed = typing(node)
        typed("""GRAPH.ADDEDGE g alice bob FOLLOWS '{"since":"2024"}' WEIGHT 2""")
        typed("GRAPH.ADDEDGE g 1 Paris LIVES_IN")
        rows = typed('GRAPH.QUERY g "MATCH (a:Person)-[e:FOLLOWS]->(b)-->(c) RETURN a.name, b.age, e.since, e.weight, c._name"')[1]
        assert rows == [[b"Alice", 25, b"2024", 2.0, b"Paris"]]
        assert typed("GRAPH.DEGREE g bob") == 2 and len(typed("GRAPH.NEIGHBORS g alice")) == 2
        assert typed("GRAPH.DELNODE g bob") == 1 and typed("GRAPH.GETNODE g bob") is None and typed("GRAPH.DELNODE g bob") == 0
        assert typed("GRAPH.ADDNODE g bob Robot") == 1


@pytest.mark.parametrize("label, name", [("Doc", "Meta"), ("doc_v2", "meta")])
def test_a_label_and_a_property_that_the_graph_knows_keep_their_meaning(typed, label, name):
    typed(f"GRAPH.ADDNODE g {label} {name} text")
    for _ in range(2):
        added = typed(f"""GRAPH.ADDNODE g {label} {name} '{{"a":1}}'""")
        assert node_of(typed, added) == ([label.encode()], {name.encode(): b'{"a":1}'})
    typed(f"GRAPH.ADDNODE g {label} :{name} '{{}}'")
    assert node_of(typed, label)[0] == [name.encode()]


def test_json_values_keep_their_types(typed):
    typed("""GRAPH.ADDNODE g a A ' {"s":"007","i":-9007199254740993,"f":1.5e3,"b":true,"n":null,"l":[1,["\\u00e4"]]}' VECTOR v '1 2'""")
    assert node_of(typed, "a")[1] == {b"_name": b"a", b"s": b"007", b"i": -9007199254740993, b"f": 1500.0, b"b": True,
                                      b"l": [1, ["ä".encode()]], b"v": [1.0, 2.0]}
    typed("""GRAPH.SETPROP g NODE a '{"i":1,"s":null,"f":null,"b":null,"l":null,"v":null}'""")
    assert node_of(typed, "a")[1] == {b"_name": b"a", b"i": 1}


@pytest.mark.parametrize("words, label, properties", [
    ("Doc meta '{\"a\":1}'", b"Doc", {b"meta": b'{"a":1}'}),
    ("doc meta '{\"a\":1}'", b"doc", {b"meta": b'{"a":1}'}),
    ("Doc Meta '{}' more 1", b"Doc", {b"Meta": b"{}", b"more": 1}),
    ("Doc '{\"a\":1}'", b"Doc", {b"a": 1}),
    ("n1 city '{\"a\":1}'", b"city", {b"_name": b"n1", b"a": 1}),
    ("paris :city '{}'", b"city", {b"_name": b"paris"}),
    ("a A '{\"_name\":\"a\"}'", b"A", {b"_name": b"a"}),
    ("Alice Person '{}'", b"Person", {b"_name": b"Alice"}),
])
def test_spelling_tells_the_two_forms_of_addnode_apart(typed, words, label, properties):
    assert node_of(typed, typed(f"GRAPH.ADDNODE g {words}")) == ([label], properties)


def test_json_at_its_limits(typed):
    def nested(depth):
        return f"""'{{"l":{"[" * depth}{"]" * depth}}}'"""

    assert typed(f"GRAPH.ADDNODE g a A {nested(127)}") == 0
    assert "not valid JSON" in refusal(typed, f"GRAPH.ADDNODE g b A {nested(5000)}")
    assert "at most 1 MiB" in refusal(typed, f"""GRAPH.ADDNODE g b A '{{"s":"{"x" * 2**20}"}}'""")


def test_a_name_wins_over_an_id_and_needs_no_index(typed):
    typed("GRAPH.ADDNODE g 1 A")
    typed("GRAPH.ADDNODE g 0 B")
    assert node_of(typed, 1)[0] == [b"A"]
    typed("GRAPH.QUERY g \"CREATE (:C {_name: 'c'}), (:C {_name: 'twin'}), (:D {_name: 'twin'})\"")
    assert node_of(typed, "c")[0] == [b"C"] and "several nodes" in refusal(typed, "GRAPH.DELNODE g twin")


def test_a_refused_command_leaves_nothing(typed):
    typed("GRAPH.ADDNODE g a A")
    before = typed("GRAPH.INFO g")
    for line, reason in {"ADDNODE g a B '{}'": "already has the name", "ADDNODE g b B '{\"x\":'": "not valid JSON",
                         "ADDNODE g b B '{\"x\":1,\"y\":[{}]}'": "'y' holds a JSON object", "ADDNODE g '' B '{}'": "cannot be empty",
                         "ADDEDGE g a nobody R '{}'": "'nobody' is neither", "ADDEDGE g a a R '{} x'": "not valid JSON"}.items():
        assert reason in refusal(typed, f"GRAPH.{line}"), line
    typed("TXN BEGIN")
    typed("GRAPH.ADDNODE g b B '{}'")
    typed("GRAPH.ADDEDGE g a b R")
    typed("TXN ABORT")
    assert typed("GRAPH.INFO g") == before

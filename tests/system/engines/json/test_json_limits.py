"""A small document and a short path can ask for gigabytes, or for minutes. Such a request is refused, and changes nothing."""
import json
import re
from pathlib import Path

import pytest

from moonlib.contents import pairs_of
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import refusal

DEEP = '{"a":' * 100 + json.dumps({"t": "some words " * 3000, "l": [["x" * 30000]]}) + "}" * 100
WIDE = json.dumps([0] * 1000)


@pytest.fixture(name="node")
def fixture_node():
    with start_moon(args=["--maxmemory", "40mb"]) as node, node.client() as c:
        c.pipeline([("JSON.SET", "deep", "$", DEEP), *(("JSON.SET", f"wide{i}", "$", WIDE) for i in range(8))])
        yield node
        assert c.call("JSON.MGET", "deep", "wide0", ".") == [json.dumps(json.loads(text), separators=(",", ":")).encode() for text in (DEEP, WIDE)]
        assert int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) < 200_000


@pytest.mark.speed  # This test measures resident memory.
@pytest.mark.parametrize("command, cause", [
    (("JSON.GET", "deep", "$..*..*"), "OOM"),
    (("JSON.GET", "deep", "INDENT", " " * 100_000, "$"), "OOM"),
    (("JSON.GET", "deep", *(f"$..a[?{i} == {i}]" for i in range(200))), "OOM"),
    (("JSON.RESP", "deep", "$..*..*"), "OOM"),
    (("JSON.TYPE", "deep", "$..*..*..*..*"), "OOM"),
    (("JSON.DEL", "deep", "$..*..*..*"), "too many steps"),
    (("JSON.ARRPOP", "deep", "$..*..l"), None),
    (("JSON.SET", "wide0", "$[*]", json.dumps("x" * 50_000)), "OOM"),
    (("JSON.MSET", *(word for i in range(8) for word in (f"wide{i}", "$[*]", json.dumps("x" * 10_000)))), "OOM"),
    (("JSON.GET", "deep", *(f"$..*..*..*.no{i}" for i in range(500))), "too many steps"),
    (("JSON.MSET", *["deep", "$..*..*..t", 1] * 500), ""),
])
def test_a_command_that_multiplies_is_refused(node, command, cause):
    with node.client() as c:
        if cause is None:  # In this case one run of the command fits within the limit.
            c.call("COPY", "deep", "copy")
            c.call(command[0], "copy", *command[2:])
        else:
            assert cause in refusal(c, *command)


@pytest.mark.speed
@pytest.mark.parametrize("schema", [["$..*..*..t", "AS", "t", "TEXT"], [word for i in range(100) for word in ("$..t", "AS", f"t{i}", "TAG")]])
def test_a_document_that_is_too_costly_is_a_failure_of_the_index(node, schema):
    with node.client() as c:
        c.call("FT.CREATE", "i", "ON", "JSON", "PREFIX", 1, "deep", "SCHEMA", *schema)
        c.call("JSON.SET", "deep-but-plain", "$", '{"a": {"b": {"t": "word"}}}')
        until(lambda: int(pairs_of(c.call("FT.INFO", "i"))["hash_indexing_failures"]) == 1)
        assert c.call("FT.SEARCH", "i", "*", "NOCONTENT") == [1, b"deep-but-plain"]


@pytest.mark.speed
def test_a_search_does_not_return_a_document_many_times_over(node):
    with node.client() as c:
        c.call("FT.CREATE", "i", "ON", "JSON", "PREFIX", 1, "deep", "SCHEMA", "$..t", "AS", "t", "TEXT")
        until(lambda: c.call("FT.SEARCH", "i", "words", "NOCONTENT") == [1, b"deep"])
        assert "far more" in refusal(c, "FT.SEARCH", "i", "words", "RETURN", 1, "$..*..*", "DIALECT", 3)
        assert "OOM" in refusal(c, "FT.SEARCH", "i", "words", "RETURN", 12000, *(word for i in range(4000) for word in ("$", "AS", f"n{i}")))
        assert "far more" in refusal(c, "FT.AGGREGATE", "i", "words", "LOAD", 1, "$..*..*", "DIALECT", 3)


def test_a_figure_of_the_document_is_computed_once_for_a_filter():
    with start_moon() as node, node.client() as c:
        c.call("JSON.SET", "k", "$", json.dumps([{"n": i, "of": [i, 7] * 20} for i in range(8000)]))
        assert c.call("JSON.GET", "k", "$[?@.n > avg($[*].n) * 2 - 2].n") == b"[7998,7999]"
        assert c.call("JSON.GET", "k", "$[?max(@.of) == min($[*].n) + 7].n") == b"[0,1,2,3,4,5,6,7]"


def test_a_pattern_pays_for_the_bytes_that_it_reads():
    with start_moon() as node, node.client() as c:
        c.call("ARSET", "k", 0, "a1" + "b" * 300_000, "b" * 300_000 + "-1")
        assert c.call("ARGREP", "k", 0, 0, "RE", "[a-z]+[0-9]") == [0]
        assert "too many steps" in refusal(c, "ARGREP", "k", 1, 1, "RE", "[a-z]+[0-9]")

"""Tests what a search answers about a field, a value or a dictionary that does not exist."""
import pytest

from moonlib.server import start_moon
from moonlib.workspaces import refusal


@pytest.fixture(name="c", scope="module")
def fixture_c():
    with start_moon(shards=2) as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "g", "TAG", "n", "NUMERIC")
        c.call("HSET", "k", "t", "word", "g", "x")
        yield c


@pytest.mark.parametrize("dialect", [1, 2])
@pytest.mark.parametrize("query", ["-@no:{x}", "word -@no:word", "@no:[0 1] | word", "@t|no:word", "-@no:[0 0 1 km]"])
def test_a_condition_on_a_field_that_the_index_lacks_is_refused(c, query, dialect):
    for command in "FT.SEARCH", "FT.AGGREGATE":
        assert "Unknown field 'no'" in refusal(c, command, "i", query, "DIALECT", dialect)


@pytest.mark.parametrize("dialect", [1, 2])
@pytest.mark.parametrize("query", ["word -@g:x", "-@n:1", "-@t|g:(x|y*)", '-@g:"x"', "-@t:{word}", "-@n:{1}", "-@g:[0 1]", "-@t:[0 0 1 km]"])
def test_a_condition_for_another_type_of_field_is_refused(c, query, dialect):
    for command in "FT.SEARCH", "FT.AGGREGATE":
        assert "has another type" in refusal(c, command, "i", query, "DIALECT", dialect)


def test_one_of_several_fields_must_fit_the_condition(c):
    for query in "@t|g:word", "@n|t:word", "@t|g:{x}":
        assert c.call("FT.SEARCH", "i", query, "NOCONTENT") == [1, b"k"]
    assert "has another type" in refusal(c, "FT.SEARCH", "i", "@n|g:word")


def test_infields_does_not_hide_a_wrong_field(c):
    assert "has another type" in refusal(c, "FT.SEARCH", "i", "word -@g:x", "INFIELDS", 1, "t")
    assert "Unknown field 'no'" in refusal(c, "FT.SEARCH", "i", "word -@no:x", "INFIELDS", 1, "t")


def test_infields_may_name_such_a_field(c):
    assert c.call("FT.SEARCH", "i", "word", "INFIELDS", 2, "t", "no", "NOCONTENT") == [1, b"k"]


@pytest.mark.parametrize("reducer", ["AVG", "SUM"])
def test_the_average_and_the_sum_of_no_values_are_nan(c, reducer):
    assert c.call("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@g", "REDUCE", reducer, 1, "@n", "AS", "mean")[1][-1] == b"nan"


def test_a_missing_dictionary_has_no_suggestions(c):
    assert c.call("FT.SUGGET", "missing", "wo") == []

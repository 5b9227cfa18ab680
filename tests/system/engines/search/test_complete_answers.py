"""FT.* never gives a partial answer: not while an index is being built, not by dropping digits, and not for a missing value."""
import random
import struct

import pytest

from moonlib.contents import pairs_of
from moonlib.psync import follow, info
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import refusal

DOCS = 6000
SCHEMA = ("SCHEMA", "t", "TEXT", "n", "NUMERIC", "tag", "TAG", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")
ORIGIN = ("PARAMS", 2, "b", struct.pack("<f", 0))
# Each query, and whether its reply shows all documents.
QUERIES = [
    (("FT.SEARCH", "i", "*", "LIMIT", 0, 0), lambda reply: reply == [DOCS]),
    (("FT.SEARCH", "i", "wor*", "LIMIT", 0, 0), lambda reply: reply == [DOCS]),
    (("FT.SEARCH", "i", "*=>[KNN 20 @v $b]", "NOCONTENT", "LIMIT", 0, 20, *ORIGIN), lambda reply: reply[1:] == [b"d%d" % i for i in range(20)]),
    (("FT.AGGREGATE", "i", "*", "GROUPBY", 0, "REDUCE", "COUNT", 0, "AS", "c"), lambda reply: reply[1] == [b"c", b"%d" % DOCS]),
    (("FT.TAGVALS", "i", "tag"), lambda reply: len(reply) == DOCS),
    (("FT.SPELLCHECK", "i", f"word{DOCS - 1} word0 word77"), lambda reply: reply == []),
]


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.pipeline([*[("FT.DROPINDEX", name) for name in client.call("FT._LIST")], ("FLUSHALL",)])
        yield client


def fill(client):
    client.pipeline([("HSET", f"d{i}", "t", f"word{i}", "n", i, "tag", i, "v", struct.pack("<f", i)) for i in range(DOCS)])


def keys(client, query, *options, index="i"):
    return sorted(key.decode() for key in client.call("FT.SEARCH", index, query, "NOCONTENT", "LIMIT", 0, 1000, *options)[1:])


def test_every_query_waits_for_a_new_or_changed_index(c):
    fill(c)
    for number, (query, is_whole) in enumerate(QUERIES):
        assert is_whole(c.pipeline([("FT.CREATE", "i", *SCHEMA), query])[-1]), query
        assert is_whole(c.pipeline([("FT.ALTER", "i", "SCHEMA", "ADD", f"more{number}", "TAG"), query])[-1]), query
        assert is_whole(c.pipeline([("MULTI",), ("SWAPDB", 0, 1), ("SWAPDB", 0, 1), query, ("EXEC",)])[-1][-1]), query
        c.call("FT.DROPINDEX", "i")


def test_a_query_waits_after_a_restart_and_a_full_sync(tmp_path):
    query, is_whole = QUERIES[0]
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        c.call("FT.CREATE", "i", *SCHEMA)
        fill(c)
    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client() as c, start_moon() as other, other.client() as replica:
        assert is_whole(c.call(*query))
        replica.call("SET", "old", "data")
        follow(replica, node.port)
        assert is_whole(replica.call(*query))


@pytest.mark.parametrize("command", ["FT.SEARCH", "FT.AGGREGATE"])
def test_timeout_ends_the_wait(c, command):
    c.pipeline([("HSET", i, "t", " ".join(f"w{i}x{k}" for k in range(60))) for i in range(DOCS)])
    late = c.pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), (command, "i", "*", "TIMEOUT", 1)])[1]
    assert b"the index is being built" in late.text


def test_dropping_an_unfinished_index_deletes_all_its_documents(c):
    fill(c)
    assert c.pipeline([("FT.CREATE", "i", *SCHEMA), ("FT.DROPINDEX", "i", "DD"), ("DBSIZE",)])[-1] == 0


def test_an_index_that_skipped_its_scan_keeps_its_documents_when_it_is_altered(c):
    c.pipeline([("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT"), ("HSET", "a", "t", "word"), ("FT.ALTER", "i", "SCHEMA", "ADD", "n", "NUMERIC")])
    assert keys(c, "word") == ["a"]


def test_a_whole_index_is_indexed_to_exactly_one():
    with start_moon(shards=7) as node, node.client() as c:
        c.pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), ("FT.SEARCH", "i", "*")])
        assert pairs_of(c.call("FT.INFO", "i"))["percent_indexed"] == b"1"


def test_each_key_is_in_the_indexes_whose_prefixes_cover_it(c):
    rng, indexes, stored = random.Random(1), {}, {}

    def word(least):
        return "".join(rng.choices("ab", k=rng.randint(least, 4)))

    for step in range(400):
        name, key = f"i{rng.randrange(25)}", word(1)
        if name not in indexes:
            indexes[name] = [word(0) for _ in range(rng.randint(1, 3))]
            c.call("FT.CREATE", name, "PREFIX", len(indexes[name]), *indexes[name], "SCHEMA", "n", "NUMERIC")
        elif rng.random() < 0.2:
            c.call("FT.DROPINDEX", name)
            del indexes[name]
        c.pipeline([("DEL", key), ("HSET", key, "n", step), ("HSET", key, "n", step % 2)])
        stored[key] = step % 2
        if step % 20 == 19:
            for name, prefixes in indexes.items():
                assert keys(c, "@n:[1 1]", index=name) == sorted(key for key, n in stored.items() if n and key.startswith(tuple(prefixes)))
    documents = sum(key.startswith(tuple(prefixes)) for key in stored for prefixes in indexes.values())
    until(lambda: info(c, "everything")["search_documents"] == str(documents))
    assert info(c, "everything")["search_number_of_indexes"] == str(len(indexes))


def test_a_write_does_not_pay_for_indexes_of_other_keys():
    def cost(c):
        c.pipeline([("CONFIG", "RESETSTAT"), *[("HSET", f"p0:{i % 100}", "n", i) for i in range(2000)]])
        return float(info(c, "commandstats")["cmdstat_hset"].split("usec_per_call=")[1].split(",")[0])

    with start_moon() as node, node.client() as c:
        create = [("FT.CREATE", i, "PREFIX", 1, f"p{i}:", "SCHEMA", "n", "NUMERIC") for i in range(2000)]
        c.pipeline(create[:1])
        alone = min(cost(c) for _ in range(3))
        c.pipeline(create[1:])
        assert any(cost(c) < 5 * alone for _ in range(20))


def test_numbers_keep_their_digits(c):
    times = ["1767225600123", "1767225600124", "1767225600.123456", "1767225600.123457", "9007199254740991"]
    c.pipeline([("FT.CREATE", "i", "SCHEMA", "at", "NUMERIC"), *[("HSET", at, "at", at) for at in times]])

    def column(*steps):
        return sorted(row[-1].decode() for row in c.call("FT.AGGREGATE", "i", "*", *steps)[1:])

    assert column("LOAD", 1, "@at") == column("GROUPBY", 1, "@at") == column("APPLY", "@at + 0", "AS", "same") == sorted(times)
    assert column("APPLY", 'format("%s", @at)', "AS", "text") == sorted(times)
    assert column("GROUPBY", 0, "REDUCE", "COUNT_DISTINCT", 1, "@at") == ["5"]
    assert column("GROUPBY", 0, "REDUCE", "MIN", 1, "@at") == [times[2]]
    recent = ("FILTER", "@at > 1e12 && @at < 1e13", "GROUPBY", 0, "REDUCE")
    assert column(*recent, "AVG", 1, "@at") == ["1767225600123.5"] and column(*recent, "SUM", 1, "@at") == ["3534451200247"]
    found = c.call("FT.SEARCH", "i", "*", "SORTBY", "at", "WITHSORTKEYS", "NOCONTENT")
    assert [float(key[1:]) for key in found[2::2]] == sorted(map(float, times))


@pytest.mark.parametrize("test, wanted", [
    *[(test, []) for test in ("@n > 9", "@n >= 9", "9 < @n", "@n < 1", "@n == 1", "@n != 3", "@t > 'zz'", "@t > 9", "@n + 1 > 9", "@n / 0 >= 0")],
    ("@n >= @n", ["both", "number"]), ("@n == NULL", ["text"]), ("@n != NULL", ["both", "number"]), ("@t != 'pen'", ["number", "text"]), ("!exists(@n)", ["text"])])
def test_a_missing_value_has_no_order(c, test, wanted):
    c.pipeline([("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "t", "TEXT"),
                ("HSET", "both", "n", 3, "t", "pen"), ("HSET", "text", "t", "ink"), ("HSET", "number", "n", 3)])
    rows = c.call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@__key", "FILTER", test)[1:]
    assert sorted(pairs_of(row)["__key"].decode() for row in rows) == wanted


@pytest.mark.parametrize("query, value", [
    ("$p*", "harb"), ("*$p", "bour"), ("*$p*", "arbo"), ("%$p%", "harbor"), ("%%$p%%", "harbr"), ("w'$p'", "h?rb*"), ("@t:(*$p*)", "arbo"),
    ("@tag:{$p*}", "sea|"), ("@tag:{*$p}", "|port"), ("@tag:{*$p*}", "a|p"), ("@tag:{w'$p'}", "s?a*"), ("@tag:{none | *$p*}", "a|p")])
def test_a_parameter_stands_in_every_pattern(c, query, value):
    c.pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "tag", "TAG"),
                ("HSET", "a", "t", "harbour", "tag", "sea|port"), ("HSET", "b", "t", "meadow", "tag", "port")])
    assert keys(c, query, "PARAMS", 2, "p", value) == ["a"]
    assert "No such parameter" in refusal(c, "FT.SEARCH", "i", query)
    if "w'" not in query:
        for text in "*", "?", "xyz|meadow", "\\*e\\?d\\|ow\\":
            assert keys(c, query, "PARAMS", 2, "p", text) == []

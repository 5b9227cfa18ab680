"""Tests corner cases of RediSearch's query language, options and aggregation steps, and the wording of its errors."""
import math
import struct

import pytest

from moonlib.contents import pairs_of
from moonlib.server import start_moon
from moonlib.workspaces import refusal


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3, args=["--enable-debug-command", "yes"]) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.call("FLUSHALL")
        yield client


def make(c, schema, *values, before=""):
    c.call("FT.CREATE", "i", *before.split(), "SCHEMA", "f", *schema.split())
    c.pipeline([("HSET", i, "f", value) for i, value in enumerate(values)])


def found(c, query, *more):
    return sorted(map(int, c.call("FT.SEARCH", "i", query, "NOCONTENT", "LIMIT", 0, 1000, *more)[1:]))


def column(c, steps, name="f", query="*"):
    return [pairs_of(row).get(name) for row in c.call("FT.AGGREGATE", "i", query, *steps.split())[1:]]


def refused(c, line):
    return refusal(c, *line.split(" "))


def test_a_number_from_a_parameter_may_have_a_sign(c):
    make(c, "NUMERIC", -7, -2, 0, 2, 7, "inf")
    for query, expected in [("@f:[-$n +$n]", [1, 2, 3]), ("@f:[(-$n (-$m]", [2, 3]), ("@f >= -$m", [4, 5]), ("@f==-$n", [1]), ("@f:[$n -$i]", [3, 4, 5])]:
        assert found(c, query, "PARAMS", 6, "n", 2, "m", -7, "i", "-inf") == expected, query
    for query, words in [("@f:[1 $w]", "Invalid numeric value (ten) for parameter `w`"),
                         ("@f:[--$i 3]", "Syntax error"), ("*=>[KNN $w @v $i]", "Invalid numeric value"), ("x=>{$weight: some}", "Invalid value (some)")]:
        assert words in refusal(c, "FT.SEARCH", "i", query, "PARAMS", 4, "w", "ten", "i", "-inf"), query


def test_a_comparison_ends_at_the_next_operator(c):
    make(c, "NUMERIC", 0, 1, 2, 3)
    for query, expected in [("(@f>=2)", [2, 3]), ("@f==0|@f==3", [0, 3]), ("(@f>0)(@f<1e0|@f!=2)", [1, 3]), ("-(@f<3)", [3]), ("@f>2=>{$weight: 2}", [3])]:
        assert found(c, query) == expected, query


def test_a_tag_is_made_of_words_quoted_texts_and_parameters(c):
    make(c, "TAG", "dark blue", "-40", "a:b-c", "C:\\temp", "O'Neil", 'say "hi"')
    for query, expected in [("{$a $b}", [0]), ("{dark $b | -40}", [0, 1]), ('{"dark" blue}', [0]), ('{"a:b"*}', [2]), ('{*"b-c"}', [2]),
                            ('{ *":"* }', [2, 3]), (r'{"C:\temp"}', [3]), (r'{"C:\\temp"}', [3]), ("{O'Neil}", [4]), (r'{"say \"hi\""}', [5])]:
        assert found(c, "@f:" + query, "PARAMS", 4, "a", "dark", "b", "blue") == expected, query
    for query in ["{a-b}", '{"a"b}', "{}", "{*}", "{a* b}"]:
        assert "Syntax error" in refusal(c, "FT.SEARCH", "i", "@f:" + query), query


def test_two_apostrophes_are_the_empty_tag(c):
    make(c, "TAG INDEXEMPTY", "''", "", "''s", "other")
    for query, expected in [("{''}", [1]), ("{ '' | other}", [1, 3]), ("{''*}", [0, 2]), ("{*''}", [0]), ("{''''}", []), (r"{\'\'}", [0]), ("{\"''\"}", [0])]:
        assert found(c, "@f:" + query) == expected, query


def test_the_scores_of_documents_rank_a_query_without_words(c):
    c.call("FT.CREATE", "i", "SCORE_FIELD", "boost", "SCHEMA", "t", "TEXT", "g", "TAG")
    c.pipeline([("HSET", i, "t", "moon", "g", "x", "boost", boost) for i, boost in enumerate([0.25, 0.75, 0.5])])
    for query, *more in [["*"], ["@g:{x}"], ["-sun"], ["*", "FILTER", "@t:moon"], ["*", "SCORER", "TFIDF"]]:
        assert c.call("FT.SEARCH", "i", query, "NOCONTENT", "WITHSCORES", *more) == [3, b"1", b"0.75", b"2", b"0.5", b"0", b"0.25"], query
    assert c.call("FT.SEARCH", "i", "*", "NOCONTENT", "WITHSCORES", "EXPLAINSCORE")[2] == [b"0.75", b"Document's score is 0.75"]
    assert column(c, "ADDSCORES SORTBY 1 @__score", "__score") == [b"0.25", b"0.5", b"0.75"]


def test_the_default_scorer_is_a_setting(c):
    make(c, "TEXT", "moon moon sun", "moon", "sun")

    def scores(*more):
        return c.call("FT.SEARCH", "i", "moon", "NOCONTENT", "WITHSCORES", *more), sorted(column(c, " ".join(["ADDSCORES", *more]), "__score", "moon"))

    usual = scores()
    try:
        for name in ["TFIDF", "TFIDF.DOCNORM", "BM25", "BM25STD.TANH", "DISMAX", "DOCSCORE"]:
            c.call("CONFIG", "SET", "search-default-scorer", name.lower())
            assert c.call("FT.CONFIG", "GET", "DEFAULT_SCORER") == [[b"DEFAULT_SCORER", name.encode()]]
            assert scores() == scores("SCORER", name) != usual == scores("SCORER", "BM25STD")
        assert "Invalid default scorer" in refused(c, "FT.CONFIG SET DEFAULT_SCORER HAMMING")
    finally:
        c.call("FT.CONFIG", "SET", "DEFAULT_SCORER", "BM25STD")
    assert scores() == usual and c.call("CONFIG", "GET", "search-default-scorer")[1] == b"BM25STD"


def test_info_counts_the_blocks_of_words_and_the_time_of_indexing(c):
    def info():
        return pairs_of(c.call("FT.INFO", "i"))

    make(c, "TEXT NOSTEM")
    assert (info()["total_inverted_index_blocks"], float(info()["total_indexing_time"])) == (0, 0)
    c.pipeline([("HSET", f"{{a}}{i}", "f", "all" + " few" * (i < 5)) for i in range(257)])
    assert info()["total_inverted_index_blocks"] == 4 and float(info()["total_indexing_time"]) > 0
    c.call("DEBUG", "RELOAD")
    assert c.call("FT.SEARCH", "i", "all", "LIMIT", 0, 0) == [257] and info()["total_inverted_index_blocks"] == 4
    c.call("DEL", *(f"{{a}}{i}" for i in range(5)))
    assert info()["total_inverted_index_blocks"] == 2 and len(pairs_of(info()["gc_stats"])) == 7


def test_highlight_takes_a_field_by_either_name(c):
    make(c, "AS title TEXT", "red moon")
    for name in ("f", "title"):
        assert c.call("FT.SEARCH", "i", "moon", "HIGHLIGHT", "FIELDS", 1, name)[2] == [b"f", b"red <b>moon</b>"]


def test_each_field_can_have_its_own_marks_and_passages(c):
    c.call("FT.CREATE", "i", "SCHEMA", "a", "TEXT", "b", "TEXT", "c", "TEXT", "PHONETIC", "dm:en")
    c.call("HSET", 0, "a", "jon and john", "b", "ask jon now", "c", "john")
    options = "HIGHLIGHT FIELDS 1 a TAGS [ ] SUMMARIZE FIELDS 1 b LEN 1 SEPARATOR ~ HIGHLIGHT TAGS ( ) SUMMARIZE FIELDS 1 c SEPARATOR !"
    assert c.call("FT.SEARCH", "i", "jon", *options.split())[2][1::2] == [b"[jon] and john", b"(jon)~", b"(john)!"]


def test_tags_and_ranges_are_looked_for_in_all_named_fields(c):
    c.call("FT.CREATE", "i", "SCHEMA", "f", "TAG", "g", "TAG", "m", "NUMERIC", "n", "NUMERIC")
    c.pipeline([("HSET", i, "f", f, "g", g, "m", i, "n", 2 - i) for i, (f, g) in enumerate(["ab", "bc", "cc"])])
    for query, expected in [("@f|g:{b}", [0, 1]), ("@g|f:{a|x}", [0]), ("-@f|g:{b}", [2]), ("@m|n:[2 5]", [0, 2]), ("@m|n!=1", [0, 2]), ("@f|n<1", [2])]:
        assert found(c, query) == expected, query
    assert "Unknown field 'none'" in refusal(c, "FT.SEARCH", "i", "@none|n<1")
    assert "too many parts" in refusal(c, "FT.SEARCH", "i", "@f" + "|g" * 99 + ":{a" + "|b" * 99 + "}")


def test_64_fields_anywhere_in_a_schema_can_know_that_they_are_missing(c):
    c.call("FT.CREATE", "i", "SCHEMA", *(word for i in range(165) for word in [f"f{i}", "TAG"] + ["INDEXMISSING"] * (i >= 100)))
    c.pipeline([("HSET", 0, "f100", "x", "f163", "x"), ("HSET", 1, "f0", "x", "f100", "x"), ("HDEL", 0, "f100")])
    assert (found(c, "ismissing(@f100)"), found(c, "ismissing(@f163)")) == ([0], [1])
    assert "first 64 fields" in refused(c, "FT.SEARCH i ismissing(@f164)")


def test_texts_are_equal_only_if_their_bytes_are(c):
    c.call("FT.CREATE", "i", "SCHEMA", "f", "TAG", "n", "NUMERIC")
    c.pipeline([("HSET", i, "f", f, "n", "7.0") for i, f in enumerate(["007", "7", "12345678901234567890", "12345678901234567891"])])
    for test, count in [('@f=="007"', 1), ('@f!="7"', 3), ('@f=="12345678901234567891"', 1), ("@f==7", 2), ('@n=="7"', 4), ('@f<"10"', 2)]:
        assert len(column(c, "FILTER " + test)) == count, test


def test_amounts_are_equal_whatever_zeros_end_their_fractions(c):
    c.call("FT.CREATE", "i", "FILTER", "@paid==@due", "SCHEMA", "paid", "NUMERIC", "due", "NUMERIC")
    pairs = [("5.0", "5"), ("-1.50", "-1.5"), ("0.00", "0"), ("100.0", "100"), ("100", "1"), ("10.0", "1"), ("1.05", "1.5"), ("07.0", "07")]
    c.pipeline([("HSET", i, "paid", paid, "due", due) for i, (paid, due) in enumerate(pairs)])
    assert sorted(found(c, "*")) == [0, 1, 2, 3]


def test_control_characters_and_idle_backslashes_separate_words(c):
    make(c, "TEXT", "red moon", r"red\moon", "moon")
    assert (found(c, "red\x01moon"), found(c, r"red\moon")) == ([0], [0, 1])


def make_notes(c):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "g", "TAG", "n", "NUMERIC", "e", "TEXT", "INDEXEMPTY", "p", "TEXT", "PHONETIC", "dm:en")
    c.pipeline([("HSET", 0, "t", "red moon", "g", "crow's", "n", 2), ("HSET", 1, "t", "", "g", "", "n", 1, "e", "", "p", "mune")])


def test_queries_that_redisearch_refuses_keep_their_released_answers(c):
    make_notes(c)
    for query, expected in [("@g:{*w's}", [0]), ("(moon red)=>{$inorder: no}", [0]), ("@n:[$far 3]", [])]:
        assert found(c, query, "PARAMS", 2, "far", "inf") == expected, query
    assert found(c, "*", "FILTER", "n", "inf", 3) == []


def test_a_condition_that_the_index_cannot_evaluate_is_refused(c):
    make_notes(c)
    for query, words in [('moon @t:""', "INDEXEMPTY"), ("-@t:(moon '')", "INDEXEMPTY"), ("@t|p:$empty", "INDEXEMPTY"), ('@g:{crow* | ""}', "INDEXEMPTY"),
                         ("-@g:{''}", "INDEXEMPTY"), ("@t:mune=>{$phonetic: true}", "PHONETIC"), ("@t:(red moon)=>{$phonetic: false}", "PHONETIC"),
                         ("@p:moon=>{$phonetic: yes}", "Invalid value (yes)"), ("@n:[(2]", "Syntax error"), ("moon -@none:the", "Unknown field 'none'")]:
        for command in ("FT.SEARCH", "FT.AGGREGATE"):
            assert words in refusal(c, command, "i", query, "PARAMS", 2, "empty", ""), query
    for query, expected in [("@e:''", [1]), ("@t|e:$empty", [1]), ("@g:{$empty}", []), ("moon=>{$phonetic: true}", [0, 1]), ("@t|p:moon=>{$phonetic: false}", [0])]:
        assert found(c, query, "PARAMS", 2, "empty", "") == expected, query
    for way in ("INCLUDE", "EXCLUDE"):
        assert "Dict does not exist: none" in refused(c, f"FT.SPELLCHECK i mon TERMS {way} none")


def test_options_that_are_given_twice_keep_their_released_answers(c):
    make(c, "NUMERIC", 5, 6)
    assert found(c, "@f:[$a $a]", "PARAMS", 4, "a", 5, "a", 6) == found(c, "@f:[$a $a]", "PARAMS", 2, "a", 6, "PARAMS", 2, "a", 5) == [0]
    assert column(c, "SORTBY 1 @f APPLY -@f AS g SORTBY 1 @g") == [b"6", b"5"]
    assert c.call("FT.SEARCH", "i", "@f:[5 5]", "RETURN", 5, "f", "f", "f", "AS", "as")[2] == [b"f", b"5", b"f", b"5", b"as", b"5"]


def test_a_repetition_that_would_lose_a_sort_key_or_a_column_is_refused(c):
    make(c, "NUMERIC", 5, 6)
    for line in ["FT.SEARCH i * SORTBY f SORTBY f DESC", "FT.AGGREGATE i * SORTBY 1 @f SORTBY 2 @f DESC"]:
        assert "Multiple SORTBY steps" in refused(c, line), line
    for steps in ["2 @f @f", "1 @f REDUCE COUNT 0 AS f", "0 REDUCE MIN 1 @f AS x REDUCE MAX 1 @f AS x"]:
        assert "specified more than once" in refused(c, "FT.AGGREGATE i * GROUPBY " + steps), steps


def test_the_empty_last_page_of_a_cursor_has_the_total_0(c):
    make(c, "NUMERIC", 5, 6)
    page, cursor = c.call("FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 2)
    assert page == [2, [], []] and c.call("FT.CURSOR", "READ", "i", cursor) == [[0], 0]


def test_filter_takes_any_query_or_a_field_with_bounds(c):
    c.call("FT.CREATE", "i", "SCHEMA", "f", "TEXT", "n", "NUMERIC")
    c.pipeline([("HSET", n, "f", text, "n", n) for n, text in enumerate(["ripe kiwi", "ripe lime", "sour lime"])])
    for words, expected in [(["-kiwi"], [1]), (["kiw*"], [0]), (["sour | kiwi", "LIMIT", 0, 5], [0]), (["*", "INKEYS", 1, 1], [1]),
                            (["n", "(0", "+inf"], [1]), (["@n", "-inf", 0], [0]), (["(lime)", "FILTER", "n", 0, 2], [1])]:
        assert found(c, "ripe", "FILTER", *words) == expected, words


def test_wrong_options_are_refused_in_redisearchs_words(c):
    make(c, "NUMERIC", 1)
    for line, words in [("FT.SEARCH i * FILTER f low 3", "Bad lower range: low"), ("FT.SEARCH i * FILTER f", "FILTER requires 3 arguments"),
                        ("FT.SEARCH i * FILTER f (low 3", "Bad lower range: low"), ("FT.SEARCH i * GEOFILTER p 1 north 3 km", "<lat>"),
                        ("FT.AGGREGATE i * APPLY timefmt(@f,1)", "the format is a text"), ("FT.CREATE j SCORE 2 SCHEMA f TEXT", "Invalid score"),
                        ("FT.CREATE j SCHEMA v VECTOR HNSW 4 M 8", "Expected 4 parameters but got 2")]:
        assert words in refused(c, line), line


def test_limit_cuts_the_sorted_rows_on_either_side_of_sortby(c):
    make(c, "NUMERIC", *range(40))
    for steps, expected in [("LIMIT 1 2 SORTBY 2 @f DESC", [38, 37]), ("APPLY -@f AS g LIMIT 0 12 SORTBY 1 @g", range(39, 27, -1)),
                            ("LIMIT 1 5 SORTBY 2 @f DESC MAX 1", [38]), ("SORTBY 1 @f LIMIT 0 3 SORTBY 2 @f DESC", [2, 1, 0]),
                            ("SORTBY 1 @f MAX 2 SORTBY 2 @f DESC", [1, 0])]:
        assert list(map(int, column(c, steps))) == list(expected), steps
    assert c.call("FT.AGGREGATE", "i", "*", "WITHSORTKEYS", "SORTBY", 1, "@f", "MAX", 1) == [40, b"#0", [b"f", b"0"]]
    assert c.call("FT.AGGREGATE", "i", "*", "NOCONTENT") == [40]


def test_the_settings_alone_bound_limit(c):
    make(c, "NUMERIC", *range(5))
    assert "LIMIT exceeds maximum of 1000000" in refused(c, "FT.SEARCH i * LIMIT 0 2000000")
    assert len(column(c, "LIMIT 0 99999999999")) == 5
    c.call("CONFIG", "SET", "search-max-search-results", -1, "search-max-aggregate-results", 3)
    try:
        assert len(c.call("FT.SEARCH", "i", "*", "NOCONTENT", "SORTBY", "f", "LIMIT", 1, 2**40)) == 5
        assert len(column(c, "LOAD 1 f")) == 3
    finally:
        c.call("CONFIG", "SET", "search-max-search-results", 1000000, "search-max-aggregate-results", -1)


def test_equal_hits_keep_the_order_of_their_writing_in_both_directions(c):
    make(c, "NUMERIC", *[i % 3 for i in range(300)])
    up, down = (c.call("FT.SEARCH", "i", "*", "NOCONTENT", "SORTBY", "f", way, "LIMIT", 0, 300)[1:] for way in ("ASC", "DESC"))
    pages = [key for at in range(0, 300, 7) for key in c.call("FT.SEARCH", "i", "*", "NOCONTENT", "SORTBY", "f", "DESC", "LIMIT", at, 7)[1:]]
    assert pages == down == up[200:] + up[100:200] + up[:100]


def test_sortby_leaves_the_fields_of_a_hash_as_they_are(c):
    c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "t", "AS", "title", "TEXT", "SORTABLE")
    c.call("HSET", 1, "t", "Moon", "n", 2)
    for field in ("n", "title"):
        assert c.call("FT.SEARCH", "i", "*", "SORTBY", field)[2] == [b"t", b"Moon", b"n", b"2"]


def test_functions_of_rows(c):
    make(c, "TEXT", "running moons run", "", "a moon")
    terms = column(c, "APPLY matched_terms() AS m", "m", "run | moo*")
    assert sorted(terms) == [[b"moon"], [b"running", b"moons", b"run"]]
    assert column(c, "APPLY matched_terms(1) AS m", "m", "run") == [[b"running"]]
    assert column(c, "APPLY matched_terms() AS m", "m") == column(c, "APPLY year(@f) AS m", "m") == [None] * 3
    assert column(c, "APPLY timefmt(1e30) AS m LIMIT 0 1", "m") == [None]
    assert column(c, "APPLY hour(-1) AS m LIMIT 0 1", "m") == [b"-3600"]
    assert set(column(c, "APPLY split(@f) AS p GROUPBY 1 @p", "p")) == {b"running moons run", b"a moon", None}


def test_a_cursor_ends_with_the_first_page_that_is_not_full(c):
    make(c, "NUMERIC", *range(4))
    page, cursor = c.call("FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 4)
    assert len(page) == 5
    page, cursor = c.call("FT.CURSOR", "READ", "i", cursor)
    assert (page[1:], cursor) == ([], 0)
    cursor = c.call("FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 1)[1]
    c.call("FT.DROPINDEX", "i")
    assert "dropped while the cursor was idle" in refusal(c, "FT.CURSOR", "READ", "i", cursor)


def test_info_says_why_a_document_was_left_out(c):
    c.call("FT.CREATE", "i", *"SCHEMA n NUMERIC g GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2".split())
    c.call("FT.COMPACT", "i")
    for field, value, words in [("n", "many", "Invalid numeric value: 'many'"), ("g", "here", "Invalid geo string"),
                                ("g", "200,1", "Invalid geo coordinates: 200.000000, 1.000000"),
                                ("v", struct.pack("f", 1), "Could not add vector with blob size 4 (expected size 8)")]:
        c.pipeline([("DEL", "k"), ("HSET", "k", field, value)])
        assert pairs_of(pairs_of(c.call("FT.INFO", "i"))["Index Errors"])["last indexing error"] == words.encode()
    c.call("DEBUG", "RELOAD")
    assert pairs_of(c.call("FT.INFO", "i"))["hash_indexing_failures"] == 4


def test_commands_that_may_be_repeated(c):
    for line in ["FT._CREATEIFNX i SCHEMA f TEXT", "FT._ALTERIFNX i SCHEMA ADD g AS h TAG", "FT._ALIASADDIFNX other i"] * 2:
        assert c.call(*line.split()) == b"OK"
    c.call("HSET", 1, "f", "moon", "g", "red")
    assert c.call("FT._CREATEIFNX", "i", "SCHEMA", "x", "TAG") == b"OK"
    assert c.call("FT.SEARCH", "other", "moon @h:{red}", "NOCONTENT") == [1, b"1"]
    for line in ["FT._ALIASDELIFX other", "FT._DROPINDEXIFX i", "FT._DROPIFX i"] * 2:
        assert c.call(*line.split()) == b"OK"
    for option, left in [(["KEEPDOCS"], 1), ([], 0)]:
        make(c, "TEXT")
        c.call("FT.DROP", "i", *option)
        assert (c.call("DBSIZE"), c.call("FT._LIST")) == (left, [])


def test_a_spell_check_keeps_to_the_fields_and_dictionaries_that_it_names(c):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "u", "TEXT")
    c.pipeline([*[("HSET", i, "t", "moon") for i in range(6)], ("HSET", 6, "u", "moon"), ("HSET", 7, "t", "mood"), ("FT.DICTADD", "d", "MOOR")])
    assert c.call("FT.SPELLCHECK", "i", "@u:mood") == [[b"TERM", b"mood", [[b"0.875", b"moon"]]]]
    assert c.call("FT.SPELLCHECK", "i", "moot", "TERMS", "INCLUDE", "d", "FULLSCOREINFO") == [
        8, [b"TERM", b"moot", [[b"7", b"moon"], [b"1", b"mood"], [b"0", b"MOOR"]]]]
    assert "DIALECT requires" in refused(c, "FT.SPELLCHECK i moot DIALECT 9")


def test_info_counts_each_use_once_and_knows_the_dialects(c):
    make(c, "TEXT", "moon")
    c.pipeline([("FT.SEARCH", "i", "moon"), ("FT.AGGREGATE", "i", "*", "DIALECT", 3), ("FT.EXPLAIN", "i", "*", "DIALECT", 1)])
    info = pairs_of(c.call("FT.INFO", "i"))
    assert (info["number_of_uses"], info["dialect_stats"][1::2]) == (3, [0, 1, 1, 0])
    assert b"search_dialect_1:0\r\nsearch_dialect_2:1" in c.call("INFO", "modules")


def test_each_document_and_each_query_may_have_its_own_language(c):
    c.call("FT.CREATE", "i", "LANGUAGE_FIELD", "in", "SCHEMA", "f", "TEXT")
    c.pipeline([("HSET", 0, "f", "alte Häuser", "in", "german"), ("HSET", 1, "f", "alte Häuser"), ("HSET", 2, "f", "old houses", "in", "Klingon")])
    assert (found(c, "haus", "LANGUAGE", "german"), found(c, "house"), found(c, "housing", "LANGUAGE", "german")) == ([0], [2], [])
    assert found(c, "alten hauses", "LANGUAGE", "german", "SLOP", 0, "INORDER") == [0]
    assert found(c, "hauses alten", "LANGUAGE", "german", "SLOP", 0, "INORDER") == []
    assert c.call("FT.SEARCH", "i", "hauses", "LANGUAGE", "german", "HIGHLIGHT")[2] == [b"f", "alte <b>Häuser</b>".encode()]
    assert column(c, "LANGUAGE german ADDSCORES LOAD 1 __key", "__key", "hauses") == [b"0"]
    for _ in range(2):
        c.pipeline([("HDEL", 0, "in"), ("HSET", 1, "in", "german")])
        assert found(c, "haus", "LANGUAGE", "german") == [1]
        c.call("DEBUG", "RELOAD")
    assert float(pairs_of(c.call("FT.INFO", "i"))["offset_vectors_sz_mb"]) > 0
    c.call("DEL", 0, 1, 2)
    info = pairs_of(c.call("FT.INFO", "i"))
    assert (info["num_terms"], info["num_records"], info["offset_vectors_sz_mb"]) == (0, 0, b"0")


def test_a_profile_counts_what_each_node_and_stage_has_matched(c):
    c.call("FT.CREATE", "i", "SCHEMA", "f", "TEXT", "n", "NUMERIC")
    c.pipeline([("HSET", i, "f", "red moon" if i % 4 else "blue moon", "n", i) for i in range(40)])
    for kind, steps, stages in [("SEARCH", "LIMIT 0 3", {b"Scorer": 2, b"Index": 11, b"Sorter": 3, b"Loader": 3}),
                                ("AGGREGATE", "GROUPBY 1 @f LIMIT 0 1", {b"Index": 11, b"Grouper": 2, b"Pager/Limiter": 1})]:
        label, (shard,), *rest = c.call("FT.PROFILE", "i", kind, "QUERY", "blue | gree* | @n:[1 1]", *steps.split())[1]
        assert (label, rest) == (b"Shards", [b"Coordinator", []])
        parts = dict(zip(shard[::2], shard[1::2]))
        tree = parts[b"Iterators profile"]
        assert (tree[1], tree[5], [(kid[1], kid[3], kid[7]) for kid in tree[7]]) == (
            b"UNION", 11, [(b"TEXT", b"blue", 10), (b"TEXT", b"gree", 0), (b"NUMERIC", b"1 - 1", 1)])
        assert {stage[1]: stage[5] for stage in parts[b"Result processors profile"]} == stages


def test_an_explanation_adds_up_to_the_score(c):
    make(c, "TEXT", "red red moon", "red sky", "moons", before="SCORE 0.5 PAYLOAD_FIELD p")
    c.call("HSET", 0, "p", "load")
    plain = c.call("FT.SEARCH", "i", "red ~moo*", "WITHSCORES", "WITHPAYLOADS")
    reply = c.call("FT.SEARCH", "i", "red ~moo*", "WITHSCORES", "WITHPAYLOADS", "EXPLAINSCORE")
    assert [one[0] if at % 4 == 2 else one for at, one in enumerate(reply)] == plain
    final, [[_, [red, [_, [moon]]]]] = reply[2][1]
    shares = [float(text.split(b"(")[1].split()[0]) for text in (red, moon)]
    assert math.isclose(sum(shares) / 2, float(plain[2]), abs_tol=0.01) and b"Frequency 2" in red and final.endswith(b"document score 0.50")
    assert reply[6][1][1][0][1][1] == b"Irrelevant token -> score is 0"
    assert "WITHSCORES" in refused(c, "FT.SEARCH i red EXPLAINSCORE")


def test_hamming_ranks_by_the_bits_of_payloads(c):
    make(c, "TEXT", "a", "b", "c", before="PAYLOAD_FIELD p")
    c.pipeline([("HSET", i, "p", payload) for i, payload in enumerate([b"\x07\0", b"\1\0", b"\0"])])
    assert c.call("FT.SEARCH", "i", "*", "SCORER", "HAMMING", "PAYLOAD", b"\0\0", "WITHSCORES", "NOCONTENT") == [3, b"1", b"0.5", b"0", b"0.25", b"2", b"0"]


def test_distances_of_doubles_have_all_their_digits(c):
    make(c, "VECTOR FLAT 6 TYPE FLOAT64 DIM 1 DISTANCE_METRIC L2", *[struct.pack("d", x) for x in (0.1 + 1e-12, 0.1, 5)])
    for query in ["*=>[KNN 2 @f $v AS d]", "@f:[VECTOR_RANGE 1 $v]=>{$yield_distance_as: d}"]:
        reply = c.call("FT.SEARCH", "i", query, "PARAMS", 2, "v", bytes(8), "SORTBY", "d", "RETURN", 1, "d")
        assert (reply[1::2], float(reply[2][1])) == ([b"1", b"0"], 0.1 * 0.1)


def test_a_result_is_partial_only_on_request_and_with_a_warning(c):
    make(c, "TEXT", *[" ".join("moon" for _ in range(60))] * 6000)
    slow = ("FT.SEARCH", "i", " | ".join(['"moon moon"'] * 500), "SORTBY", "f", "TIMEOUT", 1)
    c.call("FT.CONFIG", "SET", "ON_TIMEOUT", "RETURN")
    try:
        assert "Timeout limit" in refusal(c, *slow)
        c.call("HELLO", 3)
        assert b"warning\r\n*1\r\n+Timeout limit was reached" in c.call_raw(*slow)
    finally:
        c.call("CONFIG", "SET", "search-on-timeout", "fail")
    assert "Timeout limit" in refusal(c, *slow)


def test_an_index_has_up_to_128_text_fields(c):
    schema = [word for i in range(128) for word in (f"t{i}", "TEXT", *["NOSTEM"] * (i == 100))]
    c.call("FT.CREATE", "i", "SCHEMA", *schema)
    assert "limited to 128 TEXT fields" in refused(c, "FT.ALTER i SCHEMA ADD more TEXT")
    has = {key: {key % 128, key % 3} if key % 2 else {key % 64} for key in range(900)}
    c.pipeline([("HSET", key, *[word for i in fields for word in (f"t{i}", "red moons")]) for key, fields in has.items()])
    for _ in range(2):
        for asked in [{0}, {63}, {65}, {127}, {5, 99, 101}]:
            names = "|".join(f"t{i}" for i in asked)
            expected = [key for key, fields in has.items() if fields & asked]
            assert [found(c, f"@{names}:{query}") for query in ("moon", '"red moons"', "moo*")] == [expected] * 3, asked
        c.call("DEL", *range(400))
        has = {key: fields for key, fields in has.items() if key >= 400}
        c.call("FT.COMPACT", "i")
    c.call("HSET", 1, "t100", "suns")
    assert (found(c, "sun"), found(c, "@t100:suns")) == ([], [1])


def test_equal_hits_come_in_the_order_of_their_writing_on_any_shards(c):
    make(c, "TEXT")
    keys = [b"%d" % (i * 7 % 30) for i in range(30)]
    for key in keys:
        c.call("HSET", key, "f", "moon")
    for query in ["*", "moon"]:
        assert [key for at in range(0, 30, 4) for key in c.call("FT.SEARCH", "i", query, "NOCONTENT", "LIMIT", at, 4)[1:]] == keys
    assert c.call("INFO", "search").startswith(b"# search\r\n") and b"search_documents:30" in c.call("INFO", "SEARCH", "cpu")


def test_collect_lists_the_first_rows_of_each_group(c):
    c.call("FT.CREATE", "i", "SCHEMA", "g", "TAG", "n", "NUMERIC", "odd", "TAG")
    c.pipeline([("HSET", i, "g", i % 3, "n", i * 37 % 200, *["odd", "yes"] * (i % 2)) for i in range(200)])
    def collect(how):
        return column(c, f"GROUPBY 1 @g REDUCE COLLECT {len(how.split())} {how} AS c SORTBY 1 @g", "c")
    expected = [[[b"n", b"%d" % n, *[b"odd", b"yes"] * (n % 2)] for n in sorted((i * 37 % 200 for i in range(g, 200, 3)), reverse=True)] for g in range(3)]
    assert collect("FIELDS 2 @n @odd SORTBY 2 @n DESC") == expected
    assert collect("FIELDS 2 @n @odd SORTBY 2 @n DESC LIMIT 1 3") == [rows[1:4] for rows in expected]
    assert collect("FIELDS * LIMIT 0 2") == [[[b"g", b"%d" % g]] * 2 for g in range(3)]
    assert "write FIELDS" in refused(c, "FT.AGGREGATE i * GROUPBY 0 REDUCE COLLECT 3 FIELDS * DISTINCT")


def test_the_functions_of_a_row_may_read_a_long_text_only_so_often(c):
    make(c, "TEXT", "a" * 200_000)
    assert column(c, "APPLY strlen(@f) AS m " * 20, "m") == [b"200000"]
    assert "too often" in refusal(c, "FT.AGGREGATE", "i", "*", *("APPLY", "split(@f)", "AS", "m") * 30)

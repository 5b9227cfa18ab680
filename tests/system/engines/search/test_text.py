"""Tests highlighting and summaries, spelling and suggestions, as redis-py uses them."""
import random
import struct

import pytest
import redis
from redis.commands.search.field import TagField, TextField
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import Query
from redis.commands.search.suggestion import Suggestion

from moonlib.server import start_moon
from moonlib.together import until

STORY = "The Running man runs -- run! (RUN), café running."


@pytest.fixture(name="node", params=[1, 4], scope="module")
def fixture_node(request):
    with start_moon(shards=request.param) as node:
        yield node


@pytest.fixture(name="db")
def fixture_db(node):
    with redis.Redis(port=node.port, socket_timeout=60, protocol=2, decode_responses=True) as db:
        for name in db.execute_command("FT._LIST"):
            db.ft(name).dropindex()
        db.flushall()
        yield db


def make_stories(db):
    ft = db.ft("stories")
    ft.create_index([TextField("title"), TextField("body", as_name="text"), TagField("tag")], definition=IndexDefinition(prefix=["s:"]))
    numbers = " ".join(f"w{i}" if i % 17 else f"Running fast, {i}." for i in range(1, 100))
    db.hset("s:1", mapping={"title": STORY, "body": numbers, "tag": "running"})
    db.hset("s:2", mapping={"title": "hello helping world"})
    db.hset("s:3", mapping={"title": "hello held the words"})
    return ft


def test_highlight(db):
    ft = make_stories(db)
    found = ft.search(Query("running -hello").highlight(fields=["title"], tags=["[", "]"])).docs[0]
    assert found.title == "The [Running] man [runs] -- [run]! ([RUN]), café [running]."
    assert found.body.startswith("w1 w2") and "[" not in found.body and found.tag == "running"
    found = ft.search(Query("@title:man").highlight().return_fields("title", "tag")).docs[0]
    assert found.title == "The Running <b>man</b> runs -- run! (RUN), café running."
    found = ft.search(Query('"running man"').highlight()).docs[0]
    assert found.title == "The <b>Running</b> <b>man</b> runs -- run! (RUN), café <b>running</b>."
    with pytest.raises(redis.ResponseError, match="Bad arguments for HIGHLIGHT"):
        db.execute_command("FT.SEARCH", "stories", "man", "HIGHLIGHT", "TAGS", "x")


def test_summarize(db):
    ft = make_stories(db)
    found = ft.search(Query("running").summarize(fields=["text"], context_len=5, num_frags=2, sep="|").return_field("text")).docs[0]
    assert found.text == "w15 w16 Running fast, 17|w32 w33 Running fast, 34|"
    found = ft.search(Query("w50").summarize(context_len=3).highlight().return_field("text")).docs[0]
    assert found.text == "w49 <b>w50</b> Running... "


def test_phrases(db):
    ft = make_stories(db)
    assert ft.search('"hello world"').total == 0
    assert ft.search('"hello helping"').total == 1
    assert ft.search('"held the words"').total == 1  # The phrase contains a stop word.
    assert ft.search(Query("hello world").slop(1).in_order()).total == 1
    assert ft.search(Query("world hello").slop(1).in_order()).total == 0


def test_languages(db):
    ft = db.ft("de")
    ft.create_index([TextField("t")], definition=IndexDefinition(prefix=["de:"], language="German"), stopwords=["das"])
    db.hset("de:1", "t", "das große Haus und die HÄUSER")
    assert ft.search("häusern").total == 1 and ft.search("grosse").total == 1 and ft.search("und").total == 1
    assert ft.search(Query("haus").language("german").highlight()).docs[0].t == "das große <b>Haus</b> und die <b>HÄUSER</b>"
    with pytest.raises(redis.ResponseError, match="No such language"):
        ft.search(Query("haus").language("klingon"))
    with pytest.raises(redis.ResponseError, match="Invalid language"):
        db.ft("tlh").create_index([TextField("t")], definition=IndexDefinition(language="klingon"))


def test_stems(db):
    ft = make_stories(db)
    assert ft.search("helped").total == 1 and ft.search("hello -help").total == 2 and ft.search("hello -helping").total == 1
    db.hset("s:4", "title", "any of its")
    assert ft.search("ani").total == 0 and ft.search("it").total == 0 and ft.search("any").total == 1


def test_scorers(db):
    ft = db.ft("few")
    ft.create_index([TextField("t")], definition=IndexDefinition(prefix=["f:"]))
    for i, text in enumerate(["hello helping help world", "hello held", "words"]):
        db.hset(f"f:{i}", "t", text)
    for scorer, want in {"TFIDF": (3, 1), "TFIDF.DOCNORM": (1.5, 0.25), "BM25": (1, 1 / 3)}.items():
        found = ft.search(Query("hello|held").with_scores().scorer(scorer)).docs
        assert [d.id for d in found] == ["f:1", "f:0"] and [d.score for d in found] == pytest.approx(want), scorer
    with pytest.raises(redis.ResponseError, match="No such scorer BEST"):
        ft.search(Query("hello").scorer("BEST"))


def test_patterns(db):
    ft = make_stories(db)
    for query, total in {"hel*": 2, "*ld": 2, "*ord*": 1, "w'h?l*ing'": 1, "%helo%": 2, "%%wrld%%": 2, "zz*": 0}.items():
        assert ft.search(Query(query).dialect(2)).total == total, query
        assert ft.search(Query(query).dialect(2).sort_by("title")).total == total, query
        rows = db.execute_command("FT.AGGREGATE", "stories", query + " @tag:{$t} | " + query, "PARAMS", 2, "t", "x", "DIALECT", 2)
        assert len(rows) == 1 + total, query


def test_spellcheck(db):
    ft = make_stories(db)
    third = str(1 / 3)
    want = {"helo": [{"score": str(2 / 3), "suggestion": "hello"}, {"score": third, "suggestion": "held"}],
            "wrld": [{"score": third, "suggestion": "world"}]}
    assert ft.spellcheck("helo wrld hello") == want
    assert ft.dict_add("names", "helios", "xyz", "helo1") == 3
    assert ft.dict_add("names", "xyz", "new") == 1
    assert ft.dict_dump("names") == ["helios", "helo1", "new", "xyz"]
    assert ft.dict_del("names", "new", "never") == 1
    assert "helo1" in [s["suggestion"] for s in ft.spellcheck("helo", include="names")["helo"]]
    assert ft.spellcheck("xyz", exclude="names") == {}
    assert "helping" in [s["suggestion"] for s in ft.spellcheck("helo", distance=4)["helo"]]
    with pytest.raises(redis.ResponseError, match="natural number between 1 to 4"):
        ft.spellcheck("helo", distance=5)
    with pytest.raises(redis.ResponseError, match="could not open dict key"):
        ft.dict_dump("none")


def test_synonyms(db):
    ft = make_stories(db)
    assert ft.synupdate("greetings", False, "Hello", "hi", "running") == "OK"
    assert ft.synupdate("others", True, "hi", "world") == "OK"
    assert ft.syndump() == {"hello": ["greetings"], "hi": ["greetings", "others"], "running": ["greetings"], "world": ["others"]}
    assert ft.search("hi").total == 3 and ft.search("world").total == 1 and ft.search(Query("hi").verbatim()).total == 0
    ft.alter_schema_add(TagField("more"))
    until(lambda: ft.info()["indexing"] == 0)
    assert ft.search("hi").total == 3
    with pytest.raises(redis.ResponseError, match="Unknown index name"):
        db.ft("none").synupdate("a", False, "b")


def test_suggestions(db):
    ft = db.ft("any")
    assert ft.sugadd("s", Suggestion("hello world", 1), Suggestion("hello there", 3, payload="pay"), Suggestion("Help", 2)) == 3
    assert ft.sugadd("s", Suggestion("hello world", 2), increment=True) == 3
    got = ft.sugget("s", "HEL", with_scores=True, with_payloads=True)
    assert [(g.string, round(g.score, 4), g.payload) for g in got] == [
        ("Help", 1.4142, None), ("hello there", 1.0, "pay"), ("hello world", 1.0, None)]
    assert [g.string for g in ft.sugget("s", "hep", fuzzy=True)] == ["Help", "hello there", "hello world"]
    assert ft.sugget("s", "hep") == [] and [g.string for g in ft.sugget("s", "hel", num=1)] == ["Help"]
    assert ft.sugget("s", "Help")[0].string == "Help"
    assert ft.sugdel("s", "help") == 0 and ft.sugdel("s", "Help") == 1 and ft.suglen("s") == 2
    db.copy("s", "t")
    assert ft.sugget("t", "hello t", with_payloads=True)[0].payload == "pay"
    db.zadd("z", {"a": 1})
    for command in (["SUGADD", "z", "a", "1"], ["SUGGET", "z", "a"], ["SUGLEN", "z"], ["SUGDEL", "z", "a"]):
        with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
            db.execute_command("FT." + command[0], *command[1:])


@pytest.mark.parametrize("near", [(), ("SLOP", 1), ("SLOP", 1, "INORDER")])
def test_words_near_each_other_in_a_field_without_stems(db, near):
    db.ft("any").create_index([TextField("plain", no_stem=True), TextField("stemmed")])
    db.hset("forms", mapping={"plain": "walks dogs", "stemmed": "walks dogs"})
    db.hset("words", mapping={"plain": "walk dog"})
    db.hset("mixed", mapping={"plain": "walk dogs", "stemmed": "dogs"})

    def found(query):
        return sorted(db.execute_command("FT.SEARCH", "any", query, "NOCONTENT", *near, "DIALECT", 2)[1:])

    assert found("@plain:(walk dog)") == ["words"]
    assert found("@stemmed:(walk dog)") == ["forms"]


def test_after_a_restart(tmp_path):
    with start_moon(shards=2, folder=tmp_path, appendonly="yes") as node, redis.Redis(port=node.port, socket_timeout=60, protocol=2) as db:
        ft = db.ft("any")
        ft.dict_add("names", *[f"name{i:03}" for i in range(200)])
        ft.dict_del("names", "name007")
        ft.sugadd("s", Suggestion("hello", 1), Suggestion("help", 1))
        ft.sugadd("s", Suggestion("hello", 5))
        ft.create_index([TextField("t")])
        ft.synupdate("group", False, "one", "two")
    with start_moon(shards=3, folder=tmp_path, appendonly="yes") as node, redis.Redis(port=node.port, socket_timeout=60, protocol=2, decode_responses=True) as db:
        ft = db.ft("any")
        assert len(ft.dict_dump("names")) == 199
        assert ft.syndump() == {"one": ["group"], "two": ["group"]}
        assert [g.string for g in ft.sugget("s", "hel")] == ["hello", "help"]


def test_the_best_of_many_suggestions(db):
    def is_near(text, typed):
        return text.startswith(typed) or any(text[:i] == typed[:i] and text[i + a:].startswith(typed[i + b:])
                                             for i in range(len(typed)) for a, b in ((0, 1), (1, 0), (1, 1)))

    rng, pipe = random.Random(1), db.pipeline(transaction=False)
    texts = {"".join(rng.choices("abcé", k=rng.randrange(1, 8))) for _ in range(1500)}
    for text in texts:
        pipe.execute_command("FT.SUGADD", "many", text, rng.randrange(-2, 9))
    pipe.execute()
    for typed in "a", "éb", "cabé", "béaca":
        everything = [g.string for g in db.ft().sugget("many", typed, fuzzy=True, num=9999)]
        assert sorted(everything) == sorted(text for text in texts if is_near(text, typed))
        assert [g.string for g in db.ft().sugget("many", typed, fuzzy=True, num=7)] == everything[:7]


def test_a_capital_i_with_a_dot_is_an_i(db):
    db.execute_command("FT.CREATE", "cities", "PREFIX", 1, "city", "SCHEMA", "t", "TEXT", "NOSTEM")
    db.hset("city", "t", "İstanbul")
    assert [db.ft("cities").search(word).total for word in ("istanbul", "İSTANBUL", "ist*", "İst*")] == [1] * 4
    db.zadd("names", {"i\u0307zmit\0İzmit\0".encode() + struct.pack("<d", 1): 0})  # Release 0.2.0 stored a suggestion like this.
    db.ft().sugadd("names", Suggestion("İzmir", 2))
    assert [[g.string for g in db.ft().sugget("names", typed)] for typed in ("izmir", "İ", "İz")] == [["İzmir"], *[["İzmir", "İzmit"]] * 2]
    assert [sorted(g.string for g in db.ft().sugget("names", typed, fuzzy=True)) for typed in ("İxmi", "İzmi")] == [["İzmir", "İzmit"]] * 2
    assert db.ft().sugdel("names", "İzmit") == db.ft().sugdel("names", "İzmir") == 1


def test_replacing_the_only_suggestion_keeps_the_ttl(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node:
        node.client().pipeline([("FT.SUGADD", "s", "hello", 1), ("PEXPIREAT", "s", 4102444800000), ("FT.SUGADD", "s", "hello", 2)])
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node:
        assert node.client().pipeline([("PEXPIRETIME", "s"), ("FT.SUGLEN", "s")]) == [4102444800000, 1]

"""Tests FT.* as redis-py uses it, and the pitfalls that other implementations fell into."""
import itertools
import socket
import struct
import threading
import time

import pytest
import redis
from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest, Asc, Desc
from redis.commands.search.field import GeoField, NumericField, TagField, TextField, VectorField
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import Query

from moonlib.resp import encode, parse
from moonlib.server import start_moon
from moonlib.setups import seconds
from moonlib.together import let_pass, until

FRUIT = {"kiwi": (3, "green,small", "13.4,52.5"), "melon": (9, "green,big", "2.35,48.85"), "plum": (4, "blue,small", "13.5,52.4")}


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


def vector(*numbers):
    return struct.pack(f"<{len(numbers)}f", *numbers)


def ids(result):
    return [doc.id for doc in result.docs]


def make_fruit(db):
    for name, (price, tags, place) in FRUIT.items():
        db.hset(f"fruit:{name}", mapping={"name": f"a ripe {name}", "price": price, "tags": tags, "place": place})
    ft = db.ft("fruit")
    ft.create_index([TextField("name"), NumericField("price", sortable=True), TagField("tags"), GeoField("place")],
                    definition=IndexDefinition(prefix=["fruit:"]))
    until(lambda: ft.info()["indexing"] == 0)
    return ft


def test_words_tags_numbers_places(db):
    ft = make_fruit(db)
    assert ids(ft.search("melon")) == ["fruit:melon"]
    assert ids(ft.search("ripe @tags:{green} @price:[5 +inf]")) == ["fruit:melon"]
    assert set(ids(ft.search("@place:[13.4 52.5 50 km]"))) == {"fruit:kiwi", "fruit:plum"}
    assert set(ids(ft.search("kiwi | plum"))) == {"fruit:kiwi", "fruit:plum"}
    assert ids(ft.search("-@tags:{green}")) == ["fruit:plum"]
    found = ft.search(Query("*").sort_by("price", asc=False).paging(0, 2).return_fields("price"))
    assert found.total == 3 and [(d.id, d.price) for d in found.docs] == [("fruit:melon", "9"), ("fruit:plum", "4")]
    assert ft.search("kiwi").docs[0].name == "a ripe kiwi"


def test_the_index_follows_its_keys(db):
    ft = make_fruit(db)
    db.hset("fruit:plum", "name", "an old pear")
    assert ids(ft.search("pear")) == ["fruit:plum"] and ft.search("plum").total == 0
    db.rename("fruit:kiwi", "kiwi")
    assert ft.search("kiwi").total == 0
    db.rename("kiwi", "fruit:kiwi2")
    assert ids(ft.search("kiwi")) == ["fruit:kiwi2"]
    db.hdel("fruit:kiwi2", "tags")
    assert ids(ft.search("@tags:{green}")) == ["fruit:melon"]
    db.set("fruit:melon", "no hash")
    assert ft.search("melon").total == 0
    db.copy("fruit:kiwi2", "fruit:copy")
    assert set(ids(ft.search("kiwi"))) == {"fruit:kiwi2", "fruit:copy"}
    db.pexpire("fruit:copy", 1)
    until(lambda: ft.search("kiwi").total == 1)
    db.flushdb()
    assert db.execute_command("FT._LIST") == []


def test_a_wrong_value_keeps_the_document_out_until_it_is_corrected(db):
    ft = make_fruit(db)
    db.hset("fruit:kiwi", "price", "cheap")
    assert ft.search("kiwi").total == 0
    info = ft.info()
    assert info["hash_indexing_failures"] == 1 and "fruit:kiwi" in info["Index Errors"]
    db.hset("fruit:kiwi", "price", 2)
    assert ids(ft.search("kiwi @price:[2 2]")) == ["fruit:kiwi"]


def test_a_tag_with_marks_is_found_escaped_and_refused_bare(db):
    ft = db.ft("t")
    ft.create_index([TagField("tag", separator=";")])
    marks = "-:/.@|\\ ,{}()[]$%*~\"'"
    for i, mark in enumerate(marks):
        db.hset(f"k{i}", "tag", f"a{mark}b")
    for i, mark in enumerate(marks):
        assert ids(ft.search(f"@tag:{{a\\{mark}b}}")) == [f"k{i}"], mark
    for mark in "-:@":
        with pytest.raises(redis.ResponseError, match="Syntax error at offset"):
            ft.search(f"@tag:{{a{mark}b}}")
    assert ids(ft.search('@tag:{"a-b"}')) == ["k0"]


def test_pages_over_equal_values_neither_repeat_nor_lose(db):
    ft = db.ft("t")
    ft.create_index([NumericField("n", sortable=True)])
    for i in range(50):
        db.hset(f"k{i}", mapping={"n": i % 2} if i % 5 else {"other": 1})
    for asc in (True, False):
        seen = []
        for page in range(0, 50, 7):
            seen += ids(ft.search(Query("*").sort_by("n", asc=asc).paging(page, 7)))
        assert len(set(seen)) == len(seen) == 50
        assert {int(k[1:]) % 5 for k in seen[40:]} == {0}  # Documents without a value come last in both directions.


def test_errors_that_clients_look_for(db):
    ft = make_fruit(db)
    for command, text in {
        ("FT.INFO", "no"): "Unknown index name", ("FT.SEARCH", "no", "*"): "no: no such index", ("FT.DROPINDEX", "no"): "Unknown Index name",
        ("FT.CREATE", "fruit", "SCHEMA", "a", "TEXT"): "Index already exists", ("FT.SEARCH", "fruit", "(a"): "Syntax error at offset",
        ("FT.SEARCH", "fruit", "*", "SORTBY", "zz"): "Property `zz` not loaded nor in schema",
        ("FT.SEARCH", "fruit", "$a"): "No such parameter `a`",
        ("FT.SEARCH", "fruit", "(" * 5000): "Query is nested too deeply", ("FT.SEARCH", "fruit", "a|" * 5000 + "a"): "Query has too many parts",
        ("FT.AGGREGATE", "fruit", "*", "APPLY", "1+" * 500000 + "1", "AS", "x"): "Expression has too many parts",
    }.items():
        with pytest.raises(redis.ResponseError, match="^" + text.replace("(", r"\(").replace("$", r"\$")):
            db.execute_command(*command)
    assert ft.search("the").total == 0


def test_dropping_with_documents(db):
    make_fruit(db).dropindex(delete_documents=True)
    assert db.dbsize() == 0 and db.execute_command("FT._LIST") == []


def test_inside_a_transaction(db):
    make_fruit(db)
    with db.pipeline(transaction=True) as p:
        p.hset("fruit:fig", mapping={"name": "fig", "price": 1})
        p.execute_command("FT.SEARCH", "fruit", "fig | melon", "NOCONTENT")
        p.get("x")
        assert p.execute() == [2, [2, "fruit:fig", "fruit:melon"], None]


def test_other_names(db):
    ft = make_fruit(db)
    ft.aliasadd("f")
    assert db.ft("f").search("*").total == 3
    with pytest.raises(redis.ResponseError, match="Alias already exists"):
        ft.aliasadd("f")
    ft.aliasdel("f")
    with pytest.raises(redis.ResponseError, match="no such index"):
        db.ft("f").search("*")


def test_more_fields_later(db):
    ft = make_fruit(db)
    db.hset("fruit:kiwi", "origin", "NZ")
    ft.alter_schema_add(TagField("origin"))
    until(lambda: ft.info()["indexing"] == 0)
    assert ids(ft.search("@origin:{nz}")) == ["fruit:kiwi"] and ft.search("ripe").total == 3


def test_the_nearest(db):
    ft = db.ft("v")
    ft.create_index([TagField("tag"), VectorField("v", "HNSW", {"TYPE": "FLOAT32", "DIM": 2, "DISTANCE_METRIC": "L2"})])
    for i in range(40):
        db.hset(f"k{i}", mapping={"tag": "even" if i % 2 == 0 else "odd", "v": vector(i, 0)})
    near = Query("*=>[KNN 3 @v $b AS d]").sort_by("d").return_fields("d").dialect(2)
    found = ft.search(near, {"b": vector(7.2, 0)})
    assert ids(found) == ["k7", "k8", "k6"] and abs(float(found.docs[0].d) - 0.04) < 1e-3
    even = Query("(@tag:{even})=>[KNN 3 @v $b]").dialect(2)
    assert ids(ft.search(even, {"b": vector(7.2, 0)})) == ["k8", "k6", "k10"]
    rows = db.execute_command("FT.AGGREGATE", "v", "(~@tag:{odd} ~none)=>[KNN 1 @v $b AS d]", "ADDSCORES", "LOAD", 1, "@d", "PARAMS", 2, "b", vector(8, 0))
    assert rows == [1, ["__score", "0", "d", "0"]]
    plain = db.execute_command("FT.SEARCH", "v", "*=>[KNN 1 @v $b]", "PARAMS", 2, "b", vector(8, 0), "RETURN", 2, "__v_score", "__vec_score", "DIALECT", 2)
    assert plain == [1, "k8", ["__v_score", "0", "__vec_score", "0"]]
    within = Query("@v:[VECTOR_RANGE 1.5 $b]").dialect(2)
    assert set(ids(ft.search(within, {"b": vector(7.2, 0)}))) == {"k6", "k7", "k8"}
    db.hset("k7", "v", vector(100, 0))
    assert ids(ft.search(near, {"b": vector(7.2, 0)}))[0] == "k8"
    with pytest.raises(redis.ResponseError, match="does not match index's expected size"):
        ft.search(near, {"b": b"abc"})


def rows_of(result):
    return [dict(zip(row[::2], row[1::2])) for row in result.rows]


def test_rows_and_groups(db):
    ft = make_fruit(db)
    sums = AggregateRequest("*").group_by("@tags", reducers.sum("@price").alias("sum"), reducers.count().alias("n")).sort_by(Desc("@sum"))
    assert rows_of(ft.aggregate(sums)) == [{"tags": "green,big", "sum": "9", "n": "1"}, {"tags": "blue,small", "sum": "4", "n": "1"},
                                           {"tags": "green,small", "sum": "3", "n": "1"}]
    tags = AggregateRequest("*").load("@tags").apply(tag="split(@tags)").group_by("@tag", reducers.count().alias("n")).sort_by(Asc("@tag"))
    assert rows_of(ft.aggregate(tags)) == [{"tag": "big", "n": "1"}, {"tag": "blue", "n": "1"}, {"tag": "green", "n": "2"}, {"tag": "small", "n": "2"}]
    dear = AggregateRequest("ripe").load("@name").apply(twice="@price * 2").filter("@twice > 7").sort_by(Asc("@price")).limit(1, 5)
    assert rows_of(ft.aggregate(dear)) == [{"name": "a ripe melon", "price": "9", "twice": "18"}]
    statistics = AggregateRequest("*").group_by([], reducers.avg("@price").alias("avg"), reducers.stddev("@price").alias("dev"),
                                                reducers.quantile("@price", 0.5).alias("mid"), reducers.min("@price").alias("min"),
                                                reducers.tolist("@price").alias("all"), reducers.first_value("@name", Desc("@price")).alias("first"))
    (row,) = rows_of(ft.aggregate(statistics))
    assert sorted(row.pop("all")) == ["3", "4", "9"]
    assert row == {"avg": "5.33333333333", "dev": "3.21455025366", "mid": "4", "min": "3", "first": "a ripe melon"}


def test_rows_by_and_by(db):
    ft = db.ft("t")
    ft.create_index([NumericField("n", sortable=True)])
    for i in range(25):
        db.hset(f"k{i}", "n", i)
    result = ft.aggregate(AggregateRequest("*").load("@n").cursor(10))
    seen = rows_of(result)
    db.hset("k3", "n", 77)  # The hits that were already found stay as they were.
    while result.cursor.cid:
        result = ft.aggregate(result.cursor)
        seen += rows_of(result)
    assert sorted(int(row["n"]) for row in seen) == list(range(25))
    result = ft.aggregate(AggregateRequest("*").load("@n").cursor(10))
    ft.dropindex()
    with pytest.raises(redis.ResponseError, match="Unknown index name"):
        ft.aggregate(result.cursor)


def test_a_filter_chooses_the_documents(db):
    db.execute_command("FT.CREATE", "dear", "PREFIX", 1, "f:", "FILTER", "@price > 5", "SCHEMA", "price", "NUMERIC")
    db.hset("f:1", "price", 9)
    db.hset("f:2", "price", 2)
    assert ids(db.ft("dear").search("*")) == ["f:1"]
    db.hset("f:1", "price", 3)
    db.hset("f:2", "price", 8)
    assert ids(db.ft("dear").search("*")) == ["f:2"]


def write_hashes(node, count, fields):
    """Writes the hashes k0, k1, …, with each # in the fields replaced by the number. It sends inline commands, because redis-py is slow to
    encode so many."""
    with node.client() as c:
        for start in range(0, count, 1500):
            numbers = range(start, min(count, start + 1500))
            c.send("".join(f"HSET k# {fields}\r\n".replace("#", str(i)) for i in numbers).encode())
            assert c.read_bytes(4 * len(numbers)) == b":%d\r\n" % (len(fields.split()) // 2) * len(numbers)


def test_a_query_that_takes_too_long_is_an_error(node, db):
    ft = db.ft("t")
    ft.create_index([NumericField("n")])
    write_hashes(node, 60000, "n #")
    with pytest.raises(redis.ResponseError, match="Timeout limit was reached"):
        db.execute_command("FT.AGGREGATE", "t", "*", "LOAD", "*", "TIMEOUT", 1)
    assert ft.search("@n:[100 200]").total == 101


def test_explained_and_measured(db):
    ft = make_fruit(db)
    assert ft.explain("kiwi @price:[1 2]").startswith("INTERSECT {")
    result, profile = ft.profile(Query("ripe"))
    (shard,) = profile.info[1]
    info = dict(zip(shard[::2], shard[1::2]))
    assert result.total == 3 and float(info["Total profile time"]) > 0


def make_films(db):
    """Creates films that the text ranks a, b, c … and the vector ranks c, b, a."""
    db.execute_command("FT.CREATE", "films", "PREFIX", 1, "f:", "SCHEMA", "t", "TEXT", "kind", "TAG", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2,
                       "DISTANCE_METRIC", "L2")
    texts = {"a": "war war war", "b": "war war peace", "c": "war peace love", "d": "peace", "e": "love"}
    for i, (name, text) in enumerate(texts.items()):
        db.hset(f"f:{name}", mapping={"t": text, "kind": "new" if i % 2 else "old", "v": vector(5 - i, 0)})


def test_words_and_vectors_in_one_order(db):
    make_films(db)
    near_c = vector(3.1, 0)
    total, results = db.execute_command("FT.HYBRID", "films", "SEARCH", "war", "VSIM", "@v", "$b", "KNN", 2, "K", 3, "LIMIT", 0, 3, "LOAD", 1, "@t",
                                        "PARAMS", 2, "b", near_c)[1:4:2]
    found = [dict(zip(r[::2], r[1::2])) for r in results]
    assert total == 4 and found[0]["t"] == "war peace love"
    ranks = {"f:a": (1, None), "f:b": (2, 2), "f:c": (3, 1), "f:d": (None, 3)}
    for row in found:
        assert float(row["__score"]) == pytest.approx(sum(1 / (60 + rank) for rank in ranks[row["__key"]] if rank), rel=1e-9)
    linear = db.execute_command("FT.HYBRID", "films", "SEARCH", "love", "VSIM", "@v", near_c, "RANGE", 2, "RADIUS", 0.5, "COMBINE", "LINEAR", 4, "ALPHA", 0.3, "BETA", 0.7)
    assert {r[1]: float(r[3]) for r in linear[3]} == {"f:c": pytest.approx(0.3 * 0 + 0.7), "f:e": pytest.approx(0.3)}
    old = db.execute_command("FT.SEARCH", "films", "war", "HYBRID", "VECTOR", "@v", "$b", "FUSION", "RRF", "FILTER", "TAG", "@kind", "old",
                             "LIMIT", 0, 2, "PARAMS", 2, "b", near_c)
    assert old[0] == 3 and old[1::2][:2] == ["f:a", "f:c"] or old[1::2][:2] == ["f:c", "f:a"]
    assert old[5:] == ["bm25_hits", 2, "dense_hits", 3, "sparse_hits", 0]


def test_resp3(node, db):
    make_fruit(db)
    with redis.Redis(port=node.port, socket_timeout=60, protocol=3, decode_responses=True) as resp3:
        found = resp3.ft("fruit").search(Query("kiwi").return_fields("price").with_scores())
        assert found["total_results"] == 1 and found["results"][0]["id"] == "fruit:kiwi"
        assert found["results"][0]["extra_attributes"] == {"price": "3"} and found["results"][0]["score"] > 0
        info = resp3.ft("fruit").info()
        assert info["num_docs"] == 3 and info["attributes"][1]["flags"] == ["SORTABLE", "UNF"] and info["percent_indexed"] == 1
        rows = resp3.ft("fruit").aggregate(AggregateRequest("*").group_by([], reducers.count().alias("n")))
        assert rows["results"][0]["extra_attributes"] == {"n": "3"}
        assert resp3.module_list()[0]["name"] == "search"


def maps_in(reply):
    """Yields every map of a parsed reply as its list of names and values."""
    if isinstance(reply.held, list):
        if reply.kind == "%":
            yield [element.held for element in reply.held]
        for element in reply.held:
            yield from maps_in(element)


@pytest.mark.parametrize("more_fields", [0, 1000])
@pytest.mark.parametrize("query, name, value", [
    ("FT.SEARCH i NEAREST RETURN 3 a d a", b"d", b"0"),  # LangChain sends this form.
    ("FT.SEARCH i NEAREST", b"d", b"own"),
    ("FT.SEARCH i * RETURN 6 a AS x d AS x", b"x", b"own"),
    ("FT.AGGREGATE i * LOAD * APPLY 1 AS d", b"d", b"1"),
    ("FT.HYBRID i SEARCH x VSIM @v $q LOAD 2 @a @a PARAMS 2 q AAAA", b"a", b"x"),
])
def test_a_map_has_each_name_once(node, db, query, name, value, more_fields):
    db.execute_command("FT.CREATE i SCHEMA a TEXT SORTABLE v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
    db.hset("k", mapping={"a": "x", "d": "own", "v": "AAAA", **{f"f{i}": i for i in range(more_fields)}})
    nearest = ["*=>[KNN 1 @v $q AS d]", "PARAMS", 2, "q", "AAAA"]
    with node.client(resp=3) as c:
        reply = parse(c.call_raw(*[word for part in query.split() for word in (nearest if part == "NEAREST" else [part])]))
    fields, = (pairs for pairs in maps_in(reply) if name in pairs[::2])
    assert len(set(fields[::2])) == len(fields) // 2
    assert fields[1::2][fields[::2].index(name)] == value


def test_many_questions_at_once(node, db):
    """Several connections search, change and drop indexes without waiting for each other."""
    ft = make_fruit(db)
    stop, wrong = time.monotonic() + seconds(0.4), []

    def ask(number):
        with redis.Redis(port=node.port, socket_timeout=60, protocol=2, decode_responses=True) as own:
            for turn in itertools.count():
                if turn >= 3 and time.monotonic() > stop:
                    break
                own.hset(f"fruit:{number}", mapping={"name": f"fig{number} of many", "price": number, "tags": f"t{number}"})
                if ids(own.ft("fruit").search(f"fig{number} @tags:{{t{number}}}")) != [f"fruit:{number}"]:
                    wrong.append(number)
                name = f"own{number}"
                own.execute_command("FT.CREATE", name, "SCHEMA", "name", "TEXT", "price", "NUMERIC")
                with own.pipeline(transaction=False) as p:
                    p.execute_command("FT.SEARCH", name, "many", "SORTBY", "price")
                    p.execute_command("FT.DROPINDEX", name)
                    p.delete(f"fruit:{number}")
                    p.execute()

    threads = [threading.Thread(target=ask, args=(i,)) for i in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not wrong and ft.search("*").total == 3 and db.execute_command("FT._LIST") == ["fruit"]


def test_who_may_not_read_the_keys_of_an_index_may_not_search_it(node, db):
    make_fruit(db)
    db.acl_setuser("some", enabled=True, nopass=True, keys=["fruit:1*"], commands=["+@all"])
    db.acl_setuser("reads", enabled=True, nopass=True, commands=["+@all"])
    db.execute_command("ACL", "SETUSER", "reads", "%R~*")
    with redis.Redis(port=node.port, socket_timeout=60, username="some", password="x") as some, redis.Redis(port=node.port, socket_timeout=60, username="reads", password="x") as reads:
        for command in ("FT.SEARCH", "FT.AGGREGATE"):
            with pytest.raises(redis.exceptions.NoPermissionError):
                some.execute_command(command, "fruit", "*")
        assert reads.ft("fruit").search("*").total == 3
        with pytest.raises(redis.exceptions.NoPermissionError):
            reads.ft("fruit").dropindex(delete_documents=True)
    db.acl_deluser("some", "reads")


@pytest.mark.parametrize("count", [1500, 12000], ids=["one window", "several"])
@pytest.mark.heavy
def test_documents_that_change_under_a_query_are_there_once(node, db, count):
    ft = db.ft("t")
    ft.create_index([TextField("t"), TagField("g")])
    write_hashes(node, count, "t word# g all")
    stop = threading.Event()

    def change():
        with node.client() as own:
            for i in itertools.count():
                if stop.is_set():
                    return
                own.call("HSET", f"k{i * 7919 % count}", "t", f"word{i} again")

    thread = threading.Thread(target=change)
    thread.start()
    try:
        with node.client() as c:
            for _ in range(10):
                lines = c.call_raw("FT.SEARCH", "t", "@g:{all}", "SORTBY", "t", "NOCONTENT", "LIMIT", 0, count).split()
                total, keys = int(lines[1][1:]), lines[3::2]
                assert (total, len(keys), len(set(keys))) == (count, count, count)
    finally:
        stop.set()
        thread.join()


def test_a_cursor_too_many_is_an_error_not_a_short_answer(db):
    make_fruit(db)
    ask = "FT.AGGREGATE fruit * LOAD 1 @price WITHCURSOR COUNT 1".split()
    cursors = []
    with pytest.raises(redis.ResponseError, match="Too many cursors"):
        for _ in range(129):
            cursors.append(db.execute_command(*ask)[1])
    for cursor in cursors:
        db.execute_command("FT.CURSOR", "DEL", "fruit", cursor)
    assert len(cursors) > 100


def test_rows_have_their_key_and_the_score_of_their_scorer(db):
    ft = make_fruit(db)
    row = db.execute_command(*"FT.AGGREGATE fruit kiwi SCORER TFIDF ADDSCORES LOAD 1 @__key".split())[1]
    assert row[2:] == ["__key", "fruit:kiwi"]
    assert float(row[1]) == pytest.approx(ft.search(Query("kiwi").scorer("TFIDF").with_scores()).docs[0].score)


def test_what_is_optional_scores_only_if_all_of_it_matches(db):
    ft = make_fruit(db)
    assert len({doc.score for doc in ft.search(Query("ripe ~(kiwi melon)").with_scores()).docs}) == 1


def test_expired_documents_are_not_counted_before_they_are_removed(db):
    make_films(db)
    db.hset("f:a", "t", "war again")  # The rewritten document gets a second document number in the index.
    db.pexpire("f:b", 600_000)
    db.pexpire("f:c", 1)
    let_pass(0.005, "the key expires")
    assert db.ft("films").search(Query("war").paging(0, 0)).total == 2
    for only, want in (("*", ["f:b", "f:d"]), ("war", ["f:b", "f:a"])):
        assert ids(db.ft("films").search(Query(f"({only})=>[KNN 2 @v $b]").no_content(), {"b": vector(3.1, 0)})) == want


def test_a_remainder_has_the_sign_of_the_dividend(db):
    make_fruit(db)
    assert db.execute_command("FT.AGGREGATE", "fruit", "kiwi", "APPLY", "(0 - 25) % 7", "AS", "r")[1] == ["r", "-4"]


@pytest.mark.full
def test_a_query_ends_when_its_client_has_gone(node, db):
    """The query would copy 50 GB."""
    db.ft("t").create_index([NumericField("n")])
    with node.client(timeout=120) as c:
        c.pipeline([("HSET", i, "n", i) for i in range(50_000)])
        c.send(encode(["FT.AGGREGATE", "t", "*", "APPLY", repr("x" * 10_000), "AS", "t", *["APPLY", "upper(@t)", "AS", "u"] * 100, "GROUPBY", 0]))
        c.socket.shutdown(socket.SHUT_WR)
        assert c.read_raw().startswith(b"-Query was cancelled")


def test_sorting_by_a_sortable_tag(db):
    ft = db.ft("t")
    ft.create_index([TagField("g", sortable=True), TextField("t")])
    for key, tag in zip("abcde", ("b", "C", "A", "b", "")):
        db.hset(key, mapping={"g": tag, "t": "old"})
    db.hset("a", "t", "new")
    db.hset("d", "g", "z")
    db.hdel("c", "g")
    assert ids(ft.search(Query("*").sort_by("g"))) == list("eabdc")


def test_a_write_refused_for_memory_leaves_the_index_as_it_was(db):
    ft = make_fruit(db)
    db.config_set("maxmemory", 1)
    try:
        with pytest.raises(redis.exceptions.OutOfMemoryError):
            until(lambda: db.hset("fruit:kiwi", "price", 3))  # Retry until its shard has seen the new limit.
        with pytest.raises(redis.exceptions.OutOfMemoryError):
            db.hset("fruit:kiwi", "name", "pear")
        assert ft.search("pear").total == 0 and ids(ft.search("kiwi")) == ["fruit:kiwi"]
    finally:
        db.config_set("maxmemory", 0)

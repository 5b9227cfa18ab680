"""Sparse vectors, hybrid queries, FT.CACHESEARCH, FT.RECOMMEND and FT.NAVIGATE, against answers computed here."""
import math
import random
import re
import struct

import pytest

from moonlib.resp import ReplyError
from moonlib.server import start_moon

KNN = "*=>[KNN 3 @v $q]"


@pytest.fixture(name="node", params=[1, 4], scope="module")
def fixture_node(request):
    with start_moon(shards=request.param) as node:
        yield node


@pytest.fixture(name="c")
def fixture_c(node):
    with node.client() as c:
        yield c
        c.call("FT.DROPINDEX", "i")
        c.call("FLUSHALL")


def dense(*numbers, form="f"):
    return struct.pack(f"<{len(numbers)}{form}", *numbers)


def sparse(pairs):
    return b"".join(struct.pack("<If", *pair) for pair in pairs)


def create(c, metric="L2", kind="FLOAT32"):
    c.call(*f"FT.CREATE i SCHEMA t TEXT kind TAG links TAG s SPARSE DIM 100 v VECTOR HNSW 6 TYPE {kind} DIM 2 DISTANCE_METRIC {metric}".split())


def make_line(c):
    """Stores d:0 to d:19, each at the position of its number."""
    create(c)
    c.pipeline([("HSET", f"d:{i}", "v", dense(i, 0), "kind", "odd" if i % 2 else "even", "t", f"text{i}") for i in range(20)])


def fields(flat):
    assert len(set(flat[::2])) == len(flat) // 2, "a field is there twice"
    return {name.decode(): value for name, value in zip(flat[::2], flat[1::2])}


def column(reply, name, kind=float):
    """Returns each key with one of its fields."""
    return [(key.decode(), kind(fields(flat)[name])) for key, flat in zip(reply[1::2], reply[2::2]) if isinstance(flat, list)]


def test_sparse_vectors_are_ranked_by_their_dot_product(c):
    rng, docs = random.Random(1), {}

    def some_pairs():
        return [(rng.randrange(30), rng.randrange(-8, 40) / 8) for _ in range(rng.randrange(6))]

    create(c)
    for step in range(400):
        if step == 200:  # With one shard, these fillers push the later documents into the index's second window.
            c.pipeline([("HSET", "filler", "t", i) for i in range(4100)])
        key, change = f"d:{rng.randrange(90)}", rng.random()
        if change < 0.7:
            docs[key] = some_pairs()
            c.call("HSET", key, "s", sparse(docs[key]), "kind", int(key[2:]) % 2)
        elif change < 0.85:
            c.call("HSET", key, "t", step)
        else:
            c.call(*rng.choice([("DEL", key), ("HDEL", key, "s")]))
            docs.pop(key, None)
        if step % 5:
            continue
        query, odd = some_pairs(), rng.random() < 0.3
        products = {key: [x * y for i, x in query for j, y in pairs if i == j] for key, pairs in docs.items() if not odd or int(key[2:]) % 2}
        want = {key: 1 - sum(terms) for key, terms in products.items() if terms}
        found = column(c.call("FT.SEARCH", "i", ("@kind:{1}" if odd else "*") + "=>[KNN 5 @s $q AS d]", "PARAMS", 2, "q", sparse(query)), "d")
        assert [d for _, d in found] == sorted(want.values())[:5] == [want[key] for key, _ in found]


@pytest.mark.parametrize("blob", [b"seven b", sparse([(100, 1)]), sparse([(1, math.nan)])], ids=["length", "dimension", "weight"])
def test_a_wrong_sparse_vector_is_stored_and_counted(c, blob):
    create(c)
    assert c.call("HSET", "d", "s", blob) == 1
    info = fields(c.call("FT.INFO", "i"))
    assert (info["num_docs"], info["hash_indexing_failures"]) == (0, 1)
    with pytest.raises(ReplyError, match="invalid sparse query blob"):
        c.call("FT.SEARCH", "i", "*=>[KNN 1 @s $q]", "PARAMS", 2, "q", blob)


def rrf(*orders, weights=(1, 1, 1)):
    scores = {key: sum(w / (61 + order.index(key)) for order, w in zip(orders, weights) if key in order) for key in "".join(orders)}
    return [(key, pytest.approx(scores[key])) for key in sorted(scores, key=lambda key: (-scores[key], key))]


def test_three_legs_in_every_spelling(c):
    create(c)
    for key, text, at, weight in (("a", "war war", 3, 2), ("b", "war peace", 2, 4), ("c", "peace", 1, 1), ("d", "love", 0, 3)):
        c.call("HSET", key, "t", text, "v", dense(at, 0), "s", sparse([(7, weight)]), "kind", "x-y" if key in "bc" else "z")
    params = ("PARAMS", 4, "q", dense(0, 0), "s", sparse([(7, 1)]))

    def ask(text):
        return c.call(*text.split(), *params)

    def hybrid(text):
        return [fields(row) for row in ask("FT.HYBRID i SEARCH war " + text)[3]]

    rows = hybrid("VSIM @v $q SPARSE @s $s LOAD 2 @__key @__score LOAD 1 @t")
    assert [(row["__key"].decode(), float(row["__score"])) for row in rows] == rrf("ab", "dcba", "bdac") and rows[0]["t"] == b"war peace"
    best = hybrid("SCORER TFIDF YIELD_SCORE_AS words VSIM @v $q YIELD_SCORE_AS near SPARSE @s $s YIELD_SCORE_AS dot "
                  "COMBINE LINEAR 8 ALPHA 0.1 BETA 0.2 GAMMA 0.7 YIELD_SCORE_AS all")[0]
    words = float(c.call("FT.SEARCH", "i", "war", "SCORER", "TFIDF", "WITHSCORES", "INKEYS", 1, "b")[2])
    # TFIDF gives a and b the same score.
    assert [float(best[name]) for name in ("words", "near", "dot", "all")] == pytest.approx([words, 1 / 5, 4, 0.1 + 0.2 * 5 / 9 + 0.7])
    search = "FT.SEARCH i war HYBRID VECTOR @v $q SPARSE @s $s FUSION RRF "
    reply = ask(search + "WEIGHTS 0 2 3")
    assert column(reply, "__rrf_score") == rrf("dcba", "bdac", weights=(2, 3))
    assert reply[-6:] == [b"bm25_hits", 0, b"dense_hits", 4, b"sparse_hits", 4]
    assert column(ask(search + "FILTER TAG @kind x-*"), "__rrf_score") == rrf("b", "cb", "bc")
    reply = c.call("FT.SEARCH", "i", KNN, "SPARSE", "@s", "$s", *params)
    assert column(reply, "__vec_score") == rrf("dcb", "bda")[:3] and reply[-4:] == [b"dense_hits", 3, b"sparse_hits", 3]
    assert column(ask("FT.SEARCH i @kind:{z} SPARSE @s $s"), "__vec_score") == rrf("da")
    assert c.call("FT.HYBRID", "i", "SEARCH", "war", "VSIM", "@v", b"$" + bytes(7))[1] == 4


def test_a_semantic_cache(node, c):
    make_line(c)
    c.call("HSET", "cache:a", "v", dense(5.5, 0), "answer", "cached")
    c.call("HSET", "cache:b", "v", dense(7, 0), "answer", "other")

    def ask(at, *options, client=c):
        return client.call("FT.CACHESEARCH", "i", "cache:", KNN, "PARAMS", 2, "q", dense(at, 0), "THRESHOLD", 0.25, *options)

    hit = [1, b"cache:a", [b"__vec_score", b"0.25", b"cache_hit", b"true", b"answer", b"cached"]]
    with node.client(resp=3) as resp3:
        # The cached entry is the hit, although d:5 is nearer.
        assert ask(5, "RETURN", 1, "answer") == hit == ask(5, "RETURN", 1, "answer", client=resp3)
    assert column(ask(0), "cache_hit", bytes) == [(f"d:{i}", b"false") for i in range(3)]
    assert len(ask(0, "FALLBACK", "KNN", 12, "NOCONTENT")) == 1 + 12
    assert column(ask(0, "FILTER", "@kind:{odd}", "LIMIT", 1, 5), "__vec_score") == [("d:3", 9), ("d:5", 25)]
    c.call("DEL", "cache:a")
    assert column(ask(5), "cache_hit", bytes)[0] == ("d:5", b"false")
    assert re.findall(rb"search_cache_\w+:(\d+)", c.call("INFO", "modules")) == [b"2", b"4"]


def test_recommendations(c):
    make_line(c)
    reply = c.call("FT.RECOMMEND", "i", "POSITIVE", "d:9", "d:12", "none", "NEGATIVE", "d:1", "K", 2, "FIELD", "v")
    assert column(reply, "__vec_score") == [("d:10", 0), ("d:11", 1)]
    assert c.call("FT.RECOMMEND", "i", "POSITIVE", "d:0", "NOCONTENT") == [10, *(b"d:%d" % i for i in range(1, 11))]
    assert c.call("FT.RECOMMEND", "i", "POSITIVE", "d:0", "FILTER", "@kind:{$k}", "K", 2, "NOCONTENT", "PARAMS", 2, "k", "even") == [2, b"d:2", b"d:4"]


@pytest.mark.parametrize("kind, form", [("FLOAT64", "d"), ("FLOAT16", "e"), ("BFLOAT16", "f"), ("INT8", "b"), ("UINT8", "B")])
def test_recommendations_by_direction_in_every_type(c, kind, form):
    create(c, "COSINE", kind)
    sign = 1 if kind == "UINT8" else -1
    for key, (x, y) in {"long": (100, 0), "short": (3, 4), "between": (20, 10), "flat": (25, 1)}.items():
        blob = dense(x, sign * y, form=form)
        c.call("HSET", key, "v", blob[2:4] + blob[6:] if kind == "BFLOAT16" else blob)
    assert column(c.call("FT.RECOMMEND", "i", "POSITIVE", "long", "short", "K", 1), "__vec_score") == [("between", pytest.approx(0, abs=1e-4))]


def test_navigating_by_links(c):
    make_line(c)
    for key, links in {"d:0": "d:10, gone,d:1", "d:10": "d:0,d:15", "d:15": "d:19,d:10"}.items():
        c.call("HSET", key, "links", links)

    def ask(*options):
        return c.call("FT.NAVIGATE", "i", "*=>[KNN 4 @v $q]", "LINKS", "links", *options, "PARAMS", 2, "q", dense(0, 0))

    assert column(ask("HOPS", 2), "__hop_depth") == [("d:0", 0), ("d:10", 1), ("d:15", 2), ("d:1", 0)]
    assert column(ask("HOPS", 5, "HOP_PENALTY", 3), "__final_score") == [("d:0", 0), ("d:1", 1), ("d:10", 3), ("d:2", 4)]
    assert column(ask("HOPS", 5), "t", bytes)[-1] == ("d:19", b"text19")


def make_graph(c):
    """Builds the paths d:0 -> d:10 <- a node without a key -> d:15 -> gone -> d:19, and d:0 -> d:1."""
    c.call("GRAPH.QUERY", "kb", "CREATE (:Doc {_key: 'd:1'})<-[:R]-(:Doc {_key: 'd:0'})-[:R]->({_key: 'd:10'})<-[:S]-()-[:S]->(:Doc {_key: 'd:15'})"
           "-[:R]->({_key: 'gone'})-[:R]->({_key: 'd:19'})")


@pytest.mark.parametrize("indexed", [False, True])
def test_following_the_edges_of_graphs(c, indexed):
    make_line(c)
    make_graph(c)
    c.call("GRAPH.QUERY", "other", "CREATE ({_key: 'd:1'})-[:R]->({_key: 'd:15'})")
    if indexed:
        c.call("GRAPH.QUERY", "kb", "CREATE INDEX FOR (d:Doc) ON (d._key)")

    def ask(command, k, *options):
        return c.call(command, "i", f"*=>[KNN {k} @v $q]", *options, "PARAMS", 2, "q", dense(0, 0))

    reply = ask("FT.SEARCH", 2, "EXPAND", "GRAPH", "kb", 5)
    assert reply[0] == 5 and column(reply, "__graph_hops") == [("d:0", 0), ("d:1", 0), ("d:10", 1), ("d:15", 3), ("d:19", 5)]
    assert fields(reply[4])["__vec_score"] == b"1" and set(fields(reply[-1])) == {"__graph_hops", "v", "kind", "t"}
    assert dict(column(ask("FT.SEARCH", 2, "EXPAND", "GRAPH", "depth:3"), "__graph_hops")) == {"d:0": 0, "d:1": 0, "d:10": 1, "d:15": 1}
    assert ask("FT.SEARCH", 3, "EXPAND", "GRAPH", "kb", 1, "LIMIT", 1, 1, "NOCONTENT") == [4, b"d:1", b"d:0"]
    assert c.call("FT.SEARCH", "i", "text10", "EXPAND", "GRAPH", 1, "RETURN", 1, "__graph_hops") == [
        2, b"d:10", [b"__graph_hops", b"0"], b"d:0", [b"__graph_hops", b"1"]]
    assert c.call("FT.SEARCH", "i", "nothing", "EXPAND", "GRAPH", 1) == [0]
    assert column(ask("FT.NAVIGATE", 4, "GRAPH", "kb", "HOPS", 3), "__hop_depth") == [("d:0", 0), ("d:10", 1), ("d:15", 3), ("d:1", 0)]
    assert column(c.call("FT.EXPAND", "i", "d:19", "none", "DEPTH", 4, "GRAPH", "kb"), "__graph_hops") == [("d:15", 2), ("d:10", 4)]


def test_errors_name_their_cause(c):
    make_line(c)
    for command, cause in {
        "FT.RECOMMEND none POSITIVE d:1": "Unknown index name",
        "FT.RECOMMEND i POSITIVE gone": "no valid vectors",
        "FT.RECOMMEND i POSITIVE d:1 FIELD t": "no VECTOR field `t`",
        "FT.RECOMMEND i POSITIVE d:1 K 1001": "1 to 1000",
        "FT.CACHESEARCH i c: KNN PARAMS 2 q 12345678": "THRESHOLD is missing",
        "FT.CACHESEARCH i c: words THRESHOLD 1": "invalid KNN query syntax",
        "FT.CACHESEARCH i c: KNN THRESHOLD 1 PARAMS 2 q 123": "blob size",
        "FT.NAVIGATE i KNN HOPS 1 GRAPH none PARAMS 2 q 12345678": "graph not found",
        "FT.SEARCH i * EXPAND GRAPH d:1 2": "graph not found",
        "FT.SEARCH i * EXPAND GRAPH 6": "1 to 5",
        "FT.NAVIGATE i KNN LINKS t PARAMS 2 q 12345678": "no TAG field `t`",
        "FT.HYBRID i SEARCH a VSIM @v 12345678 TIMEOUT": "TIMEOUT",
        "FT.HYBRID i SEARCH a VSIM @v 12345678 SPARSE @t 12345678": "no VECTOR or SPARSE field",
    }.items():
        with pytest.raises(ReplyError, match=cause):
            c.call(*(KNN if word == "KNN" else word for word in command.split()))


def test_garbled_commands_get_one_reply_each(c):
    make_line(c)
    make_graph(c)
    c.call("FT.ALTER", "i", "SCHEMA", "ADD", "n", "NUMERIC")
    c.call("FT.COMPACT", "i")
    rng, tail = random.Random(2), ["LIMIT", 0, 3, "RETURN", 1, "t", "PARAMS", 4, "q", dense(1, 0), "s", sparse([(1, 1)])]
    commands = [[*(KNN if word == "Q" else word for word in text.split()), *tail] for text in (
        "FT.RECOMMEND i POSITIVE d:1 d:2 NEGATIVE d:3 K 3 FIELD v FILTER @kind:{odd}", "FT.CACHESEARCH i d:1 Q THRESHOLD 1 FALLBACK KNN 2",
        "FT.NAVIGATE i Q GRAPH kb HOPS 2", "FT.SEARCH i Q EXPAND GRAPH kb depth:2 WITHSORTKEYS SORTBY t", "FT.EXPAND i d:1 DEPTH 2 GRAPH kb",
        "FT.NAVIGATE i Q LINKS kind HOPS 2 HOP_PENALTY 1", "FT.SEARCH i Q SPARSE @s $s TIMEOUT 0",
        "FT.HYBRID i SEARCH text1 SCORER BM25 VSIM @v $q RANGE 2 RADIUS 9 SPARSE @s $s COMBINE LINEAR 2 GAMMA 1",
        "FT.SEARCH i text1 HYBRID VECTOR @v $q FUSION RRF WEIGHTS 1 1 1 FILTER OR 2 TAG @kind odd NUMERIC @n 1 2")]
    words = [word for command in commands for word in command] + ["", -1, 1000000, "inf"]
    for command in commands:
        c.call(*command)
        cut = [command[:end] for end in range(1, len(command))]
        changed = [[*command[:at], rng.choice(words), *command[at + rng.randrange(3):]] for at in range(1, len(command)) for _ in range(8)]
        assert c.pipeline([*cut, *changed, ["PING"]])[-1] == b"PONG"

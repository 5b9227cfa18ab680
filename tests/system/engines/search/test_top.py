"""Pruned searches must return what unpruned ones do, and a pattern that matches many words or tags must find all their documents."""
import collections
import fnmatch
import itertools
import random
import struct
import threading

import pytest

from moonlib.server import start_moon
from moonlib.setups import usually
from moonlib.together import client_of, together

DOCS = 24_000  # This many documents fill several windows of the index on each shard.
WORDS = [f"w{i}" for i in range(400)] + ["run", "runs", "running"]
WEIGHTS = list(itertools.accumulate([1 / (i + 1) for i in range(400)] + [0.2] * 3))
SCHEMA = ("SCHEMA", "t", "TEXT", "h", "TEXT", "WEIGHT", 3, "sku", "TAG", "n", "NUMERIC", "s", "SPARSE")


def sparse(rng, count):
    """Returns a sparse vector whose low dimensions are common and have small weights, like the terms of a learned sparse model."""
    dimensions = {int(300 * rng.random() ** 4) for _ in range(count)}
    return b"".join(struct.pack("<If", d, rng.uniform(-0.2, 1) * (d + 1) / 30) for d in dimensions)


def make(rng, longest):
    return {"t": " ".join(rng.choices(WORDS, cum_weights=WEIGHTS, k=rng.randint(1, longest))), "h": f"sn{rng.randrange(10**6)} {rng.choice(WORDS)}",
            "sku": f"k{rng.randrange(10**5)},k{rng.randrange(10**5)}", "n": rng.randrange(10**5), "s": sparse(rng, 12)}


@pytest.fixture(name="world", scope="module", params=[1, pytest.param(3, marks=pytest.mark.full)])
def fixture_world(request):
    """Later texts are longer, so the average length has drifted since the first blocks' score bounds were computed."""
    rng, docs, commands = random.Random(request.param), {}, []
    for i in range(DOCS * request.param):
        key, change = f"d{i}", rng.random()
        if change < 0.3 and i > 0:
            key = f"d{rng.randrange(i)}"
        if change < 0.1:
            docs.pop(key, None)
            commands.append(("DEL", key))
            continue
        new = make(rng, 8 + 30 * i // (DOCS * request.param))
        if change < 0.2 and key in docs:
            del new["t"], new["h"]
        docs.setdefault(key, {}).update(new)
        commands.append(("HSET", key, *itertools.chain(*new.items())))
    with start_moon(shards=request.param) as node, node.client() as c:
        c.call("FT.CREATE", "i", *SCHEMA)
        for at in range(0, len(commands), 1000):
            c.pipeline(commands[at:at + 1000])
        yield node, c, docs


def random_query(rng):
    a, b, c = (rng.choice([f"w{int(400 * rng.random() ** 4)}"] * 5 + ["run"]) for _ in range(3))
    return rng.choice([a, a, f"{a} {b}", f"{a}|{b}", f"{a}|{b}|{c}", f"({a} {b})|{c}", f"{a} ~{b}", f"{a} -{b}", f'"{a} {b}"', f"@h:{a}", f"{a}*",
                       f"%{a}%", f"{a} @n:[0 30000]", f"{a}|@sku:{{k1*}}", f"({a})=>{{$weight: 5}}|{b}", f"{a}|sn1*", "*"])


@pytest.mark.heavy
def test_the_first_hits_are_those_of_an_unpruned_search(world):
    _, c, docs = world
    rng = random.Random(1)
    for _ in range(60):
        order = rng.choice([(), (), (), ("SCORER", "TFIDF"), ("SORTBY", "n"), ("SORTBY", "n", "DESC")])
        search, count = ("FT.SEARCH", "i", random_query(rng), "NOCONTENT", "WITHSCORES", *order), rng.choice([1, 10, 50])
        # A search that keeps every match has no score threshold, so nothing is pruned.
        whole = c.call_raw(*search, "LIMIT", 0, 2 * len(docs)).split(b"\r\n", 2 + 4 * count)
        total = int(whole[1][1:])
        first = whole[2:2 + 4 * min(count, total)]
        for option, told in [((), total), (("WITHOUTCOUNT",), min(count, total))]:
            assert c.call_raw(*search, "LIMIT", 0, count, *option).split(b"\r\n")[1:-1] == [b":%d" % told, *first], search


def test_the_nearest_sparse_vectors_are_those_of_an_exact_sum(world):
    _, c, docs = world
    rng, lists = random.Random(2), collections.defaultdict(list)
    for key, doc in docs.items():
        for dimension, weight in struct.iter_unpack("<If", doc["s"]):
            lists[dimension].append((key, weight))
    for _ in range(20):
        blob, below, sums = sparse(rng, rng.choice([3, 20])), rng.choice([10**5, 20000]), collections.defaultdict(float)
        for dimension, weight in struct.iter_unpack("<If", blob):
            for key, own in lists[dimension]:
                sums[key] += weight * own
        best = sorted((score for key, score in sums.items() if docs[key]["n"] <= below), reverse=True)[:5]
        found = c.call("FT.SEARCH", "i", f"@n:[0 {below}]=>[KNN 5 @s $q]", "NOCONTENT", "PARAMS", 2, "q", blob)[1:]
        assert [sums[key.decode()] for key in found] == best


def test_wide_patterns_and_tag_values_leave_nothing_out(world):
    _, c, docs = world
    for pattern in ["sn*", "sn1*", "sn12*", "sn123*", "*7", "*n3*", "s?4*1"]:
        found = c.call("FT.SEARCH", "i", f"@h:w'{pattern}'", "NOCONTENT", "LIMIT", 0, len(docs))[1:]
        assert set(found) == {key.encode() for key, doc in docs.items() if any(fnmatch.fnmatch(word, pattern) for word in doc["h"].split())}
    for pattern in ["k*", "k1*", "*7", "*33*"]:
        fits = sum(any(fnmatch.fnmatch(tag, pattern) for tag in doc["sku"].split(",")) for doc in docs.values())
        assert c.call("FT.SEARCH", "i", f"@sku:{{{pattern}}}", "LIMIT", 0, 0) == [fits]
    assert c.call("FT.TAGVALS", "i", "sku") == sorted({tag.encode() for doc in docs.values() for tag in doc["sku"].split(",")})


@pytest.mark.parametrize("query", ["sn*", "sn9*", "@sku:{k*}"])
def test_a_wide_pattern_follows_documents_that_change_while_it_runs(world, query):
    node, c, _ = world
    done = threading.Event()
    c.pipeline([("HSET", "always", "h", "sn9", "sku", "k", "n", -1), ("HSET", "sometimes", "h", "no", "sku", "no", "n", 10**6)])

    def write(client):
        for n in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            client.pipeline([("HSET", "always", "h", f"sn9x{n}", "sku", f"k{n % 10}x{n}"),
                             ("HSET", "sometimes", *(("h", "no", "sku", "no", "n", -2) if n % 2 else ("h", "sn9", "sku", "k", "n", 10**6)))])

    def read(client):
        try:
            for _ in range(8):
                assert client.call("FT.SEARCH", "i", query, "NOCONTENT", "SORTBY", "n", "LIMIT", 0, 1)[1] == b"always"
        finally:
            done.set()

    try:
        together(client_of(node, write), client_of(node, read))
    finally:
        c.call("DEL", "always", "sometimes")


def test_scores_of_patterns_do_not_depend_on_the_shards():
    replies = []
    for shards in (1, 3):
        with start_moon(shards=shards) as node, node.client() as c:
            c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
            c.pipeline([("HSET", f"d{i}", "t", " ".join(f"ab{(i * 7 + k) % 5000}" for k in range(1 + i % 40))) for i in range(900)])
            found = [c.call("FT.SEARCH", "i", query, "NOCONTENT", "WITHSCORES", "LIMIT", 0, 900) for query in ("ab*", "ab1*", "ab12*")]
            replies.append({(i, key): float(score) for i, reply in enumerate(found) for key, score in zip(reply[1::2], reply[2::2])})
    assert replies[0] == pytest.approx(replies[1], rel=1e-12)


@pytest.mark.parametrize("shards", usually(2, of=[1, 2]))
@pytest.mark.heavy
def test_long_steps_that_run_in_slices_lose_nothing(shards):
    docs, origin = 40000, ("PARAMS", 2, "b", bytes(4))
    with start_moon(shards=shards) as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")
        c.pipeline([("HSET", i, "n", i, "v", struct.pack("<f", i), "shown", -i) for i in range(docs)])
        last = [docs, b"%d" % (docs - 1), b"%d" % (docs - 2)]
        for query in (f"*=>[KNN {docs} @v $b AS d]", "@v:[VECTOR_RANGE 1e10 $b]=>{$YIELD_DISTANCE_AS: d}"):
            assert c.call("FT.SEARCH", "i", query, "NOCONTENT", "SORTBY", "d", "DESC", "LIMIT", 0, 2, *origin) == last
        groups = ("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@n", "REDUCE", "COUNT", 0, "AS", "c")
        assert c.call(*groups, "GROUPBY", 1, "@c", "REDUCE", "COUNT_DISTINCT", 1, "@n", "AS", "all")[1:] == [[b"c", b"1", b"all", b"%d" % docs]]
        reducers = "REDUCE TOLIST 1 @n REDUCE COUNT_DISTINCT 1 @n REDUCE QUANTILE 2 @n 0.25 REDUCE QUANTILE 2 @n 0 REDUCE QUANTILE 2 @n 1"
        listed, *figures = c.call("FT.AGGREGATE", "i", "*", "GROUPBY", 0, *reducers.split())[1][1::2]
        assert (sorted(map(int, listed)), [int(figure) for figure in figures]) == (list(range(docs)), [docs, docs // 4 - 1, 0, docs - 1])
        for offset, count in (0, 10000), (docs - 1000, 1000):  # The second case is a short page from many hits.
            page = c.call("FT.SEARCH", "i", "*", "SORTBY", "n", "RETURN", 1, "n", "LIMIT", offset, count)
            assert page[1:] == [part for i in range(offset, offset + count) for part in (b"%d" % i, [b"n", b"%d" % i])]
            rows = c.call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@shown", "SORTBY", 2, "@n", "ASC", "LIMIT", offset, count)[1:]
            assert [int(row[row.index(b"shown") + 1]) for row in rows] == [-i for i in range(offset, offset + count)]
        roots = c.call("FT.AGGREGATE", "i", "*", "APPLY", "sqrt(@n - 39991)", "AS", "r", "GROUPBY", 0, "REDUCE", "QUANTILE", 2, "@r", 0.5)
        assert roots[1][1] == b"2"  # Most of the square roots are NaN.
        fused = c.call("FT.HYBRID", "i", "SEARCH", "@n:[7 7]", "VSIM", "@v", "$b", "KNN", 2, "K", 3000, "COMBINE", "RRF", 2, "WINDOW", 3000, "LIMIT", 0, 3, *origin)
        assert (fused[1], [row[1] for row in fused[3]]) == (3000, [b"7", b"0", b"1"])


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.heavy
def test_many_hits_of_documents_with_several_vectors_are_merged_in_slices(shards):
    docs, origin = 6000, ("PARAMS", 2, "b", bytes(4))
    with start_moon(shards=shards) as node, node.client() as c:
        c.call("FT.CREATE", "i", *"ON JSON SCHEMA $.v[*] AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2".split())
        vectors = [[[i + 0.25], [i], [i + 0.5]] if i % 2 else [[i], [docs + i]] for i in range(docs)]
        c.pipeline([("JSON.SET", i, "$", f'{{"v": {vectors[i]}}}') for i in range(docs)])
        for query, count in ("*=>[KNN 5000 @v $b AS d]", 5000), ("@v:[VECTOR_RANGE 1e10 $b]=>{$YIELD_DISTANCE_AS: d}", docs):
            found = c.call("FT.SEARCH", "i", query, "RETURN", 1, "d", "SORTBY", "d", "LIMIT", 0, docs, *origin)
            assert (found[0], found[1::2]) == (count, [b"%d" % i for i in range(count)])
            assert [float(fields[1]) for fields in found[2::2]] == pytest.approx([i * i for i in range(count)], rel=1e-6)


def test_the_fields_of_all_hits_together_count_for_the_work_budget():
    with start_moon(shards=2) as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        c.pipeline([("HSET", i, "n", i, "text", "x" * 1000) for i in range(30000)])
        c.call("CONFIG", "SET", "maxmemory-work", "16mb")
        assert c.call_raw("FT.SEARCH", "i", "*", "LIMIT", 0, 30000).startswith(b"-OOM the request needs more working memory")
        for _ in range(4):  # Repeat, to check that no working memory stays accounted after a search.
            assert len(c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 5000)) == 1 + 2 * 5000

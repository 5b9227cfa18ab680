"""The namespaces vector, text, session and cache of the Python SDK."""
import array
import math
import string

import pytest
import redis
from moondb import Avg, Count, Filter, GroupBy, IndexInfo, Limit, SortBy, any_word, decode_vector, encode_sparse, encode_vector, escape

from moonlib.together import until

ODD = "é " + string.punctuation.replace(",", "")
FIELDS = {"title": "TEXT", "kind": "TAG", "n": "NUMERIC", "links": "TAG"}


@pytest.fixture(name="docs")
def fixture_docs(client):
    """Creates twenty documents on a line: doc:n is at (n, 0), and each links to doc:19."""
    client.vector.create_index("docs", dim=2, extra_schema=FIELDS)
    for n in range(20):
        client.hset(f"doc:{n}", mapping={"title": "a ripe kiwi" if n == 7 else "a pear", "kind": ODD if n % 2 else "even", "n": n,
                                         "links": "doc:19", "vec": encode_vector([n, 0])})
    return client


def numbers(hits):
    return [int(hit.key.removeprefix("doc:")) for hit in hits]


def test_vectors_are_converted_to_the_type_of_the_field():
    assert encode_vector(array.array("d", [1, -2])) == bytes.fromhex("0000803f000000c0")
    assert decode_vector(encode_vector([0.5, 3], "float16"), "FLOAT16") == [0.5, 3]
    with pytest.raises(ValueError, match="flat sequence"):
        encode_vector([[1.0, 2.0]])
    with pytest.raises(ValueError, match="whole number"):
        decode_vector(b"abcde")


def test_nearest_neighbours(docs):
    hits = docs.vector.search("docs", [19, 0], k=15)
    assert numbers(hits) == list(range(19, 4, -1))
    assert (hits[3].score, hits[3].fields) == (pytest.approx(9, abs=0.5), {"title": "a pear", "kind": "even", "n": "16", "links": "doc:19"})
    assert numbers(docs.vector.search("docs", [0, 0], 2, filter_expr=f"@kind:{{{escape(ODD)}}}")) == [1, 3]
    assert docs.vector.search("docs", [0, 0], 1, return_fields="vec")[0].fields == {"vec": bytes(8)}
    with pytest.raises(redis.ResponseError, match="size"):
        docs.vector.search("docs", [0, 0, 0])


def test_recommend_and_navigate(docs):
    assert numbers(docs.vector.recommend("docs", ["doc:4", "doc:6"], k=1)) == [5]
    assert numbers(docs.vector.recommend("docs", "doc:10", "doc:4", k=1)) == [8]
    assert [(hit.key, hit.graph_hops) for hit in docs.vector.navigate("docs", [0, 0], 2, links="links")] == [("doc:0", 0), ("doc:19", 1)]
    assert numbers(docs.vector.navigate("docs", [0, 0], 2)) == [0, 1], "there is no graph yet"


def test_dropping_an_index_keeps_its_documents(docs):
    until(lambda: docs.vector.index_info("docs").percent_indexed == 1)
    assert docs.vector.index_info("docs") == IndexInfo("docs", 20, ["doc:"], {**FIELDS, "vec": "VECTOR"}, 2, "L2", 1, 0)
    docs.text.create_text_index("words", {"title": "TEXT WEIGHT 2"})
    assert docs.vector.list_indexes() == ["docs", "words"]
    docs.vector.drop_index("docs")
    docs.text.drop_text_index("words")
    assert (docs.vector.list_indexes(), docs.moon_info()["db0"]["keys"]) == ([], 20)


def test_text_and_hybrid_search(docs):
    (hit,) = docs.text.text_search("docs", any_word(f"Where’s the — “well-known” -kiwi {ODD}"), highlight_fields=["title"], return_fields=["title"])
    assert (hit.key, hit.fields) == ("doc:7", {"title": "a ripe <b>kiwi</b>"}) and hit.score > 0
    assert len(docs.text.text_search("docs", "pear", offset=15, return_fields=[])) == 4
    fused = docs.text.hybrid_search("docs", "kiwi", [0, 0], limit=2)
    assert numbers(fused) == [7, 0] and fused[0].fields.keys() == FIELDS.keys()
    assert numbers(docs.text.hybrid_search("docs", "kiwi", [0, 0], limit=2, filter_expr="@kind:{even}")) == [0, 2]
    assert numbers(docs.text.hybrid_search("docs", "kiwi", [0, 0], limit=2, weights=(0, 1))) == [0, 1]


def test_hybrid_search_with_a_sparse_vector(client):
    client.vector.create_index("docs", dim=2, extra_schema={"title": "TEXT", "sparse_vec": "SPARSE"})
    for n in range(3):
        client.hset(f"doc:{n}", mapping={"title": "pear", "vec": encode_vector([n, 0]), "sparse_vec": encode_sparse({n: 0.5})})
    (hit,) = client.text.hybrid_search("docs", "kiwi", [0, 0], sparse={2: 1}, weights=(1, 1, 5), limit=1)
    assert (hit.key, hit.fields) == ("doc:2", {"title": "pear"})


def test_aggregation_returns_all_rows(docs):
    groups = docs.text.aggregate("docs", "*", [GroupBy("kind", [Count(), Avg("n")]), Filter("@avg_n < 10")])
    assert groups == [{"kind": "even", "count": "10", "avg_n": "9"}]
    assert [int(row["n"]) for row in docs.text.aggregate("docs", "*", [SortBy("n", "DESC")])] == list(range(19, -1, -1))
    assert docs.text.aggregate("docs", "*", [SortBy("n"), Limit(12, 3)], limit=1) == [{"n": "12"}]


def test_a_session_gets_nothing_twice(docs):
    assert [numbers(docs.session.search("docs", "seen", [0, 0], 2)) for _ in range(2)] == [[0, 1], [2, 3]]
    assert sorted(docs.session.history("seen")) == ["doc:0", "doc:1", "doc:2", "doc:3"]
    assert docs.session.set_ttl("seen", 900) and docs.session.reset("seen")
    assert numbers(docs.vector.search("docs", [0, 0], 1, session_key="seen")) == [0]


def test_cache(docs):
    docs.cache.store("doc:*1", [0, 9], old="stale")
    docs.cache.store("doc:*1", [0, 9], ttl=900, answer="42")
    exact = docs.cache.lookup("docs", "doc:*", [0, 9], threshold=0)
    assert exact.cache_hit and exact.results[0].fields == {"answer": "42"} and docs.ttl("doc:*1") > 0
    assert docs.vector.cache_search("docs", "doc:*", [0, 8], threshold=1.5).cache_hit
    missed = docs.cache.lookup("docs", "doc:*", [0, 0], fallback_k=2)
    assert not missed.cache_hit and numbers(missed.results) == [0, 1]
    assert (docs.cache.invalidate_prefix("doc:*", count=3), docs.cache.invalidate("doc:*1"), docs.dbsize()) == (1, False, 20)


def test_a_miss_has_documents_but_no_cache_entries_of_other_prefixes(docs):
    for user in "ann", "bob":
        docs.cache.store(f"doc:{user}:1", [-1, 0], answer=user)
    missed = docs.cache.lookup("docs", "doc:ann:", [-2, 0], fallback_k=3)
    assert [hit.key for hit in missed.results] == ["doc:ann:1", "doc:0"] and missed.results[0].fields == {"answer": "ann"}


def test_threshold_zero_takes_the_same_vector_under_cosine(client):
    client.vector.create_index("docs", metric="COSINE")
    for n in range(1, 9):
        vector = [math.sin(n * i) for i in range(384)]
        assert not client.cache.lookup("docs", "doc:", vector, threshold=0).cache_hit
        client.cache.store(f"doc:{n}", vector)
        assert client.cache.lookup("docs", "doc:", vector, threshold=0).cache_hit

"""Runs typical work of RedisVL and LangChain's Redis vector store. Vectors are computed from the letters of a text, so no model is
needed."""
import asyncio
import string

import redis
from langchain_core.documents import Document
from langchain_core.embeddings import Embeddings
from langchain_redis import RedisVectorStore
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import SemanticMessageHistory
from redisvl.index import AsyncSearchIndex, SearchIndex
from redisvl.query import AggregateHybridQuery, CountQuery, FilterQuery, HybridQuery, TextQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text
from redisvl.redis.utils import array_to_buffer
from redisvl.utils.vectorize import CustomVectorizer

from checks import Skip, check, main, restart, until

FRUIT = [("kiwi", "a ripe kiwi", "light-green", 3, "13.4,52.5"), ("melon", "sweet melon", "light-green", 9, "2.35,48.85"),
         ("plum", "a ripe plum", "dark blue", 4, "13.5,52.4")]
SCHEMA = {
    "index": {"name": "fruit", "prefix": "fruit"},
    "fields": [{"name": "name", "type": "tag"}, {"name": "text", "type": "text"}, {"name": "colour", "type": "tag"},
               {"name": "price", "type": "numeric", "attrs": {"sortable": True}}, {"name": "place", "type": "geo"},
               {"name": "v", "type": "vector", "attrs": {"dims": 26, "algorithm": "hnsw", "distance_metric": "cosine"}}],
}


def embed(text, **_):
    return [float(text.count(letter)) for letter in string.ascii_lowercase]


class Letters(Embeddings):
    def embed_query(self, text):
        return embed(text)

    def embed_documents(self, texts):
        return [embed(text) for text in texts]


def url(server):
    return f"redis://127.0.0.1:{server.port}"


def prepare(server):
    with redis.Redis(port=server.port) as c:
        try:
            for name in c.execute_command("FT._LIST"):
                c.execute_command("FT.DROPINDEX", name)
        except redis.ResponseError as error:
            raise Skip("no search") from error
        c.flushall()


def make_fruit(server):
    index = SearchIndex.from_dict(SCHEMA, redis_url=url(server))
    index.create()
    index.load([{"name": name, "text": text, "colour": colour, "price": price, "place": place, "v": array_to_buffer(embed(text), "float32")}
                for name, text, colour, price, place in FRUIT], id_field="name")
    return index


def names(rows):
    return [row["name"] for row in rows]


def nearest(text, **more):
    return VectorQuery(embed(text), "v", return_fields=["name"], **more)


@check
def redisvl_queries(server):
    index = make_fruit(server)
    rows = index.query(nearest("a ripe plum", num_results=2, ef_runtime=20))
    assert names(rows) == ["plum", "kiwi"] and float(rows[0]["vector_distance"]) < 1e-6
    assert names(index.query(VectorRangeQuery(embed("sweet melons"), "v", ["name"], distance_threshold=0.1, epsilon=0.05))) == ["melon"]
    for only, want in [(Tag("colour") == "dark blue", ["plum"]), ((Tag("colour") == "light-green") & (Num("price") > 3), ["melon"]),
                       (Tag("name") != ["kiwi", "plum"], ["melon"]), (Text("text") % "mel*", ["melon"]), (Text("text") == "ripe kiwi", ["kiwi"]),
                       ((Num("price") == 3) | (Num("price") >= 9), ["kiwi", "melon"]), (Geo("place") == GeoRadius(2.3, 48.8, 50, "km"), ["melon"])]:
        assert sorted(names(index.query(nearest("plum", filter_expression=only)))) == want, str(only)
        assert index.query(CountQuery(only)) == len(want)
    pages = index.paginate(FilterQuery(Num("price") > 0, ["name"], sort_by="price"), page_size=2)
    assert [names(page) for page in pages] == [["kiwi", "plum"], ["melon"]]
    assert names(index.query(TextQuery("ripe plums", "text", return_fields=["name"], stopwords=None))) == ["plum", "kiwi"]
    assert [rows[0]["name"] for rows in index.batch_query([nearest("kiwi"), nearest("melon")])] == ["kiwi", "melon"]


@check
def redisvl_hybrid_queries(server):
    index = make_fruit(server)
    query = {"text": "plum", "text_field_name": "text", "vector": embed("ripe plum"), "vector_field_name": "v", "return_fields": ["name"], "stopwords": None}
    assert names(index.query(AggregateHybridQuery(**query))) == ["plum", "kiwi", "melon"]
    assert names(index.query(HybridQuery(**query))) == ["plum", "kiwi", "melon"]
    rows = index.query(HybridQuery(**query, combination_method="LINEAR", filter_expression=Num("price") < 5, yield_text_score_as="words",
                                   yield_vsim_score_as="near", yield_combined_score_as="both"))
    assert names(rows) == ["plum", "kiwi"] and all(float(rows[0][name]) > 0 for name in ("words", "near", "both"))


@check
def redisvl_index_after_a_restart(server):
    make_fruit(server)
    restart()
    index = SearchIndex.from_existing("fruit", redis_url=url(server))
    until(lambda: int(index.info()["num_docs"]) == 3)
    assert index.listall() == ["fruit"] and index.schema.fields["v"].attrs.dims == 26 and index.fetch("kiwi")["price"] == "3"

    async def ask():
        async with AsyncSearchIndex.from_dict(SCHEMA, redis_url=url(server)) as other:
            return await other.query(nearest("kiwi", num_results=1))

    assert names(asyncio.run(ask())) == ["kiwi"]
    assert index.drop_keys("fruit:kiwi") == 1 and index.clear() == 2
    index.delete()
    assert not index.exists()


@check
def redisvl_cache_and_history(server):
    common = {"vectorizer": CustomVectorizer(embed), "redis_url": url(server)}
    SemanticCache("answers", ttl=600, **common).store("capital of france", "Paris")
    cache = SemanticCache("answers", **common)  # Opening the cache again compares its schema with that of the existing index.
    assert cache.check("the capital of france")[0]["response"] == "Paris" and not cache.check("buzz")
    history = SemanticMessageHistory("chat", **common)
    history.add_messages([{"role": "user", "content": "sweet melon"}, {"role": "user", "content": "a ripe kiwi"}])
    assert history.get_relevant("sweet melons", as_text=True) == ["sweet melon"] and len(history.get_recent()) == 2


@check
def langchain_vector_store(server):
    store = RedisVectorStore(Letters(), index_name="docs", redis_url=url(server),
                             metadata_schema=[{"name": "colour", "type": "tag"}, {"name": "price", "type": "numeric"}])
    store.add_documents([Document(text, metadata={"colour": colour, "price": price}) for _, text, colour, price, _ in FRUIT], ids=[f[0] for f in FRUIT])
    (best, distance), _ = store.similarity_search_with_score("a ripe plum", k=2)
    assert best.page_content == "a ripe plum" and best.metadata["colour"] == "dark blue" and distance < 1e-6
    assert [d.page_content for d in store.similarity_search("plum", filter=Num("price") > 5)] == ["sweet melon"]
    assert [d.page_content for d in store.max_marginal_relevance_search("ripe plum", k=2)][0] == "a ripe plum"
    assert store.as_retriever(search_kwargs={"k": 1}).invoke("kiwi")[0].page_content == "a ripe kiwi"
    assert store.get_by_ids(["melon"])[0].page_content == "sweet melon"
    assert store.delete(["kiwi"])
    assert len(RedisVectorStore.from_existing_index("docs", Letters(), redis_url=url(server)).similarity_search("kiwi")) == 2


main(prepare)

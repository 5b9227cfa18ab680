"""The quick-starts of the frameworks that keep JSON documents: LangGraph's checkpointer and store, Redis OM, RedisVL, LangChain.

With NATIVE_CLUSTER in the environment they get redis-py's cluster client instead of an address."""
import asyncio
import contextlib
import operator
import os
import string
from typing import Annotated, TypedDict

import redis
import redis.asyncio
from langchain_core.embeddings import Embeddings
from langchain_core.outputs import Generation
from langchain_redis import RedisCache, RedisChatMessageHistory, RedisSemanticCache, RedisVectorStore
from langgraph.checkpoint.redis import AsyncRedisSaver, RedisSaver, ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query import VectorQuery
from redisvl.query.filter import Num, Tag
from redisvl.utils.vectorize import CustomVectorizer

from checks import Skip, check, main


def embed(text, **_):
    return [float(text.count(letter)) for letter in string.ascii_lowercase]


class Letters(Embeddings):
    def embed_query(self, text):
        return embed(text)

    def embed_documents(self, texts):
        return [embed(text) for text in texts]


def url(server):
    return f"redis://127.0.0.1:{server.port}"


NATIVE = "NATIVE_CLUSTER" in os.environ


def client(server, **options):
    return (redis.RedisCluster if NATIVE else redis.Redis)("127.0.0.1", server.port, **options)


def way(server):
    """The argument that tells a framework where its server is."""
    return {"redis_client": client(server)} if NATIVE else {"redis_url": url(server)}


def prepare(server):
    with client(server) as c:
        try:
            for name in redis.Redis(port=server.port).execute_command("FT._LIST"):
                c.ft(name).dropindex()
        except redis.ResponseError as error:
            raise Skip("no search") from error
        c.flushall()


class Chat(TypedDict):
    said: Annotated[list, operator.add]


def chat(saver):
    graph = StateGraph(Chat)
    graph.add_sequence([("greet", lambda _: {"said": ["hello"]}), ("ask", lambda _: {"said": [interrupt("name?")]})])
    return graph.add_edge(START, "greet").compile(checkpointer=saver)


def thread(name):
    return {"configurable": {"thread_id": name}}


@check
def langgraph_checkpoints(server):
    with RedisSaver.from_conn_string(**way(server), ttl={"default_ttl": 60, "refresh_on_read": True}) as saver:
        saver.setup()
        for name in "one", "two":
            chat(saver).invoke({"said": [name]}, thread(name))
        assert chat(saver).get_state(thread("one")).next == ("ask",)
        assert chat(saver).invoke(Command(resume="ann"), thread("one")) == {"said": ["one", "hello", "ann"]}
        assert [state.metadata["step"] for state in chat(saver).get_state_history(thread("one"))] == [2, 1, 0, -1]
        assert len(list(saver.list(thread("two"), filter={"source": "input"}))) == 1
        saver.delete_thread("one")
        assert saver.get_tuple(thread("one")) is None and saver.get_tuple(thread("two"))


@check
def langgraph_shallow_and_async(server):
    with ShallowRedisSaver.from_conn_string(**way(server)) as saver:
        saver.setup()
        chat(saver).invoke({"said": []}, thread("shallow"))
        assert chat(saver).invoke(Command(resume="bob"), thread("shallow")) == {"said": ["hello", "bob"]}

    async def talk():
        # RedisVL reads the FT.INFO of an asynchronous cluster client as RESP2.
        where = {"redis_client": await redis.asyncio.RedisCluster("127.0.0.1", server.port, protocol=2)} if NATIVE else way(server)
        async with AsyncRedisSaver.from_conn_string(**where) as other:
            await chat(other).ainvoke({"said": []}, thread("async"))
            return await chat(other).ainvoke(Command(resume="eve"), thread("async"))

    assert asyncio.run(talk()) == {"said": ["hello", "eve"]}


@check
def langgraph_store(server):
    index = {"dims": 26, "embed": Letters(), "fields": ["text"]}
    with contextlib.nullcontext(RedisStore(client(server), index=index)) if NATIVE else RedisStore.from_conn_string(url(server), index=index) as store:
        store.setup()
        for key, text in ("a", "sweet melon"), ("b", "a ripe kiwi"):
            store.put(("memories", "ann"), key, {"text": text})
        assert store.get(("memories", "ann"), "a").value == {"text": "sweet melon"}
        assert [item.key for item in store.search(("memories",), query="kiwi")] == ["b", "a"]
        assert store.list_namespaces() == [("memories", "ann")]
        store.delete(("memories", "ann"), "a")
        assert [item.key for item in store.search(("memories", "ann"))] == ["b"]


@check
def redis_om_models(server):
    os.environ["REDIS_OM_URL"] = url(server)  # Redis OM reads this variable when it is imported, and otherwise uses port 6379.
    from redis_om import EmbeddedJsonModel, Field, JsonModel, SchemaDetector

    class Address(EmbeddedJsonModel, index=True):
        city: str = Field(index=True)

    class Customer(JsonModel, index=True):
        name: str = Field(index=True)
        age: int = Field(index=True, sortable=True)
        bio: str = Field(index=True, full_text_search=True)
        skills: list[str] = Field(index=True)
        address: Address

    SchemaDetector().run()
    if NATIVE:  # Redis OM makes its indexes only with a plain client.
        Customer.Meta.database = client(server, decode_responses=True)
    ann = Customer(name="ann", age=38, bio="grows ripe kiwis", skills=["c", "go"], address=Address(city="San Jose")).save()
    Customer(name="bob", age=21, bio="sells melons", skills=["go"], address=Address(city="Oslo")).save()
    assert Customer.get(ann.pk) == ann
    for query, wanted in [(Customer.age > 30, ["ann"]), (Customer.bio % "kiwi", ["ann"]), (Customer.skills << "go", ["bob", "ann"]),
                          (Customer.address.city == "San Jose", ["ann"]), (~(Customer.name == "ann") | (Customer.age == 1), ["bob"])]:
        assert [found.name for found in Customer.find(query).sort_by("age").all()] == wanted
    ann.update(age=39)
    assert Customer.find(Customer.age == 39).count() == 1 and Customer.delete(ann.pk) == 1 and len(list(Customer.all_pks())) == 1


@check
def redisvl_documents_and_router(server):
    index = SearchIndex.from_dict({"index": {"name": "fruit", "prefix": "fruit", "storage_type": "json"}, "fields": [
        {"name": "name", "type": "tag"}, {"name": "price", "type": "numeric", "path": "$.offer.price"},
        {"name": "v", "type": "vector", "attrs": {"dims": 26, "algorithm": "flat", "distance_metric": "cosine"}}]}, **way(server))
    index.create()
    index.load([{"name": name, "offer": {"price": price}, "v": embed(name)} for name, price in (("kiwi", 3), ("melon", 9), ("plum", 4))], id_field="name")
    rows = index.query(VectorQuery(embed("lemon"), "v", ["name", "price"], filter_expression=(Num("price") > 3) & (Tag("name") != "x")))
    assert [(row["name"], row["price"]) for row in rows] == [("melon", "9"), ("plum", "4")] and index.fetch("kiwi")["offer"] == {"price": 3}
    routes = [Route(name="fruit", references=["ripe kiwi"], distance_threshold=0.3), Route(name="noise", references=["buzz"], distance_threshold=0.3)]
    router = SemanticRouter("topics", routes, vectorizer=CustomVectorizer(embed), **way(server))
    assert router("a ripe kiwi").name == "fruit" and router("mmm").name is None


@check
def langchain_caches_and_history(server):
    for cache in RedisCache(**way(server), ttl=600), RedisSemanticCache(Letters(), **way(server)):
        cache.update("capital of france", "model", [Generation(text="Paris")])
        assert cache.lookup("capital of france", "model")[0].text == "Paris" and not cache.lookup("buzz", "model")
    history = RedisChatMessageHistory("session-1", **way(server))
    history.add_user_message("a ripe kiwi")
    history.add_ai_message("sweet melon")
    assert [message.content for message in history.messages] == ["a ripe kiwi", "sweet melon"] and len(history.search_messages("kiwi")) == 1
    history.clear()
    assert not history.messages
    if NATIVE:  # The vector store takes no cluster client.
        return
    store = RedisVectorStore(Letters(), index_name="docs", redis_url=url(server), storage_type="json", metadata_schema=[{"name": "colour", "type": "tag"}])
    store.add_texts(["a ripe kiwi", "a ripe plum"], [{"colour": "green"}, {"colour": "blue"}])
    assert store.similarity_search("kiwi", filter=Tag("colour") == "blue")[0].page_content == "a ripe plum"


main(prepare)

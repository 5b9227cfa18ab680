"""Tests JSON, schemas given as lists, graph.vsearch and pushed changes in the Python SDK, on one node."""
import asyncio

import pytest
import redis
from moondb import AsyncMoonClient, GraphHit, MoonClient, encode_vector

from moonlib.packages import url_of
from moonlib.together import until


def test_json(client):
    document = {"name": "Zoë", "n": 1, "tags": ["a"], "deep": {"n": "x"}}
    assert client.json.set("u", document) and not client.json.set("u", 1, nx=True) and not client.json.set("v", 1, xx=True)
    assert client.json.mget(["u", "v"]) == [document, None] and client.json.mget([]) == []
    assert client.json.append("u", "$.tags", "b", {"c": None}) == [3] and client.json.increment("u", "$..n", 1.5) == [2.5, None]
    client.json.merge("u", {"deep": None, "new": True})
    assert client.json.delete("u", path="$.tags[2]") == 1
    assert client.json.get("u") == {"name": "Zoë", "n": 2.5, "tags": ["a", "b"], "new": True}
    assert (client.json.select("u", "$.tags[*]"), client.json.select("v", "$"), client.json.get("v")) == (["a", "b"], [], None)
    pytest.raises(ValueError, client.json.select, "u", "name")


def test_an_index_over_json(client):
    client.vector.create_index("docs", dim=2, on="JSON", extra_schema={"$.kind AS kind": "TAG"})
    for n in range(4):
        client.json.set(f"doc:{n}", {"vec": [n, 0], "kind": "odd" if n % 2 else "even"})
    hits = client.vector.search("docs", [0, 0], filter_expr="@kind:{odd}", return_fields=["kind"])
    assert [(hit.key, hit.fields) for hit in hits] == [("doc:1", {"kind": "odd"}), ("doc:3", {"kind": "odd"})]


@pytest.mark.parametrize("schema", [{"title": "TEXT WEIGHT 2", "my tag": "TAG"}, [("title", "TEXT WEIGHT 2"), ["my tag", "TAG"]],
                                    ["title", "TEXT", "WEIGHT", 2, "my tag", "TAG"], ["title TEXT WEIGHT 2", "'my tag' TAG"],
                                    [("title", "TEXT", "WEIGHT", 2), ("my tag", "TAG", "SEPARATOR", " ")]])
def test_every_form_of_a_schema(node, schema):
    with MoonClient.from_url(url_of(node)) as client:
        client.vector.create_index("docs", dim=2, extra_schema=schema)
        assert client.vector.index_info("docs").fields == {"title": "TEXT", "my tag": "TAG", "vec": "VECTOR"}


def test_vsearch(client):
    a, b, c = (client.graph.add_node("g", "N", vector=vector) for vector in ([1, 0], [3, 4], [0, 1]))
    client.graph.add_edge("g", a, b, "R")
    client.graph.add_edge("g", c, b, "S")
    assert client.graph.vsearch("g", a, 2, 5, encode_vector([0, 1])) == [GraphHit(c, 1, 2), GraphHit(b, pytest.approx(0.8), 1)]
    for options in ({"edge_type": "R"}, {"direction": "OUT", "field_name": "vec"}):
        assert [hit.id for hit in client.graph.vsearch("g", a, 2, 5, [0, 1], **options)] == [b]


def values(batch):
    return [event.args[1] for event in batch.events]


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_subscription_goes_on_after_its_connection_is_cut(node, protocol):
    with MoonClient.from_url(url_of(node), protocol=protocol) as client, client.cdc.subscribe(prefix="k", credit=2) as changes:
        assert changes.next_batch(0.05) is None
        seen = []
        for n in range(6):
            if n % 2 == 0:
                client.client_kill_filter(skipme=True)
            client.mset({"other": n, "k": n})
            seen += values(changes.next_batch(60))
        assert seen == list("012345")


def test_a_slot_advances_only_past_batches_that_were_handled(node):
    with MoonClient.from_url(url_of(node)) as client:
        client.cdc.create_slot("pushed", "$")
        client.set("k", 1)
        with pytest.raises(KeyError), client.cdc.subscribe("@pushed") as changes:
            raise KeyError(next(iter(changes)))
        with client.cdc.subscribe("@pushed") as changes:
            assert values(changes.next_batch(60)) == ["1"]
        assert list(changes) == []
        until(lambda: client.cdc.read("@pushed").events == [])
        client.cdc.drop_slot("pushed")
        pytest.raises(redis.ResponseError, client.cdc.subscribe, "@pushed")


def test_an_asyncio_subscription(node):
    async def main():
        async with AsyncMoonClient.from_url(url_of(node)) as client, await client.cdc.subscribe() as changes:
            assert await changes.next_batch(0.05) is None
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(changes.next_batch(), 0.05)
            await client.set("k", "v")
            async for batch in changes:
                return values(batch)

    assert asyncio.run(main()) == ["v"]

"""Tests search hits with totals, order and paging, the namespaces of pipelines, and dates as Cypher parameters."""
import asyncio
import datetime
import json
import zoneinfo

import pytest
import redis
from moondb import AsyncMoonClient, GraphNode, MoonClient, encode_vector

from moonlib.packages import url_of

VECTOR = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"


def fill(client):
    """Stores items. item:n is at (n, 0), and costs less the farther out it is."""
    schema = {"$.title AS title": "TEXT", "$.price AS price": "NUMERIC", "$.parts[*]['e m'] AS part": VECTOR}
    client.vector.create_index("shop", dim=2, prefix="item:", on="JSON", extra_schema=schema)
    for n in range(12):
        client.json.set(f"item:{n}", {**shown(n), "vec": [n, 0], "parts": [{"name": "foot", "e m": [0.5, n]}]})


def shown(n):
    return {"title": "lamp" if n % 2 else "desk", "price": 100 - n, "size": [1, 2], "parts": [{"name": "foot"}]}


def numbers(hits):
    return [int(hit.key.partition(":")[2]) for hit in hits]


def test_json_hits_are_parsed_and_have_no_vectors(client):
    fill(client)
    for hits in (client.vector.search("shop", [1, 0], 1), client.text.text_search("shop", "@price:[99 99]"),
                 client.text.hybrid_search("shop", "@price:[99 99]", [1, 0], limit=1), client.session.search("shop", "seen", [1, 0], 1),
                 client.cache.lookup("shop", "item:", [1, 0], k=1).results, client.vector.recommend("shop", ["item:0", "item:2"], k=1)):
        (hit,) = hits
        assert hit.fields == json.loads(hit.fields["$"]) == json.loads(hit.fields.get("$")) == shown(1)
    assert json.loads(client.vector.search("shop", [1, 0], 1, return_fields=["vec"])[0].fields["vec"]) == [1, 0]


def test_a_search_by_words_leaves_out_the_vectors_of_hashes(client):
    client.hset("doc:1", mapping={"title": "lamp", "$": "5", "vec": encode_vector([1, 0]), "other": encode_vector([0, 0])})
    for extra, visible in (({"other": VECTOR}, {"title", "$"}), ({}, {"title", "$", "other"})):
        client.vector.create_index("docs", dim=2, extra_schema={"title": "TEXT", **extra})
        client.execute_command("FT.COMPACT", "docs")
        assert client.text.text_search("docs", "lamp")[0].fields.keys() == visible
        client.vector.drop_index("docs")


def test_a_user_who_may_only_search_gets_hits(node):
    with MoonClient.from_url(url_of(node)) as admin:
        fill(admin)
        admin.execute_command("ACL", "SETUSER", "finder", "on", ">secret", "~*", "+ft.search")
        with MoonClient(port=node.port, username="finder", password="secret") as client:
            assert client.vector.search("shop", [1, 0], 1)[0].fields.keys() == shown(1).keys()
        admin.acl_deluser("finder")


def test_totals_order_and_pages(client):
    fill(client)
    searches = {
        (1, 3, 5, 7, 9, 11): lambda **page: client.text.text_search("shop", "lamp", **page),
        (0, 1, 2, 3, 4): lambda **page: client.vector.search("shop", [0, 0], 5, **page),
        (0, 1, 2, 3, 4, 5, 7, 9, 11): lambda **page: client.text.hybrid_search("shop", "lamp", [0, 0], k_per_stream=6, **page),
    }
    for expected, search in searches.items():
        for order in ({}, {"sort_by": "price"}, {"sort_by": "price", "descending": True}):
            pages = [search(offset=offset, limit=2, **order) for offset in range(0, len(expected), 2)]
            found = [n for page in pages for n in numbers(page)]
            assert {page.total for page in pages} == {len(expected)}
            assert (found if order else sorted(found)) == sorted(expected, reverse=order.keys() == {"sort_by"})
    pytest.raises(ValueError, client.vector.search, "shop", [0, 0], 5, offset=5)
    pytest.raises(ValueError, client.vector.search, "shop", [0, 0], session_key="seen", sort_by="price")


def queue_all(pipeline):
    pipeline.json.set("item:1", {"title": "lamp", "vec": [1, 0]}).set("plain", "é").get("plain")
    pipeline.json.get("missing")
    pipeline.json.mget([])
    pipeline.graph.query("g", "CREATE (n:Lamp {watts: 40}) RETURN n")
    pipeline.mq.create("jobs")
    pipeline.mq.push("jobs", {"blob": b"\xff"})
    pipeline.mq.peek("jobs")
    pipeline.vector.search("shop", [1, 0], 1)
    pipeline.json.get("plain")


def check_all(results):
    *plain, created, _, _, messages, hits, error = results
    assert plain == [True, True, "é", None, []] and created.rows == [[GraphNode(0, ["Lamp"], {"watts": 40})]]
    assert messages[0].fields == {"blob": b"\xff"} and hits[0].fields == {"title": "lamp"} and isinstance(error, redis.ResponseError)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("transaction", [True, False])
def test_pipelines_have_the_namespaces(node, protocol, transaction):
    options = {"protocol": protocol, "decode_responses": True}

    async def with_asyncio():
        async with AsyncMoonClient.from_url(url_of(node), **options) as client, client.pipeline(transaction) as pipeline:
            queue_all(pipeline)
            return await pipeline.execute(raise_on_error=False)

    with MoonClient.from_url(url_of(node), **options) as client, client.pipeline(transaction) as pipeline:
        client.vector.create_index("shop", dim=2, prefix="item:", on="JSON")
        queue_all(pipeline)
        assert client.dbsize() == 0
        check_all(pipeline.execute(raise_on_error=False))
        assert pipeline.get("plain").execute() == ["é"]
        client.delete("g", "jobs")
        check_all(asyncio.run(with_asyncio()))


def test_a_pipeline_that_watches(node):
    with MoonClient.from_url(url_of(node)) as client, client.pipeline() as pipeline:
        client.json.set("cart", {"items": 1})
        pipeline.watch("cart")
        assert pipeline.json.get("cart") == {"items": 1}
        pipeline.multi()
        pipeline.json.increment("cart", "$.items")
        assert pipeline.execute() == [[2]]


def test_a_pipeline_refuses_what_it_could_only_begin(node):
    with MoonClient.from_url(url_of(node)) as client, client.pipeline() as pipeline:
        for call in (lambda: pipeline.session.search("i", "seen", [0]), lambda: pipeline.temporal.restore("k", 1),
                     lambda: pipeline.cache.invalidate_prefix("k"), lambda: pipeline.mq.pop("q", block_ms=900),
                     lambda: pipeline.vector.search("i", [0], expand_graph="g"), pipeline.cdc.read, pipeline.cdc.subscribe):
            with pytest.raises(redis.RedisError, match="several commands"):
                call()
        assert pipeline.execute() == []


def test_dates_are_cypher_parameters(node):
    paris = zoneinfo.ZoneInfo("Europe/Paris")
    same = {
        "date({year: 987, month: 2, day: 3})": datetime.date(987, 2, 3),
        "localdatetime('2025-01-02T03:04:05.000006')": datetime.datetime(2025, 1, 2, 3, 4, 5, 6),
        "datetime('2025-01-02T03:04Z')": datetime.datetime(2025, 1, 2, 3, 4, tzinfo=datetime.timezone.utc),
        "datetime('2025-10-26T02:30[Europe/Paris]') + duration('PT1H')": datetime.datetime(2025, 10, 26, 2, 30, tzinfo=paris, fold=1),
        "localtime('23:59:01.5')": datetime.time(23, 59, 1, 500000),
        "time('08:00-03:30')": datetime.time(8, tzinfo=datetime.timezone(-datetime.timedelta(hours=3.5))),
        "duration({days: 2, milliseconds: 1500})": datetime.timedelta(days=2, seconds=1.5),
        "duration({milliseconds: -500})": datetime.timedelta(seconds=-0.5),
    }
    with MoonClient.from_url(url_of(node)) as client:
        for cypher, value in same.items():
            assert client.graph.query("g", f"RETURN $v[0] = {cypher}", {"v": [value]}).rows == [[True]], cypher

"""Runs typical work of FalkorDB's client and its LangChain package."""
import asyncio
import datetime
import pathlib
import subprocess
import sys
import tempfile

import redis
from falkordb import FalkorDB
from falkordb.asyncio import FalkorDB as AsyncFalkorDB
from langchain_core.documents import Document
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_falkordb import FalkorDBChatMessageHistory, FalkorDBGraph, FalkorDBVector, SearchType
from langchain_falkordb.graphs import GraphDocument, Node, Relationship

from checks import check, main, restart, until

HOST = "127.0.0.1"
ROAD = "CREATE (:City {name: 'Bonn', v: vecf32([1, 0])})-[:ROAD {km: 28.5}]->(:City:Large {name: 'Köln', v: vecf32([0, 1])})"


def prepare(server):
    with redis.Redis(HOST, server.port) as r:
        r.flushall()


def error_of(function, *args, **options):
    try:
        function(*args, **options)
    except redis.ResponseError as error:
        return str(error)
    return ""


def roads(port, **options):
    graph = FalkorDB(HOST, port, **options).select_graph("roads")
    made = graph.query(ROAD)
    assert (made.nodes_created, made.relationships_created, made.properties_set, made.labels_added) == (2, 1, 5, 2) and made.run_time_ms > 0
    return graph


@check
def entities(server):
    for port, protocol in [(server.port, 2), (server.port, 3), (server.cluster_port, 2)]:
        graph = roads(port, protocol=protocol)
        [[path, road, city]] = graph.ro_query("MATCH p = ()-[r]->(b {name: $name}) RETURN p, r, b", {"name": "Köln"}, timeout=20000).result_set
        assert (city.labels, city.properties) == (["City", "Large"], {"name": "Köln", "v": [0, 1]})
        assert (road.relation, road.properties, path.last_node(), path.edge_count()) == ("ROAD", {"km": 28.5}, city, 1)
        graph.delete()


@check
def values(server):
    graph = roads(server.port)
    for value in [1, -2.5, True, None, 'a "b" \\ \' RETURN 2 //\n', [1, ["x"]], {"a": {"b": [1]}}]:
        assert graph.query("RETURN $v", {"v": value}).result_set == [[value]]
    assert graph.query("RETURN date('2020-01-02'), localtime('03:04:05'), point({latitude: 1, longitude: 2})").result_set == [
        [datetime.date(2020, 1, 2), datetime.time(3, 4, 5), {"latitude": 1, "longitude": 2}]]


@check
def indexes_and_constraints(server):
    graph = roads(server.port)
    assert graph.create_edge_range_index("ROAD", "km").indices_created == 1
    graph.create_node_fulltext_index("City", "name")
    graph.create_node_vector_index("City", "v", dim=2)
    graph.create_node_unique_constraint("City", "name")
    graph.create_edge_mandatory_constraint("ROAD", "km")
    restart()
    graph = FalkorDB(HOST, server.port).select_graph("roads")
    until(lambda: [c["status"] for c in graph.list_constraints()] == ["OPERATIONAL"] * 2)
    assert sorted(row[0] for row in graph.list_indices().result_set) == ["City", "ROAD"]
    assert "unique constraint violation" in error_of(graph.query, ROAD)
    for call in ["fulltext.queryNodes('City', 'bonn')", "vector.queryNodes('City', 'v', 1, vecf32([2, 0]))"]:
        assert graph.query(f"CALL db.idx.{call} YIELD node RETURN node.name").result_set == [["Bonn"]]
    graph.drop_node_unique_constraint("City", "name")
    assert graph.drop_node_vector_index("City", "v").indices_deleted == 1


@check
def plans_and_management(server):
    db, graph = FalkorDB(HOST, server.port), roads(server.port)
    query = "MATCH (c:City) RETURN c"
    assert graph.explain(query).structured_plan.name == "Results"
    assert graph.profile(query).structured_plan.children[0].profile_stats.records_produced == 2
    assert len(graph.copy("copy").query(query).result_set) == 2 and sorted(db.list_graphs()) == ["copy", "roads"]
    assert "timed out" in error_of(graph.query, "UNWIND range(1, 99999) AS a UNWIND range(1, 99999) AS b RETURN max(a + b)", timeout=20)
    graph.slowlog_reset()
    assert graph.slowlog() == []
    db.config_set("RESULTSET_SIZE", 5000)
    assert db.config_get("RESULTSET_SIZE") == 5000


@check
def user_defined_functions(server):
    db, graph = FalkorDB(HOST, server.port), roads(server.port)
    db.udf_load("places", "falkor.register('near', city => city.getNeighbors({direction: 'both'}).length)", True)
    assert graph.query("MATCH (c:City) RETURN places.near(c)").result_set == [[1], [1]]
    assert db.udf_list("places")[0][3] == ["near"]
    db.udf_delete("places")
    assert "Unknown function" in error_of(graph.query, "RETURN places.near(1)")


@check
def bulk_loader(server):
    with tempfile.TemporaryDirectory() as folder:
        people, knows = pathlib.Path(folder, "Person.csv"), pathlib.Path(folder, "KNOWS.csv")
        people.write_text("name,age,tags\n" + "".join(f'p{i:099},{i},"[1,2]"\n' for i in range(20000)))
        knows.write_text("from,to,weight\n" + "".join(f"p{i:099},p{i + 1:099},0.5\n" for i in range(19999)))
        subprocess.run([sys.executable, "-m", "falkordb_bulk_loader.bulk_insert", "people", "--server-url", f"redis://{HOST}:{server.port}",
                        "--nodes", people, "--relations", knows, "--index", "Person:age", "--max-buffer-size", "1"],
                       check=True, capture_output=True, timeout=120)
    graph = FalkorDB(HOST, server.port).select_graph("people")
    found = graph.query("MATCH (a:Person)-[k:KNOWS]->(b) WHERE b.age = a.age + 1 AND a.tags = [1, 2] RETURN count(k), sum(k.weight)")
    assert found.result_set == [[19999, 9999.5]]


@check
def asynchronous(server):
    async def work():
        graph = AsyncFalkorDB(HOST, server.port).select_graph("counter")
        await asyncio.gather(*(graph.query("MERGE (n:Counter) SET n.v = coalesce(n.v, 0) + 1") for _ in range(10)))
        return (await graph.query("MATCH (n) RETURN n.v")).result_set

    assert asyncio.run(work()) == [[10]]


@check
def langchain_graph_store(server):
    store = FalkorDBGraph("knowledge", host=HOST, port=server.port)
    city, river = Node(id="Bonn", type="City", properties={"people": 330000}), Node(id="Rhine", type="River")
    document = GraphDocument(nodes=[city, river], relationships=[Relationship(source=city, target=river, type="LIES_ON", properties={"km": 655})],
                             source=Document(page_content="Bonn lies on the Rhine"))
    for _ in range(2):
        store.add_graph_documents([document], include_source=True)
    store.refresh_schema()
    assert {"start": "City", "type": "LIES_ON", "end": "River"} in store.get_structured_schema["relationships"]
    assert sorted(store.get_structured_schema["node_props"]["City"]) == ["id", "people"]
    assert store.query("MATCH (:Document)-->(c)-[r]->({id: $id}) RETURN c.id, r.km", {"id": "Rhine"}) == [["Bonn", 655]]


@check
def langchain_vector_store(server):
    texts = ["ripe kiwi", "sweet melon", "blue plum"]
    for kind in (SearchType.VECTOR, SearchType.HYBRID):
        store = FalkorDBVector.from_texts(texts, DeterministicFakeEmbedding(size=8), [{"n": n} for n in range(3)], ids=list("abc"),
                                          host=HOST, port=server.port, database=kind.name, search_type=kind)
        assert [(d.page_content, d.metadata["n"]) for d in store.similarity_search("sweet melon", k=1)] == [("sweet melon", 1)]
        store.delete(["b"])
        assert sorted(d.page_content for d in store.similarity_search("sweet melon")) == ["blue plum", "ripe kiwi"]


@check
def langchain_message_history(server):
    history = FalkorDBChatMessageHistory("chat", host=HOST, port=server.port)
    history.add_user_message("hello")
    history.add_ai_message("good day")
    assert [message.content for message in history.messages] == ["hello", "good day"]
    history.clear()
    assert history.messages == []


main(prepare)

"""Tests the console's views of vectors, graphs, decoded values and the newer key types, and a new user's first ten minutes."""
import gzip
import math
import os
import pathlib
import random
import re
import struct

import pytest
from playwright.sync_api import expect

from driver import start_node
from moonlib.together import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

# Keeps what the page sends to its UMAP worker, and the last positions that come back.
SPY = """window.Worker = class extends Worker {
    postMessage(request) {
        if (request.vectors) this.addEventListener('message', ({data}) => window.map = {...data, vectors: request.vectors});
        super.postMessage(request);
    }
}"""
NEIGHBOURS_KEPT = """() => {
    const nearest = (all, i) => all.map((other, j) => [other.reduce((sum, x, k) => sum + (x - all[i][k]) ** 2, 0), j])
        .filter(([, j]) => j !== i).sort((a, b) => a[0] - b[0]).slice(0, 10).map(([, j]) => j);
    let kept = 0;
    for (let n = 0; n < 200; n++) {
        const i = Math.floor(n * map.vectors.length / 200), truth = nearest(map.vectors, i);
        kept += nearest(map.positions, i).filter(j => truth.includes(j)).length;
    }
    return kept / 200;
}"""


@pytest.fixture(name="node")
def fixture_node():
    with start_node() as node:
        yield node


def embeddings(count):
    """Returns rows of 384 half floats: real embeddings from the file in MOON_EMBEDDINGS, or else random ones with 6 degrees of freedom."""
    if path := os.environ.get("MOON_EMBEDDINGS"):
        rows = pathlib.Path(path).read_bytes()
        return [rows[768 * n:768 * (n + 1)] for n in range(count)]
    draw = random.Random(1)
    points = [[draw.gauss(0, 1) for _ in range(6)] for _ in range(count)]
    return [struct.pack("<384e", *(math.sin(point[k % 6] * (1 + k // 6) / 64 + k) for k in range(384))) for point in points]


def test_the_map_keeps_neighbours_and_the_search_is_shown(ui, db):
    db.execute_command(*"FT.CREATE docs TEMPORAL RETAIN 3600000 SCHEMA title TEXT v VECTOR HNSW 6 TYPE FLOAT16 DIM 384 DISTANCE_METRIC COSINE".split())
    with db.pipeline(transaction=False) as pipeline:
        for n, vector in enumerate(embeddings(5000)):
            pipeline.hset(f"doc:{n}", mapping={"title": "a <b>kiwi</b>" if n < 4 else f"fruit {n}", "v": vector})
        pipeline.execute()
    db.execute_command("FT.COMPACT", "docs")
    ui.page.add_init_script(SPY)
    ui.open("search")
    ui.fill("Query: words, @tag:{value}, @number:[1 5]", "kiwi")
    ui.click("Search")
    expect(ui.card("Words").get_by_role("link")).to_have_count(4)
    ui.sees("a <b>kiwi</b>", card="Hybrid")
    ui.sees("Recall 100 %", card="Vector")
    for way in "Words", "Hybrid":
        expect(ui.card(way)).not_to_contain_text(re.compile("Recall|✓"))
    ui.fill("Query: words, @tag:{value}, @number:[1 5]", "kiwi (a")
    ui.click("Search")
    ui.sees("searched as plain text")
    ui.sees("a <b>kiwi</b>", card="Hybrid")
    expect(ui.card("Words").get_by_role("link")).to_have_count(4)
    expect(ui.card("Distance rings").locator(".dot")).to_have_count(50)
    ui.sees("Layer 1", card="HNSW layers")
    ui.page.wait_for_function("() => window.map?.done === 1", timeout=600_000)
    kept = ui.page.evaluate(NEIGHBOURS_KEPT)
    print(f"{kept:.2f} of a point's 10 nearest are among its 10 nearest on the map")
    assert kept >= 3
    ui.audit("search-compare")
    ui.main.get_by_role("slider", name="AS_OF").fill("0")
    for way in "Words", "Vector", "Hybrid":
        ui.sees("Nothing matches", card=way)


def test_a_vector_set_and_an_index_of_json(ui, db):
    draw = random.Random(2)
    with db.pipeline(transaction=False) as pipeline:
        for n in range(2600):
            pipeline.execute_command("VADD", "songs", "VALUES", 4, *(draw.gauss(0, 1) for _ in range(4)), f"s{n}", "SETATTR", '{"genre":"folk"}')
        for n in range(30):
            pipeline.execute_command("JSON.SET", f"j:{n}", "$", f'{{"v":[{n},{n % 7}],"kind":"k{n % 2}"}}')
        pipeline.execute()
    db.execute_command(*"FT.CREATE js ON JSON SCHEMA $.kind AS kind TAG $.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2".split())
    ui.open("search")
    ui.sees("30 of 30 · UMAP", card="Vector map")
    ui.sees("k0", card="Vector map")
    ui.fill("Like this key, or [0.1, -0.4, …]", "[3, 3]")
    ui.click("Find similar")
    ui.sees("j:30.000", card="Vector")
    ui.sees("A FLAT index has no graph", card="HNSW layers")
    ui.open("browser?key=songs")
    ui.main.get_by_role("link", name="Map and search").click()
    ui.sees('s0{"genre":"folk"}0.000', card="Exact")
    ui.sees("folk", card="Vector map")
    ui.sees("Layer 0", card="HNSW layers")
    ui.audit("search-set")


def test_edges_expansion_and_valid_time(ui, db):
    db.execute_command("GRAPH.QUERY", "staff", """CREATE (a:Person {name: 'Ada'})-[:LEADS {valid_from: 1000, valid_to: 2000}]->(t:Team {name: 'Disks'}),
        (a)-[:FOUNDED {year: 1843}]->(t), (a)-[:MENTORS]->(a), (t)-[:OWNS {valid_from: 3000}]->(:`Old thing` {name: 'Tape'})""")
    ui.open("graph")
    ui.sees("3 nodes · 4 edges")
    ui.audit("graph-edges")
    ui.main.get_by_role("slider", name="VALID_AT").fill("0")
    ui.sees("3 nodes · 2 edges")
    ui.main.get_by_role("slider", name="VALID_AT").fill("1000")
    ui.sees("3 nodes · 4 edges")
    editor = ui.main.get_by_label("Cypher query")
    editor.fill("")
    for typed, completed in ("MATCH (n:Pe", "Person"), (") WHERE NOT (n)-[:OW", "OWNS"), ("]->() AND n.na", "name"):
        editor.press_sequentially(typed)
        expect(ui.page.get_by_role("option", name=completed).filter(visible=True)).to_be_visible()
        editor.press("Tab")
    editor.press_sequentially(" = 'Ada' RETURN n")
    expect(editor.locator(".token-label")).to_have_text([":Person", ":OWNS"])
    editor.press("Enter")
    ui.sees("1 node · 0 edges")
    until(lambda: ui.main.locator("canvas").click() or ui.card("Node").count(), pause=0.3)
    ui.sees("2 nodes · 3 edges")
    ui.sees("↻ MENTORS", card="Node")
    ui.click("→ FOUNDED")
    ui.sees("year1843", card="Edge")
    ui.click("Disks", ui.card("Edge"))
    ui.sees("3 nodes · 4 edges")
    ui.click("Allow writes")
    editor.fill("MATCH (n) DETACH DELETE n")
    ui.click("Run")
    ui.submit("Cancel")
    assert db.execute_command("GRAPH.RO_QUERY", "staff", "MATCH (n) RETURN count(n)")[1] == [[3]]


def test_the_console_completes_keys_indexes_and_cypher(ui, db):
    db.set("colour of sky", "blue")
    db.execute_command("FT.CREATE", "fruit", "SCHEMA", "price", "NUMERIC")
    db.execute_command("GRAPH.QUERY", "sky", "CREATE (:Planet)")
    ui.open("console")
    editor = ui.main.get_by_label("Command", exact=True)
    for typed, whole in [("GET col", 'GET "colour of sky"'), ("FT.SEARCH fr", "FT.SEARCH fruit"), ("FT.SEARCH fruit @pr", "FT.SEARCH fruit @price"),
                         ('GRAPH.QUERY sky "MATCH (n:Pl', 'GRAPH.QUERY sky "MATCH (n:Planet')]:
        editor.press("Control+a")  # Unlike fill(), this selects in the editor's own state, which follows the page's selection with a delay.
        editor.press_sequentially(typed)
        expect(editor).to_have_text(typed)
        editor.press("Tab")
        expect(editor).to_be_focused()
        until(lambda: editor.press("Tab") or editor.inner_text() == whole, pause=0.3, tell=editor.inner_text)  # noqa: B023
    expect(editor.locator(".token-label")).to_have_text(":Planet")


PACKED = b"\x82\xa2id\xcf\xab\x54\xa9\x8c\xeb\x1f\x0a\xd2\xa4tags\x91\xa3<b>"


def test_values_are_decoded(ui, db):
    values = {"JSON": (b'{"a":[1]}', '"a": ['), "MessagePack": (PACKED, "12345678901234567890"),
              "gzip of MessagePack": (gzip.compress(PACKED), '"<b>"'), "gzip": (gzip.compress(bytes(50 << 20)), "unpacks to over 4 MiB"),
              "FLOAT32 vector of 3": (struct.pack("<3f", 0.25, -1.5, 0.1), "[0.25, -1.5, 0.1]"),
              "FLOAT16 vector of 384": (struct.pack("<384e", *(math.sin(n + 1) / 16 for n in range(384))), "[0.05258")}
    for name, (value, shown) in values.items():
        db.set(name, value)
        ui.open(f"browser?key={name}")
        ui.sees(f"Decoded as {name}", card="Decoded")
        ui.sees(shown, card="Decoded")
    db.geoadd("places", (13.36139, 38.11556, "Palermo"))
    db.hset("mixed", mapping={"packed": PACKED, "noise": random.Random(3).randbytes(64)})
    ui.open("browser?key=places")
    ui.sees("13.36139, 38.11556")
    ui.open("browser?key=mixed")
    ui.sees("(MessagePack)")
    expect(ui.card("Key")).not_to_contain_text("vector of")
    ui.open("console")
    ui.run("GET MessagePack")
    ui.sees("12345678901234567890")


@pytest.mark.parametrize(("kind", "first", "asked", "answer"), [
    ("bloom", "ann", "bob", "Probably there"), ("cuckoo", "ann", "bob", "Probably there"), ("count-min", "bob", "bob", "at most 2 times"),
    ("top-k", "ann", "bob", "Among the most frequent"), ("t-digest", "1", "3", "75.0 %")])
def test_filters_and_sketches(ui, db, kind, first, asked, answer):
    ui.open("browser")
    ui.click("New key")
    ui.click(kind, ui.dialog)
    ui.submit("Create", {"Name": "sketch", "Value": first})
    ui.main.get_by_label("Look up").fill(asked)
    ui.click("Look up")
    ui.click("Add value" if kind == "t-digest" else "Add item")
    ui.submit("Add", {"Value": asked})
    ui.sees(answer)
    ui.audit(f"browser-{kind}")
    if kind == "cuckoo":
        ui.click("Remove item")
        ui.submit("Remove", {"Value": asked})
        ui.sees("Certainly not there")
        assert db.execute_command("CF.EXISTS", "sketch", first)


def test_a_time_series(ui, db):
    ui.open("browser")
    ui.click("New key")
    ui.click("series", ui.dialog)
    ui.submit("Create", {"Name": "heat", "Time in Unix milliseconds, or * for now": "0", "Value": "-3.5"})
    db.execute_command("TS.MADD", *(word for n in range(1, 1000) for word in ("heat", n * 60_000, round(20 * math.sin(n / 99), 1))))
    ui.click("Refresh")
    ui.sees("1,000 samples")
    ui.sees("averages of", card="Samples")
    ui.click("Edit")
    ui.submit("Save", {"Value": "42"})
    assert float(db.execute_command("TS.GET", "heat")[1]) == 42
    expect(ui.main.get_by_role("cell", name="42", exact=True)).to_be_visible()
    ui.audit("browser-series")
    ui.click("Remove")
    ui.submit("Remove")
    ui.sees("999 samples")


def test_a_sample_is_scaled_to_the_whole(ui, db):
    for n in range(40):
        db.mset({f"{'user' if k % 4 else 'cart'}:{n}-{k}": 1 for k in range(2000)})
    ui.open("browser")
    ui.sees("of about 80 k keys")
    shown = ui.main.get_by_role("treeitem", name="user:").inner_text()
    assert 56 < float(shown.split("≈")[1].split()[0]) < 64, shown
    ui.open("memory")
    ui.sees("scaled to all")
    keys = ui.card("Prefixes").get_by_role("row", name="cart:*").get_by_role("cell").nth(1).inner_text()
    assert 18_000 < int(keys.strip("≈ ").replace(",", "")) < 22_000
    ui.sees("resident_data", card="Memory by kind")


def test_the_first_ten_minutes(ui, db):
    ui.open("overview")
    ui.sees("This database is empty")
    ui.audit("welcome")
    ui.click("Load sample data")
    ui.sees("The sample data is ready")
    ui.click("Take the tour")
    tour = ui.page.get_by_role("complementary", name="Tour")
    for shown in "Latency", "demo:", "demo:article:", "edges", "demo:orders", "Run any command":
        expect(ui.main).to_contain_text(shown)
        ui.click("Done" if shown == "Run any command" else "Next", tour)
    expect(tour).to_be_hidden()
    ui.open("help")
    ui.click("Remove the sample data")
    ui.submit("Remove")
    assert db.dbsize() == 0

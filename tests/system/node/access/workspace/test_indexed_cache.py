"""A cache whose documents are indexed goes on taking writes, and evicts only what it must."""
import json
import random

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import ReplyError
from moonlib.server import start_moon, start_process
from moonlib.together import until
from moonlib.workspaces import MODES, Workspace, refusal

CACHE = ["--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru", "--enable-debug-command", "yes"]
QUOTA = 4 << 20
VECTOR = "TYPE UINT8 DIM 100 DISTANCE_METRIC L2"


def words(count, separator=" "):
    return lambda rng: rng.randbytes(4 * count).hex(separator, 4)


def vector(rng):
    return rng.randbytes(100)


# The field's type, how many fields have it, a value, and how many documents fill the quota several times.
KINDS = {
    "text": ("TEXT", 1, words(2000), 100),
    "tag": ("TAG SEPARATOR ,", 1, words(3000, ","), 100),
    "numeric": ("NUMERIC", 10, lambda rng: rng.randrange(10**9), 50_000),
    "hnsw": (f"VECTOR HNSW 8 {VECTOR} EF_CONSTRUCTION 20", 1, vector, 20_000),
    "flat": (f"VECTOR FLAT 6 {VECTOR}", 4, vector, 10_000),
}


def write(on, key, value):
    return ("HSET", key, "t", value) if on == "HASH" else ("JSON.SET", key, "$", json.dumps({"t": list(value) if isinstance(value, bytes) else value}))


def query(kind, value):
    if isinstance(value, bytes):
        return "*=>[KNN 1 @f0 $v EF_RUNTIME 2000]" if kind == "hnsw" else "*=>[KNN 1 @f0 $v]", "PARAMS", 2, "v", value
    return {"text": "@f0:$v", "tag": "@f0:{$v}", "numeric": "@f0:[$v $v]"}[kind], "PARAMS", 2, "v", value if kind == "numeric" else value[:8]


def store(c, writes):
    *replies, size = c.pipeline([*writes, ("DBSIZE",)])
    assert not [reply for reply in replies if isinstance(reply, ReplyError)]
    return size


@pytest.mark.parametrize(("on", "mode"), zip(["HASH", "JSON"], MODES, strict=True))
@pytest.mark.parametrize("kind", KINDS)
def test_a_cache_takes_every_write(kind, on, mode):
    (field, count, make, total), rng, sizes = KINDS[kind], random.Random(1), []
    with start_process(shards=2, args=CACHE) as node:
        tenant = Workspace(node, mode, "BYTES", QUOTA)
        c, path = tenant.client(), "t" if on == "HASH" else "$.t"
        c.call("FT.CREATE", "i", "ON", on, "SCHEMA", *(word for i in range(count) for word in (path, "AS", f"f{i}", *field.split())))
        for batch in range(50):
            sizes.append(store(c, [write(on, f"{batch}:{i}", make(rng)) for i in range(total // 50)]))
            assert tenant.info()["bytes"] <= QUOTA * 1.25
        assert max(sizes) < total / 2 and min(sizes[25:]) > max(sizes) / 2
        value = make(rng)
        assert [store(c, [write(on, "last", value)])] == c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0)
        assert c.call("FT.SEARCH", "i", *query(kind, value), "NOCONTENT", "DIALECT", 2) == [1, b"last"]
        assert tenant.admin.call("DEBUG", "CHECK") == b"OK"


@pytest.mark.parametrize(("field", "value", "wanted"), [
    ("NUMERIC", 5, "@t:[5 5]"),
    ("GEO", "1,2", "@t:[1 2 1 km]"),
    ("GEOSHAPE FLAT", "POINT(2 1)", "@t:[WITHIN $shape]"),
    ("TAG SORTABLE", "word", "@t:{word}"),
    ("TEXT", "word", "word"),
])
def test_old_documents_do_not_keep_whole_pages(field, value, wanted):
    with start_moon(args=CACHE) as node:
        tenant, used = Workspace(node, "BYTES", QUOTA), []
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", *field.split())
        for page in range(6):
            store(c, [write("HASH", f"old:{page}", value), *[write("HASH", "brief", value), ("DEL", "brief")] * 4095])
            used.append(tenant.info()["bytes"])
        assert used[-1] - used[0] < 64 << 10  # Five whole pages of one field take 160 KiB.
        assert c.call("FT.SEARCH", "i", wanted, "PARAMS", 2, "shape", "POLYGON((0 0,9 0,9 9,0 0))", "DIALECT", 2)[0] == 6


def fill(c, batches=12):
    rng = random.Random(c.call("INCR", "fills"))
    return [store(c, [write("HASH", rng.random(), words(100)(rng)) for _ in range(50)]) for _ in range(batches)]


@pytest.fixture
def full():
    with start_moon(args=CACHE) as node:
        tenant = Workspace(node, "BYTES", QUOTA)
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        yield tenant, c, fill(c)[-1]


def test_later_writes_pay_in_parts_for_what_a_multi_has_added(full):
    tenant, c, size = full
    c.call("DEL", *c.call("KEYS", "*")[:20])
    assert c.pipeline([("MULTI",), write("HASH", "long", words(15_000)(random.Random(0))), ("EXEC",)])[-1] == [1]
    assert store(c, [("HSET", "long", "other", 1)]) > size * 0.75
    fill(c, 1)
    assert tenant.info()["bytes"] < QUOTA * 1.05


def test_a_document_larger_than_the_cache_leaves_nothing_behind(full):
    _, c, size = full
    c.call(*write("HASH", "long", words(35_000)(random.Random(0))))
    assert fill(c)[-1] > size * 0.9


def test_a_suspended_index_costs_no_keys(full):
    _, c, size = full
    assert store(c, [write("HASH", "long", words(120_000)(random.Random(0)))]) > size * 0.6
    assert "suspended" in refusal(c, "FT.SEARCH", "i", "*")


def test_a_much_lower_quota_costs_no_keys(full):
    tenant, c, size = full
    tenant.quota("BYTES", QUOTA // 4)
    assert all("quota" in refusal(c, "HSET", "new", "t", "word") for _ in range(20)) and c.call("DBSIZE") == size


@pytest.mark.parametrize("shards", [1, 2])
def test_a_full_node_evicts_only_what_a_text_index_needs(shards):
    with start_process(shards=shards, args=[*CACHE, "--maxmemory", "14mb"]) as node:
        c = node.client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        sizes = fill(c, 60)
        assert max(sizes) < 1000 and min(sizes[20:]) > max(sizes) * 0.7


def test_a_start_frees_the_words_of_evicted_documents(tmp_path):
    options = {"shards": 1, "appendonly": "yes", "folder": tmp_path, "args": [*CACHE, "--save", ""]}
    with start_process(**options) as node:
        tenant = Workspace(node, "BYTES", QUOTA)
        tenant.client().call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        fill(tenant.client(), 40)
        found = tenant.client().call("FT.SEARCH", "i", "*", "LIMIT", 0, 0)
    with start_process(**options) as node:
        assert tenant.client(node).call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == found
        assert "suspended" not in node.log_tail()


def test_an_index_within_its_quota_may_fill_maxmemory(tmp_path):
    options = {"shards": 2, "appendonly": "yes", "folder": tmp_path, "args": CACHE, "prefix": in_container(160 << 20)}
    with start_process(**options) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", "24mb")
        tenant.admin.pipeline([("SETRANGE", key, 258_000, "x") for key in range(400)])
        tenant.client().call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        fill(tenant.client(), 50)
        found = tenant.client().call("FT.SEARCH", "i", "*", "LIMIT", 0, 0)
        assert found < [2500] and peak_bytes(node) < 160 << 20
    with start_process(**options) as node:
        assert tenant.client(node).call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == found


def test_a_write_that_does_not_fit_beside_a_vector_index_evicts_nothing():
    with start_moon(args=CACHE) as node:
        c, rng = Workspace(node, "BYTES", QUOTA).client(), random.Random(1)
        c.call("FT.CREATE", "i", "SCHEMA", "t", *KINDS["hnsw"][0].split())
        size = store(c, [write("HASH", key, vector(rng)) for key in range(4000)])
        assert "quota" in refusal(c, "SET", "large", bytes(QUOTA * 7 // 8)) and c.call("DBSIZE") == size


def test_a_new_index_costs_no_keys_on_any_node():
    with start_cluster(2, shards=2, args=CACHE) as cluster:
        tenant, rng = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", "1mb"), random.Random(1)
        c = tenant.client()
        until(lambda: all(c.call_raw("DEL", key) == b":0\r\n" for key in ("{a}", "{b}")))  # Each node must first learn of the workspace.
        assert store(c, [write("HASH", key, words(50)(rng)) for key in range(1000)]) == 1000
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        until(lambda: c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [1000])
        assert all("quota" in refusal(c, "SET", key, "y") for key in ("{a}", "{b}")) and c.call("DBSIZE") == 1000

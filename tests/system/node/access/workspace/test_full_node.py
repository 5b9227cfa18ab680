"""What a tenant has stored within its limits can be saved, loaded, indexed and retained on a full node, or is refused in time."""
import json
import os
import random

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.resp import encode
from moonlib.server import start_process
from moonlib.together import until
from moonlib.watch import cpu_seconds
from moonlib.workspaces import Workspace, refusal
from system.node.access.workspace.test_container_loads import checkpoint, used

LIMIT, ELEMENT_BYTES = 160 << 20, (5 << 20) - 5000
NAME = "n" * 900


def start(folder, shards):
    return start_process(shards=shards, appendonly="yes", folder=folder, prefix=in_container(LIMIT),
                         args=["--maxmemory", "128mb", "--auto-aof-rewrite-percentage", 0, "--enable-debug-command", "yes"])


def store_elements(tenant, write):
    """The operator writes them, because the tenant would have to wait for memory in between."""
    with tenant.server.client() as c:
        for i in range(12):
            name, key, *rest = write.format(i).split()
            c.call(name, tenant.prefix + key.encode(), *rest, os.urandom(ELEMENT_BYTES // 2).hex())


def fill_and_save(tenant):
    """Returns the digest of the data."""
    keys = ((122 << 20) - tenant.info()["bytes"]) >> 15
    assert set(tenant.admin.pipeline([("SETBIT", i, 256_000, 1) for i in range(keys)])) == {0}
    checkpoint(tenant.admin)
    tenant.admin.call("SAVE")
    assert peak_bytes(tenant.server) < LIMIT
    return tenant.admin.call("DEBUG", "DIGEST")


@pytest.mark.parametrize("write", ["RPUSH k{}", *(pytest.param(write, marks=pytest.mark.full) for write in ("HSET k f{}", "XADD k{} * f", "ARSET k{} 1", "GRAPH.ADDNODE k{} N a"))])
def test_shards_take_turns_with_large_elements(tmp_path, write):
    with start(tmp_path, 5) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", "100mb")
        store_elements(tenant, write)
        digest = fill_and_save(tenant)
    with start(tmp_path, 5) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest
        assert peak_bytes(node) < LIMIT


def test_an_index_of_long_tags_is_suspended_in_time(tmp_path):
    with start(tmp_path, 5) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", "64mb")
        store_elements(tenant, "HSET k{} tag")
        fill_and_save(tenant)
        c = tenant.client()
        c.call("FT.CREATE", "tags", "SCHEMA", "tag", "TAG", "SORTABLE")
        until(lambda: b"does not fit the memory" in c.call_raw("FT.SEARCH", "tags", "*", "NOCONTENT"))
        assert peak_bytes(node) < LIMIT


def test_a_long_field_of_short_tags_needs_no_copy(tmp_path):
    with start(tmp_path, 2) as node:
        tenant = Workspace(node, "BYTES", "32mb")
        c = tenant.client()
        c.pipeline([("FT.CREATE", "tags", "SCHEMA", "t", "TAG"), ("HSET", "k", "t", ",".join(f"T{i:0999}" for i in range(4900)))])
        assert sorted(c.call("FT.TAGVALS", "tags", "t")) == [b"t%0999d" % i for i in range(4900)]
        fill_and_save(tenant)
        assert c.pipeline([("DEL", "k"), ("FT.TAGVALS", "tags", "t")]) == [1, []]


def test_a_large_document_enters_history_in_pieces(tmp_path):
    with start(tmp_path, 2) as node:
        tenant = Workspace(node, "BYTES", "60mb")
        c = tenant.client()
        c.call("JSON.SET", "k", "$", "[]")
        for _ in range(380):
            c.call("JSON.ARRAPPEND", "k", "$", json.dumps("v" * 90_000))
        assert c.pipeline([("TEMPORAL.RETAIN", "k", 10 ** 9), ("DEL", "k")]) == [b"OK", 1]
        fill_and_save(tenant)


def test_the_pieces_make_the_document(tmp_path):
    document = {"text": "é" * 1_500_000, "deep": [{"items": [{"n": i, "s": "v" * 200} for i in range(12_000)]}], "last": 1}
    with start(tmp_path, 2) as node, node.client() as c:
        c.pipeline([("JSON.SET", "k", "$", json.dumps(document)), ("EXPIRE", "k", 9999), ("TEMPORAL.RETAIN", "k", 10 ** 9)])
        then, _ = c.pipeline([("TEMPORAL.SNAPSHOT_AT",), ("DEL", "k")])
    with start(tmp_path, 2) as node:
        assert json.loads(node.client().call("TEMPORAL.GET", "k", "AS_OF", then)) == document


@pytest.mark.parametrize("write", [lambda i: ("HSETEX", "k", "EX", 9999 + i, "FIELDS", 1, i, bytes(8000)), lambda _: ("RPUSH", "k", *["user000123"] * 600)],
                         ids=["times", "strings"])
def test_a_deletion_whose_history_fits_is_not_refused(tmp_path, write):
    with start(tmp_path, 2) as node, Workspace(node, "BYTES", "32mb").client() as c:
        assert c.pipeline([*map(write, range(3200)), ("TEMPORAL.RETAIN", "k", 10 ** 9), ("DEL", "k")])[-1] == 1


def test_a_stream_with_long_names_takes_changes_that_need_no_image(tmp_path):
    with start(tmp_path, 2) as node, Workspace(node, "BYTES", "16mb").client() as c:
        c.pipeline([("XGROUP", "CREATE", "k", NAME, 0, "MKSTREAM"), *[("XGROUP", "CREATECONSUMER", "k", NAME, i) for i in range(40_000)],
                    ("TEMPORAL.RETAIN", "k", 10 ** 9)])
        assert c.pipeline([("XADD", "k", "1-0", "f", 1), ("XACK", "k", NAME, "1-0")]) == [b"1-0", 0]


def test_a_history_that_there_is_no_memory_to_show_is_refused(tmp_path):
    with start(tmp_path, 2) as node:
        tenant = Workspace(node, "BYTES", "24mb")
        c = tenant.client()
        c.pipeline([("JSON.SET", "plain", "$", "[]"), *[("JSON.ARRAPPEND", "plain", "$", json.dumps("\1" * 40_000))] * 100])
        assert c.pipeline([("TEMPORAL.RETAIN", "k", 10 ** 9), ("COPY", "plain", "k")]) == [b"OK", 1]
        fill_and_save(tenant)
        assert refusal(c, "TEMPORAL.HISTORY", "k").startswith("OOM")
        assert c.call("PING") == b"PONG"


def test_equal_vector_fields_share_their_rotation(tmp_path):
    fields = [word for i in range(100) for word in (i, "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 4000, "DISTANCE_METRIC", "L2")]
    with start(tmp_path, 1) as node, node.client() as c:
        c.call("SET", "k", 1)
        before = used(c)
        c.call("FT.CREATE", "wide", "SCHEMA", *fields)
        assert used(c) - before < 2 << 20


def test_a_graph_index_compares_long_lists_without_the_work_budget(tmp_path):
    with start(tmp_path, 1) as node, Workspace(node, "BYTES", "60mb").client() as c:
        c.call("GRAPH.QUERY", "g", "CREATE INDEX FOR (n:N) ON (n.a)")
        c.call("GRAPH.QUERY", "g", "CREATE (:N {a: range(0, 150000)})")
        node.client().call("CONFIG", "SET", "maxmemory-work", "1mb")
        c.call("GRAPH.QUERY", "g", "CREATE (:N {a: [0, 1]})")
        assert c.call("GRAPH.QUERY", "g", "MATCH (n:N {a: [0, 1]}) RETURN count(n)")[1] == [[1]]


@pytest.mark.full
def test_a_crowd_of_large_vector_searches_stays_within_the_work_budget(tmp_path):
    with start(tmp_path, 2) as node:
        tenant, rng = Workspace(node, "BYTES", "16mb"), random.Random(1)
        c = tenant.client()
        c.pipeline([("VADD", "v", "VALUES", 2, rng.random(), rng.random(), i, "M", 4, "EF", 10) for i in range(50_000)])
        fill_and_save(tenant)
        crowd = [tenant.client() for _ in range(300)]
        for client in crowd:
            client.send(encode(("VSIM", "v", "ELE", 1, "COUNT", 1_000_000, "TRUTH")))
        assert {client.socket.recv(1) for client in crowd} == {b"*", b"-"}
        assert peak_bytes(node) < LIMIT
        for client in crowd:
            client.close()
        until(lambda: c.call_raw("VSIM", "v", "ELE", 1).startswith(b"*10"))


@pytest.mark.full
def test_a_crowd_of_queries_by_labels_is_charged_to_its_workspace(tmp_path):
    with start(tmp_path, 2) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", "48mb")
        tenant.client().pipeline([("TS.ADD", i, 1, 1, "LABELS", "a", "b", "c", i) for i in range(60_000)])
        fill_and_save(tenant)
        crowd = [tenant.client() for _ in range(500)]
        for client in crowd:
            client.send(encode(("TS.MGET", "WITHLABELS", "FILTER", "a=b")))
        assert b"-" in {client.socket.recv(1) for client in crowd}
        assert peak_bytes(node) < LIMIT


@pytest.mark.full
def test_the_reply_of_a_search_that_ran_in_slices_can_be_refused(tmp_path):
    with start(tmp_path, 2) as node:
        tenant, attributes = Workspace(node, "SPREAD", "BYTES", "64mb"), json.dumps({"a": "v" * 800})
        c = tenant.client()
        c.pipeline([("VADD", "v", "VALUES", 2, 1, i, i, "M", 4, "EF", 10, "SETATTR", attributes) for i in range(55_000)])
        assert set(tenant.admin.pipeline([("SETBIT", i, 256_000, 1) for i in range(1800)])) == {0}
        assert refusal(c, "VSIM", "v", "ELE", 1, "TRUTH", "COUNT", 55_000, "WITHATTRIBS", "FILTER", 'not ("w" in .a)').startswith("OOM")
        assert peak_bytes(node) < LIMIT


@pytest.mark.full
@pytest.mark.parametrize("read", ["XREAD BLOCK 0 STREAMS awaited 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS awaited >"])
def test_the_reply_of_a_woken_read_stays_within_the_budget(tmp_path, read):
    with start(tmp_path, 2) as node:
        tenant = Workspace(node, "BYTES", "64mb")
        c, reader = tenant.client(), tenant.client()
        c.pipeline([("XGROUP", "CREATE", key, "g", 0, "MKSTREAM") for key in ("full", "awaited")])
        c.pipeline([("XADD", "full", "*", "f", "v" * 2700)] * 16_000)
        assert set(tenant.admin.pipeline([("SETBIT", i, 256_000, 1) for i in range(2100)])) == {0}
        reader.send(encode(read.split()))
        until(lambda: b"blocked_clients:1" in tenant.admin.call("INFO", "clients"))
        c.call("RENAME", "full", "awaited")
        assert reader.socket.recv(1) in (b"*", b"-")
        assert peak_bytes(node) < LIMIT


def test_a_script_whose_strings_outgrow_the_budget_fails_at_once():
    """With some of these budgets, Lua's table of strings is the first thing that cannot grow."""
    with start_process() as node, node.client() as c:
        c.call("MSET", *[i // 2 for i in range(300_000)])
        for kilobytes in range(4608, 6144, 256):
            c.pipeline([("CONFIG", "SET", "maxmemory-work", kilobytes << 10), ("SCRIPT", "FLUSH")])
            before = cpu_seconds(c)
            assert refusal(c, "EVAL", "return #redis.call('KEYS', '*')", 0).startswith("OOM")
            assert cpu_seconds(c) - before < 1.5
            assert c.call("EVAL", "return 1", 0) == 1

"""What a workspace is charged is close to what the node allocates for it."""
import random
import struct

import pytest

from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_container_loads import used

SHAPES = {
    "tiny strings": (40_000, lambda i: ("SET", i, 1)),
    "tiny hashes": (40_000, lambda i: ("HSET", i, "f", 1)),
    "strings just above a size class": (2000, lambda i: ("SET", i, "x" * 2049)),
    "members just above a size class": (2000, lambda i: ("SADD", "k", str(i).ljust(1025))),
    "filters": (30, lambda i: ("CF.RESERVE", i, 65536)),
    "labels of series": (2000, lambda i: ("TS.CREATE", i, "LABELS", "a", "x" * 16385)),
}


def used_bytes(admin):
    return int(admin.call("INFO", "memory").split(b"\nused_memory:")[1].split()[0])


@pytest.mark.parametrize("shape", SHAPES)
def test_a_workspace_allocates_little_more_than_its_quota_counts(shape):
    count, write = SHAPES[shape]
    with start_process(shards=1, args=["--appendonly", "no", "--save", ""]) as node, node.client() as admin:
        tenant = Workspace(node)
        c, before = tenant.client(), used_bytes(admin)
        for first in range(0, count, 50):
            c.pipeline([write(i) for i in range(first, first + 50)])
        assert used_bytes(admin) - before < 1.15 * tenant.info()["bytes"]
        assert c.call("FLUSHDB") == b"OK" and tenant.info()["bytes"] == 0


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_a_copy_above_the_quota_costs_a_later_neighbour_nothing(policy):
    with start_process(shards=2, args=["--maxmemory", "128mb", "--maxmemory-policy", policy]) as node:
        for _ in range(2):  # Together they stay just within a sixteenth of maxmemory above their quotas.
            assert Workspace(node, "BYTES", "6150kb").client().pipeline([("SETBIT", "a", 41_000_000, 1), ("COPY", "a", "b")]) == [0, 1]
        neighbour = Workspace(node, "BYTES", "112mb").client()
        assert set(neighbour.pipeline_raw([("SETBIT", i, 256_000, 1) for i in range(3520)])) == {b":0\r\n"}
        assert neighbour.call("DBSIZE") == 3520


SMALL_EXCESS = {
    "document": [("JSON.SET", "j", "$", str([0] * 200)), ("JSON.SET", "j", "$[*]", f'"{"x" * 1000}"')],
    "graph": [("GRAPH.QUERY", "g", "UNWIND range(1, 2000) AS i CREATE (:N {i: i})")],
    "index": [("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "g", "TAG"), *[("HSET", i, "t", f"hello w{i}", "g", i) for i in range(8)]],
}


@pytest.mark.parametrize("kind", SMALL_EXCESS)
def test_the_small_excess_of_many_workspaces_leaves_a_neighbour_its_quota(kind):
    with start_process(shards=2, args=["--maxmemory", "64mb"]) as node:
        neighbour = Workspace(node, "BYTES", "51mb")
        for _ in range(300):
            with Workspace(node, "SPREAD", "BYTES", "32kb").client() as c:
                c.pipeline_raw(SMALL_EXCESS[kind])
        c = neighbour.client()
        until(lambda: {c.call_raw("SET", key, bytes(258_000)) for key in range(196)} == {b"+OK\r\n"}, pause=0.2)


@pytest.mark.parametrize(("field", "value"), [(["NUMERIC"], 1), (["TAG", "SORTABLE"], "t" * 4200)], ids=["number", "tag"])
def test_indexes_count_what_is_allocated(field, value):
    with start_process(shards=1) as node:
        tenant = Workspace(node, "BYTES", "1gb")
        c, before = tenant.client(), used(tenant.admin)
        for i in range(300):
            c.pipeline([("FT.CREATE", i, "PREFIX", 1, f"{i}:", "SCHEMA", "f", *field), ("HSET", f"{i}:", "f", value)])
        assert used(tenant.admin) - before < 1.1 * tenant.info()["bytes"]


@pytest.mark.parametrize(("dimensions", "quantization"), [(1536, "BIN"), (128, "Q8")])
def test_the_index_of_a_vector_set_counts_before_it_is_built(dimensions, quantization):
    rng = random.Random(1)
    with start_process(shards=1) as node:
        tenant = Workspace(node, "BYTES", "1gb")
        c, before = tenant.client(), used(tenant.admin)
        c.pipeline([("VADD", "v", "FP32", struct.pack(f"{dimensions}f", *(rng.random() - 0.5 for _ in range(dimensions))), i, quantization) for i in range(257)])
        c.pipeline([("COPY", "v", i) for i in range(40)])
        until(lambda: all(b"indexed\r\n:257\r" in reply for reply in c.pipeline_raw([("VINFO", i) for i in range(40)])))
        assert 0.7 < (used(tenant.admin) - before) / tenant.info()["bytes"] < 1.2

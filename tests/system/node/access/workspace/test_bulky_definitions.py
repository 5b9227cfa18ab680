"""Parsed paths and filters are far larger than their text. An index that has no room for them is suspended without them."""
import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.psync import info
from moonlib.released import LEVEL_3, released_binary
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal
from system.node.access.workspace.test_later_quota import MIB, stores

pytestmark = pytest.mark.heavy
LIMIT = 96 * MIB


def paths(count, depth):
    return "ON", "JSON", "SCHEMA", "$.t", "AS", "t", "TAG", *(word for i in range(count) for word in ("$" + ".a" * depth, "AS", i, "TAG"))


SHAPES = {
    "paths": (60, paths(50, 300)),
    "one index": (1, paths(60, 15_000)),
    "filters": (800, ("ON", "JSON", "FILTER", "+".join("1" * 500), "SCHEMA", "$.t", "AS", "t", "TAG")),
}


def define(client, count, shape):
    for name in range(count):
        client.call("FT.CREATE", name, *shape)


@pytest.mark.full
@pytest.mark.parametrize("quota, has_checkpoint", [("16mb", False), ("16mb", True), (0, False)])
@pytest.mark.parametrize("shape", SHAPES)
def test_what_the_previous_release_did_not_count_starts_within_the_limit(tmp_path, shape, quota, has_checkpoint):
    options = {"shards": 2, "folder": tmp_path, "appendonly": "yes"}
    with start_process(binary=released_binary(LEVEL_3), **options) as old:
        tenant, neighbour = Workspace(old, "BYTES", quota), Workspace(old, "BYTES", "32mb")
        define(tenant.client(), *SHAPES[shape])
        assert stores(neighbour.client(), 24)
        if has_checkpoint:
            old.client().call("BGREWRITEAOF")
            until(lambda: info(old.client(), "persistence")["aof_rewrite_in_progress"] == "0")
    with start_process(prefix=in_container(LIMIT), args=["--maxmemory", "64mb"], **options) as node:
        assert neighbour.client(node).call("DBSIZE") == 24 * 16
        assert "is suspended" in refusal(tenant.client(node), "FT.SEARCH", SHAPES[shape][0] - 1, "*")
        if quota and not has_checkpoint:  # A checkpoint brings the quota after the indexes, which then keep their memory.
            until(lambda: stores(neighbour.client(node), 30))
        assert peak_bytes(node) < LIMIT


def test_views_and_restarts_of_an_index_copy_no_definition():
    with start_process(shards=2, args=["--maxmemory", "64mb", "--workspace-time-share", 100], prefix=in_container(LIMIT)) as node:
        c = Workspace(node, "SPREAD", "BYTES", "24mb").client()
        c.pipeline([("FT.CREATE", "i", "TEMPORAL", "RETAIN", 10**7, *paths(120, 1000)), ("JSON.SET", "a", "$", '{"t": "a"}')])
        before, now = peak_bytes(node), c.call("TEMPORAL.SNAPSHOT_AT")
        assert c.pipeline([("MULTI",), *[("FT.SEARCH", "i", "*", "NOCONTENT", "AS_OF", now)] * 20, ("EXEC",)])[-1] == [[1, b"a"]] * 20
        node.client().call("SWAPDB", 0, 1)
        assert peak_bytes(node) < before + 8 * MIB


def test_the_failed_views_of_a_transaction_do_not_add_up():
    with start_process(shards=2, args=["--maxmemory", "64mb", "--workspace-time-share", 100], prefix=in_container(LIMIT)) as node:
        c = Workspace(node, "SPREAD", "BYTES", "16mb").client()
        c.pipeline([("HSET", key, "text", bytes(10_000)) for key in range(700)])
        for name in range(4):
            c.call("FT.CREATE", name, "TEMPORAL", "RETAIN", 10**7, "SCHEMA", *(word for i in range(500) for word in (i, "TAG")))
        now = c.call("TEMPORAL.SNAPSHOT_AT")
        replies = c.pipeline([("MULTI",), *[("FT.SEARCH", i % 4, "*", "NOCONTENT", "AS_OF", now) for i in range(500)], ("EXEC",)])[-1]
        assert "no room for copies" in str(replies) and peak_bytes(node) < LIMIT * 3 // 4

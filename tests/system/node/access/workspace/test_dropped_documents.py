"""FT.DROPINDEX with DD deletes all documents or says that it has not, and holds up nobody else."""
import json
import re
import time

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container
from moonlib.offload import ON, chill
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import MODES, Workspace, refusal

KEPT = "the index is dropped, but"
MANY_WORDS = " ".join(f"w{i * 7919:x}" for i in range(200_000))


def limited():
    return {"shards": 2, "args": ["--maxmemory", "128mb", "--workspace-time-share", 100], "prefix": in_container(160 << 20)}


def suspend_an_index_that_has_not_scanned(c):
    c.call("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")
    c.call("HSET", "k", "t", MANY_WORDS)
    assert "suspended" in refusal(c, "FT.SEARCH", "i", "*")


def retain_more_than_history_can_take(c, *options):
    for i in range(800):
        c.call("HSET", "k", i, "x" * 100_000)
    c.call("TEMPORAL.RETAIN", "", 10**9)
    c.call("FT.CREATE", "i", *options, "SCHEMA", "t", "NUMERIC")
    assert c.call("FT.SEARCH", "i", "*", "NOCONTENT") == [1, b"k"]


@pytest.mark.parametrize("count", [1, 3000], ids=["in one step", "in slices"])
def test_a_suspension_does_not_make_dd_delete_the_keys_that_the_index_skipped(count):
    with start_process(shards=1) as node:
        c = Workspace(node, "BYTES", "4mb").client()
        c.pipeline([("HSET", i, "t", "old") for i in range(count)])
        suspend_an_index_that_has_not_scanned(c)
        c.call("DEL", "k")
        until(lambda: c.call_raw("FT.SEARCH", "i", "*").startswith(b"*"))
        assert KEPT in refusal(c, "FT.DROPINDEX", "i", "DD")
        assert c.pipeline([("FT._LIST",), ("DBSIZE",)]) == [[], count]


@pytest.mark.full
@pytest.mark.parametrize(("prepare", "quota"), [(suspend_an_index_that_has_not_scanned, "4mb"), (retain_more_than_history_can_take, "115mb")])
def test_a_cluster_reports_the_documents_that_stay_and_is_ready(prepare, quota):
    with start_cluster(primaries=1, replicas=1, **limited()) as cluster:
        primary, replica = (member.server for member in cluster.nodes)
        tenant = Workspace(primary, "BYTES", quota)
        c = tenant.client()
        prepare(c)
        until(lambda: replica.client().call_raw("WS", "AUTH", tenant.id) == b"+OK\r\n")
        assert KEPT in refusal(tenant.client(replica), "FT.DROPINDEX", "i", "DD")
        assert c.pipeline([("FT._LIST",), ("EXISTS", "k")]) == [[], 1]
        assert b"cluster_definitions:pending" not in cluster.nodes[0].call("CLUSTER", "INFO")
        until(lambda: tenant.info()["bytes"] < int(quota.removesuffix("mb")) << 20)  # The quota is full until the index is freed.
        c.call("FT.CREATE", "i", "PREFIX", 1, "none:", "SCHEMA", "t", "TAG")
        assert c.call("FT.DROPINDEX", "i", "DD") == b"OK"


@pytest.mark.parametrize("in_multi", [False, True])
def test_an_index_whose_documents_stay_is_gone_from_all_shards_and_copies(in_multi, tmp_path):
    options = {"shards": 16, "folder": tmp_path, "appendonly": "yes"}
    with start_process(**options) as node, start_process() as replica:
        replica.client().call("REPLICAOF", "127.0.0.1", node.port)
        tenant = Workspace(node, "BYTES", "4mb")
        c, drop = tenant.client(), ("FT.DROPINDEX", "i", "DD")
        suspend_an_index_that_has_not_scanned(c)
        until(lambda: replica.client().call("DBSIZE") == 1)
        assert KEPT in str(c.pipeline([("MULTI",), drop, ("EXEC",)] if in_multi else [drop]))
        until(lambda: tenant.client(replica).call("FT._LIST") == [])
        node.stop()
    with start_process(**options) as node:
        until(lambda: tenant.info(node)["bytes"] < 4 << 20)
        assert tenant.client(node).pipeline([("EXISTS", "k"), ("FT.CREATE", "i", "SCHEMA", "n", "TAG")]) == [1, b"OK"]


def test_a_field_that_is_larger_than_its_document_does_not_keep_it():
    with start_process() as node:
        c = Workspace(node, "BYTES", "4mb").client()
        c.call("JSON.SET", "k", "$", json.dumps({"t": MANY_WORDS}))
        c.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", '$["t","t"]', "AS", "t", "TEXT")
        until(lambda: b"suspended" in c.call_raw("FT.SEARCH", "i", "*", "NOCONTENT"))
        assert c.pipeline([("FT.DROPINDEX", "i", "DD"), ("DBSIZE",)]) == [b"OK", 0]


@pytest.mark.full
def test_a_temporary_index_that_cannot_be_dropped_keeps_no_other():
    with start_process(**limited()) as node:
        c, neighbour = Workspace(node, "BYTES", "115mb").client(), Workspace(node, "BYTES", "1mb").client()
        neighbour.call("FT.CREATE", "older", "TEMPORARY", 3, "SCHEMA", "t", "TAG")
        retain_more_than_history_can_take(c, "TEMPORARY", 1)
        neighbour.call("FT.CREATE", "newer", "TEMPORARY", 3, "SCHEMA", "t", "TAG")
        until(lambda: neighbour.call("FT._LIST") == [])
        assert c.pipeline([("FT._LIST",), ("EXISTS", "k")]) == [[b"i"], 1]


def test_writes_keep_a_suspended_temporary_index_alive():
    with start_process(shards=2) as node:
        c = Workspace(node, "BYTES", "4mb").client()
        c.call("HSET", "k", "t", MANY_WORDS)
        c.call("FT.CREATE", "i", "TEMPORARY", 3, "SCHEMA", "t", "TEXT")
        until(lambda: b"suspended" in c.call_raw("FT.SEARCH", "i", "*", "NOCONTENT"))
        until(lambda: c.call_raw("HSET", "other", "t", "a") == b":1\r\n")  # The quota is full until the index is freed.
        for i in range(50):
            c.call("HSET", "other", "t", i)
            let_pass(0.1, "the writes outlast the timeout")
        assert c.pipeline([("FT._LIST",), ("DBSIZE",)]) == [[b"i"], 2]


def retain_offloaded_documents(admin, c, count):
    for key in range(count):
        c.call("HSET", key, "t", "a", "body", "x" * 700_000)
        chill(admin, *admin.call("KEYS", f"*:{key}"))
    c.call("TEMPORAL.RETAIN", "", 10**9)


def drops(admin):
    return re.search(rb"ft.dropindex:calls=(?P<calls>\d+),usec=(?P<usec>\d+)", admin.call("INFO", "commandstats").lower())


@pytest.mark.full
def test_a_temporary_index_that_cannot_be_dropped_is_not_read_every_second():
    with start_process(shards=1, args=ON) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "16mb").client()
        retain_offloaded_documents(admin, c, 200)
        c.call("FT.CREATE", "i", "TEMPORARY", 1, "SCHEMA", "t", "TAG")
        until(lambda: drops(admin))
        start, seconds = time.monotonic(), int(drops(admin)["usec"]) / 1e6
        let_pass(5, "the drop must not be repeated soon")
        assert int(drops(admin)["calls"]) <= 1 + (time.monotonic() - start) / min(25 * seconds, 30)
        assert c.call("DBSIZE") == 200


@pytest.mark.parametrize("mode", MODES)
def test_history_is_judged_for_an_index_that_is_not_built_yet(mode):
    with start_process(shards=4, args=ON) as node:
        c = Workspace(node, mode, "BYTES", "4mb").client()
        retain_offloaded_documents(node.client(), c, 30)
        replies = c.pipeline([("MULTI",), ("FT.CREATE", "i", "SCHEMA", "t", "TAG"), ("FT.DROPINDEX", "i", "DD"), ("EXEC",)])
        assert "Shorten TEMPORAL.RETAIN" in str(replies)
        assert c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [30]


@pytest.mark.parametrize("deletion", ["FT.DROPINDEX i DD", "FLUSHALL"])
def test_a_deletion_that_cannot_be_logged_changes_no_shard(deletion):
    with start_process(appendonly="yes", **limited()) as node:
        c, neighbour = Workspace(node, "BYTES", "32mb").client(), node.client()
        c.call("TEMPORAL.RETAIN", "other", 10**9)
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
        c.pipeline([("HSET", f"{key:01000}", "t", "a") for key in range(8000)])
        for key in range(700):
            neighbour.call("SET", key, bytes(100_000))
        assert "in one step" in str(c.pipeline([("MULTI",), deletion.split(), ("EXEC",)]))
        assert c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [8000]
        assert c.pipeline([deletion.split(), ("DBSIZE",)]) == [b"OK", 0]


def test_slices_go_on_whichever_shard_has_the_documents():
    with start_process(shards=2) as node:
        c = node.client()
        for tag in "ab":
            c.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
            c.pipeline([("HSET", f"{{{tag}}}{key}", "t", "a") for key in range(2560)])
            c.call("CONFIG", "RESETSTAT")
            assert c.pipeline([("FT.DROPINDEX", "i", "DD"), ("DBSIZE",)]) == [b"OK", 0]
            assert int(drops(c)["calls"]) >= 10

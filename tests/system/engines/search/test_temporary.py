"""A TEMPORARY index is dropped with its documents once it has been unused for its timeout, and not before."""
import time

from moonlib.cluster import start_cluster
from moonlib.contents import pairs_of
from moonlib.psync import follow
from moonlib.server import start_moon
from moonlib.together import let_pass, until
from moonlib.workspaces import refusal


def create(c, name, seconds):
    c.call("FT.CREATE", name, "PREFIX", 1, f"{name}:", "TEMPORARY", seconds, "SCHEMA", "t", "TEXT")


def test_an_idle_index_goes_with_its_documents_also_after_a_restart(tmp_path):
    with start_moon(shards=3, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        c.pipeline([("SELECT", 2), *[("HSET", f"{name}:{i}", "t", "moon") for name in ("long", "short") for i in range(20)]])
        create(c, "long", 3600)
        create(c, "short", 1)
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        c.call("SELECT", 2)
        until(lambda: c.call("FT._LIST") == [b"long"] and c.call("DBSIZE") == 20)
        c.call("ACL", "SETUSER", "reader", "on", "nopass", "+@all", "%R~*")
        c.call("AUTH", "reader", "any")
        assert "NOPERM" in refusal(c, "FT.CREATE", "mine", "TEMPORARY", 1, "SCHEMA", "t", "TEXT")


def test_every_kind_of_query_is_a_use():
    with start_moon(shards=2) as node, node.client() as c:
        c.call(*"FT.CREATE i TEMPORARY 3600 TEMPORAL RETAIN 3600000 SCHEMA g TAG v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2".split())
        c.call("HSET", "k", "g", "red", "v", "abcd")
        for query in [("FT.TAGVALS", "i", "g"), ("FT.TRACE", "i", "v", "abcd"), ("FT.SEARCH", "i", "*", "AS_OF", c.call("TEMPORAL.SNAPSHOT_AT"))]:
            until(lambda: pairs_of(c.call("FT.INFO", "i"))["idle_ms"] > 50)
            began = time.monotonic()
            c.call(*query)
            assert pairs_of(c.call("FT.INFO", "i"))["idle_ms"] <= (time.monotonic() - began) * 1000, query


def test_a_write_on_any_node_keeps_an_index():
    with start_cluster(primaries=2, replicas=0, shards=2) as cluster:
        first, last = cluster.primaries
        key = next(key for key in (f"busy:{i}" for i in range(50)) if not last.error("EXISTS", key))
        create(first, "busy", 2)
        written = began = time.monotonic()
        while written < began + 3.2:
            before = time.monotonic()
            last.call("HSET", key, "t", before)
            stays = first.call("FT._LIST") == [b"busy"]
            if time.monotonic() - written >= 2:  # The machine has stalled, so the index may have been idle.
                break
            assert stays
            written = before
            let_pass(0.1, "paces the load")
        else:
            assert pairs_of(first.call("FT.INFO", "busy"))["idle_ms"] <= (time.monotonic() - written) * 1000
        until(lambda: [node.call("FT._LIST") for node in cluster.nodes] == [[], []])


def test_a_promoted_replica_counts_from_its_promotion():
    with start_moon(shards=1) as primary, start_moon(shards=1) as replica, primary.client() as c, replica.client() as r:
        create(c, "busy", 2)
        follow(r, primary.port)
        until(lambda: c.pipeline([("FT.SEARCH", "busy", "*")]) and (not r.call("FT._LIST") or pairs_of(r.call("FT.INFO", "busy"))["idle_ms"] > 2000))
        was_there, promoted = r.call("FT._LIST"), time.monotonic()
        r.call("REPLICAOF", "NO", "ONE")
        until(lambda: r.call("FT._LIST") == [])
        assert not was_there or time.monotonic() - promoted > 1.5

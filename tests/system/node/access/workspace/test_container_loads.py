"""Starts, checkpoints and full syncs of a nearly full node in a container. What it has stored is loaded again within its limit."""
import itertools
import json
import os
import select
import subprocess
import time
from pathlib import Path

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import HANG_SECONDS, encode
from moonlib.server import free_port, moon_binary, start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.full
MIB = 1 << 20
LIMIT = 160 * MIB
SETTINGS = ["--maxmemory", "128mb", "--workspace-time-share", 100, "--enable-debug-command", "yes", "--save", "",
            "--auto-aof-rewrite-percentage", 0]


def limited(folder, shards, *args):
    folder.mkdir(exist_ok=True)
    return start_process(shards=shards, args=[*SETTINGS, *args], appendonly="yes", folder=str(folder), prefix=in_container(LIMIT))


def used(client):
    return int(client.call("INFO", "memory").split(b"\nused_memory:")[1].split()[0])


def checkpoint(client):
    client.call("BGREWRITEAOF")
    until(lambda: b"aof_rewrite_in_progress:0" in client.call("INFO", "persistence"))
    assert b"aof_last_bgrewrite_status:ok" in client.call("INFO", "persistence")


def wait_for_sync(replica):
    c = replica.client()
    until(lambda: b"master_link_status:up" in c.call("INFO", "replication"))


def draw_words():
    return [os.urandom(60).hex() for _ in range(200)]


DEFINITIONS = {
    "dictionaries": (lambda i: ("FT.DICTADD", i // 10, *draw_words()), lambda i: ("FT.DICTDUMP", i // 10)),
    "synonyms": (lambda i: ("FT.SYNUPDATE", i // 10, i, *draw_words()), lambda i: ("FT.SYNDUMP", i // 10)),
}


@pytest.mark.parametrize("kind, shards", [("dictionaries", 1), ("dictionaries", 16), ("synonyms", 4)])
def test_large_definitions_are_saved_and_loaded_without_a_copy(kind, shards, tmp_path):
    add, dump = DEFINITIONS[kind]
    with limited(tmp_path / "primary", shards) as node:
        admin, tenant = node.client(), Workspace(node, "BYTES", "120mb")
        c, count = tenant.client(), 0
        admin.call("SET", "k", 1)
        while used(admin) < 105 * MIB:
            if kind == "synonyms" and count % 10 == 0:
                c.call("FT.CREATE", count // 10, "SCHEMA", "t", "TEXT")
            c.call(*add(count))
            count += 1

        def read(server):
            with server.client() as reader:
                reader.call("WS", "AUTH", tenant.id)
                return [hash(reader.call_raw(*dump(i))) for i in range(count - 1, 0, -100)]

        stored = read(node)
        checkpoint(admin)
        assert peak_bytes(node) < LIMIT
        for _ in range(2):
            with limited(tmp_path / "replica", shards, "--replicaof", "127.0.0.1", node.port) as replica:
                wait_for_sync(replica)
                assert read(replica) == stored and replica.client().call("GET", "k") == b"1"
                assert max(peak_bytes(node), peak_bytes(replica)) < LIMIT
    for folder in ("primary", "replica"):
        with limited(tmp_path / folder, shards) as node:
            assert read(node) == stored and peak_bytes(node) < LIMIT


def test_a_long_history_reaches_a_replica_without_a_copy(tmp_path):
    with limited(tmp_path / "primary", 4) as node:
        c = node.client()
        c.call("TEMPORAL.RETAIN", "", 10**9)
        while used(c) < 90 * MIB:
            c.pipeline([("SET", i, os.urandom(5000)) for i in range(100)])
        for _ in range(2):
            with limited(tmp_path / "replica", 4, "--replicaof", "127.0.0.1", node.port) as replica:
                wait_for_sync(replica)
                for command in (("DEBUG", "DIGEST"), ("TEMPORAL.HISTORY", 7)):
                    assert replica.client().call(*command) == c.call(*command)
                assert max(peak_bytes(node), peak_bytes(replica)) < LIMIT


def test_the_queues_of_a_full_sync_on_many_shards_stay_within_the_limit():
    with start_cluster(1, shards=16, args=SETTINGS, prefix=in_container(LIMIT)) as cluster:
        primary, replica = cluster.nodes[0], cluster.add()
        cluster.wait_ok()
        c, names = primary.client(), itertools.count()
        while used(c) < 110 * MIB:
            c.pipeline([("SADD", next(names), *[os.urandom(400) for _ in range(20)]) for _ in range(100)])
        digest = c.call("DEBUG", "DIGEST")
        replica.call("CLUSTER", "REPLICATE", primary.id)
        until(lambda: replica.client().pipeline([("DBSIZE",)]) == [c.call("DBSIZE")])
        until(lambda: replica.client().pipeline([("DEBUG", "DIGEST")]) == [digest])
        assert max(peak_bytes(primary.server), peak_bytes(replica.server)) < LIMIT


LONG_ELEMENTS = {
    "list": lambda: [("RPUSH", "k", os.urandom(12 * MIB)) for _ in range(6)],
    "hash": lambda: [("HSET", "k", "f", os.urandom(38 * MIB))],
    "JSON": lambda: [("JSON.SET", "k", "$", '{"a":1,"log":"","z":[""]}'),
                     *[("JSON.STRAPPEND", "k", "$.log", json.dumps('a€"\\\x01😀' * 20_000)) for _ in range(300)]],
}


@pytest.mark.parametrize("kind", LONG_ELEMENTS)
def test_long_elements_reach_a_replica(kind, tmp_path):
    with limited(tmp_path / "primary", 1) as node:
        c = node.client()
        for command in LONG_ELEMENTS[kind]():
            c.call(*command)
        while used(c) < 112 * MIB:
            c.pipeline([("SET", os.urandom(8), "x" * 8000) for _ in range(128)])
        with limited(tmp_path / "replica", 1, "--replicaof", "127.0.0.1", node.port) as replica:
            wait_for_sync(replica)
            assert max(peak_bytes(node), peak_bytes(replica)) < LIMIT
            assert replica.client().call("DEBUG", "DIGEST") == c.call("DEBUG", "DIGEST")


def store_pending(c, entries, groups):
    c.call("XGROUP", "CREATE", "k", "idle", 0, "MKSTREAM")
    for _ in range(entries // 10_000):
        c.call("EVAL", "for i = 1, 10000 do redis.call('XADD', 'k', '*', 'a', 'b') end", 1, "k")
    for group in range(groups):
        c.call("XGROUP", "CREATE", "k", group, 0)
        for turn in range(entries // 5000):
            c.call_raw("XREADGROUP", "GROUP", group, turn % 3, "COUNT", 5000, "STREAMS", "k", ">")


def store_consumers(c):
    c.call("XGROUP", "CREATE", "k", "g", 0, "MKSTREAM")
    for _ in range(125):
        c.pipeline([("XGROUP", "CREATECONSUMER", "k", "g", os.urandom(4000)) for _ in range(200)])


def store_expiring_fields(c):
    c.call("HSET", "k", "lasting", 1)
    for i in range(3500):
        c.call("HSETEX", "k", "EX", 10_000 + i % 7, "FIELDS", 200, *[word for _ in range(200) for word in (os.urandom(100), "v")])


LARGE_PARTS = {"groups": lambda c: store_pending(c, 20_000, 40), "one group": lambda c: store_pending(c, 800_000, 1),
               "consumers": store_consumers, "expiring fields": store_expiring_fields}


@pytest.mark.parametrize("kind", LARGE_PARTS)
def test_the_parts_of_a_large_value_are_saved_and_loaded_without_a_copy(kind, tmp_path):
    with limited(tmp_path / "primary", 1) as node:
        c = node.client()
        LARGE_PARTS[kind](c)
        digest = c.call("DEBUG", "DIGEST")
        assert c.call_raw("DUMP", "k").startswith(b"-OOM") or kind.endswith("group")
        checkpoint(c)
        with limited(tmp_path / "replica", 1, "--replicaof", "127.0.0.1", node.port) as replica:
            wait_for_sync(replica)
            assert replica.client().call("DEBUG", "DIGEST") == digest
            assert max(peak_bytes(node), peak_bytes(replica)) < LIMIT
    with limited(tmp_path / "primary", 1, "--activedefrag", "no") as node:
        assert node.client().call("DEBUG", "DIGEST") == digest and peak_bytes(node) < LIMIT


def test_a_start_closes_the_holes_that_its_wal_leaves(tmp_path):
    with start_process(shards=2, args=SETTINGS, appendonly="yes", folder=str(tmp_path)) as node:
        c = node.client()
        for size in (200, 300, 400):
            names = [f"{size}:{i}" for i in range(80 * MIB // size)]
            for at in range(0, len(names), 1000):
                c.call("MSET", *[word for name in names[at:at + 1000] for word in (name, "x" * (size - 30))])
            for at in range(0, len(names), 1000):
                c.call("DEL", *[name for i, name in enumerate(names[at:at + 1000]) if i % 10])
        digest = c.call("DEBUG", "DIGEST")
    with limited(tmp_path, 2) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest and peak_bytes(node) < LIMIT


@pytest.mark.parametrize("expires", [False, True])
def test_a_write_that_ends_a_retained_value_needs_room_for_its_image(expires, tmp_path):
    with limited(tmp_path, 2) as node:
        tenant = Workspace(node, "BYTES", "115mb")
        c, other = tenant.client(), tenant.client()
        other.pipeline([("SELECT", 1), ("SET", "k", 1)])
        push_backlogs(c, 1, 80)
        other.call("SET", 0, 1)
        c.pipeline([("PEXPIRE", 0, 1000 if expires else 10**9), ("TEMPORAL.RETAIN", "", 10**9)])
        assert b"no room for the copy" in other.call_raw("COPY", "k", 0, "DB", 0, "REPLACE")
        if expires:
            until(lambda: c.call("EXISTS", 0) == 0)
            assert b"no room for the copy" in other.call_raw("MOVE", 0, 0)
            for form in ([("RPUSH", 0, 1)], [("MULTI",), ("RPUSH", 0, 1), ("EXEC",)], [("TXN", "BEGIN"), ("RPUSH", 0, 1), ("TXN", "COMMIT")]):
                assert b"no room for the copy" in b"".join(c.pipeline_raw(form))
        assert peak_bytes(node) < LIMIT


def lease_from_large_queue(c):
    c.call("MQ", "CREATE", "k", "MAXDELIVERY", 1, "LEASE", 1000)
    for _ in range(90):
        c.pipeline([("MQ", "PUSH", "k", "f", "x" * 10_000)] * 100)
    c.call("MQ", "POP", "k", "COUNT", 50)
    return lambda: c.call("MQ", "DLQLEN", "k") == 50


def expire_many_strings(c):
    for i in range(900):
        c.call("SET", i, "x" * 100_000)
    c.pipeline([("PEXPIREAT", i, at) for at in [int(time.time() * 1000) + 1000] for i in range(900)])
    return lambda: c.call("DBSIZE") == 0


@pytest.mark.parametrize("prepare", [lease_from_large_queue, expire_many_strings])
def test_upkeep_waits_for_room_in_history(prepare, tmp_path):
    with limited(tmp_path, 1) as node:
        c = Workspace(node, "BYTES", "115mb").client()
        is_done = prepare(c)
        c.call("TEMPORAL.RETAIN", "", 10**9)
        let_pass(2.5, "what must not happen has no event")
        assert peak_bytes(node) < LIMIT
        c.call("TEMPORAL.RETAIN", "", 0)
        until(is_done)


def test_expired_fields_that_wait_for_room_in_history_are_not_seen(tmp_path):
    with limited(tmp_path, 1) as node:
        c = Workspace(node, "BYTES", "115mb").client()
        for i in range(800):
            c.call("HSET", "k", i, "x" * 100_000)
        c.pipeline([("HPEXPIRE", "k", 500, "FIELDS", 799, *range(799)), ("TEMPORAL.RETAIN", "", 10**9)])
        until(lambda: c.call("HKEYS", "k") == [b"799"])
        assert c.call("HLEN", "k") == 1
        assert all(b"history" in reply for reply in c.pipeline_raw([("HRANDFIELD", "k"), ("HRANDFIELD", "k", 5)]))


def test_large_dead_letters_stay_as_they_are_without_room_in_history(tmp_path):
    with limited(tmp_path, 2) as node:
        c = Workspace(node, "BYTES", "115mb").client()
        for _ in range(90):
            c.pipeline([("XADD", "{k}::mq:dlq", "*", "f", "x" * 10_000)] * 100)
        c.pipeline([("MQ", "CREATE", "k", "MAXDELIVERY", 1), ("MQ", "PUSH", "k", 1, 1)])
        receipt = c.call("MQ", "POP", "k")[0][0]
        c.call("TEMPORAL.RETAIN", "", 10**9)
        assert c.call("MQ", "NACK", "k", receipt) == 1
        for command in (("MQ", "DLQ", "REPLAY", "k"), ("MQ", "DROP", "k", "FORCE")):
            assert b"no room for the copy" in c.call_raw(*command)
        assert peak_bytes(node) < LIMIT
        c.call("TEMPORAL.RETAIN", "", 0)
        until(lambda: c.call("MQ", "DLQLEN", "k") == 9001)


@pytest.mark.parametrize("others", [0, 5000])
def test_dropping_an_index_with_its_documents_needs_room_in_history(others, tmp_path):
    with limited(tmp_path, 2) as node:
        c = Workspace(node, "BYTES", "115mb").client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "NUMERIC")
        for i in range(800):
            c.call("HSET", "k", i, "x" * 100_000)
        for i in range(others):
            c.call("HSET", i, "t", 1)
        c.call("TEMPORAL.RETAIN", "", 10**9)
        assert b"no room for the copy" in c.call_raw("FT.DROPINDEX", "i", "DD")
        assert c.call("HLEN", "k") == 800 and peak_bytes(node) < LIMIT
        c.call("TEMPORAL.RETAIN", "", 0)
        assert c.pipeline([("FT.DROPINDEX", "i", "DD"), ("DBSIZE",), ("FT._LIST",)]) == [b"OK", 0, []]


def test_a_move_that_has_waited_needs_room_in_history(tmp_path):
    with limited(tmp_path, 2) as node:
        tenant = Workspace(node, "BYTES", "115mb")
        c, mover = tenant.client(), tenant.client()
        push_backlogs(c, 1, 80)
        mover.send(encode(("BLMOVE", "from", 0, "LEFT", "LEFT", 0)))
        until(lambda: b"blocked_clients:1" in tenant.admin.call("INFO", "clients"))
        c.pipeline([("TEMPORAL.RETAIN", "", 10**9), ("RPUSH", "from", 1)])
        assert b"no room for the copy" in mover.read_raw()
        assert c.call("LLEN", "from") == 1 and peak_bytes(node) < LIMIT


def test_a_write_without_undo_entries_needs_room_in_history(tmp_path):
    with limited(tmp_path, 1) as node:
        c = Workspace(node, "BYTES", "115mb").client()
        for _ in range(80):
            c.call("RPUSH", "k", bytes(MIB))
        c.call("TEMPORAL.RETAIN", "", 10**9)
        for command in (("HSET", "k", "of another", "type"), ("RPUSH", "k", *range(100))):
            assert b"no room for the copy" in c.call_raw(*command)
        assert c.call("RPUSH", "k", 1) == 81 and peak_bytes(node) < LIMIT


def test_a_pop_that_has_waited_needs_room_in_history(tmp_path):
    with limited(tmp_path, 2) as node:
        tenant = Workspace(node, "BYTES", "115mb")
        c, consumer = tenant.client(), tenant.client()
        c.call("MQ", "CREATE", "k")
        for _ in range(90):
            c.pipeline([("MQ", "PUSH", "k", "f", "x" * 10_000, "DELAY", 10**6)] * 100)
        consumer.send(encode(("MQ", "POP", "k", "BLOCK", 0)))
        until(lambda: b"blocked_clients:1" in tenant.admin.call("INFO", "clients"))
        c.pipeline([("MULTI",), ("MQ", "PUSH", "k", "f", 1), ("TEMPORAL.RETAIN", "", 10**9), ("EXEC",)])
        assert b"no room for the copy" in consumer.read_raw()
        assert peak_bytes(node) < LIMIT


def test_a_deferred_message_needs_room_in_history(tmp_path):
    with limited(tmp_path, 2) as node:
        c = Workspace(node, "BYTES", "200mb").client()  # The node refuses before the quota does.
        c.call("MQ", "CREATE", "k")
        for _ in range(90):
            c.pipeline([("MQ", "PUSH", "k", "f", "x" * 10_000)] * 100)
        c.pipeline([("TEMPORAL.RETAIN", "", 10**9), ("TXN", "BEGIN"), ("MQ", "PUBLISH", "k", "f", 1)])
        assert b"no room for the copy" in c.call_raw("TXN", "COMMIT")
        assert peak_bytes(node) < LIMIT


def test_a_commit_needs_room_for_the_fields_that_it_deletes(tmp_path):
    with limited(tmp_path, 2) as node:
        c = Workspace(node, "BYTES", "1gb").client()  # The process is to refuse it, not the quota.
        for i in range(1600):
            c.call("HSET", "k", i, "x" * 50_000)
        c.pipeline([("TEMPORAL.RETAIN", "", 10**9), ("TXN", "BEGIN"), *[("HDEL", "k", *range(i, i + 50)) for i in range(0, 1500, 50)]])
        assert b"no room for the copy" in c.call_raw("TXN", "COMMIT")
        assert c.call("HLEN", "k") == 1600 and peak_bytes(node) < LIMIT


@pytest.mark.parametrize("retain_ms, others", [(10**9, 850), (0, 1000)])
def test_a_commit_needs_room_to_log_its_effects(retain_ms, others, tmp_path):
    with limited(tmp_path, 1, "--maxmemory-work", "100mb") as node:
        admin, c = node.client(), Workspace(node, "BYTES", "115mb").client()
        c.pipeline([("TEMPORAL.RETAIN", "", retain_ms), ("TXN", "BEGIN")])
        for client, count in ((c, 150), (admin, others)):
            for i in range(count):
                client.call("SET", i, bytes(100_000))
        assert c.call_raw("TXN", "COMMIT").startswith(b"-OOM")
        assert c.call("DBSIZE") == 0 and peak_bytes(node) < LIMIT


@pytest.mark.parametrize("reader", ["history", "CDC", None])
def test_a_commit_needs_room_to_log_a_renamed_value(reader, tmp_path):
    with limited(tmp_path, 2) as node:
        c = Workspace(node, "BYTES", "115mb").client()
        push_backlogs(c, 1, 90)
        if reader == "history":
            c.call("TEMPORAL.RETAIN", "to", 10**9)
        elif reader == "CDC":
            node.client().call("CDC.SLOT", "CREATE", "s")
        reply = c.pipeline_raw([("TXN", "BEGIN"), ("RENAME", 0, "to"), ("TXN", "COMMIT")])[2]
        assert reply.startswith(b"-OOM" if reader else b"+OK")
        assert c.call("EXISTS", 0 if reader else "to") == 1 and peak_bytes(node) < LIMIT


def test_shards_do_not_count_on_the_same_room_for_history(tmp_path):
    with limited(tmp_path, 8) as node:
        c = Workspace(node, "SPREAD", "BYTES", "115mb").client()
        push_backlogs(c, 6, 13)
        at = int(time.time() * 1000) + 1500
        c.pipeline([*[("PEXPIREAT", name, at) for name in range(6)], ("TEMPORAL.RETAIN", "", 10**9)])
        until(lambda: c.call("DBSIZE") < 6)
        let_pass(1, "what must not happen has no event")
        assert peak_bytes(node) < LIMIT


def test_a_query_that_has_run_long_needs_room_in_history(tmp_path):
    with limited(tmp_path, 1) as node:
        tenant = Workspace(node, "BYTES", "115mb")
        c, writer = tenant.client(), tenant.client()
        for _ in range(300):
            c.call("GRAPH.ADDNODE", "k", "L", "p", os.urandom(125_000).hex())
        writer.send(encode(("GRAPH.QUERY", "k", "MATCH (a), (b), (c) WHERE id(a) + id(b) + id(c) < 0 WITH count(*) AS n CREATE ()")))
        until(lambda: c.call("QUERY", "LIST"))
        c.call("TEMPORAL.RETAIN", "", 10**9)
        assert b"no room for the copy" in writer.read_raw()
        assert peak_bytes(node) < LIMIT


def test_linked_series_need_room_in_history(tmp_path):
    with limited(tmp_path, 2) as node:
        c = Workspace(node, "SPREAD", "BYTES", "115mb").client()
        c.call("TS.CREATE", "from")
        for i in range(90):
            c.call("TS.CREATE", f"to{i}", "LABELS", "a", os.urandom(320_000).hex())
            c.call("TS.CREATERULE", "from", f"to{i}", "AGGREGATION", "sum", 10)
        c.pipeline([("TS.ADD", "from", 1, 1), ("TEMPORAL.RETAIN", "to", 10**9)])
        assert b"no room for the copy" in c.call_raw("RENAME", "from", "other")
        assert c.call("TS.ADD", "from", 100, 1) == 100  # A sample needs no copy of its series.
        assert c.call("TS.GET", "to0")[0] == 0 and c.call("TEMPORAL.HISTORY", "to0") != [] and peak_bytes(node) < LIMIT


@pytest.mark.parametrize("command", [("FLUSHALL",), ("FT.DROPINDEX", "i", "DD")], ids=lambda command: command[0])
def test_compressed_values_are_measured_before_they_become_history(command, tmp_path):
    with limited(tmp_path, 2, "--disk-offload", "yes", "--disk-offload-memory-percent", 0) as node:
        c = Workspace(node, "BYTES", "2mb").client()
        for i in range(250):
            until(lambda i=i: c.call_raw("HSET", i, "a", "b", "v", "x" * 400_000).startswith(b":"))
        until(lambda: c.call_raw("FT.CREATE", "i", "SCHEMA", "a", "TAG") == b"+OK\r\n")
        until(lambda: c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [250])
        node.client().call("TEMPORAL.RETAIN", "", 10**9)
        assert b"history" in c.call_raw(*command)
        assert c.call("DBSIZE") == 250 and peak_bytes(node) < LIMIT


def test_a_drop_that_waits_for_history_does_not_keep_reading_all_offloaded_values(tmp_path):
    def loads():
        return int(admin.call("INFO", "everything").split(b"blocking_loads:")[1].split()[0])

    with limited(tmp_path, 2, "--disk-offload", "yes", "--disk-offload-memory-percent", 0) as node:
        admin, tenant = node.client(), Workspace(node, "BYTES", "2mb")
        c = tenant.client()
        for i in range(250):
            until(lambda i=i: c.call_raw("HSET", i, "v", "x" * 400_000).startswith(b":"))
        admin.call("TEMPORAL.RETAIN", "", 10**9)
        admin.call("WS", "DROP", tenant.id)
        before = loads()
        let_pass(1, "the purge tries again several times")
        assert loads() - before < 250 and peak_bytes(node) < LIMIT
        admin.call("TEMPORAL.RETAIN", "", 0)
        until(lambda: admin.call("DBSIZE") == 0)


def store_long_names(c, length):
    for i in range(103 * MIB // (length * 9 // 8)):
        c.call("SET", b"%08d" % i + b"x" * length, 1)
    return c.call("DBSIZE")


@pytest.mark.parametrize("how", ["flush", "drop"])
@pytest.mark.parametrize("mode, shards, length", [("TAGGED", 1, 20_000), ("SPREAD", 4, 200_000)])
def test_keys_with_long_names_are_deleted_in_slices(mode, shards, length, how, tmp_path):
    with limited(tmp_path, shards) as node:
        admin, tenant = node.client(), Workspace(node, mode, "BYTES", "120mb")
        c = tenant.client()
        count = store_long_names(c, length)
        if how == "flush":
            assert b"in one step" in c.pipeline_raw([("MULTI",), ("FLUSHALL",), ("EXEC",)])[2]
            assert c.pipeline([("DBSIZE",), ("FLUSHALL",), ("DBSIZE",)]) == [count, b"OK", 0]
        else:
            admin.call("WS", "DROP", tenant.id)
            until(lambda: admin.call("DBSIZE") == 0)
        assert peak_bytes(node) < LIMIT


def test_a_workspace_is_not_created_again_without_room_to_delete_its_keys(tmp_path):
    with limited(tmp_path, 4) as node:
        admin, tenant = node.client(), Workspace(node, "SPREAD", "BYTES", "120mb")
        store_long_names(tenant.client(), 20_000)
        create = ("WS", "CREATE", "again", "SPREAD", "ID", tenant.id)
        assert b"still being dropped" in admin.pipeline_raw([("MULTI",), ("WS", "DROP", tenant.id), create, ("EXEC",)])[3]
        until(lambda: not admin.call_raw(*create).startswith(b"-OOM"))
        assert admin.call("DBSIZE") == 0 and tenant.client().call("SET", "k", 1) == b"OK" and peak_bytes(node) < LIMIT


def test_a_workspace_that_is_created_again_has_none_of_its_long_names():
    with start_process(shards=2) as node:
        admin, tenant = node.client(), Workspace(node, "SPREAD")
        tenant.client().pipeline([("SET", b"%d" % i + b"x" * 100_000, 1) for i in range(200)])
        admin.pipeline([("WS", "DROP", tenant.id), ("WS", "CREATE", "again", "SPREAD", "ID", tenant.id)])
        assert admin.call("DBSIZE") == 0


def test_listing_long_names_ends_no_node():
    with start_process(shards=4, args=SETTINGS, prefix=["prlimit", "--core=0", f"--as={368 * MIB}"]) as node:
        c = Workspace(node, "SPREAD", "BYTES", "120mb").client()
        count = store_long_names(c, 200_000)
        for command in (("SCAN", 0, "COUNT", 1000), ("KEYS", "*"), ("SCAN", 0, "COUNT", 100)):
            assert c.call_raw(*command).startswith((b"*", b"-OOM"))
        assert c.call("DBSIZE") == count


def push_backlogs(c, count, megabytes):
    for name in range(count):
        for _ in range(4 * megabytes):
            if c.call_raw("RPUSH", name, *[os.urandom(4000) for _ in range(64)]).startswith(b"-OOM"):
                return


def test_a_snapshot_and_a_start_have_room_for_offloaded_values(tmp_path):
    with limited(tmp_path, 4, "--disk-offload", "yes") as node:
        admin, tenant = node.client(), Workspace(node, "SPREAD", "BYTES", "1gb")
        push_backlogs(tenant.client(), 2, 50)
        for batch in range(140):
            admin.pipeline([("SET", f"{batch}:{i}", os.urandom(8000)) for i in range(100)])
        push_backlogs(tenant.client(), 5, 40)
        checkpoint(admin)
        assert peak_bytes(node) < LIMIT
        lengths = tenant.client().pipeline([("LLEN", name) for name in range(5)])
    with limited(tmp_path, 4, "--disk-offload", "yes") as node:
        assert peak_bytes(node) < LIMIT
        assert tenant.client(node).pipeline([("LLEN", name) for name in range(5)]) == lengths
        checkpoint(node.client())
        assert peak_bytes(node) < LIMIT


def test_large_values_that_were_offloaded_under_no_limit_start_again(tmp_path):
    with start_process(shards=2, args=[*SETTINGS, "--disk-offload", "yes"], appendonly="yes", folder=str(tmp_path)) as node:
        push_backlogs(Workspace(node, "SPREAD", "BYTES", "1gb").client(), 40, 6)
    with limited(tmp_path, 2, "--disk-offload", "yes") as node:
        assert node.client().call("DBSIZE") == 40 and peak_bytes(node) < LIMIT


def test_long_neighbours_in_an_array_are_saved_apart(tmp_path):
    with limited(tmp_path, 1) as node:
        c, admin = Workspace(node, "BYTES", "110mb").client(), node.client()
        for i in range(64):
            c.call("ARSET", "k", i, os.urandom(1_400_000))
        admin.call("BGREWRITEAOF")
        c.call("ARSET", "k", 63, "changed")
        until(lambda: b"aof_rewrite_in_progress:0" in admin.call("INFO", "persistence"))
        digest = admin.call("DEBUG", "DIGEST")
        assert peak_bytes(node) < LIMIT
    with limited(tmp_path, 1) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest and peak_bytes(node) < LIMIT


@pytest.mark.parametrize("elements, megabytes, fits", [(60, 1, True), (1, 32, True), (1, 56, False)])
def test_a_lone_large_key_migrates_if_its_pieces_fit(elements, megabytes, fits):
    with start_cluster(1, args=SETTINGS) as cluster:
        source, target = cluster.nodes[0], cluster.add(prefix=in_container(LIMIT))
        cluster.wait_ok()
        for _ in range(elements):
            source.call("RPUSH", "k", os.urandom(megabytes * MIB))
        target.call("CLUSTER", "MIGRATION", "IMPORT", 0, 16_000)
        until(lambda: any(end in str(source.call("CLUSTER", "MIGRATION", "STATUS", "ALL")) for end in ("completed", "failed")))
        assert (target if fits else source).call("DBSIZE") == 1 and peak_bytes(target.server) < LIMIT


def count_ticks(server):
    return int(Path(f"/proc/{server.pid}/stat").read_text("ascii").split()[13])


def store_array(c):
    c.call("JSON.SET", "k", "$", json.dumps([os.urandom(100).hex() for _ in range(20_000)] + ["last"]))
    return ("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$[*]", "AS", "a", "TAG")


def store_hash(c):
    c.call("HSET", "k", "a", os.urandom(4 * MIB).hex(",", 50) + ",last")
    for i in range(30):
        c.call("HSET", "k", *[word for j in range(1000) for word in (f"{i}:{j}", "x" * 1000)])
    return ("FT.CREATE", "i", "SCHEMA", "a", "TAG")


FIND_LAST = ("FT.SEARCH", "i", "@a:{last}", "NOCONTENT")


@pytest.mark.parametrize("store", [store_array, store_hash])
def test_a_start_indexes_a_large_document_once(store, tmp_path):
    options = {"args": SETTINGS, "appendonly": "yes", "folder": str(tmp_path)}
    with start_process(**options) as node:
        c = node.client()
        c.call(*store(c))
        assert c.call(*FIND_LAST) == [1, b"k"]
        checkpoint(c)
        first = count_ticks(node)
    with start_process(**options) as node:
        c = node.client()
        until(lambda: b"search_documents:1\r" in c.call("INFO", "search"))
        assert c.call(*FIND_LAST) == [1, b"k"] and c.call("DEBUG", "CHECK") == b"OK"
        assert count_ticks(node) < 3 * first + 20


@pytest.mark.parametrize("migrates", [False, True])
def test_another_member_indexes_a_large_document_once(migrates):
    with start_cluster(1, args=SETTINGS) as cluster:
        source, target = cluster.nodes[0], cluster.add()
        cluster.wait_ok()
        c, watcher = source.client(), target.client()
        c.call(*store_array(c))
        assert c.call(*FIND_LAST) == [1, b"k"]
        first, before = count_ticks(source.server), count_ticks(target.server)
        target.call("CLUSTER", *(("MIGRATION", "IMPORT", 0, 16_383) if migrates else ("REPLICATE", source.id)))
        until(lambda: watcher.pipeline([("DBSIZE",)]) == [1] and b"search_documents:1\r" in watcher.call("INFO", "search"), pause=0.05)
        until(lambda: watcher.pipeline([("READONLY",), FIND_LAST])[1] == [1, b"k"], pause=0.05)
        assert count_ticks(target.server) - before < 3 * first + 50


@pytest.mark.parametrize("keys", [1, 200])
def test_a_dump_that_cannot_fit_stops_the_start(keys, tmp_path):
    with start_process(args=["--rdbcompression", "no"], folder=str(tmp_path)) as node:
        for i in range(200):
            node.client().call("RPUSH", i % keys, *[os.urandom(1000) for _ in range(1000)])
    argv = [*in_container(LIMIT), moon_binary(), "--port", str(free_port()), "--bind", "127.0.0.1", "--admin-port", "0",
            "--dir", str(tmp_path), "--appendonly", "no", "--shards", "2"]
    ended = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=HANG_SECONDS, check=False)
    assert ended.returncode == 1 and b"give this node more memory" in ended.stdout


def test_a_workspace_pays_for_the_stacks_of_its_graph_queries(tmp_path):
    deep = "MATCH (a), (b), (c) WHERE id(a) + id(b) + id(c)" + "-1" * 600 + " < -999 RETURN count(*)"
    with limited(tmp_path, 1) as node:
        admin, tenant, neighbour = node.client(), Workspace(node, "BYTES", "4mb"), Workspace(node, "BYTES", "4mb").client()
        tenant.client().call("GRAPH.QUERY", "g", "UNWIND range(1, 5000) AS i CREATE ()")
        clients = [tenant.client() for _ in range(900)]
        before = peak_bytes(node)
        for client in clients:
            client.send(encode(["GRAPH.RO_QUERY", "g", deep]))
            admin.call("PING")
        refused = until(lambda: select.select([client.socket for client in clients], [], [], 0)[0])
        assert refused[0].recv(100).startswith(b"-OOM")
        assert neighbour.call("GRAPH.QUERY", "g", "UNWIND range(1, 30000) AS i RETURN count(i + 1)")[1] == [[30000]]
        assert peak_bytes(node) - before < 4 * 16 * MIB  # Four times its limit. All of their stacks would take 95 MiB.
        for client in clients:
            client.close()


def test_a_full_sync_reads_no_further_ahead_than_the_replica_has_room():
    """Hashes with field TTLs cannot be offloaded, so they leave little beside them."""
    def start(*args):
        return start_process(shards=2, appendonly="yes", args=["--save", "", "--maxmemory", "128mb", "--disk-offload", "yes", *args], prefix=in_container(160 << 20))

    with start() as node:
        c = Workspace(node, "SPREAD", "BYTES", "1gb").client()
        for key in range(200):
            until(lambda key=key: c.call_raw("SET", key, os.urandom(1_400_000)) == b"+OK\r\n")
        for key in range(190):
            until(lambda key=key: c.call_raw("HSETEX", f"h{key}", "EX", 9999, "FIELDS", 1, "f", bytes(500_000)) == b":1\r\n")
        with start("--replicaof", "127.0.0.1", node.port) as replica:
            until(lambda: "after a full sync" in replica.log_tail() or "does not fit" in replica.log_tail())
            assert "does not fit" not in replica.log_tail()

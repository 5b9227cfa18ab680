"""An offloaded value counts with its size on disk. Loading it must not leave its workspace above the quota."""
import os

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.copies import done, move_slots
from moonlib.offload import ON, chill, count, number
from moonlib.resp import encode
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

QUOTA = 2 << 20
VALUE = b"compresses well " * 1000
KEYS = 400
LAYOUTS = [("TAGGED", 2), ("SPREAD", 3), pytest.param("SPREAD", 16, marks=pytest.mark.full)]


def start(shards, **more):
    return start_process(shards=shards, args=[*ON, "--maxmemory", "1gb"], **more)


def store_three_quotas(node, mode):
    tenant = Workspace(node, mode, "BYTES", QUOTA)
    for first in range(0, KEYS, 100):
        tenant.client().call("MSET", *[word for i in range(first, first + 100) for word in (i, VALUE)])
        chill(tenant.admin, *[b"%s%d" % (tenant.prefix, i) for i in range(first + 100)])
    tenant.admin.call("SET", "neighbour", VALUE)
    return tenant


def check_that_only_the_tenant_pays(tenant, node):
    until(lambda: tenant.info(node)["bytes"] < QUOTA - 2 * len(VALUE))
    assert tenant.info(node)["bytes"] > QUOTA * 3 // 4
    assert node.client().call("OBJECT", "TIER", "neighbour") == b"memory"
    assert tenant.client(node).pipeline([("SET", "new", VALUE), ("DBSIZE",)]) == [b"OK", KEYS + 1]


@pytest.mark.parametrize(("mode", "shards"), LAYOUTS)
def test_reads_leave_room_for_writes(mode, shards):
    with start(shards) as node:
        tenant = store_three_quotas(node, mode)
        assert tenant.client().pipeline([("GET", i) for i in range(KEYS)]) == [VALUE] * KEYS
        check_that_only_the_tenant_pays(tenant, node)


@pytest.mark.parametrize(("mode", "shards"), LAYOUTS)
@pytest.mark.parametrize("source", ["WAL", "checkpoint", "dump"])
def test_a_restart_leaves_room_for_writes(mode, shards, source, tmp_path):
    options = {"appendonly": "no" if source == "dump" else "yes", "folder": tmp_path}
    with start(shards, **options) as node:
        tenant = store_three_quotas(node, mode)
        if source != "WAL":
            tenant.admin.call("SAVE" if source == "dump" else "BGREWRITEAOF")
            until(lambda: number(tenant.admin, "aof_rewrite_in_progress") == 0)
    with start(shards, **options) as node:
        check_that_only_the_tenant_pays(tenant, node)


def test_a_promoted_replica_has_room_for_writes():
    with start(2, appendonly="yes") as primary, start(3, appendonly="yes") as replica:
        tenant, c = store_three_quotas(primary, "SPREAD"), replica.client()
        c.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: b"master_link_status:up" in c.call("INFO", "replication") and c.call("DBSIZE") == KEYS + 1)
        c.call("REPLICAOF", "NO", "ONE")
        check_that_only_the_tenant_pays(tenant, replica)


def store_a_little_more_than_the_quota(node):
    """The values are on disk, and take 101 % of the quota in memory."""
    tenant, keys = Workspace(node, "SPREAD"), [b"u:%d" % i for i in range(100)]
    tenant.client().pipeline([("SET", key, VALUE) for key in keys])
    quota = tenant.info()["bytes"] * 100 // 101
    chill(tenant.admin, *[tenant.prefix + key for key in keys])
    tenant.quota("BYTES", quota)
    return tenant


def check_that_writes_resume(tenant, node):
    c = tenant.client(node)
    until(lambda: c.call_raw("SET", "u:new", VALUE) == b"+OK\r\n", tell=lambda: (c.call_raw("SET", "u:new", VALUE), tenant.info(node)))
    assert c.call("DBSIZE") == 101


@pytest.mark.parametrize("way", ["start", "restore"])
def test_a_load_that_ends_just_above_the_quota_leaves_room_for_writes(way, tmp_path):
    with start(2, appendonly="yes", folder=tmp_path) as node:
        tenant = store_a_little_more_than_the_quota(node)
        if way == "restore":
            done("backup", "create", tmp_path / "b", "-p", node.port)
            done("restore", tmp_path / "b", "-p", node.port, "--workspace", "tenant", "--replace", "--yes")
            check_that_writes_resume(tenant, node)
        else:
            node.stop()
            with start(2, appendonly="yes", folder=tmp_path) as again:
                check_that_writes_resume(tenant, again)


def test_a_replica_just_above_the_quota_has_room_for_writes_once_promoted():
    with start(2) as primary, start(2) as replica, replica.client() as c:
        c.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: b"master_link_status:up" in c.call("INFO", "replication"))
        tenant = store_a_little_more_than_the_quota(primary)
        until(lambda: tenant.admin.call("WAIT", 1, 1000) == 1 and c.call("DBSIZE") == 100 and tenant.info(replica)["quota_bytes"] > 0)
        c.call("REPLICAOF", "NO", "ONE")
        check_that_writes_resume(tenant, replica)


@pytest.mark.parametrize("way", ["tag rule", "slot move"])
def test_a_move_that_ends_just_above_the_quota_leaves_room_for_writes(way):
    with start_cluster(1, 0, shards=2, args=[*ON, "--maxmemory", "1gb"]) as cluster:
        source = target = cluster.nodes[0]
        tenant = store_a_little_more_than_the_quota(source.server)
        if way == "tag rule":
            assert tenant.admin.call_raw("CLUSTER", "TAGRULES", "ADD", tenant.prefix + b"u:").startswith((b"+OK", b"-TRYAGAIN"))
            until(lambda: "100 keys have moved" in source.log())
        else:
            target = cluster.add()
            move_slots(source, target, 0, 16383)
        check_that_writes_resume(tenant, target.server)


def test_writes_up_to_the_quota_offload_nothing():
    with start(2) as node:
        c = Workspace(node, "BYTES", QUOTA).client()
        assert b"quota" in [c.call_raw("SET", i, VALUE) for i in range(200)][-1]
        let_pass(0.3, "offloading would begin within a tick")
        assert count(node.client(), "spills") == 0


def test_exceeding_the_quota_once_makes_no_room_for_more():
    with start(2) as node:
        c = Workspace(node, "BYTES", QUOTA).client()
        c.call("SET", "large", VALUE * 100)
        c.call("COPY", "large", "copy")
        let_pass(0.3, "offloading would begin within a tick")
        assert b"quota" in c.call_raw("COPY", "large", "another")


def test_a_start_leaves_the_disk_to_the_values_that_need_it(tmp_path):
    """The neighbour's values would fill the offload file, and the tenant's take three times maxmemory."""
    def start_small():
        return start_process(shards=2, appendonly="yes", folder=tmp_path, args=[*ON, "--maxmemory", "64mb", "--disk-offload-max-size", "12mb"])

    with start_small() as node:
        tenant = Workspace(node, "BYTES", "8mb")
        c = tenant.client()
        for i in range(200):
            c.call("SETBIT", i, 8 << 20, 1)
            chill(tenant.admin, b"%s%d" % (tenant.prefix, i))
        tenant.admin.pipeline([("SET", i, os.urandom(4000)) for i in range(5000)])
        c.pipeline([("SETBIT", i, 0, 1) for i in range(200)])
    with start_small() as node:
        until(lambda: tenant.info(node)["bytes"] <= 8 << 20)
        assert count(node.client(), "cold_keys") <= 200
        assert node.client().call("SET", "new", 1) == b"OK"


def test_loaded_documents_do_not_suspend_a_small_index(tmp_path):
    with start(2, appendonly="yes", folder=tmp_path) as node:
        tenant = Workspace(node, "BYTES", QUOTA)
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        for i in range(30):
            c.call("HSET", i, "n", i, "body", VALUE * 50)
            chill(tenant.admin, b"%s%d" % (tenant.prefix, i))
    with start(2, appendonly="yes", folder=tmp_path) as node:
        assert tenant.client(node).call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [30]
        assert "suspended" not in node.log_tail()


@pytest.mark.full
@pytest.mark.parametrize("way", ["start", "full sync"])
def test_values_of_many_blocks_are_loaded_within_the_limit(tmp_path, way):
    def start_limited(*args, **more):
        return start_process(shards=2, appendonly="yes", args=[*ON, "--maxmemory", "128mb", *args], prefix=in_container(160 << 20), **more)

    with start_limited(folder=tmp_path) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()
        c.pipeline([("XADD", "first", "*", "t", "x" * 20_000)] * 100)
        for i in range(150):
            c.call("COPY", "first", i)
            chill(tenant.admin, b"%s%d" % (tenant.prefix, i))
        if way == "start":
            node.stop()
        with start_limited(folder=tmp_path) if way == "start" else start_limited("--replicaof", "127.0.0.1", node.port) as copy:
            until(lambda: copy.client().call_raw("DBSIZE") == b":151\r\n" or "memory;" in copy.log_tail(), pause=0.1)
            assert "give this node more memory" not in copy.log_tail()
            assert peak_bytes(copy) < 160 << 20


def test_commits_after_a_restart_stop_at_the_quota(tmp_path):
    with start(2, appendonly="yes", folder=tmp_path) as node:
        tenant = store_three_quotas(node, "TAGGED")
    with start(2, appendonly="yes", folder=tmp_path) as node:
        c, stored = tenant.client(node), 0
        until(lambda: tenant.info(node)["bytes"] <= QUOTA * 15 // 16)
        for i in range(20):
            c.pipeline([("TXN", "BEGIN"), ("SET", f"new{i}", VALUE), ("TXN", "COMMIT"), ("TXN", "ABORT")])
            stored += c.call("EXISTS", f"new{i}")
            let_pass(0.01, "offloading would make room meanwhile")
        assert 0 < stored < 20


def start_with_small_file(folder):
    return start_process(shards=2, appendonly="yes", folder=folder, prefix=in_container(160 << 20),
                         args=[*ON, "--maxmemory", "128mb", "--disk-offload-max-size", "8mb", "--auto-aof-rewrite-percentage", 0])


def store_bitmaps_and_fill_the_file(node, c):
    """The bitmaps of `c` take 250 MB in memory. They are in database 1, so a checkpoint has them last."""
    admin = node.client()
    admin.call("CONFIG", "SET", "disk-offload-memory-percent", 1)
    c.call("SELECT", 1)
    for i in range(500):
        until(lambda i=i: c.call_raw("SETBIT", i, 4_000_000, 1) == b":0\r\n")
    until(lambda: count(admin, "cold_keys") == 500)
    admin.pipeline([("SET", i, os.urandom(4000)) for i in range(5000)])
    until(lambda: count(admin, "disk_full") == 1)
    admin.call("CONFIG", "SET", "disk-offload-memory-percent", 95)


@pytest.mark.parametrize("command", [("BITCOUNT",), pytest.param(("EVAL", "return redis.call('BITCOUNT', KEYS[1])", 1), marks=pytest.mark.full)])
def test_a_surplus_returns_to_a_full_file(tmp_path, command):
    with start_with_small_file(tmp_path) as node:
        tenant = Workspace(node, "BYTES", "8mb")
        c = tenant.client()
        store_bitmaps_and_fill_the_file(node, c)
        assert {c.call(*command, i * 7 % 500) for i in range(500)} == {1}
        until(lambda: tenant.info()["bytes"] <= 8 << 20)
        assert count(tenant.admin, "file_bytes") <= 16 << 20


@pytest.mark.full
@pytest.mark.parametrize("has_quota", [True, False])
def test_a_node_with_a_full_file_starts_again(tmp_path, has_quota):
    with start_with_small_file(tmp_path) as node, node.client() as admin:
        store_bitmaps_and_fill_the_file(node, Workspace(node, "BYTES", "8mb").client() if has_quota else node.client())
        assert admin.pipeline_raw([("SET", i, os.urandom(4000)) for i in range(5000, 36_000)])[-1].startswith(b"-OOM")
        admin.call("BGREWRITEAOF")
        until(lambda: number(admin, "aof_rewrite_in_progress") == 0)
        keys = admin.call("INFO", "keyspace")
    with start_with_small_file(tmp_path) as node:
        assert node.client().call("INFO", "keyspace") == keys
        assert peak_bytes(node) < 160 << 20


def test_a_restored_workspace_returns_below_its_quota(tmp_path):
    with start_process(shards=2, appendonly="yes", args=[*ON, "--maxmemory", "128mb", "--disk-offload-memory-percent", 1]) as node:
        tenant = Workspace(node, "BYTES", "8mb")
        c = tenant.client()
        for i in range(60):
            until(lambda i=i: c.call_raw("SETBIT", i, 4_000_000, 1) == b":0\r\n")
        tenant.admin.call("CONFIG", "SET", "disk-offload-memory-percent", 95)
        done("backup", "create", tmp_path / "b", "-p", node.port)
        done("restore", tmp_path / "b", "-p", node.port, "--workspace", "tenant", "--replace", "--yes")
        until(lambda: c.call_raw("SET", "k", 1) == b"+OK\r\n")
        assert c.call("DBSIZE") == 61


@pytest.mark.full
def test_a_tag_rule_moves_more_values_than_fit_into_memory():
    with start_cluster(1, 0, shards=2, appendonly="yes", prefix=in_container(160 << 20),
                       args=[*ON, "--maxmemory", "128mb", "--disk-offload-memory-percent", 1]) as cluster:
        node = cluster.nodes[0].server
        tenant = Workspace(node, "SPREAD", "BYTES", "16mb")
        c = tenant.client()
        for i in range(700):
            until(lambda i=i: c.call_raw("SETBIT", f"u:{i}", 4_000_000, 1) == b":0\r\n")
        tenant.admin.call("CONFIG", "SET", "disk-offload-memory-percent", 95)
        assert tenant.admin.call_raw("CLUSTER", "TAGRULES", "ADD", tenant.prefix + b"u:").startswith((b"+OK", b"-TRYAGAIN"))
        until(lambda: len({tenant.admin.call("CLUSTER", "KEYSLOT", tenant.prefix + key) for key in (b"u:1", b"u:2")}) == 1)
        until(lambda: c.call_raw("SET", "u:new", 1) == b"+OK\r\n", tell=lambda: (c.call_raw("SET", "u:new", 1), tenant.info()))
        assert {c.call("BITCOUNT", f"u:{i}") for i in range(700)} == {1}
        assert peak_bytes(node) < 160 << 20


KEEPERS = {  # How a value is stored, under which name, and a write after which it cannot be offloaded.
    "dead letters": ([("MQ", "CREATE", "{%d}"), ("XADD", "{%d}::mq:dlq", "1-1", "a", VALUE * 10)], "{%d}::mq:dlq", [("MQ", "DLQ", "REPLAY", "{%d}")]),
    "field TTLs": ([("HSET", "%d", "a", VALUE * 10)], "%d", [("HEXPIRE", "%d", 1000, "FIELDS", 1, "a")]),
    "in a TXN": ([("HSET", "%d", "a", VALUE * 10)], "%d", [("TXN", "BEGIN"), ("HEXPIRE", "%d", 1000, "FIELDS", 1, "a"), ("TXN", "COMMIT")]),
    "long names": ([("SET", "{%d}", VALUE * 10)], "{%d}", [("RENAME", "{%d}", "{%d}" + "x" * 4100)]),
}


@pytest.mark.parametrize("kind", KEEPERS)
def test_writes_that_keep_loaded_values_in_memory_end_above_the_quota(kind):
    def run(commands, i):
        c.pipeline([[word.replace("%d", str(i)) if isinstance(word, str) else word for word in command] for command in commands])

    store, name, keep = KEEPERS[kind]
    with start(2) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", QUOTA)
        c = tenant.client()
        for first in range(0, 40, 8):
            for i in range(first, first + 8):
                run(store, i)
            chill(tenant.admin, *[tenant.prefix + (name % i).encode() for i in range(first, first + 8)])
        for i in range(40):
            run(keep, i)
        until(lambda: tenant.info()["bytes"] < QUOTA * 3 // 2, tell=tenant.info)
        assert tenant.info()["quota_refusals"] > 0


LARGEST = 1 << 20  # What is offloaded under a quota on 8 shards in a small container.


def start_small():
    return start(8, prefix=in_container(128 << 20))


def fill_stream(c, key):
    c.pipeline([("XGROUP", "CREATE", key, "g", 0, "MKSTREAM"), *[("XADD", key, "*", "a", 1)] * 1000])
    for size in (20_000, 100):
        while c.call("MEMORY", "USAGE", key, "SAMPLES", 0) + 2 * size + 200 < LARGEST:
            c.call("XADD", key, "*", "a", "x" * size)


def add_queues_with_full_streams(tenant, keys):
    with tenant.client() as c:
        fill_stream(c, "first")
        for i, key in enumerate(keys):
            c.pipeline([("COPY", "first", key), ("MQ", "CREATE", f"{{{i}}}", "MAXDELIVERY", 1, "LEASE", 1), ("MQ", "PUSH", f"{{{i}}}", "a", "x" * 30_000)])
            chill(tenant.admin, tenant.prefix + key.encode())


@pytest.mark.parametrize("placement", [(), ("SPREAD",)], ids=["one shard", "spread"])
def test_dead_letters_read_only_the_streams_that_can_take_them(placement):
    keys = [f"{{{i}}}::mq:dlq" for i in range(30)]
    with start_small() as node:
        tenant = Workspace(node, *placement, "BYTES", "4mb")
        add_queues_with_full_streams(tenant, keys)
        c, loads = tenant.client(), count(tenant.admin, "loads")

        def moved():
            return sum(c.call("MEMORY", "USAGE", f"{{{i}}}") < 30_000 for i in range(len(keys)))

        c.pipeline([("MULTI",), *[("MQ", "POP", f"{{{i}}}") for i in range(len(keys))], ("EXEC",)])
        until(moved)
        let_pass(1.5, "a stream that was read in vain would be offloaded and read again")
        until(lambda: count(tenant.admin, "loads") - loads == moved(), tell=lambda: (count(tenant.admin, "loads") - loads, moved()))
        assert moved() < len(keys)
        tenant.quota("BYTES", "40mb")
        until(lambda: moved() == len(keys), tell=moved)


@pytest.mark.parametrize("writer", ["consumer", "dead letter"])
def test_small_writes_make_few_streams_too_large_to_offload(writer):
    quota, keys = 4 << 20, [f"{{{i}}}::mq:dlq" for i in range(30)]
    with start_small() as node:
        tenant = Workspace(node, "BYTES", quota)
        c = tenant.client()
        add_queues_with_full_streams(tenant, keys)
        for i, key in enumerate(keys):
            c.call_raw(*("XREADGROUP", "GROUP", "g", "c", "COUNT", 20, "STREAMS", key, ">") if writer == "consumer" else ("MQ", "POP", f"{{{i}}}"))
        let_pass(0.5, "the leases end")
        sizes = [tenant.admin.call("MEMORY", "USAGE", tenant.prefix + key.encode(), "SAMPLES", 0) for key in keys]
        assert sum(size for size in sizes if size > LARGEST) < quota * 5 // 4 + (8 << 20)
        until(lambda: tenant.info()["bytes"] < quota * 5 // 4 + (10 << 20), tell=tenant.info)
        assert tenant.info()["bytes"] > quota


def test_reads_do_not_keep_values_that_were_offloaded_before_the_quota():
    with start_small() as node:
        tenant = Workspace(node)
        c = tenant.client()
        for i in range(10):
            c.call("SET", i, "x" * 2 * LARGEST)
            chill(tenant.admin, b"%s%d" % (tenant.prefix, i))
        tenant.quota("BYTES", QUOTA * 2)
        assert [c.call("GETRANGE", i, 0, 0) for i in range(10)] == [b"x"] * 10
        until(lambda: tenant.info()["bytes"] < QUOTA * 2, tell=tenant.info)


@pytest.mark.parametrize("mode", ["TAGGED", "SPREAD"])
def test_woken_commands_do_not_keep_all_the_values_that_they_load(mode):
    limit, count = 96 << 20, 120
    with start_process(shards=2, args=[*ON, "--maxmemory", "64mb"], prefix=in_container(limit)) as node:
        tenant = Workspace(node, mode, "BYTES", "8mb")
        c, crowd = tenant.client(), [tenant.client() for _ in range(count)]
        for i, waiter in enumerate(crowd):
            c.call("RPUSH", i, *[VALUE] * 60)
            waiter.send(encode(("BLMOVE", "source", i, "LEFT", "LEFT", 0)))
            until(lambda i=i: number(tenant.admin, "blocked_clients") > i)
            chill(tenant.admin, b"%s%d" % (tenant.prefix, i))
        c.call("RPUSH", "source", *range(count))
        moved = sum(not waiter.read_raw().startswith(b"-") for waiter in crowd)
        assert peak_bytes(node) < limit
        assert c.call("LLEN", "source") == count - moved


def test_a_crowd_across_nodes_does_not_keep_all_the_values_that_it_loads():
    limit, count = 96 << 20, 150
    with start_cluster(2, shards=2, args=[*ON, "--maxmemory", "64mb", "--busy-reply-threshold", 60_000], prefix=in_container(limit)) as cluster:
        near, far = cluster.nodes
        tenant = Workspace(near.server, "SPREAD", "BYTES", "8mb")
        c, admin = tenant.client(), far.client()
        here, there = (next(f"{{{i}}}" for i in range(100) if (admin.call("CLUSTER", "KEYSLOT", f"{{{i}}}") < 8192) == is_near) for is_near in (True, False))
        for i in range(count):
            c.call("SET", f"{there}{i}", VALUE * 120)
            chill(admin, tenant.prefix + f"{there}{i}".encode())
        crowd = [tenant.client() for _ in range(count)]
        for i, client in enumerate(crowd):
            client.send(encode(("EVAL", "return redis.call('GETRANGE', ARGV[1], 0, 0)", 1, here, f"{there}{i}")))
        replies = [client.read_raw() for client in crowd]
        assert b"$1\r\nc\r\n" in replies and all(reply == b"$1\r\nc\r\n" or reply.startswith(b"-OOM") for reply in replies), set(replies)
        assert peak_bytes(far.server) < limit


@pytest.mark.parametrize("shards", [1, 4])
@pytest.mark.parametrize(("create", "read"), [(("BF.RESERVE", 0.01, 1_500_000), "BF.CARD"), (("CMS.INITBYDIM", 100_000, 5), "CMS.INFO")])
def test_values_that_take_almost_no_disk_are_loaded_by_their_own_size(create, read, shards):
    with start(shards) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", "16mb")
        c, count_of_keys = tenant.client(), 100
        for i in range(count_of_keys):
            c.call(create[0], i, *create[1:])
            chill(tenant.admin, b"%s%d" % (tenant.prefix, i))
        c.pipeline([("MULTI",), *[(read, i) for i in range(count_of_keys)]])
        assert c.call_raw("EXEC").startswith((b"-OOM", b"-EXECABORT"))
        assert count(tenant.admin, "loads") < count_of_keys // 2
        assert not any(reply.startswith(b"-") for reply in c.pipeline_raw([(read, i) for i in range(count_of_keys)]))


@pytest.mark.parametrize("reads", ["for i = 1, 30 do redis.pcall('BITCOUNT', i) end", "redis.pcall('PFCOUNT', unpack(ARGV))"], ids=["many commands", "one command"])
def test_the_loads_of_a_script_leave_room_for_the_neighbours_writes(reads):
    """The writes of all workspaces stop in the last sixteenth of the process."""
    limit, keys = 48 << 20, range(1, 31)
    settings = [*ON, "--maxmemory", "38mb", "--workspace-time-share", 100, "--busy-reply-threshold", 60_000]
    with start_process(shards=2, args=settings, prefix=in_container(limit)) as node:
        tenant, neighbour = Workspace(node, "BYTES", "16mb"), Workspace(node).client()
        c = tenant.client()
        for first in range(0, len(keys), 5):
            c.pipeline([("SETRANGE", i, 2_000_000, "x") for i in keys[first:first + 5]])
            chill(tenant.admin, *[b"%s%d" % (tenant.prefix, i) for i in keys[first:first + 5]])
        c.send(encode(("EVAL", f"redis.call('SET', KEYS[1], 1) {reads}", 1, "written", *keys)))
        until(lambda: neighbour.call("SET", "k", 1) and count(tenant.admin, "blocking_loads") > 0)
        assert c.read_raw() == b"$-1\r\n"
        assert 5 < count(tenant.admin, "blocking_loads") < len(keys)
        assert peak_bytes(node) < limit * 15 // 16

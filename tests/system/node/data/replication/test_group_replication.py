"""Tests replicas in a cluster (docs/operating/failover.md). tests/compat/test_group_replicas.py runs random commands of all
families on them."""
import contextlib
import itertools
import re
import select
import signal
import socket
import struct

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.faulty import fixture_library  # noqa: F401
from moonlib.group_replication import STEADY, BusProxy, add_proxied_primary, add_replica, assert_equal, caught_up, copies, reader, replication, write
from moonlib.groups import ask, groups_of, hand_over, hold_writes, in_sync, set_mode
from moonlib.resp import encode
from moonlib.slots import key_on
from moonlib.together import let_pass, together

LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return 1 end)"
INCR_ALL = "#!lua flags=allow-cross-slot-keys\nfor _, k in ipairs(ARGV) do redis.call('INCR', k) end"
GET_ALL = "#!lua flags=allow-cross-slot-keys,no-writes\nlocal r = {} for i, k in ipairs(ARGV) do r[i] = redis.call('GET', k) end return r"


def samples():
    many = range(1500)  # Values of this size are saved in pieces.
    return [*(("SET", f"k{i}", i) for i in range(200)), ("SET", "long", "x" * 1_200_000), ("SET", "timed", 1, "EX", 9000),
            ("RPUSH", "list", *many), ("SADD", "set", *many), ("HSET", "hash", *many), ("ZADD", "zset", *many),
            ("HSET", "doc:1", "t", "moon"), ("HEXPIRE", "doc:1", 9000, "FIELDS", 1, "t"), ("XADD", "stream", "*", "a", 1),
            ("XGROUP", "CREATE", "stream", "g", 0), ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "stream", ">"),
            ("FUNCTION", "LOAD", LIBRARY % ("old", "old")), ("FT.CREATE", "old", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")]


@contextlib.contextmanager
def proxied(shards, **options):
    with contextlib.closing(BusProxy()) as proxy, Cluster(**options) as cluster:
        cluster.proxy, cluster.primary = proxy, add_proxied_primary(cluster, proxy, shards=shards)
        yield cluster


@pytest.fixture(name="pair", scope="module")
def fixture_pair(library, tmp_path_factory):
    """Starts a primary with two shards, and a replica with more whose disk can be made to hang."""
    order = tmp_path_factory.mktemp("disk") / "order"
    with proxied(2, appendonly="yes", args=[*STEADY, "--appendfsync", "no"]) as cluster:
        cluster.disk = order
        cluster.replica = add_replica(cluster, cluster.primary, cluster.proxy, shards=4, prefix=[
            "env", f"LD_PRELOAD={library}", f"MOON_FAULT={order}", "ASAN_OPTIONS=verify_asan_link_order=0"])
        yield cluster


@pytest.fixture(name="group")
def fixture_group(pair):
    set_mode(pair.nodes, "async")
    pair.primary.call("FLUSHALL")
    caught_up(pair.primary, pair.replica)
    return pair.primary, pair.replica, pair.proxy


def send_write(primary, client, *words):
    """Sends a write, and returns once the primary has run it, without waiting for the reply."""
    before = replication(primary)["master_repl_offset"]
    client.send(encode(words))
    soon(lambda: replication(primary)["master_repl_offset"] > before)


def are_silent(*clients):
    return not select.select([client.socket for client in clients], [], [], 0.05)[0]


def test_a_full_sync_replaces_keys_functions_and_indexes(group):
    primary, replica, _ = group
    write(primary, samples())
    assert_equal(primary, replica)
    replica.stop()
    write(primary, [("VADD", "vectors", "VALUES", 2, 1, 0, "east"), ("FT.SUGADD", "words", "moon", 1)])
    write(primary, [("FUNCTION", "DELETE", "old"), ("FUNCTION", "LOAD", LIBRARY % ("new", "new")), ("DEL", "k1"),
                    ("FT.DROPINDEX", "old"), ("FT.CREATE", "new", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")])
    replica.start(shards=3)  # With another number of shards, the replica has no position.
    caught_up(primary, replica)
    primary.call("VADD", "vectors", "VALUES", 2, 0, 1, "north")
    caught_up(primary, replica)
    assert reader(replica).pipeline([("VSIM", "vectors", "ELE", "east"), ("FT.SUGGET", "words", "mo")]) == [[b"east", b"north"], [b"moon"]]
    write(primary, [("DEL", "vectors"), ("DEL", "words")])
    assert_equal(primary, replica)
    assert copies(replica)[0] >= 1
    soon(lambda: replica.call("FT.SEARCH", "new", "moon", "NOCONTENT") == [1, b"doc:1"])
    primary.call("FT.DROPINDEX", "new", "DD")
    assert_equal(primary, replica)


def test_a_cut_link_and_a_killed_replica_copy_nothing(group):
    primary, replica, proxy = group
    before = copies(replica)
    with proxy.cut():
        write(primary, (("INCR", f"k{i % 50}") for i in range(500)))
        soon(lambda: replication(replica)["master_link_status"] == "down")
        assert primary.call("WAIT", 1, 10) == 0 and replication(primary)["flow_uncommitted_bytes"] > 0
    assert_equal(primary, replica)
    assert copies(replica) == before
    replica.call("BGREWRITEAOF")
    soon(lambda: "aof_rewrites:1" in replica.text("INFO", "persistence"))
    replica.kill()
    write(primary, (("INCR", f"k{i}") for i in range(100)))
    replica.start()
    assert_equal(primary, replica)
    assert copies(replica) == (0, 0)


def test_beyond_the_backlog_only_changed_slots_are_copied(group):
    primary, replica, proxy = group
    write(primary, (("RPUSH", f"{tag}k{i}", i) for i in range(200) for tag in ("", "{k1}")))
    caught_up(primary, replica)
    before = replication(replica)
    primary.call("CONFIG", "SET", "client-output-buffer-limit", "replica 1mb 0 0")
    with proxy.cut():
        write(primary, [("DEL", "k1"), *(("SET", "hot", str(i) * 50_000) for i in range(60))])
        soon(lambda: replication(primary)["flow_backlog_bytes"] < 2 << 20)
    primary.call("CONFIG", "SET", "client-output-buffer-limit", "replica 256mb 0 0")
    assert_equal(primary, replica)
    assert replication(replica)["flow_repaired_slots"] == before["flow_repaired_slots"] + 2


def test_a_reader_sees_no_half_of_a_transaction(group):
    primary, replica, _ = group
    keys, rounds = [key_on(shard, 6) for shard in range(6)], 10
    before = copies(replica)

    def read():
        with reader(replica) as client:
            while (seen := set(client.call("EVAL", GET_ALL, 0, *keys))) != {b"%d" % rounds}:
                assert len(seen) == 1

    together(read, lambda: [primary.call("EVAL", INCR_ALL, 0, *keys) for _ in range(rounds)])
    assert copies(replica) == before


def test_in_sync_mode_a_write_and_its_readers_wait_for_the_replica(group):
    primary, replica, proxy = group
    set_mode([primary, replica], "sync")
    with primary.client() as writer, primary.client() as looker, primary.client() as popper:
        popper.send(encode(["BLPOP", "list", 0]))
        soon(lambda: "blocked_clients:1" in primary.text("INFO", "clients"))
        assert writer.call("CLIENT", "DURABILITY", "async") == b"OK" and writer.call("CLIENT", "DURABILITY") == b"sync"
        with proxy.stalled():
            send_write(primary, writer, "RPUSH", "list", "a", "b")
            looker.send(encode(["LLEN", "list"]))
            assert primary.call("GET", "other") is None and are_silent(writer, looker, popper)
        assert [writer.read_raw(), looker.read_raw()] == [b":2\r\n", b":1\r\n"] and popper.read_raw().endswith(b"a\r\n")
        assert reader(replica).call("LLEN", "list") == 1


@pytest.mark.parametrize("write", [["FLUSHALL"], ["FLUSHDB", "ASYNC"], ["DEL", "a"], ["EVAL", "return redis.call('flushall')", 0]], ids=lambda words: words[0])
def test_in_sync_mode_no_reader_sees_a_deletion_that_a_failover_could_undo(group, write):
    primary, replica, proxy = group
    set_mode([primary, replica], "sync")
    primary.call("SET", "a", 1)
    reads = [["GET", "a"], ["EXISTS", "a"], ["DBSIZE"], ["KEYS", "*"], ["EVAL", "return redis.call('get', 'a')", 1, "a"]]
    with contextlib.ExitStack() as stack:
        writer, *readers = (stack.enter_context(primary.client()) for _ in range(1 + len(reads)))
        with proxy.stalled():
            send_write(primary, writer, *write)
            for client, read in zip(readers, reads):
                client.send(encode(read))
            assert are_silent(writer, *readers)
        assert not writer.read_raw().startswith(b"-")
        assert [client.read_raw() for client in readers] == [b"$-1\r\n", b":0\r\n", b":0\r\n", b"*0\r\n", b"$-1\r\n"]


def test_in_sync_mode_a_request_waits_for_each_of_its_slots(group):
    primary, replica, proxy = group
    set_mode([primary, replica], "sync")
    primary.call("CONFIG", "SET", "cluster-mode", "proxy")
    requests = [[("MULTI",), ("GET", "a"), ("GET", "b"), ("EXEC",)], [("MULTI",), ("GET", "b"), ("GET", "a"), ("EXEC",)], [("MGET", "b", "a")]]
    writer, *clients = (primary.client() for _ in range(1 + len(requests)))
    with proxy.stalled():
        send_write(primary, writer, "SET", "a", 777)
        for client, commands in zip(clients, requests, strict=True):
            client.send(b"".join(map(encode, commands)))
        let_pass(0.1, "a reply may come")
        assert all(are_silent(client) or b"777" not in client.socket.recv(1 << 16, socket.MSG_PEEK) for client in clients)
    assert all(b"777" in [client.read_raw() for _ in commands][-1] for client, commands in zip(clients, requests, strict=True))
    primary.call("CONFIG", "SET", "cluster-mode", "redirect")


@pytest.mark.parametrize("reads", [1, 32, 100])  # A connection lists 32 slots, and then waits for all.
def test_in_sync_mode_every_kind_of_write_waits_wherever_it_is_in_a_pipeline(group, reads):
    primary, replica, proxy = group
    set_mode([primary, replica], "sync")
    others = [("GET", f"other{i}") for i in range(reads)]
    for words in ([("INCRBY", "a", 777)], [("MULTI",), ("INCRBY", "b", 777), ("EXEC",)], [("EVAL", "return redis.call('incrby', 'c', 777)", 0)],
                  [("TXN", "BEGIN"), ("SET", "d", 1), ("TXN", "COMMIT"), ("ECHO", 777)],
                  *([("EVAL", f"{INCR_ALL} return 777", 1, "named", key_on(shard, 2))] for shard in range(2))):
        for commands in ([*others, *words], [*words, *others]):
            with primary.client() as client:
                with proxy.stalled():
                    client.send(b"".join(map(encode, commands)))
                    soon(lambda: replication(primary)["flow_uncommitted_bytes"] > 0)
                    assert are_silent(client) or b"777" not in client.socket.recv(1 << 16, socket.MSG_PEEK), words
                assert b"777" in b"".join(client.read_raw() for _ in commands)
            primary.call("FLUSHALL")


def test_a_connection_may_ask_for_more_than_its_group(group, pair):
    primary, _, proxy = group
    with primary.client() as sync, primary.client() as fsync:
        sync.call("CLIENT", "DURABILITY", "SYNC")
        fsync.call("CLIENT", "DURABILITY", "sync-fsync")
        with proxy.stalled():
            send_write(primary, sync, "INCR", "a")
            assert primary.call("INCR", "a") == 2 and are_silent(sync) and primary.call("WAIT", 1, 100) == 0
        assert sync.read_raw() == b":1\r\n"
        pair.disk.write_text("hang log-\n")
        try:
            send_write(primary, fsync, "INCR", "a")
            assert sync.call("INCR", "a") == 4 and are_silent(fsync)
            assert sync.call("WAIT", 1, 0) == 1 and sync.call("WAITAOF", 0, 1, 100)[1] == 0
        finally:
            pair.disk.unlink()
        assert fsync.read_raw() == b":3\r\n" and fsync.call("FLUSHALL") == b"OK"
        assert fsync.call("WAITAOF", 0, 1, 0)[1] == 1
        assert fsync.pipeline([["RESET"], ["CLIENT", "DURABILITY"]])[1] == b"async"


@pytest.mark.parametrize("shard", range(2))
def test_wait_counts_no_replica_that_lacks_a_write_of_any_shard(group, shard):
    primary, _, proxy = group
    with proxy.stalled():
        primary.call("SET", key_on(shard, 2), 1)
        assert primary.call("WAIT", 1, 50) == 0


def test_in_sync_fsync_mode_a_replica_lags_by_its_disk(group, pair):
    """Otherwise it would stay in sync for as long as its disk hangs, and no write would commit."""
    primary, replica, _ = group
    set_mode(pair.nodes, "sync-fsync")
    pair.disk.write_text("hang log-\n")
    with primary.client() as client:
        try:
            send_write(primary, client, "INCR", "a")
            soon(lambda: any(int(ms) > 500 for ms in re.findall(r"lag_ms=(\d+)", primary.text("CLUSTER", "GROUP", "INFO"))))
            assert reader(replica).call("GET", "a") == b"1" and are_silent(client)
        finally:
            pair.disk.unlink()
        assert client.read_raw() == b":1\r\n"


def test_a_waiting_write_is_not_acknowledged_when_too_few_members_are_left():
    with start_cluster(primaries=2, replicas=1) as cluster:
        primary, replica = in_sync(groups_of(cluster)[0])
        set_mode([primary, replica], "sync", "MIN-IN-SYNC", 2)
        with primary.client() as client:
            replica.signal(signal.SIGSTOP)
            send_write(primary, client, "INCR", "b")
            soon(lambda: primary.text("CLUSTER", "GROUP", "INFO").count("standing=in-sync") == 1)
            let_pass(1, "a reply may come")
            assert are_silent(client)
            replica.signal(signal.SIGCONT)
            assert client.read_raw() == b":1\r\n"


def test_sync_fsync_refuses_writes_while_an_in_sync_replica_has_no_wal():
    with start_cluster(1, appendonly="yes", args=STEADY) as cluster:
        primary, _ = in_sync([cluster.primaries[0], cluster.add(cluster.primaries[0], appendonly="no")])
        primary.call("CLIENT", "DURABILITY", "sync-fsync")
        assert "needs appendonly yes" in primary.error("SET", "a", 1)


def test_a_write_from_before_the_first_replica_waits_for_it():
    with proxied(2, args=[*STEADY, "--enable-debug-command", "yes"]) as cluster:
        primary = cluster.primary
        cluster.wait_ok()
        clients = hold_writes(primary, ["b"] * 4)
        in_sync([primary, add_replica(cluster, primary, cluster.proxy)])
        set_mode(cluster.nodes, "sync")
        with cluster.proxy.stalled():
            primary.call("DEBUG", "LOCK-KEY", "b", 0)
            let_pass(0.3, "the writes run")
            assert are_silent(*clients)
        assert {client.read_raw() for client in clients} == {b":%d\r\n" % n for n in (1, 2, 3, 4)}


def test_sync_fsync_waits_for_both_disks_and_for_the_rest_of_an_earlier_transaction(library, tmp_path):
    """Recovery drops a transaction that lacks a part, and all that follows it in the other logs."""
    def on_faulty_disk(name):
        return ["env", f"LD_PRELOAD={library}", f"MOON_FAULT={tmp_path / name}", "ASAN_OPTIONS=verify_asan_link_order=0"]

    with start_cluster(1, shards=2, appendonly="yes", args=[*STEADY, "--appendfsync", "no"], prefix=on_faulty_disk("primary")) as cluster:
        primary = cluster.primaries[0]
        replica = cluster.add(primary, prefix=on_faulty_disk("replica"))
        in_sync([primary, replica])
        keys, client = [key_on(shard, 2) for shard in range(2)], primary.client()
        client.call("CLIENT", "DURABILITY", "sync-fsync")
        for name, log in itertools.product(("primary", "replica"), range(2)):
            client.call("EVAL", INCR_ALL, 0, *keys)
            (tmp_path / name).write_text(f"hang -{log:02d}-\n")
            if log == 1:
                primary.call("EVAL", INCR_ALL, 0, *keys)
            send_write(primary, client, "INCR", keys[0])
            assert not select.select([client.socket], [], [], 0.3)[0], (name, log)
            assert primary.call("WAITAOF", 1, 1, 100)[name == "replica"] == 0
            (tmp_path / name).unlink()
            assert client.read_raw().startswith(b":")


def test_transactions_over_shards_are_synced_only_when_somebody_waits(group):
    def figure(node, name):
        return int(node.text("INFO", "server", "persistence").split(f"\n{name}:")[1].split()[0])

    def syncs(node):
        return figure(node, "journal_syncs")

    primary, replica, _ = group
    keys = [key_on(shard, 4) for shard in range(4)]
    with primary.client() as c:
        assert c.pipeline([("SET", keys[0], 0), ("WAITAOF", 0, 1, 0)])[1][1] == 1
        before = {node: syncs(node) for node in (primary, replica)}
        for _ in range(100):
            c.pipeline([("EVAL", INCR_ALL, 0, *keys), ("WAIT", 1, 0)])
        assert syncs(primary) + syncs(replica) - sum(before.values()) < 50
        c.call("CLIENT", "DURABILITY", "sync-fsync")
        assert c.call("INCR", keys[0]) == 101  # Its own shard is not enough: the transactions before it must be whole on disk.
        for node in (primary, replica):  # An earlier test may have restarted the replica with another number of shards.
            assert syncs(node) - before[node] >= figure(node, "shards")
        assert c.pipeline([("CLIENT", "DURABILITY", "async"), ("EVAL", INCR_ALL, 0, *keys), ("WAITAOF", 0, 1, 0)])[2][1] == 1


def test_the_end_of_a_dense_burst_reaches_the_replica_unasked(group):
    primary, replica, _ = group
    with primary.client() as c, reader(replica) as read:
        for burst in range(1, 21):
            for _ in range(4):
                c.pipeline([("INCR", "a"), ("INCR", "b")] * 50)
            soon(lambda burst=burst: read.call("GET", "a") == read.call("GET", "b") == b"%d" % (200 * burst))


def test_reads_on_a_replica(group):
    primary, replica, proxy = group
    primary.call("SET", "a", 1)
    assert replica.error("GET", "a") == f"MOVED 15495 127.0.0.1:{primary.port}" and replica.error("FLUSHALL").startswith("READONLY")
    caught_up(primary, replica)

    def get(*options):
        with reader(replica, *options) as client:
            return client.call_raw("GET", "a")[:6]

    assert reader(replica).call_raw("SET", "a", 2).startswith(b"-MOVED")
    soon(lambda: get("MAXLAG", 60000) == b"$1\r\n1\r")
    with proxy.stalled():
        primary.call("SET", "a", 2)
        token = primary.call("CLIENT", "TOKEN")
        assert [get(), get("AFTER", token), get("maxlag", 500)] == [b"$1\r\n1\r", b"-MOVED", b"-MOVED"]
    soon(lambda: get("AFTER", token) == b"$1\r\n2\r")
    for words, error in (("READONLY AFTER 1-", "CLIENT TOKEN"), ("READONLY AFTER " + "1-" * 99 + "1", "CLIENT TOKEN"),
                         ("READONLY AFTER 1-2-3", "another group"), ("READONLY MAXLAG -1", "positive"),
                         ("READONLY MAXLAG", "wrong number"), ("CLIENT DURABILITY fast", "sync-fsync")):
        assert error in replica.error(*words.split()), words


def test_a_replica_changes_nothing_by_itself(group):
    primary, replica, _ = group
    before = copies(replica)
    write(primary, [("SET", "a", 1, "PX", 50), ("HSET", "h", "f", 1), ("HPEXPIRE", "h", 50, "FIELDS", 1, "f"),
                    ("PFADD", "p", 1), ("CLIENT", "PAUSE", 60000, "WRITE")])
    caught_up(primary, replica)
    with reader(replica) as client:
        soon(lambda: client.pipeline([("GET", "a"), ("HGETALL", "h")])[0] is None)
        assert client.call("PFCOUNT", "p") == 1
    primary.call("CLIENT", "UNPAUSE")
    soon(lambda: replica.call("DBSIZE") == 1)
    assert_equal(primary, replica)
    assert copies(replica) == before


def message(kind, body):
    head, crc = struct.pack("<BBHI", kind, 0, 0, len(body)), 0xFFFFFFFF
    for byte in head + body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return head + struct.pack("<I", crc ^ 0xFFFFFFFF) + body


@pytest.mark.parametrize("instead, reason", [
    (message(1, struct.pack("<I", 2)), "another version"), (message(1, struct.pack("<I44x", 1)), "same topology"),
    (message(10, bytes(24)), "out of order"), (b"\1\0\0\0" + b"\xff" * 99, "too long"), (message(1, b"ab")[:-1] + b"x", "checksum")])
def test_a_bad_handshake_is_refused_with_its_reason(group, instead, reason):
    _, replica, proxy = group
    seen = len(replica.log())
    proxy.to_primary = lambda _: instead
    try:
        proxy.break_flows()
        soon(lambda: reason in replica.log()[seen:])
    finally:
        proxy.to_primary = None


def test_changed_bytes_are_not_applied(group):
    primary, replica, proxy = group
    proxy.to_replica = lambda data: data.replace(b"right", b"wrong")
    primary.call("SET", "a", "right")
    soon(lambda: f"{primary.id}: a message with a wrong checksum" in replica.log())
    proxy.to_replica = None
    assert_equal(primary, replica)


def test_half_a_copy_is_never_read_nor_taken_for_whole(group):
    primary, replica, proxy = group
    with proxy.cut():
        primary.call("SET", "a", "right")
        replica.stop()
        proxy.to_replica = lambda data: data.replace(b"right", b"wrong")
        replica.start(shards=2)
    soon(lambda: copies(replica)[0] > 0)
    with proxy.cut():
        replica.stop()
        replica.start()
        soon(lambda: replica.error("KEYS", "*").startswith("LOADING"))
        soon(lambda: reader(replica).call_raw("GET", "a").startswith(b"-MOVED"))
        proxy.to_replica = None
    assert_equal(primary, replica)


@pytest.mark.parametrize("script", ["return 1", "#!lua\nreturn 1"])
def test_a_transaction_with_a_script_does_not_read_half_a_copy(group, script):
    primary, replica, proxy = group
    with reader(replica) as client:
        assert client.pipeline([("MULTI",), ("EVAL", script, 0), ("KEYS", "*")])[-1] == b"QUEUED"
        primary.call("CONFIG", "SET", "client-output-buffer-limit", "replica 1mb 0 0")
        with proxy.cut():
            write(primary, [("SET", "a", "right"), *(("SET", "hot", str(i) * 50_000) for i in range(60))])
            soon(lambda: replication(primary)["flow_backlog_bytes"] < 2 << 20)
            proxy.to_replica = lambda data: data.replace(b"right", b"wrong")  # Corrupting the stream keeps the sync from completing.
        primary.call("CONFIG", "SET", "client-output-buffer-limit", "replica 256mb 0 0")
        soon(lambda: replica.error("KEYS", "*").startswith("LOADING"))
        reply = client.call_raw("EXEC")
        proxy.to_replica = None
    assert b"LOADING" in reply
    assert_equal(primary, replica)


def test_a_planned_failover_spares_replies_that_wait_for_the_socket():
    value = b"v" * (16 << 20)
    with start_cluster(1, 1) as cluster:
        primary, replica = members = in_sync(groups_of(cluster)[0])
        set_mode(members, "sync")
        with primary.client() as slow:
            slow.call("SET", "large", value)
            slow.send(encode(["GET", "large"]))
            select.select([slow.socket], [], [], 60)
            slow.send(encode(["INCR", "count"]))
            soon(lambda: primary.call("GET", "count") == b"1")
            hand_over(replica)
            soon(lambda: in_sync(members)[0] is replica)
            assert [len(slow.read_raw()), slow.read_raw()] == [len(encode([value])) - len(b"*1\r\n"), b":1\r\n"]


def test_planned_failovers_over_tls_copy_nothing(tmp_path):
    certs = Certificates(tmp_path)
    args = [*STEADY, "--tls-cluster-name", "node", *certs.args(certs.make("node", "DNS:node"))]
    with start_cluster(primaries=1, args=args) as cluster:
        write(cluster.nodes[0], samples())
        cluster.add(cluster.nodes[0], shards=2)
        before = {node: copies(node) for node in in_sync(cluster.nodes)}
        for i in range(2):
            hand_over(in_sync(cluster.nodes)[1])
            ask(cluster.nodes, "INCR", f"k{i}")
        assert_equal(*in_sync(cluster.nodes))
        assert {node: copies(node) for node in cluster.nodes} == before


def test_a_killed_primary_returns_and_drops_what_only_it_had():
    with proxied(2, appendonly="yes", args=["--cluster-replica-no-failover", "yes"]) as cluster:
        old = cluster.primary
        write(old, (("SET", key, "kept") for key in "abcd"))
        new, other = (add_replica(cluster, old, cluster.proxy, shards=shards) for shards in (1, 2))
        cluster.settle()
        in_sync(cluster.nodes)
        before = copies(other)
        with cluster.proxy.cut():
            for words in (("SET", "a", "lost"), ("DEL", "b"), ("SET", "e", "lost")):
                ask([old], *words)
            old.kill()
        soon(lambda: new.error("CLUSTER", "FAILOVER", "TAKEOVER") == "" or new.call("ROLE")[0] == b"master")
        for key in "ac":
            ask([new], "APPEND", key, "+")
        old.start()
        in_sync(cluster.nodes)
        expected = [ask([new], "GET", key) for key in "abcde"]
        assert expected[0].startswith(b"kept+") and expected[1::3] == [b"kept", None]
        for client in map(reader, (old, other)):
            soon(lambda c=client: c.pipeline([("GET", key) for key in "abcde"]) == expected)
        assert replication(old)["flow_repaired_slots"] == 3 and copies(other) == before


@pytest.mark.parametrize("lost", [[("FLUSHALL",)], [("SELECT", 3), ("SET", "e", 1)]], ids=["flush", "other database"])
def test_a_killed_primary_returns_and_takes_back_what_only_it_did(lost):
    with proxied(2, appendonly="yes", args=["--cluster-replica-no-failover", "yes"]) as cluster:
        old = cluster.primary
        new, _ = (add_replica(cluster, old, cluster.proxy) for _ in range(2))
        cluster.settle()
        in_sync(cluster.nodes)
        write(old, (("SET", key, "kept") for key in "abcd"))
        caught_up(old, *cluster.nodes[1:])
        with cluster.proxy.cut():
            write(old, lost)
            old.kill()
        soon(lambda: new.error("CLUSTER", "FAILOVER", "TAKEOVER") == "" or new.call("ROLE")[0] == b"master")
        old.start()
        in_sync(cluster.nodes)
        assert reader(old).pipeline([("DBSIZE",), ("SELECT", 3), ("DBSIZE",)]) == [4, b"OK", 0]


def test_a_promoted_replica_passes_on_the_slots_that_it_got_by_a_repair():
    with proxied(2, appendonly="yes", args=[*STEADY, "--client-output-buffer-limit", "replica 1mb 0 0"]) as cluster:
        primary = cluster.primary
        heir, away = (add_replica(cluster, primary, cluster.proxy) for _ in range(2))
        cluster.settle()
        in_sync(cluster.nodes)
        away.stop()
        in_sync([primary, heir])
        with cluster.proxy.cut():
            write(primary, (("SET", "hot", str(i) * 50_000) for i in range(60)))
            soon(lambda: replication(primary)["flow_backlog_bytes"] < 2 << 20)
        caught_up(primary, heir)
        assert copies(heir)[1] == 1
        hand_over(heir)
        away.start()
        assert_equal(*in_sync(cluster.nodes))


def test_a_replica_with_more_shards_acknowledges_for_the_slowest(library, tmp_path):
    order = tmp_path / "order"
    with start_cluster(1, shards=1, appendonly="yes", args=STEADY) as cluster:
        primary = cluster.primaries[0]
        cluster.add(primary, shards=2, prefix=["env", f"LD_PRELOAD={library}", f"MOON_FAULT={order}", "ASAN_OPTIONS=verify_asan_link_order=0"])
        in_sync(cluster.nodes)
        for fault, wait, none in ("hang", ("WAITAOF", 0, 1), [[0, 0], [1, 0]]), ("stall", ("WAIT", 1), [0]):
            assert primary.call("WAITAOF", 0, 1, 0)[1] == 1
            order.write_text(f"{fault} -01-\n")
            primary.call("SET", key_on(1, 2), 1)
            assert primary.call(*wait, 200) in none
            order.unlink()


def test_transactions_over_different_shards_are_not_mixed_up():
    with proxied(3, args=STEADY) as cluster:
        primary, replica = cluster.primary, add_replica(cluster, cluster.primary, cluster.proxy, shards=3)
        in_sync(cluster.nodes)
        before, pairs = copies(replica), list(itertools.combinations([key_on(shard, 3) for shard in range(3)], 2))
        with cluster.proxy.stalled():
            write(primary, (("EVAL", INCR_ALL, 0, *keys) for first in pairs for second in pairs for keys in (first, second)))
        assert_equal(primary, replica)
        assert copies(replica) == before


def test_a_replica_that_stops_leaves_the_only_vote_to_its_primary():
    with start_cluster(1, replicas=1) as cluster:
        primary, replica = cluster.nodes
        soon(lambda: primary.info()["copies_min"] == "2")
        if primary.info()["raft_role"] == "leader":
            replica.call("CLUSTER", "FAILOVER")
            primary, replica = replica, primary
            soon(lambda: primary.call("ROLE")[0] == b"master" and replica.call("ROLE")[0] == b"slave")
        assert replica.info()["raft_role"] == "leader"
        replica.stop()
        assert primary.call("FT.CREATE", "books", "SCHEMA", "title", "TEXT") == b"OK"

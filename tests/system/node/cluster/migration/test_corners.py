"""Tests the corner cases of slot migration that other systems got wrong: blocked clients, subscribers, replicas, expiry, and failovers in
the middle."""
import os
import signal
import subprocess
import time

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.groups import hand_over, in_sync, set_mode
from moonlib.resp import encode
from moonlib.setups import FULL
from system.node.cluster.migration.test_migration import ARGS, MOONCTL, at, begin, count_in, newest, outcome, sides

SLOT = 3300  # This is the slot of b and {b}.


@pytest.fixture(name="cluster", scope="module")
def fixture_cluster():
    with start_cluster(primaries=2, shards=2, args=ARGS) as cluster:
        yield cluster


@pytest.fixture(name="pair")
def fixture_pair(cluster):
    """Returns the owner of an empty slot, and the other primary."""
    source, target = sides(cluster, SLOT)
    soon(lambda: not source.error("FLUSHALL") and count_in(target, SLOT) == 0)
    return source, target


def mark(source, target):
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
    source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)


def migrate(source, target, key, *options, timeout_ms=60000):
    return source.connection.call_raw("MIGRATE", "127.0.0.1", target.port, key, 0, timeout_ms, *options)


def give(source, target):
    for node in target, source:
        node.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.id)


def moved_to(node):
    return f"-MOVED {SLOT} {at(node)}\r\n".encode()


def waiter_on(node):
    client = node.client()
    client.call("ASKING")
    client.send(encode(["BLPOP", "{b}list", 0]))
    soon(lambda: "blocked_clients:1" in node.text("INFO", "clients"))
    return client


def farewell(channel, left):
    return b"*3\r\n$12\r\nsunsubscribe\r\n$%d\r\n%s\r\n:%d\r\n" % (len(channel), channel, left)


# ---- waiters and subscribers

@pytest.mark.parametrize("how", ["atomic", "key by key"])
def test_a_waiter_gets_one_redirection(pair, how):
    source, target = pair
    waiter = waiter_on(source)
    if how == "atomic":
        begin(source, target, SLOT, SLOT)
    else:
        mark(source, target)
        give(source, target)
    assert waiter.read_raw() == moved_to(target) and waiter.call("ECHO", "next") == b"next"


def test_a_waiter_on_the_target_is_sent_back_when_the_move_is_given_up(pair):
    source, target = pair
    mark(source, target)
    waiter = waiter_on(target)
    for node in source, target:
        node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
    assert waiter.read_raw() == moved_to(source) and waiter.call("ECHO", "next") == b"next"


def test_a_waiter_on_the_target_stays_when_the_slot_comes(pair):
    source, target = pair
    mark(source, target)
    waiter = waiter_on(target)
    target.call("CLUSTER", "SETSLOT", SLOT + 1, "STABLE")  # This publishes a new slot map in which SLOT keeps its mark.
    give(source, target)
    target.call("RPUSH", "{b}list", "x")
    assert waiter.read_raw().endswith(b"$1\r\nx\r\n")


def test_shard_channels_belong_to_the_source_until_the_handover(pair):
    source, target = pair
    staying = next(name for name in ("a", "c") if not source.error("SPUBLISH", name, ""))
    mark(source, target)
    subscriber = source.client()
    assert [subscriber.call("SSUBSCRIBE", name)[2] for name in (staying, "b")] == [1, 2]
    assert target.connection.call_raw("SSUBSCRIBE", "b") == moved_to(source)
    give(source, target)
    assert subscriber.read_raw() == farewell(b"b", 1)
    assert subscriber.call("PING") == [b"pong", b""] and source.call("SPUBLISH", staying, "") == 1


# ---- keys

def test_asking_covers_one_command_of_a_pipeline(pair):
    source, target = pair
    source.call("MSET", "{b}1", 1, "{b}2", 2)
    mark(source, target)
    assert source.call("MGET", "{b}1", "{b}2") == [b"1", b"2"]
    assert [migrate(source, target, key) for key in ("{b}1", "{b}2")] == [b"+OK\r\n"] * 2
    both = ("MGET", "{b}1", "{b}2")
    assert target.connection.pipeline_raw([("ASKING",), both, both])[1:] == [b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n", moved_to(source)]
    give(source, target)


def test_a_key_that_a_timeout_left_on_both_sides_is_replaced(pair):
    source, target = pair
    source.call("SET", "b", "old")
    mark(source, target)
    target.signal(signal.SIGSTOP)
    answer = migrate(source, target, "b", timeout_ms=100)
    target.signal(signal.SIGCONT)
    assert answer.startswith(b"-IOERR")
    assert migrate(source, target, "b", "COPY", "REPLACE") == b"+OK\r\n"  # This works whether or not the first copy has arrived.
    assert source.call("SET", "b", "new", "GET") == b"old"
    assert b"BUSYKEY" in migrate(source, target, "b") and migrate(source, target, "b", "REPLACE") == b"+OK\r\n"
    give(source, target)
    assert target.call("GET", "b") == b"new"


def test_an_import_does_not_revive_the_keys_of_one_that_was_given_up(pair):
    source, target = pair
    mark(source, target)
    assert target.connection.pipeline([("ASKING",), ("SET", "{b}left", 1)]) == [b"OK", b"OK"]
    for node in pair:
        node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
    begin(source, target, SLOT, SLOT)
    assert outcome(source) == outcome(target) == b"success" and target.call("GET", "{b}left") is None


def test_a_marked_slot_takes_no_write_to_another_database(pair):
    """The key may already have left that database, and would then be on both nodes."""
    source, target = pair
    source.call("SET", "b", 1)
    mark(source, target)
    for commands in [("MOVE", "b", 1)], [("COPY", "b", "b", "DB", 1)], [("MULTI",), ("SELECT", 1), ("SET", "b", 2), ("EXEC",)]:
        with source.client() as client:
            assert client.pipeline_raw(commands)[-1].startswith(b"-TRYAGAIN"), commands
    for node in pair:
        node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")


def test_a_watch_of_an_absent_key_ends_when_its_slot_leaves(pair):
    source, target = pair
    with source.client() as client:
        client.call("WATCH", "b")
        begin(source, target, SLOT, SLOT)
        assert outcome(source) == outcome(target) == b"success"
        target.connection.pipeline([("SET", "b", 1), ("DEL", "b")])
        soon(lambda: not target.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", source.id))
        assert outcome(target) == outcome(source) == b"success"
        assert client.pipeline([("MULTI",), ("SET", "b", 2), ("EXEC",)])[-1] is None


def test_keys_expire_at_their_time_although_they_move(pair):
    """Some keys expire before the snapshot reaches them, some in transit, and some after the handover."""
    source, target = pair
    now_ms = int(time.time() * 1000)
    deadlines = {f"{{b}}{i}": now_ms + i // 5 for i in range(5000)}
    source.connection.pipeline([("SET", key, "v", "PXAT", ms) for key, ms in deadlines.items()])
    source.call("SET", "b", "v", "PXAT", now_ms + 10**9)
    begin(source, target, SLOT, SLOT)
    assert outcome(source) == outcome(target) == b"success"
    found = target.connection.pipeline([("PEXPIRETIME", key) for key in deadlines])
    asked_ms = time.time() * 1000
    assert all(ms == deadline or (ms == -2 and deadline <= asked_ms) for ms, deadline in zip(found, deadlines.values(), strict=True))
    soon(lambda: count_in(target, SLOT) == 1)
    assert target.call("PEXPIRETIME", "b") == now_ms + 10**9


def test_a_flood_of_writes_during_the_snapshot(pair):
    """Writes come as fast as the source takes them, also to keys that the snapshot has not reached."""
    source, target = pair
    keys = [f"{{b}}{i}" for i in range(200000 if FULL else 20000)]
    fill = "for i = ARGV[1], ARGV[1] + 9999 do redis.call('hset', '{b}' .. i, 'pad', ARGV[2]) end"
    for first in range(0, len(keys), 10000):  # The keys go in batches, because a script cannot wait for a lagging WAL.
        source.call("EVAL", fill, 1, "b", first, os.urandom(500))
    hot = keys[::len(keys) // 500]
    burst, writer = b"".join(encode(["HINCRBY", key, "n", 1]) for key in hot) * 4, source.client()
    counts, during_snapshot, state = dict.fromkeys(hot, 0), 0, None
    begin(source, target, SLOT, SLOT)
    while state not in (b"success", b"failed"):
        writer.send(burst)
        state = newest(source)[b"state"]
        during_snapshot += state == b"snapshotting"
        for key in hot * 4:
            if (reply := writer.read_raw()) != moved_to(target):
                counts[key] += 1
                assert reply == b":%d\r\n" % counts[key]
    print(f"{during_snapshot} bursts of {4 * len(hot)} writes met the snapshot")
    assert state == outcome(target) == b"success" and count_in(target, SLOT) == len(keys)
    assert [int(n or 0) for n in target.connection.pipeline([("HGET", key, "n") for key in hot])] == list(counts.values())


def test_a_primary_that_gives_its_last_slot_away_stays_one():
    with start_cluster(primaries=1) as cluster:
        first, second = cluster.nodes[0], cluster.add()
        cluster.settle()
        for source, target in (first, second), (second, first), (first, second):
            mark(source, target)
            give(source, target)
            assert source.call("ROLE")[0] == b"master"


# ---- replicas and failovers

@pytest.fixture(name="groups")
def fixture_groups():
    """Returns the source with its replica, and the target with its replica. The long lease keeps their roles on a busy machine."""
    with start_cluster(primaries=2, replicas=1, shards=2, args=["--cluster-lease-time", 4000]) as cluster:
        groups = [[primary, *cluster.replicas_of(primary)] for primary in cluster.primaries]
        for group in groups:
            set_mode(group, "sync")
        cluster.wait_ok()
        yield [in_sync(group) for group in groups]


def test_replicas_know_of_a_marked_slot(groups):
    """The source's replica must not report a moved key as missing, and the target's replica must continue the import after a failover."""
    (source, mirror), (target, heir) = groups
    source.call("MSET", "{b}gone", 1, "{b}late", 2)
    subscriber = mirror.client()
    subscriber.call("SSUBSCRIBE", "b")
    mark(source, target)
    soon(lambda: int(mirror.info()["meta_version"]) >= int(source.info()["meta_version"]))
    assert migrate(source, target, "{b}gone") == b"+OK\r\n"
    assert mirror.connection.pipeline_raw([("READONLY",), ("GET", "{b}gone")])[1] == moved_to(source)
    target.kill()
    soon(lambda: source.error("GET", "{b}gone") == f"ASK {SLOT} {at(heir)}")
    soon(lambda: heir.connection.pipeline([("ASKING",), ("GET", "{b}gone")])[1] == b"1")
    assert migrate(source, heir, "{b}late") == b"+OK\r\n"
    give(source, heir)
    assert heir.call("MGET", "{b}gone", "{b}late") == [b"1", b"2"]
    assert subscriber.read_raw() == farewell(b"b", 0)


def test_a_waiter_on_the_target_is_sent_back_when_that_is_deposed(groups):
    (source, _), (target, heir) = groups
    mark(source, target)
    waiter = waiter_on(target)
    hand_over(heir)
    assert waiter.read_raw() == moved_to(source)


@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
def test_moonctl_goes_on_through_a_failover(groups, side):
    (source, _), (target, _) = groups
    source.call("SET", "b", "kept")
    target.call("CLIENT", "PAUSE", 600000, "WRITE")  # This keeps the first migration from ending.
    with subprocess.Popen([MOONCTL, "slots", "move", "2500-4000", "--to", at(target), "-p", str(target.port), "--yes"]) as process:
        soon(lambda: source.info()["migrations_active"] == "1")
        groups[side].pop(0).kill()
        groups[1][0].call("CLIENT", "UNPAUSE")
    assert process.returncode == 0
    assert groups[1][0].call("GET", "b") == b"kept"
    assert "2500-4000" in groups[1][0].view()[groups[1][0].id].slots

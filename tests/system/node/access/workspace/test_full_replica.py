"""A replica that has no memory left stops applying writes. It holds up nobody, is not promoted, and goes on once it has memory."""
import contextlib
import os
import signal

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, mock_limit, peak_bytes
from moonlib.groups import in_sync, set_mode
from moonlib.psync import follow
from moonlib.server import start_process
from moonlib.together import let_pass, until
from system.node.access.workspace.test_small_node import LIMIT, SETTINGS, start, store

pytestmark = pytest.mark.full
MEGABYTES, KEYS = 180, 180 * 128


def overfill(node, replica):
    c = node.client()
    assert not store(c, 1)
    until(lambda: c.call("WAIT", 1, 100) == 1)
    assert not store(c, MEGABYTES)
    until(lambda: "has no memory left" in replica.log_tail())


@contextlib.contextmanager
def by_replicaof():
    with start_process() as node, start("--replicaof", "127.0.0.1", node.port) as replica:
        overfill(node, replica)
        yield node, replica


@contextlib.contextmanager
def in_sync_mode():
    with start_cluster(1, shards=2) as cluster:
        members = [cluster.primaries[0], cluster.add(cluster.primaries[0], args=SETTINGS, prefix=in_container(LIMIT), shards=2)]
        cluster.add()  # A third voter makes a failover possible.
        cluster.wait_ok()
        in_sync(members)
        set_mode(members, "sync")
        overfill(members[0].server, members[1].server)
        yield members[0].server, members[1].server


@pytest.mark.parametrize("layout", [by_replicaof, in_sync_mode])
def test_it_catches_up_when_its_limit_is_raised(layout):
    with layout() as (_, replica):
        assert peak_bytes(replica) < LIMIT
        mock_limit(replica, 2 * LIMIT)
        c = replica.client()
        until(lambda: c.call_raw("DBSIZE") == b":%d\r\n" % KEYS, pause=0.05)


def test_it_is_not_promoted_without_acknowledged_writes():
    with in_sync_mode() as (node, replica):
        node.kill()
        let_pass(5, "a failover would be over")
        assert replica.client().call("ROLE")[0] == b"slave" and peak_bytes(replica) < LIMIT


def test_it_can_be_detached_and_emptied():
    with by_replicaof() as (_, replica):
        c = replica.client()
        assert c.pipeline([("REPLICAOF", "NO", "ONE"), ("FLUSHALL",)]) == [b"OK", b"OK"]
        until(lambda: c.call_raw("SET", "k", 1) == b"+OK\r\n")
        assert peak_bytes(replica) < LIMIT


def test_it_frees_expired_history_before_it_stops():
    with start_process() as node, start("--replicaof", "127.0.0.1", node.port) as replica:
        c = node.client()
        until(lambda: c.pipeline([("SET", 0, 1), ("WAIT", 1, 100)])[1] == 1)
        c.call("TEMPORAL.RETAIN", "", 80_000)
        for seconds in (1, 80):
            let_pass(seconds, "the first burst expires between two regular sweeps")
            for _ in range(40):
                assert c.pipeline([*[("SET", key, bytes(100_000)) for key in range(20)], ("WAIT", 1, 0)])[-1] == 1
        assert "has no memory left" not in replica.log_tail() and peak_bytes(replica) < LIMIT * 7 // 8


def test_a_full_sync_waits_until_the_old_data_is_freed():
    with start_process(shards=2) as node, start_process(shards=2, args=SETTINGS, prefix=in_container(LIMIT)) as replica:
        c, copy = node.client(), replica.client()
        c.pipeline([("SETBIT", i, 256_000, 1) for i in range(2800)])
        c.pipeline([("EVAL", "for i = 1, 25000 do redis.call('ZADD', KEYS[1], i, 'member' .. i) end", 1, f"z{i}") for i in range(20)])
        for _ in range(4):
            follow(copy, node.port)
            copy.pipeline([("REPLICAOF", "NO", "ONE"), ("SET", "diverged", 1)])
        assert peak_bytes(replica) < LIMIT * 15 // 16 and "does not fit" not in replica.log_tail()


def test_a_replica_that_was_behind_closes_its_holes_before_it_goes_on():
    fill = "local v = string.rep('x', 900) for i = 1, 200 do redis.call('HSET', KEYS[i % 8 == 0 and 1 or 2], ARGV[1] .. i, v) end"
    with start_process(shards=2) as node, start_process(shards=2, args=SETTINGS, prefix=in_container(LIMIT)) as replica:
        c = node.client()
        follow(replica.client(), node.port)
        for i in range(550):
            c.call("EVAL", fill, 2, "{a}kept", "{a}deleted", f"{i}.")
        until(lambda: c.call("WAIT", 1, 100) == 1)
        os.kill(replica.pid, signal.SIGSTOP)
        c.pipeline([("DEL", "{a}deleted"), *[("SETBIT", f"{{a}}{i}", 120_000_000, 1) for i in range(6)]])
        os.kill(replica.pid, signal.SIGCONT)
        until(lambda: c.call("WAIT", 1, 100) == 1)
        assert peak_bytes(replica) < LIMIT * 15 // 16


def test_a_replica_that_was_behind_frees_expired_history_before_it_goes_on():
    with start_process(shards=2) as node, start_process(shards=2, args=SETTINGS, prefix=in_container(LIMIT)) as replica:
        c = node.client()
        follow(replica.client(), node.port)
        c.call("TEMPORAL.RETAIN", "", 10**9)
        for _ in range(33):
            c.pipeline([("SET", f"{{a}}{i % 100}", "x" * 3000) for i in range(1000)])
            until(lambda: c.call("WAIT", 1, 100) == 1)
        os.kill(replica.pid, signal.SIGSTOP)
        c.pipeline([("TEMPORAL.RETAIN", "", 1), *[("SETBIT", f"{{a}}large{i}", 120_000_000, 1) for i in range(4)]])
        let_pass(0.1, "the history expires")
        os.kill(replica.pid, signal.SIGCONT)
        until(lambda: c.call("WAIT", 1, 100) == 1)
        assert peak_bytes(replica) < LIMIT * 15 // 16


def test_a_primary_survives_an_effect_that_takes_far_more_as_commands():
    """Resizing a ring logs six bytes for each element, and a replica is sent about twenty more."""
    with start_process(shards=1, args=["--save", ""], prefix=["prlimit", f"--as={200 << 20}", "--core=0"]) as node, start_process(shards=1) as replica:
        c, size = node.client(), 1_000_000
        follow(replica.client(), node.port)
        c.pipeline([("ARSET", "ring", at, *[1] * 20_000) for at in range(0, size, 20_000)])
        for step in range(50):
            if c.call_raw("ARRING", "ring", size - 1 - step, 1).startswith(b"-OOM"):
                break
            c.pipeline([("SETBIT", f"{step}.{i}", 2_000_000, 1) for i in range(16)])
        assert 0 < step < 49
        until(lambda: replica.client().call_raw("ARLEN", "ring") == c.call_raw("ARLEN", "ring"))

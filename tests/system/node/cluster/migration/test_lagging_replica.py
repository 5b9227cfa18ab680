"""A slot leaves only with writes that the source's in-sync replicas have. Otherwise a failover could lose the rest of their transaction."""
import os
import select
import signal

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.definitions import moonctl
from moonlib.groups import groups_of, hold_writes, in_sync
from moonlib.resp import encode
from moonlib.together import let_pass
from system.node.cluster.migration.test_migration import ARGS, begin, newest, outcome

SLOT = 3300  # This is the slot of b.


def stop(node):
    node.signal(signal.SIGSTOP)
    os.waitid(os.P_PID, node.server.process.pid, os.WSTOPPED)


def lag(cluster):
    """Returns the source, its stopped replica, which lacks the key b, and the target."""
    (source, replica), (target, _) = map(in_sync, groups_of(cluster))
    stop(replica)
    source.call("SET", "b", 1)
    return source, replica, target


def mark(source, target):
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
    source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)


def test_an_atomic_migration_waits_for_the_replica_before_it_freezes_the_slot():
    with start_cluster(primaries=2, replicas=1, shards=2, args=ARGS) as cluster:
        source, replica, target = lag(cluster)
        begin(source, target, SLOT, SLOT)
        soon(lambda: newest(source)[b"state"] not in (b"connecting", b"snapshotting"))
        assert source.call("WAIT", 1, 500) == 0
        assert newest(source)[b"state"] == b"replicating" and source.call("INCR", "b") == 2
        replica.signal(signal.SIGCONT)
        assert outcome(source) == b"success"


def test_no_key_leaves_and_no_slot_counts_as_empty_before_the_replica_has_it():
    with start_cluster(primaries=2, replicas=1, shards=2, args=ARGS) as cluster:
        source, replica, target = lag(cluster)
        mark(source, target)
        with source.client() as mover, source.client() as counter:
            mover.send(encode(["MIGRATE", "127.0.0.1", target.port, "b", 0, 60000]))
            counter.send(encode(["CLUSTER", "COUNTKEYSINSLOT", SLOT]))
            assert not select.select([mover.socket, counter.socket], [], [], 0.5)[0]
            assert source.call("GET", "b") == b"1"
            replica.signal(signal.SIGCONT)
            assert mover.read_raw() == b"+OK\r\n" and counter.read_raw().startswith(b":")


def test_no_key_counts_as_absent_while_an_earlier_write_may_create_it():
    """A resharding tool would end the move without the key, or a client would create it on the target too."""
    with start_cluster(primaries=2, shards=2, args=[*ARGS, "--enable-debug-command", "yes"]) as cluster:
        (source, target), keys = cluster.primaries, [f"{{b}}{n}" for n in range(4)]
        writers = hold_writes(source, keys)
        mark(source, target)
        questions = [("CLUSTER", "COUNTKEYSINSLOT", SLOT), *(("EXISTS", key) for key in keys)]
        counter, *readers = askers = [source.client() for _ in questions]
        for client, words in zip(askers, questions, strict=True):
            client.send(encode(words))
        let_pass(0.3, "the questions arrive")
        for key in keys:
            source.call("DEBUG", "LOCK-KEY", key, 0)
        written = [client.read_raw() == b":1\r\n" for client in writers]
        assert any(written) and counter.read_raw() == b":%d\r\n" % sum(written)
        assert [client.read_raw() == b":1\r\n" for client in readers] == written


@pytest.mark.parametrize("how", ["atomic", "key by key"])
def test_a_dead_replica_holds_a_slot_only_while_it_is_in_sync(how):
    with start_cluster(primaries=2, replicas=1, shards=2) as cluster:
        source, replica, target = lag(cluster)
        replica.kill()
        if how == "atomic":
            # A change of the in-sync set ends a migration, and the next one succeeds.
            soon(lambda: not source.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id) and outcome(source) == b"success")
        else:
            mark(source, target)
            assert source.call("MIGRATE", "127.0.0.1", target.port, "b", 0, 60000) == b"OK"


def test_moonctl_moves_a_slot_although_a_dead_replica_is_still_in_sync():
    with start_cluster(primaries=2, replicas=1, shards=2) as cluster:
        source, replica, target = lag(cluster)
        replica.kill()
        moved = moonctl(source, "slots", "move", SLOT, "--to", target.id, "--yes")
        assert moved.returncode == 0, moved.stdout + moved.stderr
        assert target.call("GET", "b") == b"1"

"""A slot changes its owner only when its last changes are on the target's disk and replicas, and nothing changes it meanwhile."""
import contextlib
import signal

from moonlib.cluster import soon, start_cluster
from moonlib.faulty import fixture_library  # noqa: F401
from moonlib.groups import in_sync
from moonlib.resp import encode
from moonlib.together import let_pass
from system.node.cluster.migration.test_lagging_replica import SLOT, stop
from system.node.cluster.migration.test_migration import ARGS, begin, newest, outcome

INCR = "return redis.call('incr', 'b')"
LIBRARY = f"#!lua name=l\nredis.register_function('incr', function() {INCR} end)"
# Each of these increments b with its last command. The hash tag {f} belongs to another slot of the source.
WRITES = [[("INCR", "b")], [("EVAL", INCR, 1, "b")], [("EVAL", INCR, 0)], [("EVAL", INCR, 1, "{f}")], [("FCALL", "incr", 0)],
          [("MULTI",), ("INCR", "b"), ("EXEC",)], [("MULTI",), ("EVAL", INCR, 0), ("EXEC",)], [("TXN", "BEGIN"), ("INCR", "b"), ("TXN", "COMMIT")]]


@contextlib.contextmanager
def copied_but_for_last_changes(**target_options):
    """The migration waits for the source's stopped replica. The target has b, but not its newest value, which is 2."""
    with start_cluster(primaries=1, replicas=1, shards=2, args=ARGS) as cluster:
        source, replica = in_sync(cluster.nodes)
        target = cluster.add(**target_options)
        cluster.target_replica = cluster.add(target)
        cluster.add()  # With five voters, both replicas may stop.
        cluster.settle()
        in_sync([target, cluster.target_replica])
        source.call("FUNCTION", "LOAD", LIBRARY)
        stop(replica)
        source.call("SET", "b", 1)
        source.client().pipeline([("SELECT", 3), ("RPUSH", "b", "early")])
        begin(source, target, SLOT, SLOT)
        soon(lambda: newest(source)[b"state"] == b"replicating")
        source.call("INCR", "b")
        source.client().pipeline([("SELECT", 3), ("RPUSH", "b", "late")])
        yield cluster, source, replica, target
        owner = target if outcome(source) == b"success" else source
        assert owner.client().pipeline([("SELECT", 3), ("LRANGE", "b", 0, -1)])[1] == [b"early", b"late"]


def test_a_slot_waits_for_the_replica_of_the_target():
    with copied_but_for_last_changes() as (cluster, source, replica, target):
        stop(cluster.target_replica)
        replica.signal(signal.SIGCONT)
        let_pass(1, "the migration must not end")
        assert newest(source)[b"state"] in (b"replicating", b"switching")
        cluster.target_replica.signal(signal.SIGCONT)
        assert outcome(source) == outcome(target) == b"success" and target.call("GET", "b") == b"2"


def test_a_slot_waits_for_the_disk_of_the_target_and_takes_no_write_meanwhile(library, tmp_path):
    order = tmp_path / "order"
    faulty = ["env", f"LD_PRELOAD={library}", f"MOON_FAULT={order}", "ASAN_OPTIONS=verify_asan_link_order=0"]
    with copied_but_for_last_changes(prefix=faulty) as (_, source, replica, target):
        clients = [source.client() for _ in WRITES]
        for client, commands in zip(clients, WRITES, strict=True):
            client.pipeline(commands[:-1])
        order.write_text("hang log-\n")
        replica.signal(signal.SIGCONT)
        soon(lambda: newest(source)[b"state"] != b"replicating")
        let_pass(0.3, "the last changes are sent")
        for client, commands in zip(clients, WRITES, strict=True):
            client.send(encode(commands[-1]))
        let_pass(0.3, "the migration must not end")
        assert newest(source)[b"state"] == b"switching"
        order.unlink()
        assert outcome(source) == outcome(target) == b"success"
        replies = [client.read_raw() for client in clients]
        assert all(reply.removeprefix(b"*1\r\n").startswith(b"-") for reply in replies) and target.call("GET", "b") == b"2", replies


@contextlib.contextmanager
def before_the_freeze(**target_options):
    """The target holds back the last round of changes. What is written meanwhile is sent only when the slot is frozen."""
    with copied_but_for_last_changes(**target_options) as (_, source, replica, target):
        target.call("CLIENT", "PAUSE", 600000, "WRITE")
        replica.signal(signal.SIGCONT)
        assert source.call("WAIT", 1, 0) == 1
        let_pass(0.3, "the round is sent")
        yield source, replica, target


def test_a_frozen_slot_waits_for_the_replica_of_the_source():
    with before_the_freeze() as (source, replica, target):
        stop(replica)
        assert source.call("INCR", "b") == 3
        target.call("CLIENT", "UNPAUSE")
        soon(lambda: newest(source)[b"state"] != b"replicating")
        let_pass(1, "the migration must not end")
        assert newest(source)[b"state"] == b"switching"
        replica.signal(signal.SIGCONT)
        assert outcome(source) == outcome(target) == b"success" and target.call("GET", "b") == b"3"


def test_a_slot_stays_if_the_target_refuses_one_of_its_last_changes():
    with before_the_freeze(args=[*ARGS, "--databases", 4]) as (source, _, target), source.client() as client:
        client.pipeline([("SELECT", 9), ("SET", "b", "last")])
        target.call("CLIENT", "UNPAUSE")
        assert outcome(source) == b"failed" and client.call("GET", "b") == b"last"


def test_an_import_waits_until_the_keys_of_the_last_one_are_purged():
    """A locked key holds the purge up."""
    with copied_but_for_last_changes() as (_, source, replica, target):
        target.call("DEBUG", "LOCK-KEY", "{b}lock", 1)
        source.call("CLUSTER", "CANCELSLOTMIGRATIONS")
        replica.signal(signal.SIGCONT)
        assert outcome(source) == outcome(target) == b"cancelled" and source.call("DEL", "b") == 1
        soon(lambda: not source.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id))
        let_pass(0.5, "the slot would move now")
        target.call("DEBUG", "LOCK-KEY", "{b}lock", 0)
        assert outcome(source) == outcome(target) == b"success" and target.call("GET", "b") is None

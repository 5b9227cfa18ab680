"""The forms of cluster commands that Valkey has added."""
from moonlib.cluster import soon, start_cluster


def test_a_replica_becomes_a_primary_without_slots_and_a_replica_again():
    with start_cluster(primaries=1, replicas=1) as cluster:
        primary, replica = cluster.nodes
        assert primary.client().pipeline([("SET", "k", 1), ("WAIT", 1, 0)]) == [b"OK", 1]
        assert "syntax" in replica.error("CLUSTER", "REPLICATE", "NO", "TWO")
        assert replica.call("CLUSTER", "REPLICATE", "NO", "ONE") == primary.call("CLUSTER", "REPLICATE", "NO", "ONE") == b"OK"
        soon(lambda: primary.call("CLUSTER", "REPLICAS", primary.id) == [])
        soon(lambda: replica.call("ROLE")[0] == b"master")
        assert primary.call("SET", "new", 1) == b"OK" and replica.error("GET", "k").startswith("MOVED")
        assert replica.call("CLUSTER", "REPLICATE", primary.id) == b"OK"
        soon(lambda: replica.call("DBSIZE") == 2)


def test_setslot_takes_a_timeout():
    with start_cluster(primaries=2) as cluster:
        first, second = cluster.nodes
        assert first.call("CLUSTER", "SETSLOT", 0, "MIGRATING", second.id, "TIMEOUT", 1000) == first.call("CLUSTER", "SETSLOT", 0, "STABLE", "TIMEOUT", 0) == b"OK"
        assert "SETSLOT" in first.error("CLUSTER", "SETSLOT", 0, "STABLE", "TIMEOUT", "soon")


def test_a_safe_shutdown_spares_a_primary_with_slots_and_a_failover_hands_them_over():
    with start_cluster(primaries=1, replicas=2) as cluster:
        primary, replica, last = cluster.nodes
        assert "serves slots" in primary.error("SHUTDOWN", "SAFE")
        primary.client().send(b"SHUTDOWN NOW FAILOVER\r\n")
        soon(lambda: not primary.is_alive())
        assert b"master" in (replica.call("ROLE")[0], last.call("ROLE")[0])
        follower = replica if last.call("ROLE")[0] == b"master" else last
        follower.client().send(b"SHUTDOWN SAFE\r\n")
        soon(lambda: not follower.is_alive())

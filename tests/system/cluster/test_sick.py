"""Tests cut links and slow nodes, and what health says of them (docs/operating/failover.md). tests/sim/sim_cluster.c tries many more cuts."""
import contextlib
import random
import re
import signal
import threading

import pytest

from moonlib.apart import address, apart_cluster, health_says, moonctl
from moonlib.cluster import soon, start_cluster
from moonlib.groups import ask, group_info, in_sync, set_mode
from moonlib.together import let_pass

QUICK = ["--cluster-node-timeout", "2000"]


def link(node, other):
    line = node.text("INFO", "links").split(f"link_to_{other.id}:")[1].split()[0]
    return dict(item.split("=") for item in line.split(","))


def test_a_primary_that_reaches_only_its_replica_hands_over():
    with apart_cluster(1, replicas=1, spares=3, args=QUICK) as cluster:
        primary, replica = cluster.groups[0]
        ask([primary, replica], "SET", "key", "kept")
        for spare in cluster.spares:
            cluster.drop(spare, primary)
        soon(lambda: group_info(replica)["state"] == "serving")
        assert replica.call("GET", "key") == b"kept"
        health_says(replica, f"{address(primary)} its link to", "is cut, and 2 more are bad")
        soon(lambda: re.search(r"its link to [\d.]+:\d+ is cut", moonctl(replica, "doctor").stdout))
        assert all(node.info()["state"] == "ok" for node in (replica, *cluster.spares))
        cluster.net.heal()
        assert moonctl(replica, "health", "--wait", "60s").returncode == 0


def test_a_primary_that_one_node_reaches_takes_no_group_down():
    with apart_cluster(2, spares=3, args=QUICK) as cluster:
        lonely = next(node for node in cluster.primaries if node is not cluster.leader())
        other, = set(cluster.primaries) - {lonely}
        friend, *strangers = sorted(cluster.spares, key=lambda node: node is cluster.leader())
        cluster.cut(lonely, other, *strangers)
        health_says(friend, f"{address(lonely)} its link to")
        soon(lambda: all("fail?" in node.view()[lonely.id].flags for node in (other, *strangers)))
        soon(lambda: lonely.error("CLUSTER", "GROUP", "MODE", "sync") == "")  # The proposal passes through another node.
        assert all(node.info()["state"] == "ok" for node in cluster.nodes)
        assert link(other, lonely)["state"] == "cut" and int(link(friend, lonely)["rtt_usec"]) > 0
        soon(lambda: friend.info()["raft_role"] == "leader")


def test_health_names_a_link_that_loses_packets():
    with apart_cluster(3) as cluster:
        first, second, third = cluster.nodes
        with cluster.net.slow(first.server.host, second.server.host, 0, loses=lambda _: random.random() < 0.2):
            soon(lambda: "1" in (link(first, second)["lossy"], link(second, first)["lossy"]))
            health_says(third, "loses packets")
            assert link(third, first)["lossy"] == "0"
        assert moonctl(third, "health", "--wait", "60s").returncode == 0


def test_an_isolated_node_is_not_told_to_recover_the_cluster():
    with apart_cluster(3) as cluster:
        first, *others = cluster.nodes
        cluster.cut(first, *others)
        assert "cluster recover" not in health_says(first, "this node is cut off from them")
        for node in others:
            node.kill()
        health_says(first, "cluster recover")


def test_stopped_nodes_without_a_vote_are_no_reason_to_recover():
    with apart_cluster(1, spares=7) as cluster:
        voters = cluster.with_role("leader", "follower")
        for node in set(cluster.nodes) - set(voters):
            node.kill()
        for node in voters:
            cluster.drop(node, *(other for other in voters if other is not node))
        soon(lambda: all(node.info()["raft_leader"] == "" for node in voters))
        assert "cluster recover" not in health_says(voters[0], "has no leader")


@contextlib.contextmanager
def throttled(*nodes):
    """Pauses the nodes for nine tenths of the time, as a CPU limit does."""
    done = threading.Event()

    def throttle():
        while not done.is_set():
            for number, seconds in ((signal.SIGSTOP, 0.18), (signal.SIGCONT, 0.02)):
                for node in nodes:
                    node.signal(number)
                let_pass(seconds, "the pauses have a rhythm")
    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def test_a_primary_that_stays_slow_is_named_and_hands_over():
    with start_cluster(1, 1) as cluster:
        group = list(cluster.nodes)
        third = cluster.add()
        cluster.settle()
        ask(group, "SET", "key", "kept")
        primary, replica = in_sync(group)
        with throttled(primary):
            health_says(third, f"{address(primary)} it is paused")
            soon(lambda: group_info(replica)["state"] == "serving")
        assert replica.call("GET", "key") == b"kept"


@pytest.mark.full
def test_a_group_that_is_slow_everywhere_keeps_its_primary():
    with start_cluster(1, 1) as cluster:
        group = list(cluster.nodes)
        third = cluster.add()
        cluster.settle()
        with throttled(*in_sync(group)):
            soon(lambda: third.info()["nodes_slow"] == "2")
            let_pass(15, "a slow primary would have handed over by then")
        assert not any("giving way" in node.log() for node in group)


def test_health_fails_whenever_a_group_refuses_writes():
    with start_cluster(1, 2, appendonly="yes") as cluster:
        group = cluster.nodes
        set_mode(group, "SYNC-FSYNC")
        primary, replica, _ = in_sync(group)
        for setting, bad, good, phrase in (("appendonly", "no", "yes", "needs a WAL"), ("min-replicas-to-write", 3, 0, "min-replicas-to-write")):
            for node in group:
                node.call("CONFIG", "SET", setting, bad)
            health_says(primary, "refuses writes", phrase)
            for node in group:
                node.call("CONFIG", "SET", setting, good)
            assert moonctl(primary, "health", "--wait", "60s").returncode == 0
        set_mode(group, "SYNC", "MIN-IN-SYNC", 3)
        primary, replica, _ = in_sync(group)
        replica.kill()
        health_says(primary, "refuses writes with 2 members in sync of the 3")
        soon(lambda: primary.info()["groups_refusing"] == "1")

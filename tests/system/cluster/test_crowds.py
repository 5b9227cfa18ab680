"""Tests a cluster on a machine that is far too small for it. MOON_CROWD_NODES and MOON_CROWD_SECONDS size the first two tests."""
import concurrent.futures
import os
import subprocess
import sys
import time

import pytest

from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.groups import group_info, groups_of, in_sync
from moonlib.together import let_pass, until
from system.cluster.test_members import heard

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]


def test_a_hundred_nodes_form_a_cluster_and_fail_over():
    count = int(os.environ.get("MOON_CROWD_NODES", "100"))
    with Cluster() as cluster:
        layout = ["--cluster-initial-nodes", count, "--cluster-initial-replicas", 1]
        first = cluster.start_node(args=layout)
        cluster.nodes = [first, *(cluster.start_node(args=[*layout, "--cluster-join", f"127.0.0.1:{first.port}"]) for _ in range(count - 1))]
        for node in cluster.nodes:
            until(lambda node=node: node.info()["state"] == "ok" and node.info()["known_nodes"] == str(count), seconds=600, pause=0.25)
        group = first.text("CLUSTER", "MYSHARDID")
        primary, replica = in_sync([node for node in cluster.nodes if node.text("CLUSTER", "MYSHARDID") == group])
        primary.kill()
        for node in cluster.alive():
            soon(lambda node=node: node.view()[replica.id].slots and node.info()["state"] == "ok")


def test_a_busy_machine_makes_no_primary_give_way():
    """It prints the number of failovers, to compare with another program in MOON_BIN."""
    end = time.monotonic() + int(os.environ.get("MOON_CROWD_SECONDS", "30"))

    def load(node):
        with node.client() as client:
            while time.monotonic() < end:
                client.pipeline_raw([("SET", f"key{n}", "x" * 100) for n in range(100)])

    with start_cluster(3, 1, appendonly="yes", args=["--cluster-mode", "proxy"]) as cluster:
        groups = [in_sync(group) for group in groups_of(cluster)]
        loops = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(4)]
        try:
            with concurrent.futures.ThreadPoolExecutor(len(cluster.nodes)) as pool:
                list(pool.map(load, cluster.nodes))
        finally:
            for loop in loops:
                loop.kill()
                loop.wait()
        print("failovers:", sum(int(group_info(in_sync(group)[0])["promotions"]) for group in groups))
        assert not any("giving way" in node.log() for node in cluster.nodes)


def test_a_large_cluster_is_quiet_and_outlives_its_leader():
    """Beyond 32 nodes only the voters monitor every node, and other links are opened and closed on demand.

    tests/sim/sim_cluster.c goes further, but without the real bus."""
    with start_cluster(primaries=18, replicas=1, shards=1, args=["--cluster-node-timeout", 3000]) as cluster:
        observer, other = cluster.with_role("observer")[:2]

        def messages_in_a_second():
            before = int(observer.info()["stats_messages_sent"])
            let_pass(1, "messages are counted")
            return int(observer.info()["stats_messages_sent"]) - before

        soon(lambda: messages_in_a_second() < 40)  # Sending a status to every node would take 140 messages a second.

        def rest():
            """An observer keeps links to five voters, its group and its partners in gossip."""
            soon(lambda: all(len(node.call("CLUSTER", "LINKS")) <= 24 for node in cluster.with_role("observer")))
            assert all(line.connected for node in cluster.nodes for line in node.view().values())

        rest()
        soon(lambda: all(len(row) == 4 for row in observer.call("CLUSTER", "SLOTS")))
        subscribers = [node.client() for node in cluster.nodes]
        for subscriber in subscribers:
            subscriber.call("SUBSCRIBE", "news")
        for i in range(20):  # All nodes dial each other at once.
            for n, node in enumerate(cluster.nodes):
                node.call("PUBLISH", "news", f"{n} {i}")
        for subscriber in subscribers:
            messages = [tuple(map(int, heard(subscriber)[2].split())) for _ in range(20 * 36)]
            assert all([i for n, i in messages if n == sender] == list(range(20)) for sender in range(36))
        rest()
        with observer.client() as client:
            client.call("CLIENT", "CAPA", "proxy")
            assert client.call("MSET", *[word for i in range(500) for word in (f"key{i}", i)]) == b"OK"
            assert client.call("DBSIZE") == 500
        other.call("ACL", "SETUSER", "app", "on", ">pw")
        assert all(b"app" in node.call("ACL", "USERS") for node in cluster.nodes)
        assert not any("wrong-node" in node.log() for node in cluster.nodes)
        rest()
        observer.kill()
        soon(lambda: not any(node.view()[observer.id].connected for node in cluster.alive()))
        observer.start()
        cluster.settle()
        leader = cluster.leader()
        leader.kill()
        soon(lambda: all("fail" in node.view()[leader.id].flags for node in cluster.alive()))
        cluster.wait_ok()
        leader.start()
        cluster.settle()
        soon(lambda: not any({"fail", "fail?"} & set(line.flags) for node in cluster.nodes for line in node.view().values()))

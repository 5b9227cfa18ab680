"""Tests a cluster on a machine that is far too small for it. MOON_CROWD_NODES and MOON_CROWD_SECONDS size the two tests."""
import concurrent.futures
import os
import subprocess
import sys
import time

import pytest

from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.groups import group_info, groups_of, in_sync
from moonlib.together import until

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

"""A plain client goes on through any node while slots move."""
import os
import subprocess

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.resp import encode
from moonlib.server import ROOT

MOONCTL = os.environ.get("MOONCTL_BIN") or os.path.join(ROOT, "build", "release", "moonctl")
SLOT = 3300  # of {b}
COUNT = ["FT.SEARCH", "ix", "*", "LIMIT", 0, 0]


def test_redirects_stay_hidden():
    with start_cluster(primaries=3, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        source, target, front = cluster.nodes
        front.call("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC")
        front.connection.pipeline([("HSET", f"{{b}}{i}", "n", 0) for i in range(300)])
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
        migrate = ["MIGRATE", "127.0.0.1", target.port, "", 0, 60000, "KEYS"]
        source.call(*migrate, "{b}0")
        for i, node in enumerate(cluster.nodes):
            for key in ("{b}0", "{b}1"):
                add = ("HINCRBY", key, "n", 1)
                replies = node.connection.pipeline([add, ("WATCH", key), ("MULTI",), add, ("EXEC",)])
                assert replies[0] == 2 * i + 1 and replies[-1] == [2 * i + 2]
            assert node.call(*COUNT) == [node.call("DBSIZE")] == [300]
        source.call(*migrate, *(f"{{b}}{i}" for i in range(1, 300)))
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.id)
        cluster.settle()

        writers = [node.client(timeout=60) for node in cluster.nodes]
        counts = [0, 0, 0]

        def has_moved_back():
            for i, writer in enumerate(writers):
                writer.send(encode(["HINCRBY", f"{{b}}{10 + i}", "n", 1]) * 100)
            assert front.call(*COUNT) == [front.call("DBSIZE")] == [300]
            for i, writer in enumerate(writers):
                assert [writer.read_raw() for _ in range(100)] == [b":%d\r\n" % (counts[i] + n + 1) for n in range(100)]
                counts[i] += 100
            return target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0

        target.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", source.id)
        soon(has_moved_back)


def test_a_new_primary_gets_indexes_and_functions_with_its_first_slots():
    with start_cluster(primaries=1, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        old, = cluster.nodes
        for command in [("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC"), ("FT.ALTER", "ix", "SCHEMA", "ADD", "t", "TEXT"),
                        ("FT.ALIASADD", "other", "ix"), ("FT.SYNUPDATE", "ix", "g", "moon", "luna"), ("FT.DICTADD", "d", "word"),
                        ("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 7 end)"),
                        ("HSET", "{b}", "t", "moon")]:
            old.call(*command)
        new = cluster.add()
        for target in (new, old, new):  # the second time it has them already
            cluster.settle()
            name = target.call("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)
            soon(lambda node=target: node.info()["migrations_active"] == "0")
            assert b"completed" in target.call("CLUSTER", "MIGRATION", "STATUS", "ID", name)[0]
        cluster.settle()
        soon(lambda: old.call("FT.SEARCH", "other", "luna", "NOCONTENT") == [1, b"{b}"])
        assert old.call("FCALL", "f", 1, "{b}") == 7 and new.call("FT.DICTDUMP", "d") == [b"word"]


@pytest.mark.full
def test_three_nodes_grow_to_five_and_back_although_moonctl_is_killed():
    with start_cluster(primaries=3, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        front, counts = cluster.nodes[0], dict.fromkeys((f"k{i}" for i in range(100)), 0)
        front.call("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC")

        def work():
            for key in counts:
                counts[key] += 1
            assert front.connection.pipeline([("HINCRBY", key, "n", 1) for key in counts]) == list(counts.values())
            assert front.call(*COUNT) == [front.call("DBSIZE")] == [len(counts)]

        def moonctl(node, *words):
            return subprocess.Popen([MOONCTL, *words, "-p", str(node.port), "--yes"])

        def finish(process):
            with process:
                while process.poll() is None:
                    work()
            assert process.returncode == 0

        def shares():
            """Once no migration runs and each key is on one node."""
            soon(lambda: work() or all(node.info()["migrations_active"] == "0" for node in cluster.nodes))
            cluster.settle()
            soon(lambda: sum(node.client().pipeline([("READONLY",), ("DBSIZE",)])[1] for node in cluster.nodes) == len(counts))
            ranges = front.call("CLUSTER", "SLOTS")
            return sorted(sum(r[1] - r[0] + 1 for r in ranges if r[2][1] == node.port) for node in cluster.nodes)

        work()
        added = [cluster.add(), cluster.add()]
        cluster.settle()
        for node in added:
            node.call("CLIENT", "PAUSE", 600000, "WRITE")  # keeps the first batch open
        with moonctl(front, "slots", "rebalance") as process:
            soon(lambda: front.info()["migrations_active"] == "1")
            process.kill()
        for node in added:
            node.call("CLIENT", "UNPAUSE")
        assert shares()[:2] == [0, 1024]
        finish(moonctl(front, "slots", "rebalance"))
        assert shares() == [3276, 3277, 3277, 3277, 3277]
        for node in added:
            finish(moonctl(node, "node", "remove"))
            cluster.nodes.remove(node)
            cluster.settle()
        assert shares() == [5461, 5461, 5462]

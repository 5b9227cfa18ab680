"""Random commands of all families on a primary in a cluster; its replicas, with other numbers of shards, end with equal data."""
import contextlib
import random
import threading

import pytest

from generators import GENERATORS, draw_sequence, is_blocking
from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.group_replication import STEADY, assert_equal, copies, reader
from moonlib.groups import ask, hand_over, in_sync, set_mode
from moonlib.resp import Disconnected, ReplyError

NAMES = [name for name in GENERATORS if not is_blocking(name)]
WIDE = ("FLUSH", "SWAPDB", "FUNCTION", "FT.", "EVAL")


def run(node, seed, count):
    with reader(node) as client:
        client.pipeline_raw(draw_sequence(seed, count, NAMES))


def test_replicas_equal_their_primary(full):
    with start_cluster(primaries=1, shards=4, args=STEADY) as cluster:
        primary = cluster.nodes[0]
        run(primary, 0, 1000)
        replicas = [cluster.add(primary, shards=1, appendonly="yes"), cluster.add(primary, shards=3)]
        assert_equal(primary, *replicas)
        before = [copies(node) for node in replicas]
        for seed in range(1, 30 if full else 3):
            run(primary, seed, 1000)
            run(replicas[1], -seed, 300)  # No command that a replica accepts may change its data.
            assert_equal(primary, *replicas)
        assert [copies(node) for node in replicas] == before  # A full sync would hide a divergence.


class Load(threading.Thread):
    """Sends random commands, and pushes numbers to 64 lists, on whichever node accepts them."""

    def __init__(self, nodes, seed):
        super().__init__(daemon=True)
        self.nodes, self.number, self.ends, self.acknowledged = nodes, seed << 32, False, set()
        self.names = [name for name in NAMES if not name.startswith(WIDE)]

    def push(self, client):
        numbers = range(self.number, self.number + 100)
        self.number += 100
        replies = client.pipeline([("RPUSH", f"numbers:{n % 64}", n) for n in numbers])
        self.acknowledged.update(n for n, reply in zip(numbers, replies) if not isinstance(reply, ReplyError))
        return not isinstance(replies[-1], ReplyError)

    def run(self):
        while not self.ends:
            for node in self.nodes:
                with contextlib.suppress(OSError, Disconnected), node.client() as client:
                    while not self.ends and self.push(client):
                        client.pipeline_raw(draw_sequence(self.number, 100, self.names))

    def go_on(self):
        count = len(self.acknowledged)
        soon(lambda: len(self.acknowledged) > count + 200)


def disturb(cluster, load, rng):
    primary, *replicas = in_sync(cluster.nodes)
    if rng.random() < 0.2:
        hand_over(rng.choice(replicas))
        return
    victim = rng.choice([primary, primary, *replicas])
    if rng.random() < 0.3:
        victim.error("BGREWRITEAOF")
    victim.kill()
    load.go_on()
    victim.start(**({"shards": rng.randint(1, 4)} if rng.random() < 0.2 else {}))


def is_equal_or_away(nodes):
    with contextlib.suppress(ReplyError, Disconnected):
        assert_equal(*in_sync(nodes))
        return True


@pytest.mark.full
@pytest.mark.timeout(900)
@pytest.mark.parametrize("mode", ["async", "sync", "sync-fsync"])
def test_kills_under_load_end_with_equal_data(mode):
    rng = random.Random(mode)
    with Cluster(appendonly="yes") as cluster:
        cluster.add(shards=2).call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        for shards in (3, 2):
            cluster.add(cluster.nodes[0], shards=shards)
        cluster.settle()
        set_mode(cluster.nodes, mode)
        for seed in range(5):
            load = Load(cluster.nodes, seed)
            load.start()
            try:
                load.go_on()
                disturb(cluster, load, rng)
                in_sync(cluster.nodes)
            finally:
                load.ends = True
                load.join()
            soon(lambda: is_equal_or_away(cluster.nodes))
            kept = [int(n) for i in range(64) for n in ask(cluster.nodes, "LRANGE", f"numbers:{i}", 0, -1)]
            assert len(kept) == len(set(kept)) and (mode == "async" or load.acknowledged <= set(kept))
            assert not [node for node in cluster.nodes if "cannot be applied" in node.log()]
            for i in range(64):
                ask(cluster.nodes, "LTRIM", f"numbers:{i}", -10, -1)
            print(seed, len(load.acknowledged), "acknowledged; full syncs and repairs:", [copies(node) for node in cluster.nodes])

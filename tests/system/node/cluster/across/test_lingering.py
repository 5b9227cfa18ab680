"""A client's next request can be ahead of its last commit's END on a channel. Nothing may then wait for the part to time out."""
import time

import pytest

from moonlib.across import PROXY, is_idle, slot_of
from moonlib.cluster import start_cluster
from moonlib.together import together, until
from moonlib.workspaces import Workspace

NEAR, FAR = "{b}", "{a}"  # Hash tags of the first and the second group.
WRITE = ("MSET", NEAR, 1, FAR, 1)
ALMOST_TIMEOUT = 4.5  # A silent part recovers after six seconds.


@pytest.fixture(name="nodes")
def fixture_nodes():
    with start_cluster(2, shards=2, args=[*PROXY, "--cluster-lease-time", "30000", "--cluster-node-timeout", "120000"]) as cluster:
        cluster.add()
        cluster.settle()
        cluster.wait_ok()
        yield cluster.nodes


def promptly(client, commands):
    began = time.monotonic()
    replies = client.pipeline(commands)
    assert time.monotonic() - began < ALMOST_TIMEOUT
    return replies


@pytest.mark.parametrize("is_bound", [False, True])
def test_a_forwarded_script_lists_keys_after_a_commit(nodes, is_bound):
    client = Workspace(nodes[0], "SPREAD").client(nodes[2]) if is_bound else nodes[2].client()
    for n, key in enumerate([NEAR, FAR] * 3):
        script = f"return redis.call('INCRBY', KEYS[1], #redis.call('KEYS', '*')) -- {n}"
        assert promptly(client, [WRITE, ("EVAL", script, 1, key)]) == [b"OK", 3]
    until(lambda: is_idle(nodes))


def has_seen_move(node, target):
    port = next(r[2][1] for r in node.call("CLUSTER", "SLOTS") if r[0] <= slot_of("a") <= r[1])
    return port == target.port and node.info()["migrations_active"] == "0"


def test_a_request_meets_the_move_of_a_slot_after_a_commit(nodes):
    done = []

    def use(client):
        while not done:
            assert promptly(client, [WRITE, ("GET", FAR)] * 5) == [b"OK", b"1"] * 5

    def move():
        try:
            for target in [nodes[0], nodes[1]] * 6:
                target.call("CLUSTER", "MIGRATION", "IMPORT", slot_of("a"), slot_of("a"))
                until(lambda target=target: all(has_seen_move(node, target) for node in nodes))
        finally:
            done.append(True)

    together(move, lambda: use(nodes[2].client()))

"""Requests across nodes take turns with those of other workspaces. The owner of the keys applies workspace-time-share to them."""
import functools
import time

import pytest

from moonlib.across import PROXY, keys_on
from moonlib.cluster import start_cluster
from moonlib.together import together
from moonlib.workspaces import Workspace


@pytest.mark.parametrize("way", ["read", "write", "script"])
def test_slow_commands_wait_their_turn(way):
    with start_cluster(2, args=PROXY, shards=1) as cluster:
        tenant, neighbour = (Workspace(cluster.nodes[0], "SPREAD") for _ in range(2))
        (near,), (far,), (own,) = keys_on(tenant, 0), keys_on(tenant, 1), keys_on(neighbour, 1)
        tenant.client().call("RPUSH", far, *(i * 7919 % 40_000 for i in range(40_000)))
        slow = ("SORT_RO", far, "ALPHA", "LIMIT", 20_000, 1)
        commands = [("MULTI",), slow, ("GET" if way == "read" else "INCR", near), ("EXEC",)]
        if way == "script":
            commands = [("EVAL", "redis.call('INCR', KEYS[1]) return redis.call(unpack(ARGV))", 2, near, far, *slow)]
        ends, slow_ones, quick_ones = time.monotonic() + 1.5, [], []

        def repeat(client, requests, replies):
            while time.monotonic() < ends:
                replies.append(client.pipeline_raw(requests)[-1])

        together(functools.partial(repeat, neighbour.client(), [("INCR", own)], quick_ones),
                 *(functools.partial(repeat, tenant.client(), commands, slow_ones) for _ in range(4)))
        assert all(reply.startswith(b"*") for reply in slow_ones)
        assert len(quick_ones) > 12 * len(slow_ones)


def test_a_commit_waits_for_a_neighbours_flush():
    with start_cluster(2, args=PROXY, shards=1) as cluster:
        tenant, neighbour = (Workspace(cluster.nodes[0], "SPREAD") for _ in range(2))
        pairs, ends = zip(keys_on(tenant, 0, 4), keys_on(tenant, 1, 4), strict=True), time.monotonic() + 1.5

        def flush(c):
            while time.monotonic() < ends:
                c.call("FLUSHALL")

        def commit(c, near, far):
            commits = 0
            while (began := time.monotonic()) < ends:
                reply = c.pipeline_raw([("TXN", "BEGIN"), ("INCR", near), ("INCR", far), ("TXN", "COMMIT")])[-1]
                assert reply == b"+OK\r\n" or time.monotonic() - began > 0.45  # The wait ends after half a second.
                commits += reply == b"+OK\r\n"
            assert c.pipeline([("INCRBY", key, 0) for key in (near, far)]) == [commits] * 2

        together(functools.partial(flush, neighbour.client()), *(functools.partial(commit, tenant.client(), *keys) for keys in pairs))

"""The owner of the keys applies workspace-time-share to requests across nodes."""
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

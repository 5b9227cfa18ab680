"""A workspace pays for its requests across nodes while they run, and they leave nothing behind."""
import signal

import pytest

from moonlib.across import PROXY, keys_on
from moonlib.cluster import start_cluster
from moonlib.container import in_container
from moonlib.resp import encode
from moonlib.together import until
from moonlib.workspaces import Workspace

HEAP = "local t = {} for i = 1, ARGV[1] do t[i] = {i} end redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"


@pytest.fixture
def cluster():
    with start_cluster(2, args=[*PROXY, "--workspace-time-share", 100], prefix=in_container(160 << 20), shards=2) as started:
        yield started


def run_pool(tenant, size, tables):
    clients, keys = [tenant.client() for _ in range(size)], keys_on(tenant, 0) + keys_on(tenant, 1)
    for c in clients:
        c.send(encode(("EVAL", HEAP, 2, *keys, tables)))
    return [c.read_raw() for c in clients]


def test_unused_lua_states_are_freed(cluster):
    run_pool(Workspace(cluster.nodes[0], "SPREAD"), 100, 1000)
    until(lambda: int(cluster.nodes[0].text("INFO", "memory").split("resident_scripts:")[1].split()[0]) < 500_000, seconds=10)


def test_a_pool_that_is_too_large_to_run_at_once_waits(cluster):
    replies = run_pool(Workspace(cluster.nodes[0], "SPREAD", "BYTES", "1mb"), 100, 10_000)
    assert set(replies) == {b":%d\r\n" % (n + 1) for n in range(100)}


def test_a_pool_of_scripts_that_grow_over_several_turns_waits(cluster):
    tenant = Workspace(cluster.nodes[0], "SPREAD", "BYTES", "1mb")
    pool = [tenant.client() for _ in range(16)]
    for c, near, far in zip(pool, keys_on(tenant, 0, 16), keys_on(tenant, 1, 16), strict=True):
        c.send(encode(("EVAL", HEAP, 2, near, far, 40_000)))
    assert {c.read_raw() for c in pool} == {b":1\r\n"}


def test_blocked_requests_hold_up_no_others(cluster):
    tenant = Workspace(cluster.nodes[0], "SPREAD", "BYTES", "1mb")
    waiters = [tenant.client() for _ in range(60)]
    for c in waiters:
        c.send(encode(("BLPOP", *range(20), "n" * 30_000, 0)))
    assert run_pool(tenant, 1, 1) == [b":1\r\n"]
    tenant.client().call("RPUSH", 0, *range(60))
    assert all(c.read_raw().startswith(b"*2") for c in waiters)


def test_a_forwarded_request_gives_up_its_turn():
    with start_cluster(2, args=[*PROXY, "--cluster-node-timeout", 60_000]) as cluster:
        tenant = Workspace(cluster.nodes[0], "SPREAD", "BYTES", "20mb")
        hoarder, far, near = (tenant.client() for _ in range(3))
        assert any(hoarder.call_raw("SUBSCRIBE", f"{i}" + "n" * 10_000).startswith(b"-OOM") for i in range(5000))
        tenant.quota("BYTES", "1mb")
        assert far.call("GET", *keys_on(tenant, 1)) is None
        cluster.nodes[1].server.signal(signal.SIGSTOP)
        far.send(encode(("GET", *keys_on(tenant, 1))))
        assert near.pipeline([("GET", *keys_on(tenant, 0))] * 100) == [None] * 100
        cluster.nodes[1].server.signal(signal.SIGCONT)
        assert far.read_raw() == b"$-1\r\n" and far.call("PING") == b"PONG"

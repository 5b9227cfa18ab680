"""Pools on an empty node write to a node that is nearly full, which has to drop some of their requests."""
import contextlib
import functools
import signal
import time

import pytest

from moonlib.across import keys_on
from moonlib.resp import Disconnected, encode
from moonlib.server import start_process
from moonlib.together import let_pass, together
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_uneven import VALUE, uneven


@pytest.mark.full
@pytest.mark.parametrize("around", [[], [("MULTI",), ("EXEC",)]], ids=["plain", "multi"])
def test_each_write_runs_once_and_in_order_or_is_refused(around):
    with uneven(1, appendonly="yes") as (front, _):
        neighbour, *tenants = [Workspace(front, "SPREAD", "BYTES", "2mb") for _ in range(21)]
        pools = [(tenant.client(timeout=60), pad, key) for tenant in tenants for pad, *keys in [keys_on(tenant, 1, 41)] for key in keys]
        end, counted = time.monotonic() + 6, []

        def count(client, pad, key):
            commands, last = [*around[:1], ("SET", pad, VALUE), ("INCR", key), *around[1:]] * 4, 0
            with client, contextlib.suppress(Disconnected):
                while time.monotonic() < end:
                    client.send(b"".join(map(encode, commands)))
                    for reply in (client.read_raw() for _ in commands):
                        assert not reply.startswith(b"-") or reply.startswith((b"-OOM", b"-EXECABORT")), reply
                        if (line := reply.splitlines()[-1]).startswith(b":"):
                            last += 1
                            assert int(line[1:]) == last
            counted.append(last)

        def visit():
            key, = keys_on(neighbour, 1)
            while time.monotonic() < end:
                with neighbour.client(timeout=60) as c:
                    assert c.pipeline([("TXN", "BEGIN"), ("SET", key, bytes(5000)), ("TXN", "COMMIT")]) == [b"OK"] * 3

        together(visit, *(functools.partial(count, *each) for each in pools))
        assert sum(counted) > len(pools)


@pytest.mark.full
@pytest.mark.parametrize("full", [0, 1])
def test_a_long_script_is_not_copied_for_each_connection_of_a_pool(full):
    with uneven(full) as (front, _):
        tenant = Workspace(front, "SPREAD", "BYTES", "1mb")
        sha = tenant.client().call("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1]) --" + "x" * 300_000)
        pool, (key,) = [tenant.client() for _ in range(300)], keys_on(tenant, 1)
        for c in pool:
            c.send(encode(("EVALSHA", sha, 1, key)))
        assert {c.read_raw() for c in pool} == {b":%d\r\n" % (i + 1) for i in range(300)}


ONE_EACH = {
    "across nodes": lambda near, far: ("EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", 2, near, far),
    "long reply": lambda near, _: ("EVAL", "redis.call('INCR', KEYS[1]) return ('x'):rep(240000)", 1, near),
    "slow query": lambda near, _: ("GRAPH.QUERY", near, "UNWIND range(1, 3000) AS a UNWIND range(1, 300) AS b RETURN count(*)"),
}


@pytest.mark.full
@pytest.mark.parametrize("kind", ONE_EACH)
def test_one_small_request_of_each_of_many_workspaces_fits(kind):
    with uneven(0) as (front, owner), contextlib.ExitStack() as ending:
        crowd = []
        for _ in range(1500):
            tenant = Workspace(front, "SPREAD", "BYTES", "8kb")
            crowd.append((ending.enter_context(tenant.client()), encode(ONE_EACH[kind](*keys_on(tenant, 0), *keys_on(tenant, 1)))))
            tenant.admin.close()
        owner.signal(signal.SIGSTOP)
        ending.callback(owner.signal, signal.SIGCONT)
        for client, request in crowd:
            client.send(request * 2)
        let_pass(1, "the requests begin, and nobody reads their replies")


def test_a_transaction_that_has_failed_holds_no_memory():
    with start_process() as node:
        c = Workspace(node, "BYTES", "8mb").client()
        c.pipeline([("MULTI",), *[("SET", "k", VALUE)] * 100, ("SET", "k")])
        assert b"work_memory_held:0\r\n" in node.client().call("INFO", "memory")
        assert [reply[:7] for reply in c.pipeline_raw([("SET", "k", 1), ("EXEC",), ("GET", "k")])] == [b"+QUEUED", b"-EXECAB", b"$-1\r\n"]

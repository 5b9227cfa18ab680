"""Pools on an empty node write to a node that is nearly full, which makes their requests wait."""
import contextlib
import functools
import time

import pytest

from moonlib.across import keys_on
from moonlib.resp import Disconnected, encode
from moonlib.server import start_process
from moonlib.together import together
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_uneven import VALUE, uneven


@pytest.mark.full
@pytest.mark.parametrize("around", [[], [("MULTI",), ("EXEC",)]], ids=["plain", "multi"])
def test_each_write_runs_once_and_in_order_or_is_refused(around):
    """The waiting connections take the owner into its last sixteenth, but not to the end of it."""
    with uneven(1, megabytes=107, appendonly="yes") as (front, _):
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
                    assert c.call("SET", key, bytes(5000)) == b"OK"
                    # A TXN cannot wait once it has begun. It is whole or refused.
                    replies = c.pipeline_raw([("TXN", "BEGIN"), ("APPEND", key, bytes(5000)), ("TXN", "COMMIT")])
                    is_refused = any(reply.startswith(b"-OOM") for reply in replies)
                    assert c.call("STRLEN", key) == (5000 if is_refused else 10_000), replies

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


def test_a_transaction_that_has_failed_holds_no_memory():
    with start_process() as node:
        c = Workspace(node, "BYTES", "8mb").client()
        c.pipeline([("MULTI",), *[("SET", "k", VALUE)] * 100, ("SET", "k")])
        assert b"work_memory_held:0\r\n" in node.client().call("INFO", "memory")
        assert [reply[:7] for reply in c.pipeline_raw([("SET", "k", 1), ("EXEC",), ("GET", "k")])] == [b"+QUEUED", b"-EXECAB", b"$-1\r\n"]

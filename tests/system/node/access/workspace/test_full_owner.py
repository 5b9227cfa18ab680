"""Pools on an empty node write to a node that is nearly full, which makes their requests wait."""
import contextlib
import functools
import re
import selectors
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
                    replies = c.pipeline_raw([("TXN", "BEGIN"), ("SET", key, bytes(5000)), ("TXN", "COMMIT")])
                    assert replies == [b"+OK\r\n"] * 3 or replies[1].startswith(b"-OOM"), replies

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


def errors_of_crowd(full, commands_for):
    """Returns the errors that many small workspaces get within some seconds."""
    with uneven(full) as (front, _), selectors.DefaultSelector() as crowd, contextlib.ExitStack() as ending:
        for _ in range(400):
            tenant = Workspace(front, "SPREAD", "BYTES", "32kb")
            request = b"".join(map(encode, commands_for(*keys_on(tenant, 0), *keys_on(tenant, 1))))
            for _ in range(3):
                crowd.register(ending.enter_context(tenant.client()).socket, selectors.EVENT_READ, request)
            tenant.admin.close()
        for each in crowd.get_map().values():
            each.fileobj.sendall(each.data)
        errors, end = set(), time.monotonic() + 6
        while time.monotonic() < end:
            for each, _ in crowd.select(0.1):
                data = b""
                with contextlib.suppress(ConnectionError):
                    data = each.fileobj.recv(1 << 20)
                errors.update(re.findall(rb"(?m)^-(.*)\r", data))
                if not data:
                    crowd.unregister(each.fileobj)
        return errors


@pytest.mark.full
def test_a_full_owner_is_not_reported_lost_to_graph_queries():
    query = "UNWIND range(1, 5000) AS i RETURN i, [i, i], size($pad)"
    errors = errors_of_crowd(1, lambda _, far: [("GRAPH.QUERY", far, f"CYPHER pad='{'x' * 5000}' {query}")] * 4)
    assert errors and all(error.startswith(b"OOM") for error in errors), errors


@pytest.mark.full
def test_a_blocked_client_that_is_closed_for_memory_is_told_so():
    errors = errors_of_crowd(0, lambda near, far: [("BLPOP", near, far, 0)])
    assert errors and all(error.startswith(b"OOM") for error in errors), errors


@pytest.mark.full
def test_a_neighbour_does_not_pay_for_the_tables_that_it_has_used_first():
    with uneven(0, appendonly="yes") as (front, _), contextlib.ExitStack() as ending:
        neighbour, *tenants = [Workspace(front, "SPREAD", "BYTES", "1mb") for _ in range(21)]
        c, (far,) = neighbour.client(), keys_on(neighbour, 1)
        for near in keys_on(neighbour, 0, 20):
            c.call("MSET", near, 1, far, 1)
        deaf = [(ending.enter_context(tenant.client()), *keys_on(tenant, 1)) for tenant in tenants * 40]
        for client, key in deaf[:20]:
            client.call("SET", key, bytes(30_000))
        for client, key in deaf:
            client.send(encode(("GETEX", key)) * 12)
        for _ in range(100):
            let_pass(0.02, "the unread replies fill the node")
            began = time.monotonic()
            assert c.call("SET", far, bytes(50_000)) == b"OK" and c.call("STRLEN", far) == 50_000
            assert time.monotonic() - began < 2.5


def test_a_transaction_that_has_failed_holds_no_memory():
    with start_process() as node:
        c = Workspace(node, "BYTES", "8mb").client()
        c.pipeline([("MULTI",), *[("SET", "k", VALUE)] * 100, ("SET", "k")])
        assert b"work_memory_held:0\r\n" in node.client().call("INFO", "memory")
        assert [reply[:7] for reply in c.pipeline_raw([("SET", "k", 1), ("EXEC",), ("GET", "k")])] == [b"+QUEUED", b"-EXECAB", b"$-1\r\n"]

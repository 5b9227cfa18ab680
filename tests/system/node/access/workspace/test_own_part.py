"""Thousands of small workspaces fill a node with one small request each. A larger neighbour is served meanwhile."""
import contextlib
import threading

import pytest

from moonlib.container import in_container, mock_limit, peak_bytes
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import start_process
from moonlib.together import together, until
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_reclaim import LIMIT

pytestmark = pytest.mark.full
SLOW = "UNWIND range(1, 3000) AS a UNWIND range(1, 300) AS b RETURN count(*)"
UNREAD = {
    "replies of a MULTI": [("MULTI",), *[("GETEX", "k", "EX", 999)] * 40, ("EXEC",)],
    "replies of a pipeline": [("GETEX", "k", "EX", 999)] * 60,
    "slow query": [("GRAPH.QUERY", "g", SLOW)],
}
MODEST = [("MULTI",), ("INCR", "a"), ("INCR", "b"), ("EXEC",), ("TXN", "BEGIN"), ("INCR", "a"), ("TXN", "COMMIT"),
          ("EVAL", "return redis.call('INCR', KEYS[1])", 1, "a"), ("GRAPH.QUERY", "g", "MERGE (:N)"), ("SET", "v", bytes(50_000))]


def small_tenant(node):
    tenant = Workspace(node, "BYTES", "8kb")
    tenant.admin.close()
    client = tenant.client()
    client.call("SET", "k", bytes(5000))
    return client


@pytest.mark.parametrize("kind", UNREAD)
def test_a_neighbour_keeps_its_part(kind):
    with start_process(args=["--maxmemory", "128mb"], prefix=in_container(LIMIT), shards=2) as node, contextlib.ExitStack() as ending:
        with Workspace(node, "SPREAD", "BYTES", "104mb").client() as c:
            for key in range(408):
                c.call("SET", key, bytes(258_000))
        crowd = [ending.enter_context(small_tenant(node)) for _ in range(2500)]
        neighbour, ends = Workspace(node, "SPREAD", "BYTES", "2mb").client(), threading.Event()

        def flood():
            for client in crowd:
                with contextlib.suppress(Disconnected):
                    client.send(b"".join(map(encode, UNREAD[kind])))
            threading.Timer(3, ends.set).start()

        def work():
            while not ends.wait(0.01):
                assert [reply for reply in neighbour.pipeline(MODEST) if isinstance(reply, ReplyError)] == []

        together(flood, work)
        assert peak_bytes(node) < LIMIT


def test_a_workspace_that_is_crowded_out_can_delete():
    with start_process(args=["--maxmemory", "128mb"], prefix=in_container(LIMIT), shards=2) as node, contextlib.ExitStack() as ending:
        c, *crowd = [ending.enter_context(small_tenant(node)) for _ in range(600)]
        for client in crowd:
            client.call("WATCH", bytes(9000))
        admin = node.client()
        for key in range(400):
            admin.call("SET", key, bytes(258_000))
        mock_limit(node, peak_bytes(node))
        until(lambda: c.call_raw("STRLEN", "k").startswith(b"-OOM"), seconds=15)
        assert c.call("DEL", "k") == 1
        assert c.call("FLUSHALL") == b"OK"

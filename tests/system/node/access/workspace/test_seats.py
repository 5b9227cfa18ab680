"""A connection counts toward its workspace from its login on."""
import contextlib
import resource

import pytest

from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace


@pytest.fixture(name="pool")
def many_connections():
    """Closes the connections that a test enters into it, and lets it have thousands."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1], before[1]))
    with contextlib.ExitStack() as pool:
        yield pool
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


def tenant_with_user(node, quota="32mb"):
    tenant = Workspace(node, "BYTES", quota)
    tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
    return tenant


def test_connections_that_only_log_in_leave_a_neighbour_its_part_of_maxclients(pool):
    with start_process(args=["--maxclients", 100]) as node:
        tenant, neighbour = tenant_with_user(node), Workspace(node)
        replies = (pool.enter_context(node.client()).call_raw("AUTH", "u", "p") for _ in range(90))
        assert b"half of maxclients" in next((reply for reply in replies if reply != b"+OK\r\n"), b"")
        assert neighbour.client().call("PING") == b"PONG"
        pool.close()
        until(lambda: tenant.admin.call("CLIENT", "LIST").count(b"user=u ") == 0)
        assert all(pool.enter_context(node.client()).call("AUTH", "u", "p") == b"OK" for _ in range(70))


def test_a_login_binds_nothing_and_limits_the_name():
    with start_process() as node, node.client() as c:
        tenant = tenant_with_user(node)
        assert b"at most 64 KiB" in c.call_raw("HELLO", 2, "AUTH", "u", "p", "SETNAME", "n" * 70_000)
        assert c.pipeline([("AUTH", "u", "p"), ("AUTH", "default", ""), ("SET", "k", 1)]) == [b"OK"] * 3
        assert tenant.admin.call("GET", "k") == b"1"

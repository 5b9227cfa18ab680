"""A container is also charged for the memory of the kernel, such as the buffers of sockets."""

from moonlib.container import mock_file, peak_bytes
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_small_node import LIMIT, MIB, start, store


def test_what_the_kernel_takes_of_a_container_is_not_handed_out():
    with start() as node:
        mock_file(node, "memory.stat", f"anon {5 * MIB}\nfile {90 * MIB}\nsock {50 * MIB}\nslab_reclaimable {9 * MIB}\nslab_unreclaimable {10 * MIB}\n")
        let_pass(1.2, "an empty node reads the file once a second")
        c = Workspace(node, "BYTES", "120mb").client()
        assert not store(c, 50) and store(c, 110)
        assert peak_bytes(node) < LIMIT - 60 * MIB


def test_a_small_index_returns_to_a_full_node_when_the_crowd_has_gone():
    with start("--appendonly", "yes") as node:
        tenant = Workspace(node, "BYTES", "8mb")
        c, words = tenant.client(), " ".join(f"w{i}" for i in range(8000))
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        mock_file(node, "memory.stat", f"sock {144 * MIB}\n")
        let_pass(1.2, "an empty node reads the file once a second")
        tenant.admin.call("HSET", tenant.prefix + b"k", "t", words)
        until(lambda: "suspended" in node.log_tail())
        mock_file(node, "memory.stat", f"sock {126 * MIB}\n")
        until(lambda: c.call_raw("FT.SEARCH", "i", "w7", "NOCONTENT") == b"*2\r\n:1\r\n$1\r\nk\r\n", pause=0.05)


def test_the_change_stream_of_a_full_node_passes_a_burst_of_writes():
    with start("--appendonly", "yes") as node:
        assert not store(Workspace(node, "BYTES", "120mb").client(), 116)
        admin, c, cursor, count = node.client(), Workspace(node, "BYTES", "1mb").client(), "@s", 0
        admin.call("CDC.SLOT", "CREATE", "s", "$")
        for _ in range(50):
            c.call("SET", "k", "x" * 100_000)
        while count < 50:
            cursor, *events = admin.call("CDC.READ", "*", cursor, "BLOCK", 0)
            count += len(events)
        assert count == 50 and peak_bytes(node) < LIMIT

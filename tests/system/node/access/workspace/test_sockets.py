"""Crowds of a tenant's connections fill memory within a moment, in the process and in the kernel."""
import contextlib
import signal

from moonlib.container import mock_file, peak_bytes
from moonlib.resp import encode
from moonlib.together import let_pass, until, until_at_rest
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_credit import queued_bytes
from system.node.access.workspace.test_reclaim import LIMIT, MIB, start, store


def test_what_the_kernel_takes_of_a_container_is_not_handed_out():
    with start() as node:
        mock_file(node, "memory.stat", f"anon {5 * MIB}\nfile {90 * MIB}\nsock {50 * MIB}\nslab_reclaimable {9 * MIB}\nslab_unreclaimable {10 * MIB}\n")
        let_pass(1.2, "an empty node reads the file once a second")
        c = Workspace(node, "BYTES", "120mb").client()
        assert not store(c, 50) and store(c, 110)
        assert peak_bytes(node) < LIMIT - 60 * MIB


def test_a_neighbour_waits_for_memory_that_is_about_to_be_taken_back():
    with start() as node:
        tenant, neighbour = Workspace(node, "BYTES", "2mb"), Workspace(node, "BYTES", "120mb").client()
        tenant.client().call("SET", "k", bytes(150_000))
        crowd = [tenant.client() for _ in range(500)]
        for client in crowd:
            client.send(encode(("GET", "k")) * 3)
        until_at_rest(node.pid)
        assert {neighbour.call_raw("SETRANGE", key, 130_000, "x") for key in range(114 * 8)} == {b":130001\r\n"}
        assert peak_bytes(node) < LIMIT


def test_a_neighbour_that_has_stopped_growing_can_overwrite_while_others_fill_the_process():
    with start() as node:
        mock_file(node, "memory.stat", f"sock {14 * MIB}\n")
        let_pass(1.2, "an empty node reads the file once a second")
        c = Workspace(node, "BYTES", "120mb").client()
        assert not store(c, 114)
        mock_file(node, "memory.stat", f"sock {30 * MIB}\n")
        assert not store(c, 114)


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


def test_what_a_crowd_sends_to_a_stalled_node_fits_into_its_container():
    with start() as node, contextlib.ExitStack() as ending:
        tenant = Workspace(node, "BYTES", "2mb")
        assert not store(Workspace(node, "BYTES", "120mb").client(), 116)
        crowd = [ending.enter_context(tenant.client()).socket for _ in range(500)]
        let_pass(1.2, "the first sockets shrink at the next second")
        node.signal(signal.SIGSTOP)
        ending.callback(node.signal, signal.SIGCONT)
        for s in crowd * 3:
            s.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                s.send(encode(("SET", "k", bytes(200_000))))
        assert peak_bytes(node) + sum(unread for _, unread in queued_bytes(node.port)) < LIMIT - 4 * MIB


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

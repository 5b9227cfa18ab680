"""Neither quotas nor maxmemory count holes, buffers and TLS. When those fill the process, the tenants that cause them are stopped."""
import contextlib
import re
import struct
from pathlib import Path

import pytest

from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.full
MIB = 1 << 20


def figure(client, name):
    return int(client.call("INFO", "memory").split(f"\n{name}:".encode())[1].split()[0])


@contextlib.contextmanager
def node_with_room(megabytes, *args, space=200, **options):
    """Yields a node that can take about so much more before it ends, and checks afterwards that a neighbour is served."""
    args = ["--maxmemory", "50mb", *args]  # Without any, the node's ceiling for all writes would apply until its next tick.
    with start_process(args=args, prefix=["prlimit", f"--as={space * MIB}", "--core=0"], **options) as node, node.client() as admin:
        neighbour, limit = Workspace(node, "BYTES", "1mb").client(), figure(admin, "process_memory_limit")
        neighbour.call("SET", "kept", 1)
        admin.call("CONFIG", "SET", "maxmemory", limit - 20 * MIB)
        for i in range((limit - figure(admin, "used_memory_rss")) // MIB - megabytes):
            admin.pipeline([("SET", f"{i}:{j}", "x" * 8000) for j in range(128)])
        yield node
        assert neighbour.pipeline([("SET", "new", 1), ("GET", "kept")]) == [b"OK", b"1"]


def test_a_checkpoint_writes_less_ahead_in_a_full_process():
    with node_with_room(45, "--auto-aof-rewrite-percentage", 0, space=300, shards=4, appendonly="yes") as node, node.client() as admin:
        # What the checkpoint maps lowers the process's limit. Below maxmemory, the ceiling for all writes would apply.
        admin.call("CONFIG", "SET", "maxmemory", figure(admin, "used_memory") + 4 * MIB)
        before = most = figure(admin, "resident_wal")
        admin.call("BGREWRITEAOF")
        while "MB written" not in node.log_tail():
            most = max(most, figure(admin, "resident_wal"))
        assert most < before + 14 * MIB
        # The stacks of the threads that it starts count too.
        assert int(re.search(r"VmPeak:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text("ascii"))[1]) << 10 < 290 * MIB


def test_the_vectors_of_suspended_indexes_take_nothing_from_maxmemory():
    """The shards share a vector graph, so the part of one that suspends its index stays until all have let go."""
    def data():
        """The work budget is a sixteenth of maxmemory plus what the data leave unused."""
        return 68 * MIB - figure(admin, "work_memory_limit")

    with start_process(shards=4, args=["--maxmemory", "64mb"]) as node, node.client() as admin:
        tenant, vector = Workspace(node, "SPREAD", "BYTES", "64mb"), struct.pack("<f", 1) * 32768
        c, field = tenant.client(), ("v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 32768, "DISTANCE_METRIC", "L2")
        c.pipeline([("FT.CREATE", f"i{i}", "SCHEMA", *field) for i in range(4)])
        c.pipeline([("HSET", f"{{a}}{i}", "v", vector) for i in range(24)])
        tenant.quota("BYTES", "1mb")
        admin.call("HSET", tenant.prefix + b"{a}new", "v", vector)
        until(lambda: tenant.info()["bytes"] < 6 * MIB)
        assert data() < 10 * MIB

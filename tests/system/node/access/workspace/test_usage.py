"""What a quota counts is close to what the node allocates."""
import pytest

from moonlib.server import start_process
from moonlib.workspaces import Workspace

SHAPES = {
    "tiny strings": (40_000, lambda i: ("SET", i, 1)),
    "tiny hashes": (40_000, lambda i: ("HSET", i, "f", 1)),
    "strings just above a size class": (2000, lambda i: ("SET", i, "x" * 2049)),
    "members just above a size class": (2000, lambda i: ("SADD", "k", str(i).ljust(1025))),
}


def used_bytes(admin):
    return int(admin.call("INFO", "memory").split(b"\nused_memory:")[1].split()[0])


@pytest.mark.parametrize("shape", SHAPES)
def test_a_workspace_allocates_little_more_than_its_quota_counts(shape):
    count, write = SHAPES[shape]
    with start_process(shards=1, args=["--appendonly", "no", "--save", ""]) as node, node.client() as admin:
        tenant = Workspace(node)
        c, before = tenant.client(), used_bytes(admin)
        for first in range(0, count, 50):
            c.pipeline([write(i) for i in range(first, first + 50)])
        assert used_bytes(admin) - before < 1.15 * tenant.info()["bytes"]
        assert c.call("FLUSHDB") == b"OK" and tenant.info()["bytes"] == 0

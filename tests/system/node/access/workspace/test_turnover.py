"""On a node that is full already, a tenant's holes are found and closed while it makes them."""
import pytest

from moonlib.container import peak_bytes
from moonlib.together import until
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_holes import LIMIT, MIB, Kind, start, stores, turn_over

MARGIN = LIMIT // 32  # All writes are refused in half of it.
HASH = Kind(lambda i, text: [("HSET", "k", i, text)], lambda i, _: [("HDEL", "k", i)])
SET = Kind(lambda _, text: [("SADD", "k", text)], lambda _, text: [("SREM", "k", text)])
SORTED_SET = Kind(lambda i, text: [("ZADD", "k", i, text)], lambda _, text: [("ZREM", "k", text)])


def wasted(node):
    with node.client() as admin:
        return int(admin.call("INFO", "memory").split(b"resident_fragmentation:")[1].split()[0])


@pytest.mark.parametrize("kind", [HASH, pytest.param(SET, marks=pytest.mark.full), pytest.param(SORTED_SET, marks=pytest.mark.full)])
def test_compaction_reaches_into_a_large_value(kind):
    with start() as node:
        assert stores(Workspace(node, "BYTES", "92mb").client(), 88)
        turn_over(Workspace(node, "BYTES", "32mb"), kind)
        until(lambda: wasted(node) < 16 * MIB, pause=0.05)
        assert peak_bytes(node) < LIMIT - MARGIN


def test_empty_filters_hide_no_holes():
    with start("--activedefrag", "no") as node:
        neighbour = Workspace(node, "BYTES", "92mb").client()
        neighbour.pipeline([("CMS.INITBYDIM", key, 2 * MIB - 1000, 1) for key in range(11)])
        turn_over(Workspace(node, "BYTES", "32mb"), HASH)
        for key in range(11):
            neighbour.call("CMS.INCRBY", key, *(word for item in range(4000) for word in (item, 1)))
        assert peak_bytes(node) < LIMIT - MARGIN

"""Reads that copy a large value. The copy takes no node past its limit, and refuses no neighbour."""
import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal

pytestmark = pytest.mark.full
MIB = 1 << 20
LIMIT = 160 * MIB
SETTINGS = ["--workspace-time-share", 100, "--save", ""]


def limited():
    return start_process(shards=2, args=[*SETTINGS, "--maxmemory", "128mb"], prefix=in_container(LIMIT))


def used(client):
    return int(client.call("INFO", "memory").split(b"\nused_memory:")[1].split()[0])


def test_an_aggregation_stops_copying_a_hash_when_its_budget_is_spent():
    with limited() as node:
        c = Workspace(node, "BYTES", "108mb").client()
        c.call("FT.CREATE", "ix", "SCHEMA", "a", "TAG")
        for i in range(1600):
            c.call("HSET", "h", i, bytes(50_000), "a", "b")
        until(lambda: c.call("FT.SEARCH", "ix", "*", "NOCONTENT")[0] == 1)
        assert refusal(c, "FT.AGGREGATE", "ix", "*", "LOAD", "*").startswith("OOM")
        assert peak_bytes(node) < LIMIT

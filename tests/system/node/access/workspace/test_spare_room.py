"""The memory that a write takes beyond its result exceeds no quota, and refuses no neighbour."""
import itertools

import pytest

from moonlib.server import start_process
from moonlib.workspaces import Workspace

MIB = 1 << 20
GROW = {
    "APPEND": lambda i: ("APPEND", "k", bytes(50_000)),
    "SETRANGE": lambda i: ("SETRANGE", "k", i * 50_000, bytes(50_000)),
    "SETBIT": lambda i: ("SETBIT", "k", i * 400_000, 1),
    "BITFIELD": lambda i: ("BITFIELD", "k", "SET", "u8", i * 400_000, 1),
}


@pytest.mark.parametrize("command", GROW)
def test_a_growing_string_stays_within_the_quota(command):
    with start_process() as node:
        tenant = Workspace(node, "BYTES", "13mb")
        c = tenant.client()
        replies = (c.call_raw(*GROW[command](i)) for i in itertools.count())
        assert next(reply for reply in replies if reply.startswith(b"-")).startswith(b"-ERR workspace quota")
        assert tenant.info()["bytes"] <= 13 * MIB and c.call("STRLEN", "k") > 11 * MIB

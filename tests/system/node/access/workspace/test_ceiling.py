"""Without maxmemory, all writes stop at a ceiling. A small request that makes a large value does not take the process there."""
import itertools

import pytest

from moonlib.container import in_container
from moonlib.server import start_process
from moonlib.workspaces import Workspace

LIMIT = 1 << 30  # In a smaller process, the reserve for work ends near the ceiling anyway.
VALUE = 110_000_000  # The eighth crosses the ceiling, from below the point where the process is tight.
MAKERS = {
    "padding": lambda key: ("SETBIT", key, 8 * VALUE, 1),
    "a sketch": lambda key: ("CMS.INITBYDIM", key, VALUE // 4, 1),
    "a result": lambda key: ("BITOP", "NOT", key, "first"),
    "a copy": lambda key: ("COPY", "first", key),
}


@pytest.mark.parametrize("kind", MAKERS)
def test_a_large_value_is_refused_before_a_neighbours_writes_are(kind):
    with start_process(shards=2, args=["--save", "", "--workspace-time-share", 100], prefix=in_container(LIMIT)) as node:
        c, neighbour = Workspace(node, "BYTES", "10gb").client(), Workspace(node, "BYTES", "16mb").client()
        c.call(*MAKERS["padding"]("first"))
        refused = next(key for key in itertools.count(2) if c.call_raw(*MAKERS[kind](key)).startswith(b"-OOM"))
        assert neighbour.call("SETRANGE", "new", 4 << 20, "x") == (4 << 20) + 1
        assert (refused, c.call("EXISTS", refused)) == (8, 0)

"""A workspace keeps its 64 KiB of working memory while others have filled a node that has no maxmemory."""
import re
import time
from pathlib import Path

from moonlib.container import in_container, mock_limit
from moonlib.resp import encode
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

FULL = 0.926  # Well above the ceiling for writes, and below the last twentieth of the limit.


def test_a_request_that_arrives_in_two_parts_does_not_cost_its_connection():
    with start_process(shards=2, args=["--save", ""], prefix=in_container(400 << 20)) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "16mb").client()
        for first in range(0, 30_000, 100):
            admin.pipeline([("SET", first + i, bytes(4000)) for i in range(100)])
        request = encode(["EXISTS", bytes(30_000)])
        assert c.call("EXISTS", bytes(30_000)) == 0
        admin.call("MEMORY", "PURGE")
        resident = int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text("ascii"))[1]) << 10
        mock_limit(node, int(resident / FULL))
        until(lambda: "writes are refused" in node.log_tail())
        end = time.monotonic() + 1
        while time.monotonic() < end:
            c.send(request[:-100])
            let_pass(0.01, "the node keeps the first part")
            c.send(request[-100:])
            assert c.read_raw() == b":0\r\n"

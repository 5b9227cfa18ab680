"""What a tenant may store on the source does not end the import of a second site."""
import os
import signal
import time

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.copies import Running, ctl
from moonlib.offload import ON
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.full
LIMIT = 160 << 20
KEYS = 200


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("when", ["copied", "streamed"])
def test_values_that_compress_well_arrive_no_faster_than_they_are_offloaded(when, shards, tmp_path):
    args = ["--disk-offload", "yes", "--maxmemory", "128mb"]
    with start_process(shards=2, args=ON) as source, start_process(shards=shards, appendonly="yes", args=args, prefix=in_container(LIMIT)) as site:
        c, writes = Workspace(source, "BYTES", "1gb").client(), [("SETRANGE", i, 2 << 20, "x") for i in range(KEYS)]
        c.pipeline(writes if when == "copied" else [("SET", 0, "")])
        with Running(tmp_path / "log", "import", "follow", f"redis://127.0.0.1:{source.port}", "-p", site.port) as run:
            until(lambda: run.process.poll() is not None or ctl("import", "status", "-p", site.port)[0] == 0, pause=0.1)
            os.kill(run.process.pid, signal.SIGSTOP)
            c.pipeline(writes if when == "streamed" else [("PING",)])
            os.kill(run.process.pid, signal.SIGCONT)
            copy = site.client()
            until(lambda: run.process.poll() is not None or copy.call("DBSIZE") == KEYS, pause=0.1)
            assert run.process.poll() is None, run.said()
        assert peak_bytes(site) < LIMIT


def test_a_pipeline_outside_workspaces_does_not_pin_all_of_its_values():
    """An import that catches up is one."""
    with start_process(shards=2, args=[*ON, "--maxmemory", "128mb"], prefix=in_container(LIMIT)) as node:
        c = node.client()
        for i in range(KEYS):
            c.call("BF.INSERT", i, "CAPACITY", 2_600_000, "ERROR", 0.01, "ITEMS", 1)
        for item in range(2, 5):
            assert set(c.pipeline([("BF.ADD", i, item) for i in range(KEYS)])) == {1}
        assert peak_bytes(node) < LIMIT


def test_offloading_goes_on_within_one_iteration_after_it_has_met_the_key_in_use():
    """The script stands for a long batch of an import. The key that it replaces is always the least used."""
    script = "for i = 2, 2 * ARGV[2] + 1 do redis.call('RESTORE', math.floor(i / 2), 0, ARGV[1], 'REPLACE', 'IDLETIME', 1000 * i) end"
    with start_process(shards=1, args=["--disk-offload", "yes", "--maxmemory", "150mb"], prefix=in_container(LIMIT)) as node:
        c = node.client()
        c.call("SETRANGE", 1, 2 << 20, "x")
        began = time.monotonic()
        c.call("EVAL", script, 0, c.call("DUMP", 1), KEYS)
        assert time.monotonic() - began < 10, "it has waited for room without offloading"
        assert c.call("DBSIZE") == KEYS and peak_bytes(node) < LIMIT

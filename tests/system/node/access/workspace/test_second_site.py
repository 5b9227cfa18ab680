"""What a tenant may store on the source does not end the import of a second site that is as large."""
import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.copies import Running, ctl
from moonlib.offload import ON
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

LIMIT = 160 << 20
KEYS = 100


@pytest.mark.full
@pytest.mark.parametrize("shards", [1, 2])
def test_values_that_compress_well_arrive_no_faster_than_they_are_offloaded(shards, tmp_path):
    args = ["--disk-offload", "yes", "--maxmemory", "128mb"]
    with start_process(shards=2, args=ON) as source, start_process(shards=shards, appendonly="yes", args=args, prefix=in_container(LIMIT)) as site:
        tenant = Workspace(source, "BYTES", "256mb")
        tenant.client().pipeline([("SETRANGE", i, 2 << 20, "x") for i in range(KEYS)])
        with Running(tmp_path / "log", "import", "follow", f"redis://127.0.0.1:{source.port}", "-p", site.port) as run:
            until(lambda: run.process.poll() is not None or ctl("import", "status", "-p", site.port)[0] == 0, pause=0.1)
            assert run.process.poll() is None, run.said()
        assert site.client().call("DBSIZE") == KEYS and peak_bytes(site) < LIMIT

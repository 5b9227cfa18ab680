"""What finished work leaves on each shard takes little from the neighbours."""
import pytest

from moonlib.container import in_container
from moonlib.psync import info
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

SCRIPTS = {
    "arguments": ("return #ARGV[1]", 0, bytes(3 << 20)),
    "arguments of a failure": ("error('no')", 0, bytes(3 << 20)),
    "keys": ("return #KEYS", 20_000, *range(20_000)),
    "a value put into ARGV": ("ARGV[1] = string.rep('x', 3e6)", 0),
    "an environment": ("_ENV = {string.rep('x', 3e6)}", 0),
}


@pytest.mark.parametrize("kind", SCRIPTS)
def test_a_script_leaves_nothing_in_lua(kind):
    with start_process(shards=1) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        assert c.call_raw("EVAL", *SCRIPTS[kind]).startswith(b"-") == kind.endswith("failure")
        assert int(info(node.client(), "everything")["resident_scripts"]) < 1 << 19


def test_the_wals_of_a_small_process_keep_little(tmp_path):
    options = {"shards": 5, "appendonly": "yes", "folder": tmp_path, "args": ["--enable-debug-command", "yes"]}
    with start_process(prefix=in_container(160 << 20), **options) as node:
        c, admin = Workspace(node, "SPREAD", "BYTES", "60mb").client(), node.client()
        for key in range(50):
            c.call("SET", key, bytes([key]) * (key * 30_000))
        until(lambda: int(info(admin, "memory")["used_memory_journal"]) < 6 << 20, seconds=5)
        digest = admin.call("DEBUG", "DIGEST")
    with start_process(**options) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest


def test_the_tables_of_labels_fit_a_small_process():
    with start_process(shards=8, prefix=in_container(160 << 20)) as node:
        c = Workspace(node, "SPREAD", "BYTES", "8mb").client()
        c.pipeline([("TS.CREATE", key, "LABELS", "n", key) for key in range(2000)])
        assert c.pipeline([("TS.QUERYINDEX", f"n={key}") for key in range(200)]) == [[b"%d" % key] for key in range(200)]
        c.call("FLUSHALL")
        until(lambda: int(info(node.client(), "everything")["resident_engines"]) < 1 << 20, seconds=5)


def test_the_default_shards_fit_the_margin_above_maxmemory():
    with start_process(shards=0, prefix=in_container(150 << 20)) as node:
        assert info(node.client(), "server")["shards"] == "1"

"""A workspace takes no more at a second site than at the first."""
import os

import pytest

from moonlib.copies import done
from moonlib.psync import info
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace
from system.cli.copy.test_follow import await_following, cut_over, follow


@pytest.fixture(name="sites")
def two_sites(tmp_path):
    options = {"shards": 2, "appendonly": "yes", "args": ["--maxmemory", "24mb"]}
    with start_process(**options) as first, start_process(**options) as second, follow(tmp_path, first, second) as run:
        await_following(run, second)
        yield first, second, run


def catch_up(first, second, run):
    mark = os.urandom(8)
    first.client().call("SET", "mark", mark)
    until(lambda: run.process.poll() is not None or second.client().call("GET", "mark") == mark)
    assert run.process.poll() is None, run.said()


def test_indexes_beyond_a_quota_do_not_end_the_import(sites):
    first, second, run = sites
    tenant = Workspace(first, "BYTES", "1mb")
    c = tenant.client()
    c.pipeline([("FT.CREATE", i, "SCHEMA", "t", "TEXT") for i in range(40)])
    c.call("HSET", "h", "t", os.urandom(30_000).hex(" ", 3))
    catch_up(*sites)
    assert tenant.client(second).call_raw("FT.SEARCH", 39, "*", "NOCONTENT").startswith(b"-OOM the index is suspended")
    catch_up(*sites)
    cut_over(run, second)


def test_quotas_hold_after_the_import_is_lost(sites):
    first, second, run = sites
    tenant = Workspace(first, "BYTES", "1mb")
    tenant.quota("KEYS", 7)
    catch_up(*sites)
    run.process.kill()
    run.process.wait()
    done("import", "cutover", "--force", "-p", second.port)
    assert [tenant.info(second)[name] for name in ("quota_keys", "quota_bytes")] == [7, 1 << 20]


def test_a_quota_refuses_nothing_that_the_source_took(sites):
    """A workspace can take more at the target, for example on fewer primaries."""
    first, second, run = sites
    tenant = Workspace(first, "BYTES", "1mb", "KEYS", 1)
    tenant.admin.call("SET", tenant.prefix + b"large", bytes(2 << 20))
    catch_up(*sites)
    cut_over(run, second)
    with second.client() as importer:
        importer.pipeline([("CONFIG", "SET", "import-mode", "yes"), ("CLIENT", "IMPORT-SOURCE", "ON")])
        assert importer.call("BF.RESERVE", tenant.prefix + b"filter", 0.01, 1_000_000) == b"OK"


def test_the_history_of_deleted_keys_ends(sites):
    first, second, _ = sites
    c = Workspace(first, "BYTES", "1mb").client()
    c.call("TEMPORAL.RETAIN", "", 50)
    c.pipeline([command for key in range(20) for command in (("SET", key, "v"), ("DEL", key))])
    catch_up(*sites)
    until(lambda: info(second.client(), "everything")["temporal_keys"] == "0", seconds=10)


def test_another_copy_adds_only_changes_to_history(sites, tmp_path):
    first, second, run = sites
    tenant = Workspace(first, "BYTES", "4mb")
    c = tenant.client()
    c.pipeline([("TEMPORAL.RETAIN", "", 3_600_000), ("HSET", "same", "f", bytes(1 << 20)), ("MSET", "changed", 1, "timed", 1)])
    catch_up(*sites)
    run.stop()
    before = tenant.info(second)["bytes"]
    c.pipeline([("INCR", "changed"), ("EXPIREAT", "timed", 1 << 33)])
    with follow(tmp_path, first, second, "--replace", "--yes") as again:
        await_following(again, second)
        catch_up(first, second, again)
        assert tenant.client(second).pipeline([("GET", "changed"), ("EXPIRETIME", "timed")]) == [b"2", 1 << 33]
        assert tenant.info(second)["bytes"] < before + (1 << 19)

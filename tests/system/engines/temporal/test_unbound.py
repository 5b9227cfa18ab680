"""An operator's deletions turn small keys into history of three times their size. That must not end the process."""
import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.copies import ctl, done
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import MODES, Workspace

MIB, KEYS = 1 << 20, 30_000


def retain(c, count):
    for first in range(0, count, 1000):
        c.call("MSET", *(word for i in range(first, first + 1000) for word in (i, "value")))
    c.call("TEMPORAL.RETAIN", "", 10**9)


@pytest.fixture(name="crowded", params=MODES)
def fixture_crowded(request):
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]) as node:
        tenant = Workspace(node, request.param, "BYTES", "4mb")
        retain(tenant.client(), KEYS)
        yield node, tenant


def test_deletions_stop_before_the_limit_of_the_process():
    with start_process(shards=2, appendonly="yes", prefix=in_container(64 * MIB)) as node, node.client() as c:
        retain(c, 400_000)
        for requests in ([("FLUSHALL",)], [("FLUSHDB", "ASYNC")], [("SWAPDB", 1, 0)], [("MULTI",), ("FLUSHALL",), ("EXEC",)],
                         [("EVAL", "return redis.call('FLUSHALL')", 0)]):
            assert "no room for the copy" in str(c.pipeline(requests)[-1]), requests
            assert c.call("DBSIZE") == 400_000, requests
        replies = [c.pipeline([("UNLINK", *range(first, first + 1000))]) for first in range(0, 400_000, 1000)]
        assert "no room for the copy" in str(replies) and peak_bytes(node) < 64 * MIB


@pytest.mark.parametrize("way_out", ["memory", pytest.param("rule", marks=pytest.mark.full)])
def test_a_restore_is_refused_before_it_deletes(crowded, way_out, tmp_path):
    node, tenant = crowded
    done("backup", "create", tmp_path, "-p", node.port)
    restore, one = ("restore", tmp_path, "-p", node.port, "--replace", "--yes"), ("--workspace", tenant.id.decode())
    for choice in ((), one):
        code, _, err = ctl(*restore, *choice)
        assert code == 5 and "TEMPORAL.RETAIN prefix 0" in err and "The target is unchanged." in err, err
        assert tenant.info()["keys"] == KEYS
    tenant.admin.call(*(("CONFIG", "SET", "maxmemory", "72mb") if way_out == "memory" else ("TEMPORAL.RETAIN", tenant.prefix, 0)))
    done(*restore, *one)
    until(lambda: tenant.info()["keys"] == KEYS)
    assert len(tenant.admin.call("TEMPORAL.RULES")) == 1

"""An offloaded value counts with its size on disk. Loading it must not leave its workspace above the quota."""
import pytest

from moonlib.offload import ON, chill, count
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

QUOTA = 2 << 20
VALUE = b"compresses well " * 1000
KEYS = 400
LAYOUTS = [("TAGGED", 2), ("SPREAD", 3), pytest.param("SPREAD", 16, marks=pytest.mark.full)]


def start(shards, **more):
    return start_process(shards=shards, args=[*ON, "--maxmemory", "1gb"], **more)


def store_three_quotas(node, mode):
    tenant = Workspace(node, mode, "BYTES", QUOTA)
    for first in range(0, KEYS, 100):
        tenant.client().call("MSET", *[word for i in range(first, first + 100) for word in (i, VALUE)])
        chill(tenant.admin, *[b"%s%d" % (tenant.prefix, i) for i in range(first + 100)])
    tenant.admin.call("SET", "neighbour", VALUE)
    return tenant


def check_that_only_the_tenant_pays(tenant, node):
    until(lambda: tenant.info(node)["bytes"] < QUOTA - 2 * len(VALUE))
    assert tenant.info(node)["bytes"] > QUOTA * 3 // 4
    assert node.client().call("OBJECT", "TIER", "neighbour") == b"memory"
    assert tenant.client(node).pipeline([("SET", "new", VALUE), ("DBSIZE",)]) == [b"OK", KEYS + 1]


@pytest.mark.parametrize(("mode", "shards"), LAYOUTS)
def test_reads_leave_room_for_writes(mode, shards):
    with start(shards) as node:
        tenant = store_three_quotas(node, mode)
        assert tenant.client().pipeline([("GET", i) for i in range(KEYS)]) == [VALUE] * KEYS
        check_that_only_the_tenant_pays(tenant, node)


@pytest.mark.parametrize(("mode", "shards"), LAYOUTS)
def test_a_restart_leaves_room_for_writes(mode, shards, tmp_path):
    with start(shards, appendonly="yes", folder=tmp_path) as node:
        tenant = store_three_quotas(node, mode)
    with start(shards, appendonly="yes", folder=tmp_path) as node:
        check_that_only_the_tenant_pays(tenant, node)


def test_a_promoted_replica_has_room_for_writes():
    with start(2, appendonly="yes") as primary, start(3, appendonly="yes") as replica:
        tenant, c = store_three_quotas(primary, "SPREAD"), replica.client()
        c.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: b"master_link_status:up" in c.call("INFO", "replication") and c.call("DBSIZE") == KEYS + 1)
        c.call("REPLICAOF", "NO", "ONE")
        check_that_only_the_tenant_pays(tenant, replica)


def test_writes_up_to_the_quota_offload_nothing():
    with start(2) as node:
        c = Workspace(node, "BYTES", QUOTA).client()
        assert b"quota" in [c.call_raw("SET", i, VALUE) for i in range(200)][-1]
        let_pass(0.3, "offloading would begin within a tick")
        assert count(node.client(), "spills") == 0

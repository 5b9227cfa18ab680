"""The target of a slot move stays within its memory, although short changes can create large values."""
import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from system.node.cluster.migration.test_migration import TAGS, stuck_migration, unit

LIMIT, SETRANGE = 160 << 20, 12


@pytest.mark.parametrize("offload", ["no", "yes"])
def test_changes_that_have_piled_up(offload):
    with start_cluster(2, 0, shards=2, prefix=in_container(LIMIT), args=["--maxmemory", "128mb", "--disk-offload", offload]) as cluster:
        target = cluster.nodes[1]
        changes = b"".join(unit(SETRANGE, f"{TAGS[0]}{i}", "400000", "v") for i in range(800))
        with stuck_migration(cluster, target) as name:
            error = target.error("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", changes)
            assert error == "" if offload == "yes" else "outgrown the target's memory" in error
        assert peak_bytes(target.server) < LIMIT


def test_one_change_that_does_not_fit():
    with start_cluster(2, 0, shards=2, prefix=in_container(LIMIT), args=["--maxmemory", "128mb"]) as cluster:
        target = cluster.nodes[1]
        changes = b"".join(unit(SETRANGE, f"{TAGS[0]}{i}", str(90 << 20), "v") for i in range(2))
        with stuck_migration(cluster, target) as name:
            assert "outgrown the target's memory" in target.error("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", changes)
        assert peak_bytes(target.server) < LIMIT

"""A workspace's DBSIZE leaves out the copies of keys whose slots move."""
import pytest

from moonlib.across import PROXY
from moonlib.cluster import start_cluster
from moonlib.together import together, until
from moonlib.workspaces import Workspace
from system.node.cluster.migration.test_migration import ARGS, TAGS, sides, stuck_migration, unit


def count_in_txn(client):
    while True:
        _, keys, outcome = client.pipeline([("TXN", "BEGIN"), ("DBSIZE",), ("TXN", "COMMIT")])
        if outcome == b"OK":
            return keys
        assert "TXNCONFLICT" in str(outcome), (keys, outcome)


WAYS = {"plain": lambda client: client.call("DBSIZE"),
        "multi": lambda client: client.pipeline([("MULTI",), ("DBSIZE",), ("EXEC",)])[-1][0],
        "script": lambda client: client.call("EVAL", "return redis.call('DBSIZE')", 0),
        "txn": count_in_txn}
SPREAD_WAYS, TAGGED_WAYS = ["plain", "multi", "script"], ["plain", "multi", "txn"]  # The others are refused.


@pytest.fixture(scope="module", name="cluster")
def fixture_cluster():
    with start_cluster(2, shards=2, args=[*ARGS, *PROXY]) as cluster:
        yield cluster


def test_staged_keys_do_not_count(cluster):
    target = sides(cluster, 0)[1]
    tenant, neighbour = Workspace(target, "SPREAD"), Workspace(target, "SPREAD")
    client = tenant.client()
    client.call("MSET", TAGS[0], 1, "{a}", 1)
    with stuck_migration(cluster, target) as name:
        for owner in tenant, neighbour:
            target.call("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", unit(1, owner.prefix.decode() + TAGS[0], "1"))
        counts = [WAYS[way](client) for way in SPREAD_WAYS]
    assert counts == [2, 2, 2]


@pytest.mark.parametrize(("mode", "way"), [("SPREAD", way) for way in SPREAD_WAYS] + [("TAGGED", way) for way in TAGGED_WAYS])
def test_a_key_counts_once_throughout_a_move(cluster, way, mode):
    tenant, done, seen = Workspace(cluster.nodes[0], mode), [], set()
    tenant.client().call("MSET", "{a}", 1, "{b}", 1)
    slot = cluster.nodes[0].call("CLUSTER", "KEYSLOT", tenant.prefix + b"{a}")

    def count(client):
        while not done:
            seen.add(WAYS[way](client))

    def move():
        try:
            for target in sides(cluster, slot)[::-1] * 5:
                target.call("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
                until(lambda target=target: sides(cluster, slot)[0] is target)
        finally:
            done.append(True)

    together(move, lambda: count(tenant.client()))
    assert seen == {2}

"""SFLUSH and CLUSTER FLUSHSLOT delete the keys of some slots, in every copy."""
from moonlib.cluster import soon, start_cluster
from moonlib.groups import groups_of, serving
from moonlib.server import start_moon


def test_without_a_cluster_both_are_refused():
    with start_moon(shards=2) as node:
        _, *refusals, size = node.client().pipeline([("SET", "k", 1), ("SFLUSH", 0, 16383), ("CLUSTER", "FLUSHSLOT", 1), ("DBSIZE",)])
        assert size == 1 and all("cluster support disabled" in str(reply) for reply in refusals)


def test_the_keys_of_the_slots_go_from_replicas_indexes_and_the_wal():
    with start_cluster(primaries=1, replicas=1, shards=3, appendonly="yes") as cluster:
        (group,) = groups_of(cluster)
        node = serving(group)
        c = node.client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
        keys = [f"k{i}" for i in range(2000)]
        slots = dict(zip(keys, c.pipeline([("CLUSTER", "KEYSLOT", key) for key in keys])))
        c.pipeline([("HSET", key, "t", "a") for key in keys])
        for words, error in [((5, 4), "greater than"), ((0, 9, 9, 10), "Slot 9 specified multiple"), ((0, 16384), "out of range"), ((0, 9, "x"), "wrong number"),
                             ((0, "SYNC"), "wrong number"), ((0, 16383, -1, 1), "out of range")]:
            assert error in node.error("SFLUSH", *words)
        assert "syntax" in node.error("CLUSTER", "FLUSHSLOT", 1, "x") and c.call("DBSIZE") == len(keys)

        assert c.call("SFLUSH", 9000, 12000, 0, 99, 100, 4000, "ASYNC") == [[0, 4000], [9000, 12000]]
        left = [key for key in keys if 4000 < slots[key] < 9000 or slots[key] > 12000]
        one, two = slots[left[0]], slots[left[-1]]
        assert c.call("CLUSTER", "FLUSHSLOT", one) == b"OK" and c.pipeline([("MULTI",), ("SFLUSH", two, two), ("EXEC",)])[2] == [[[two, two]]]
        left = sorted(key.encode() for key in left if slots[key] not in (one, two))
        assert sorted(c.call("KEYS", "*")) == left and c.call("FT.SEARCH", "i", "@t:{a}", "LIMIT", 0, 0) == [len(left)]
        (replica,) = (other for other in group if other is not node)
        soon(lambda: replica.call("DBSIZE") == len(left))
        assert "READONLY" in replica.error("SFLUSH", 0, 16383)
        for each in group:
            assert each.stop() == 0
        for each in group:
            each.start()
        cluster.wait_ok()
        soon(lambda: all(each.client().pipeline([("DBSIZE",)]) == [len(left)] for each in group))


def test_a_node_flushes_only_its_own_slots():
    with start_cluster(primaries=2) as cluster:
        first, second = cluster.primaries
        first.call("SET", "{b}", 1)
        second.call("SET", "{a}", 1)
        assert first.call("SFLUSH", 10, 16383) == [[10, 8191]] and first.call("SFLUSH", 9000, 9000) == []
        assert (first.call("DBSIZE"), second.call("DBSIZE")) == (0, 1)


def test_a_slot_that_moves_key_by_key_is_not_flushed():
    with start_cluster(primaries=2) as cluster:
        source, target = cluster.primaries
        source.call("SET", "{b}", 1)
        slot = source.call("CLUSTER", "KEYSLOT", "{b}")
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
        assert "being migrated" in source.error("SFLUSH", 0, 16383) and "being migrated" in target.error("CLUSTER", "FLUSHSLOT", slot)
        assert source.call("SFLUSH", 0, 9) == [[0, 9]] and source.call("DBSIZE") == 1


def test_a_flush_does_not_load_offloaded_values_as_history():
    with start_cluster(primaries=1, args=["--disk-offload", "yes", "--maxmemory", "100mb"]) as cluster:
        node = cluster.primaries[0]
        node.call("TEMPORAL.RETAIN", "h", 600000)
        assert "as history" in node.error("SFLUSH", 0, 16383) and "as history" in node.error("CLUSTER", "FLUSHSLOT", 1)

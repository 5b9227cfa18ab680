"""A plain client goes on through any node while slots move."""
from moonlib.cluster import soon, start_cluster
from moonlib.resp import encode

SLOT = 3300  # of {b}
COUNT = ["FT.SEARCH", "ix", "*", "LIMIT", 0, 0]


def test_redirects_stay_hidden():
    with start_cluster(primaries=3, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        source, target, front = cluster.nodes
        front.call("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC")
        front.connection.pipeline([("HSET", f"{{b}}{i}", "n", 0) for i in range(300)])
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
        migrate = ["MIGRATE", "127.0.0.1", target.port, "", 0, 60000, "KEYS"]
        source.call(*migrate, "{b}0")
        for i, node in enumerate(cluster.nodes):
            for key in ("{b}0", "{b}1"):
                add = ("HINCRBY", key, "n", 1)
                replies = node.connection.pipeline([add, ("WATCH", key), ("MULTI",), add, ("EXEC",)])
                assert replies[0] == 2 * i + 1 and replies[-1] == [2 * i + 2]
            assert node.call(*COUNT) == [node.call("DBSIZE")] == [300]
        source.call(*migrate, *(f"{{b}}{i}" for i in range(1, 300)))
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.id)
        cluster.settle()

        writers = [node.client(timeout=60) for node in cluster.nodes]
        counts = [0, 0, 0]

        def has_moved_back():
            for i, writer in enumerate(writers):
                writer.send(encode(["HINCRBY", f"{{b}}{10 + i}", "n", 1]) * 100)
            assert front.call(*COUNT) == [front.call("DBSIZE")] == [300]
            for i, writer in enumerate(writers):
                assert [writer.read_raw() for _ in range(100)] == [b":%d\r\n" % (counts[i] + n + 1) for n in range(100)]
                counts[i] += 100
            return target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0

        target.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", source.id)
        soon(has_moved_back)

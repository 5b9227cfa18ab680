"""A replica that catches up needs about as much memory as its primary had, although it applies each flow on its own."""
import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.together import let_pass, until

LIMIT = 160 << 20


@pytest.mark.parametrize("delete", ["DEL", pytest.param("UNLINK", marks=pytest.mark.full)])
def test_keys_that_followed_each_other_are_not_applied_together(delete):
    with start_cluster(1, 2, shards=4, appendonly="yes", prefix=in_container(LIMIT), args=["--maxmemory", "128mb"]) as cluster:
        c = cluster.nodes[0].client(timeout=60)
        replica = next(node for node in cluster.nodes[1:] if node is not cluster.leader())
        assert c.pipeline([("SET", "last", 0), ("WAIT", 2, 30_000)]) == [b"OK", 2]
        for tags in "abcd", "":  # The second start replays the replica's own WAL.
            replica.kill()
            for tag in tags:
                keys = [f"{{{tag}}}{i}" for i in range(1400)]
                assert set(c.pipeline([("SETBIT", key, 400_000 - bit, 1) for bit in range(8) for key in keys])) == {0}
                assert c.call(delete, *keys) == len(keys)
                let_pass(0.3, "the values are freed in the background")
            replica.start()
            c.call("INCR", "last")
            until(lambda: c.call("WAIT", 2, 1000) == 2)
            assert replica.call("KEYS", "*") == [b"last"]
            assert peak_bytes(replica.server) < LIMIT

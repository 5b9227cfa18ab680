"""A replica that catches up needs about as much memory as its primary had, although it applies each flow on its own."""
import contextlib
import os
import signal

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.psync import follow, info
from moonlib.server import start_process
from moonlib.together import let_pass, until

LIMIT = 160 << 20


@contextlib.contextmanager
def group(shards, *args):
    """Yields a client of the primary, and a replica that the cluster can do without."""
    with start_cluster(1, 2, shards=shards, appendonly="yes", prefix=in_container(LIMIT), args=["--maxmemory", "128mb", *args]) as cluster:
        c = cluster.nodes[0].client(timeout=60)
        replica = next(node for node in cluster.nodes[1:] if node is not cluster.leader())
        await_replicas(c)
        yield c, replica


@contextlib.contextmanager
def pair(*args):
    """Like group(), for a replica by REPLICAOF."""
    with start_process(shards=2) as primary, start_process(shards=2, prefix=in_container(LIMIT), args=["--maxmemory", "128mb", *args]) as replica:
        follow(replica.client(), primary.port)
        yield primary.client(timeout=60), replica


def await_replicas(c, count=2):
    c.call("INCR", "last")
    until(lambda: c.call("WAIT", count, 1000) == count)


@pytest.mark.parametrize(("flows", "delete"), [(4, "DEL"), pytest.param(4, "UNLINK", marks=pytest.mark.full), pytest.param(1, "DEL", marks=pytest.mark.full)])
def test_keys_that_followed_each_other_are_not_applied_together(flows, delete):
    with group(flows) as (c, replica):
        if flows != 4:
            replica.stop()
            replica.start(shards=4)
            await_replicas(c)
        for tags in "abcd", "":  # The second start replays the replica's own WAL.
            replica.kill()
            for tag in tags:
                keys = [f"{{{tag}}}{i}" for i in range(1400)]
                assert set(c.pipeline([("SETBIT", key, 400_000 - bit, 1) for bit in range(8) for key in keys])) == {0}
                assert c.call(delete, *keys) == len(keys)
                let_pass(0.3, "the values are freed in the background")
            replica.start(shards=4)
            await_replicas(c)
            assert replica.call("KEYS", "*") == [b"last"]
            assert peak_bytes(replica.server) < LIMIT


@pytest.mark.full
def test_nor_does_a_start_replay_together_what_was_applied_in_one_moment():
    with group(4) as (c, replica):
        for keys in "abcdabcd", "":
            replica.kill()
            for key in keys:
                c.call("SETRANGE", key, 56 << 20, "x")
                c.call("UNLINK", key)
                let_pass(0.3, "the value is freed in the background")
            replica.start()
            await_replicas(c)
            assert peak_bytes(replica.server) < LIMIT


@pytest.mark.full
def test_large_records_are_not_received_together():
    with group(5) as (c, replica):
        old = [f"{{old}}{i}" for i in range(3700)]
        c.pipeline([("SETBIT", key, 256_000, 1) for key in old])
        await_replicas(c)
        replica.kill()
        assert set(c.pipeline([("SETBIT", key, bit, 1) for bit in range(20) for key in old])) == {0}
        c.call("DEL", *old)
        let_pass(0.3, "the values are freed in the background")
        for key in "abcdk":
            until(lambda key=key: c.call_raw("SET", key, bytes(10_000_000)) == b"+OK\r\n")
        replica.start()
        await_replicas(c)
        assert replica.call("DBSIZE") == 6
        assert peak_bytes(replica.server) < LIMIT


@pytest.mark.parametrize("together", [1, pytest.param(30, marks=pytest.mark.full)])
def test_offloaded_values_are_not_all_read_ahead(together):
    """A transaction needs more values at once than the replica reads ahead."""
    with group(2, "--disk-offload", "yes") as (c, replica):
        for bit in 4_000_000, 0:
            for first in range(0, 600, together):
                writes = [("SETBIT", f"{{{first}}}{i}", bit, 1) for i in range(together)]
                assert c.pipeline([("MULTI",), *writes, ("EXEC",)])[-1] == [0] * together
            if bit > 0:
                await_replicas(c)
                replica.signal(signal.SIGSTOP)
        replica.signal(signal.SIGCONT)
        await_replicas(c)
        assert replica.client().pipeline([("READONLY",), ("BITCOUNT", "{570}0")]) == [b"OK", 2]
        assert peak_bytes(replica.server) < LIMIT


@pytest.mark.full
def test_nor_on_a_shard_whose_changes_come_later():
    with pair("--disk-offload", "yes") as (c, replica):
        for bit in 16_000_000, 0:
            replica.signal(signal.SIGSTOP)
            assert set(c.pipeline([("SETBIT", f"{{{tag}}}{i}", bit, 1) for tag in "ab" for i in range(250)])) == {0}
            replica.signal(signal.SIGCONT)
            await_replicas(c, 1)
        assert peak_bytes(replica) < LIMIT


OLD = {  # What takes about 80 MB, and the command after which it is freed in the background.
    "a set": (lambda: [("SADD", "old", *[f"{first}.{i:046}" for i in range(5000)]) for first in range(200)], ("UNLINK", "old")),
    "history": (lambda: [("TEMPORAL.RETAIN", "k", 10 ** 9), *[("SET", f"k{i % 500}", "v" * 200) for i in range(300_000)]], ("TEMPORAL.RETAIN", "k", 0)),
    "postings": (lambda: [*[("FT.CREATE", i, "SCHEMA", "t", "TEXT") for i in range(8)],
                          *[("HSET", f"{{a}}{i}", "t", os.urandom(600).hex(" ", 3)) for i in range(350)]], ("DEL", *[f"{{a}}{i}" for i in range(350)])),
}


@pytest.mark.full
@pytest.mark.parametrize("old", OLD)
@pytest.mark.parametrize("in_group", [True, False])
def test_what_is_deleted_is_freed_before_the_next_values_come(in_group, old):
    writes, deletion = OLD[old]
    with group(2) if in_group else pair() as (c, replica):
        assert not [reply for reply in c.pipeline_raw(writes()) if reply.startswith(b"-")]
        await_replicas(c, 1 + in_group)
        replica.signal(signal.SIGSTOP)
        c.call(*deletion)
        until(lambda: sum(int(info(c, "memory")[f"resident_{kind}"]) for kind in ("data", "indexes", "history", "fragmentation")) < 30 << 20)
        assert set(c.pipeline([("SETBIT", f"{{b}}{i}", 8_000_000, 1) for i in range(90)])) == {0}
        replica.signal(signal.SIGCONT)
        assert c.call("WAIT", 1 + in_group, 10_000) == 1 + in_group
        assert peak_bytes(replica.server if in_group else replica) < LIMIT

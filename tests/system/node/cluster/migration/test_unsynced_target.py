"""A migration waits for the target's disk, also if the target never syncs its WAL by itself."""
from concurrent.futures import ThreadPoolExecutor
from threading import Event

from moonlib.cluster import start_cluster
from moonlib.together import until


def keep_writing(node, done):
    with node.client() as c:
        while not done.is_set():
            c.pipeline([("INCR", "foo")] * 100)


def state_of(node):
    fields = node.call("CLUSTER", "GETSLOTMIGRATIONS")[0]
    return dict(zip(fields[::2], fields[1::2], strict=True))[b"state"]


def test_slots_move_to_a_target_that_takes_writes_under_appendfsync_no():
    with start_cluster(2, args=["--appendonly", "yes", "--appendfsync", "no"]) as cluster, ThreadPoolExecutor() as pool:
        (source, target), done = cluster.primaries, Event()
        source.call("SET", "{06S}", 1)  # This key is in slot 0.
        writers = [pool.submit(keep_writing, target, done) for _ in range(2)]
        try:
            until(lambda: target.call("GET", "foo"))
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
            until(lambda: state_of(source) in (b"success", b"failed"), pause=0.05)
        finally:
            done.set()
        assert not [writer.exception() for writer in writers if writer.exception()]
        assert state_of(source) == b"success" and target.call("GET", "{06S}") == b"1"

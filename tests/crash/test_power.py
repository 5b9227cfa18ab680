"""Cuts the power of a real file system under each backend. All that a node has called durable must be there afterwards."""
import pytest

from moonlib.cluster import Node, soon
from moonlib.power import fixture_disk, fixture_may_mount  # noqa: F401 (fixtures)
from moonlib.server import start_process
from moonlib.setups import FULL, IOS, usually
from moonlib.together import until, until_at_rest

on_backends = pytest.mark.parametrize("io", usually("uring", of=IOS))
SHARDS = 2
KEYS = [f"key{i}" for i in range(200)]


def start(disk, io, fsync, appendonly="yes"):
    return start_process(shards=SHARDS, io=io, appendonly=appendonly, folder=disk.folder, prefix=disk.prefix, args=["--appendfsync", fsync])


def write(client, value):
    assert client.pipeline([("SET", key, value) for key in KEYS]) == [b"OK"] * len(KEYS)


def persistence(client):
    return dict(line.split(":", 1) for line in client.call("INFO", "persistence").decode().splitlines() if ":" in line)


def checkpoint(client):
    client.call("BGREWRITEAOF")
    until(lambda: persistence(client)["aof_rewrites"] == "1" and persistence(client)["aof_rewrite_in_progress"] == "0")


def until_prepared(node, client):
    """A node syncs the next segments of its WAL when it has prepared them. That flushes the disk's cache, and would hide a missing sync."""
    until(lambda: persistence(client)["aof_enabled"] == "0" or int(persistence(client)["journal_segments"]) >= 3 * SHARDS)
    until_at_rest(node.pid)


def wait_for_disk(client):
    assert client.call("WAITAOF", 1, 0, 0) == [1, 0]


def survivors(disk, io, fsync, steps, appendonly="yes"):
    """Runs the steps, cuts the power, and returns the values that the keys have after a restart. A step is a value for all keys, or a
    function of a client."""
    with start(disk, io, fsync, appendonly) as node, node.client() as client:
        for step in steps:
            until_prepared(node, client)
            step(client) if callable(step) else write(client, step)
        disk.fail_power(node)
    with start(disk, io, fsync, appendonly) as node, node.client() as client:
        return set(client.call("MGET", *KEYS))


@on_backends
def test_what_was_never_synced_is_lost(disk, io):
    """Otherwise the other tests would prove nothing."""
    assert b"new" not in survivors(disk, io, "no", [b"new"])


LONG = b"x" * 100_000  # These values fill several segments of the WAL.
BEFORE = {"at once": [], "in a later segment": [LONG], "after a checkpoint": [b"old", checkpoint]}


@pytest.mark.parametrize("io, when", [(io, when) for io in IOS for when in BEFORE if FULL or io == "uring" or when == "at once"])
@pytest.mark.parametrize("fsync", ["always", "everysec"])
def test_an_acknowledged_write_survives(disk, io, fsync, when):
    assert survivors(disk, io, fsync, [*BEFORE[when], b"new", *([] if fsync == "always" else [wait_for_disk])]) == {b"new"}


@on_backends
def test_a_checkpoint_holds_what_the_deleted_wal_held(disk, io):
    assert survivors(disk, io, "no", [b"old", checkpoint]) == {b"old"}


@on_backends
def test_a_saved_dump_survives(disk, io):
    assert survivors(disk, io, "no", [b"old", lambda client: client.call("SAVE")], appendonly="no") == {b"old"}


@on_backends
def test_a_member_keeps_its_identity_its_slots_its_users_and_its_keys(disk, io):
    node = Node(disk.folder, io=io, prefix=disk.prefix, appendonly="yes", args=["--appendfsync", "always"]).start()
    try:
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        soon(lambda: node.error("SET", "key", "new") == "")
        node.call("ACL", "SETUSER", "ann", "on", ">secret")
        before = node.id
        disk.fail_power(node.server)
        node.start()
        soon(lambda: node.error("GET", "key") == "")
        assert (node.id, node.call("GET", "key")) == (before, b"new") and b"ann" in node.call("ACL", "USERS")
    finally:
        node.kill()

"""A stream that is written whole, by any command and in any setting, is the same on replicas, after a restart and in a CDC copy."""
from contextlib import ExitStack

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents, stream
from moonlib.psync import assert_equal, assert_same, follow, syncs
from moonlib.resp import ReplyError
from moonlib.server import start_moon, start_oracle
from moonlib.slots import key_on
from moonlib.workspaces import refusal

ENTRIES = [f"XADD @ {i}-1 f {i} g v{i}" for i in range(1, 251)]
READ = [*ENTRIES, "XGROUP CREATE @ g 0", "XGROUP CREATE @ h 0", "XGROUP CREATECONSUMER @ g idle",
        "XREADGROUP GROUP g ann COUNT 100 STREAMS @ >", "XREADGROUP GROUP g bob COUNT 100 STREAMS @ >",
        "XREADGROUP GROUP h ann COUNT 5 STREAMS @ >", "XCLAIM @ g bob 0 3-1 RETRYCOUNT 7"]
SHAPES = {
    "never used": ["XGROUP CREATE @ g 0 MKSTREAM", "XGROUP DESTROY @ g"],
    "emptied": ["XADD @ 5-5 f v", "XDEL @ 5-5"],
    "only a group": ["XGROUP CREATE @ g 7-7 MKSTREAM"],
    "entries": ENTRIES,
    "pending": READ,
    "pending and deleted": [*READ, "XTRIM @ MAXLEN 180", "XDEL @ 90-1 150-1 250-1"],
    "all deleted": [*READ, "XTRIM @ MAXLEN 0"],
}
# Redis 7.0 has none of these commands.
NEWER_SHAPES = {
    "released": [*READ, "XDEL @ 2-1 4-1", "XNACK @ g FAIL IDS 3 1-1 2-1 5-1"],
    "passed over": [*READ, "XDEL @ 1-1", "XREADGROUP GROUP g eve COUNT 2 CLAIM 0 STREAMS @ >"],
}
FAR = key_on(1, 2)
NEAR = key_on(0, 2)


def run(client, commands):
    assert not [reply for reply in client.pipeline(commands) if isinstance(reply, ReplyError)]


def build(client, key, shape):
    run(client, [[key if word == "@" else word for word in line.split()] for line in shape])


def write_in_all_ways(client, shapes):
    """Writes each stream shape in every way, and returns the number of streams that result."""
    for number, shape in enumerate(shapes.values()):
        for way, (begin, end) in enumerate([("PING", "PING"), ("MULTI", "EXEC"), ("TXN BEGIN", "TXN COMMIT")]):
            def name(tag, word, suffix=f"{number}.{way}"):
                return f"{{{tag if isinstance(tag, str) else tag.decode()}}}{word}{suffix}"
            source = name(NEAR, "source")
            build(client, source, shape)
            run(client, [begin.split(), ("COPY", source, name(NEAR, "copy")), ("COPY", source, name(FAR, "copy")),
                         ("RESTORE", name(FAR, "restored"), 0, client.call("DUMP", source)),
                         ("RENAME", source, name(NEAR, "renamed")), ("RENAME", name(NEAR, "copy"), name(FAR, "renamed")), end.split()])
        run(client, [("COPY", name(FAR, "copy"), name(NEAR, "other"), "DB", 2), ("MOVE", name(FAR, "copy"), 3)])
    return 13 * len(shapes)


def streams_in(found):
    return sum(isinstance(entry, dict) and entry["type"] == "stream" for entry in found.values())


@pytest.mark.parametrize("start_replica, shapes", [(start_oracle, SHAPES), (start_moon, SHAPES | NEWER_SHAPES)], ids=["redis", "moon"])
def test_a_replica_gets_all_of_a_stream(start_replica, shapes):
    with start_moon(shards=2) as node, start_replica() as other, node.client() as primary, other.client() as replica:
        follow(replica, node.port)
        count = write_in_all_ways(primary, shapes)
        assert streams_in(assert_equal(primary, replica)) == count
        assert syncs(primary) == (1, 0)


def test_redis_gets_released_entries():
    with start_moon() as node, start_oracle() as other, node.client() as primary, other.client() as replica:
        follow(replica, node.port)
        build(primary, "s", [*READ, "XNACK @ g FAIL IDS 2 1-1 2-1", "XDEL @ 2-1"])
        run(primary, [("TXN", "BEGIN"), ("COPY", "s", "t"), ("TXN", "COMMIT")])
        assert_equal(primary, replica, read=lambda c: [stream(c, key)["groups"]["g"]["pending"] for key in "st"])


def test_a_moon_replica_knows_the_producers_of_a_copy():
    with start_moon() as node, start_moon() as other, node.client() as primary, other.client() as replica:
        follow(replica, node.port)
        first = primary.call("XADD", "s", "IDMP", "producer", "message", "*", "f", "v")
        primary.call("COPY", "s", "t")
        assert_equal(primary, replica)
        replica.call("REPLICAOF", "NO", "ONE")
        assert replica.call("XADD", "t", "IDMP", "producer", "message", "*", "f", "v") == first


def without_delivery_times(client):
    """Returns the data without delivery times, because CDC does not report when XREADGROUP ran."""
    found = contents(client)
    for entry in found.values():
        for group in entry["value"]["groups"].values() if isinstance(entry, dict) else ():
            group["pending"] = [[entry_id, consumer, count] for entry_id, consumer, _, count in group["pending"]]
    return found


def assert_captured(source):
    with start_moon() as node, node.client() as copy:
        cursor = 0
        while len(reply := source.call("CDC.READ", "*", cursor, "FORMAT", "RESP", "LIMIT", 10000)) > 1:
            cursor = reply[0]
            run(copy, [words for event in reply[1:] for words in (("SELECT", event[4][4]), event[3])])
        assert_same(without_delivery_times(source), without_delivery_times(copy), "the copy")


def test_change_capture_and_a_restart_rebuild_all_of_a_stream(tmp_path):
    options = {"folder": str(tmp_path), "appendonly": "yes", "args": ["--appendfsync", "always"]}
    with start_moon(shards=2, **options) as node, node.client() as source:
        count = write_in_all_ways(source, SHAPES | NEWER_SHAPES)
        assert_captured(source)
        before = contents(source)
    with start_moon(shards=3, **options) as node, node.client() as source:
        assert streams_in(before) == count
        assert_same(before, contents(source), "after the restart")


def test_change_capture_claims_the_entries_that_the_source_claimed():
    """On the copy, XREADGROUP runs later than the time that the XCLAIM after it gives."""
    with start_moon(appendonly="yes", args=["--appendfsync", "always"]) as node, node.client() as source:
        build(source, "s", [*ENTRIES[:3], "XGROUP CREATE @ g 0", "XREADGROUP GROUP g ann STREAMS @ >", "XCLAIM @ g bob 0 2-1",
                            "XREADGROUP GROUP g eve COUNT 1 CLAIM 0 STREAMS @ >"])
        assert_captured(source)


def test_a_pending_entry_is_applied_only_to_its_consumer():
    with start_moon() as node, node.client() as c:
        build(c, "s", SHAPES["only a group"])
        assert "lacks that group or consumer" in refusal(c, "CDC.APPLY", "s", "XPENDING", "g", "ann", "1-1", 5, 1)
        assert "wrong number" in refusal(c, "CDC.APPLY", "s", "XPENDING", "g", "ann")


def test_streams_of_a_slot_that_arrives_reach_redis():
    with ExitStack() as stack:
        source, target = stack.enter_context(start_cluster(2)).nodes
        primary, replica = stack.enter_context(target.server.client()), stack.enter_context(start_oracle()).client()
        follow(replica, target.port)
        keys = [f"{{b}}{name}" for name in SHAPES]  # These keys are in slot 3300.
        with source.server.client() as client:
            for key, shape in zip(keys, SHAPES.values()):
                build(client, key, shape)
            wanted = [stream(client, key) for key in keys]
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", target.id)
        soon(lambda: primary.pipeline([("SET", "{b}end", 1)]) == [b"OK"] and replica.call("GET", "{b}end") == b"1")
        assert [stream(replica, key) for key in keys] == wanted

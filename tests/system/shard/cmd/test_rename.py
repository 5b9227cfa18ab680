"""Within a shard, RENAME of a large value logs only the two key names. Every reader of the WAL must still end up with the value."""
import json
import shutil
from pathlib import Path

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.groups import groups_of, in_sync
from moonlib.psync import assert_equal, catch_up, follow, info
from moonlib.resp import ReplyError
from moonlib.server import ROOT, start_moon, start_oracle
from moonlib.together import until

COUNT = 600
NAMES_BYTES = 400  # This bounds the WAL bytes of one RENAME, including its frame.
DEBUG = ["--enable-debug-command", "yes"]
PLAIN = {
    "string": lambda k: [["SET", k, "x" * 300_000, "PXAT", 4102444800000]],
    "list": lambda k: [["RPUSH", k, *(f"element {i}" for i in range(COUNT))]],
    "set": lambda k: [["SADD", k, *(f"member {i}" for i in range(COUNT))]],
    "zset": lambda k: [["ZADD", k, i / 7, f"member {i}"] for i in range(COUNT)],
    "hash": lambda k: [["HSET", k, f"field {i}", i] for i in range(COUNT)],
    "stream": lambda k: [*(["XADD", k, i + 1, "f", f"value {i}"] for i in range(COUNT)), ["XGROUP", "CREATE", k, "g", 0],
                         ["XREADGROUP", "GROUP", "g", "c", "COUNT", 9, "STREAMS", k, ">"]],
}
ALL = {
    **PLAIN,
    "times": lambda k: [*PLAIN["hash"](k), ["HPEXPIREAT", k, 4102444800000, "FIELDS", 1, "field 1"]],
    "vectors": lambda k: [["VADD", k, "VALUES", 2, i, 1, f"element {i}"] for i in range(200)],
    "queue": lambda k: [["MQ", "CREATE", k], *(["MQ", "PUSH", k, "f", i] for i in range(200))],
    "graph": lambda k: [["GRAPH.QUERY", k, "UNWIND range(1, 300) AS i CREATE (:A {i: i})-[:R]->(:B)"]],
}


def run(c, commands):
    for reply in c.pipeline(commands):
        assert not isinstance(reply, ReplyError), reply


def fill(c, kinds):
    run(c, [command for name, make in kinds.items() for command in make(name)])


def start(folder, shards, *args):
    return start_moon(shards=shards, folder=str(folder), appendonly="yes", args=[*DEBUG, *args])


def logged(c):
    return int(info(c, "persistence")["aof_current_size"])


def rename_around(c, kinds):
    """Renames keys through many slots, over an existing key, and back to earlier names. Returns the number of renames."""
    for name in kinds:
        path = [name, *(f"{name}:{i}" for i in range(5)), f"{{{name}:4}}", f"{name}:1", f"{name}:last"]
        run(c, [["SET", path[3], "replaced"], *(["RENAMENX" if i == 0 else "RENAME", *path[i:i + 2]] for i in range(len(path) - 1)), ["SET", name, "new"]])
    return 8 * len(kinds)


def test_a_restart_with_any_number_of_shards_has_the_values(tmp_path):
    with start(tmp_path, 1, "--appendfsync", "always") as node, node.client() as c:
        fill(c, ALL)
        before = logged(c)
        assert rename_around(c, ALL) * NAMES_BYTES > logged(c) - before
        run(c, [["MULTI"], ["RENAME", "list:last", "a"], ["RPUSH", "a", "more"], ["EVAL", "redis.call('rename', 'a', 'b')", 0], ["EXEC"],
                ["SELECT", 3], *PLAIN["set"]("s"), ["RENAME", "s", "other"], ["SADD", "other", "more"]])
        digest = c.call("DEBUG", "DIGEST")
        node.kill()
    for shards in (1, 4, 3):
        with start(tmp_path, shards) as node, node.client() as c:
            assert c.call("DEBUG", "DIGEST") == digest
            if shards == 4:  # Some of these renames stay within a shard of four, but cross shards when there are three.
                run(c, [["RENAME", "zset:last", "z0"], *(["RENAME", f"z{i}", f"z{i + 1}"] for i in range(40))])
                digest = c.call("DEBUG", "DIGEST")
            if shards == 3:
                assert "BGREWRITEAOF" in str(c.pipeline([["DEBUG", "LOADAOF"]])[0])
                c.call("BGREWRITEAOF")
                until(lambda: c.pipeline([["DEBUG", "LOADAOF"]]) == [b"OK"])
                assert c.call("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("shards", (1, 5))
def test_the_fixture_is_read(tmp_path, shards):
    shutil.copytree(Path(ROOT, "tests/fixtures/rename-v1/log"), tmp_path / "log")
    with start(tmp_path, shards) as node, node.client() as c:
        assert c.call("KEYS", "*") == [b"{b}c"] and c.call("GET", "{b}c") == bytes(5000) + b"end"


def test_replicas_get_the_names():
    with start_moon(args=DEBUG) as primary, start_moon(shards=3, args=DEBUG) as moon, start_oracle() as redis:
        c, to_moon, to_redis = primary.client(), moon.client(), redis.client()
        follow(to_moon, primary.port)
        follow(to_redis, primary.port)
        fill(c, PLAIN)
        catch_up(c, to_moon)
        before = int(info(c)["master_repl_offset"])
        renames = rename_around(c, PLAIN)
        assert_equal(c, to_moon, to_redis)
        assert int(info(c)["master_repl_offset"]) - before < renames * NAMES_BYTES
        run(c, [*ALL["queue"]("q"), ["RENAME", "q", "list:last"]])  # Redis has no queues.
        catch_up(c, to_moon, to_redis)
        assert to_moon.call("MQ", "LEN", "list:last") == 200 and to_redis.call("EXISTS", "list:last") == 0
        assert info(to_redis, "stats")["unexpected_error_replies"] == "0"


def test_a_replica_in_a_cluster_gets_the_names():
    with start_cluster(primaries=1, replicas=1, shards=2, appendonly="yes", args=DEBUG) as cluster:
        primary, replica = in_sync(groups_of(cluster)[0])
        run(primary.connection, PLAIN["zset"]("{t}0"))
        soon(lambda: replica.call("DBSIZE") == 1 and replica.call("DEBUG", "DIGEST") == primary.call("DEBUG", "DIGEST"))
        before = [logged(node) for node in (primary, replica)]
        run(primary.connection, [["RENAME", f"{{t}}{i}", f"{{t}}{i + 1}"] for i in range(20)])
        soon(lambda: replica.call("KEYS", "*") == [b"{t}20"])
        assert replica.call("DEBUG", "DIGEST") == primary.call("DEBUG", "DIGEST")
        assert all(logged(node) - was < 40 * NAMES_BYTES for node, was in zip((primary, replica), before))


def captured(c, *options):
    return [(event["after"]["command"], event["after"]["key"]) for event in map(json.loads, c.call("CDC.READ", "*", 0, *options)[1:])]


def test_change_capture_never_lacks_a_value(tmp_path):
    with start(tmp_path, 1) as node, node.client() as c:
        run(c, [["SET", "old", "x" * 5000], ["RENAME", "old", "new"]])
        assert until(lambda: captured(c)[1:]) == [("RENAME", "new"), ("DEL", "old")]
        assert captured(c, "MATCH", "old") == [("SET", "old"), ("DEL", "old")]
        with pytest.raises(ReplyError, match="CURSORTOOOLD .* BGREWRITEAOF"):
            captured(c, "MATCH", "new")
        c.call("RENAME", "new", "seen")  # While change data capture is in use, RENAME logs the whole value.
        assert until(lambda: captured(c, "MATCH", "seen")) == [("SET", "seen")]


def test_history_and_transactions_get_the_value(tmp_path):
    with start(tmp_path, 1) as node, node.client() as c:
        run(c, [["TEMPORAL.RETAIN", "kept", 3_600_000], *PLAIN["list"]("a"), ["RENAME", "a", "kept"]])
        then = c.call("TEMPORAL.SNAPSHOT_AT")
        until(lambda: c.call("TEMPORAL.SNAPSHOT_AT") > then)
        run(c, [["RENAME", "kept", "b"], ["TXN", "BEGIN"], ["RENAME", "b", "c"], ["TXN", "COMMIT"]])
    with start(tmp_path, 2) as node, node.client() as c:
        assert len(c.call("TEMPORAL.GET", "kept", "AS_OF", then)) == COUNT == c.call("LLEN", "c")
        assert c.call("DBSIZE") == 1

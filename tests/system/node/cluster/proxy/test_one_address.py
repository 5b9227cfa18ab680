"""A cluster keeps what a single node offers: any keys of one group can be used together, and there are numbered databases
(docs/operating/proxy.md)."""
import random

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import done, move_slots
from moonlib.group_replication import STEADY, caught_up, reader
from moonlib.groups import hand_over, in_sync
from moonlib.resp import encode
from moonlib.server import start_moon

PROXY = ["--cluster-mode", "proxy"]
# With two primaries, the first has the slots of b, f and c, and the second those of a and d.
B, F, C = 3300, 3168, 7365


def same(client, reference, commands):
    for command, got, wanted in zip(commands, client.pipeline_raw(commands), reference.pipeline_raw(commands), strict=True):
        assert got == wanted, command


def any_commands(rng):
    a, b, c = (f"k{rng.randrange(12)}" for _ in range(3))
    n, db = rng.randrange(100), rng.randrange(3)
    return rng.choice([
        [("SELECT", db)], [("SET", a, n)], [("RPUSH", a, n, 3)], [("MSETNX", a, n, b, n)], [("MSET", a, n, b, 1)], [("MGET", a, b, c)],
        [("RENAME", a, b)], [("COPY", a, b, "DB", db)], [("MOVE", a, db)], [("DEL", a, b)], [("DBSIZE",)], [("SWAPDB", db, 1)],
        [("LMOVE", a, b, "LEFT", "RIGHT")], [("DEL", b), ("RPUSH", b, 1), ("BRPOP", "none", b, 0)], [("SORT", a, "BY", "k*", "GET", "k*", "ALPHA")],
        [("EVAL", "#!lua\nreturn {redis.pcall('INCR', KEYS[1]), redis.pcall('INCR', KEYS[2]), redis.pcall('INCR', ARGV[1])}", 2, a, b, c)],
        [("EVAL", "redis.call('SELECT', ARGV[1]) redis.call('SET', ARGV[2], 1) return #redis.call('KEYS', '*')", 0, db, a)],
        [("MULTI",), ("INCR", a), ("SELECT", db), ("INCR", b), ("DBSIZE",), ("EXEC",)], [("MULTI",), ("FLUSHDB",), ("SET", a, n), ("EXEC",)],
        [("WATCH", a, b), ("SET", c, n), ("MULTI",), ("SET", "other", n), ("EXEC",)]])


@pytest.fixture(scope="module", name="group")
def fixture_group():
    with start_cluster(primaries=1, replicas=1, shards=2, args=[*PROXY, *STEADY]) as cluster:
        cluster.wait_ok()
        yield cluster.nodes


@pytest.fixture(scope="module", name="two")
def fixture_two():
    with start_cluster(primaries=2, shards=2, appendonly="yes", args=PROXY) as cluster:
        cluster.wait_ok()
        yield cluster


def test_every_member_of_one_group_is_one_redis(group):
    rng = random.Random(1)
    primary, replica = in_sync(group)
    with start_moon() as alone:
        for node in (primary, replica):
            same(node.client(), alone.client(), [command for _ in range(400) for command in any_commands(rng)])
        assert replica.connection.pipeline([("SET", "a", 1), ("WAIT", 1, 0), ("DEL", "a")])[1] == 1
        alone.client().call("DEL", "a")
        caught_up(primary, replica)
        assert contents(reader(replica), 3) == contents(primary.client(), 3) == contents(alone.client(), 3)


def test_clients_outlast_a_failover(group):
    primary, replica = in_sync(group)
    waiter, watcher = primary.client(), primary.client()
    waiter.call("SELECT", 5)
    waiter.send(encode(["BLPOP", "a", "b", 0]))
    soon(lambda: "\nblocked_clients:1\r" in primary.text("INFO", "clients"))
    watcher.call("WATCH", "c", "d")
    hand_over(replica)
    in_sync(group)
    replica.client().pipeline([("SET", "d", "changed"), ("SELECT", 5), ("RPUSH", "b", "job")])
    assert waiter.read_raw() == encode(["b", "job"])
    assert watcher.pipeline([("MULTI",), ("SET", "c", 1), ("EXEC",)])[-1] is None


def test_a_setting_brings_back_crossslot(two):
    client = two.nodes[1].client()
    both = [[("MSETNX", "b", 1, "c", 1)], [("MULTI",), ("INCR", "b"), ("INCR", "c"), ("EXEC",)], [("WATCH", "b", "c")]]
    for setting in ("no", "yes"):
        client.call("CONFIG", "SET", "cluster-allow-cross-slot", setting)
        for node in two.nodes:
            for commands in both:
                assert node.client().pipeline_raw(commands)[-1].startswith(b"-CROSSSLOT") == (setting == "no")
            for split in (("MSET", "a", 1, "b", 1), ("MGET", "b", "c"), ("DEL", "a", "b")):
                assert node.client().call_raw(*split).startswith(b"-CROSSSLOT") == (setting == "no")
        with reader(two.nodes[0]) as direct:
            assert direct.call_raw("MGET", "b", "c").startswith(b"-CROSSSLOT") == (setting == "no")
            assert direct.call_raw("MGET", "b", "a").startswith(b"-CROSSSLOT")
            assert b"SORT denied" in direct.call_raw("SORT", "b", "BY", "w*")
    assert b"only in database 0" in client.pipeline_raw([("SELECT", 1), ("FT.CREATE", "ix", "SCHEMA", "n", "TAG")])[1]


def test_databases_move_with_their_slots(two, tmp_path):
    first, second = two.nodes
    client, waiter, watcher = second.client(), first.client(), first.client()
    client.call("FLUSHALL")
    for db in (3, 1, 0):
        client.pipeline([("SELECT", db), ("MSET", *(word for i in range(300) for word in (f"{{{'bfca'[i % 4]}}}{i}", db)))])
    keys, moves = [f"{{{tag}}}{i}" for i, tag in enumerate("bfca")], 0
    waiter.send(encode(["BLPOP", "b", "f", 0]))
    watcher.call("WATCH", "c", "b")
    soon(lambda: "\nblocked_clients:1\r" in first.text("INFO", "clients"))
    first.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", F, B, "NODE", second.id)
    while first.call("CLUSTER", "COUNTKEYSINSLOT", B) > 0:
        moves += 1
        assert client.pipeline([("SET", f"{{b}}m{moves}", 1), ("MOVE", f"{{b}}m{moves}", 2), ("MGET", *keys)]) == [b"OK", 1, [b"0"] * 4]
    client.pipeline([("RPUSH", "f", "job"), ("SET", "b", "changed"), ("DEL", "b")])
    assert waiter.read_raw() == encode(["f", "job"])
    assert watcher.pipeline([("MULTI",), ("SET", "c", 1), ("EXEC",)])[-1] is None
    assert [client.pipeline([("SELECT", db), ("DBSIZE",)])[1] for db in range(4)] == [300, 300, moves, 300]
    with reader(first) as own:
        soon(lambda: own.call("INFO", "keyspace").count(b"keys=75,") == 3)
    held = contents(client, 4)
    done("backup", "create", tmp_path, "-p", first.port)
    client.call("FLUSHALL")
    move_slots(second, first, F, B)
    done("restore", tmp_path, "-p", first.port, "--yes")
    assert contents(client, 4) == held


def test_a_tool_that_knows_one_database_cannot_leave_keys_behind(two):
    source, target = two.nodes
    client = source.client()
    client.pipeline([("FLUSHALL",), ("SET", "c", 0), ("SELECT", 1), ("SET", "c", 1)])
    target.call("CLUSTER", "SETSLOT", C, "IMPORTING", source.id)
    source.call("CLUSTER", "SETSLOT", C, "MIGRATING", target.id)
    with reader(source) as direct:
        for command in [("MOVE", "c", 2), ("MGET", "c", "b")]:
            assert direct.call_raw(*command).startswith(b"-TRYAGAIN")
    source.call("MIGRATE", "127.0.0.1", target.port, "c", 0, 60000)
    assert client.call("MGET", "c", "b") == [b"1", None] and source.call("MGET", "c", "b") == [b"0", None]
    assert "other databases" in source.error("CLUSTER", "GETKEYSINSLOT", C, 10)
    assert client.call("CLUSTER", "GETKEYSINSLOT", C, 10) == [b"c"]
    client.call("MIGRATE", "127.0.0.1", target.port, "c", 1, 60000)
    target.call("CLUSTER", "SETSLOT", C, "NODE", target.id)
    assert client.call("GET", "c") == b"1"
    move_slots(target, source, C, C)

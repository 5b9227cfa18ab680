"""TTLs of set members and the marks of BLESS, in every copy of the data."""
import shutil
from pathlib import Path

import pytest

from moonlib.cdc import commands_since
from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import ctl, everything
from moonlib.jobs import url
from moonlib.psync import assert_equal, catch_up, follow
from moonlib.server import ROOT, start_moon, start_oracle
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace, refusal
from system.cli.copy.test_jobs import declare
from system.node.data.persistence.test_checkpoint import wait_rewritten

DEBUG = ["--enable-debug-command", "yes"]
LATER = 4_000_000_000_000


def write(c, prefix):
    for name, count in (("small", 3), ("large", 3000)):
        c.pipeline([("SADD", prefix + name, *range(count)), ("SADD", prefix + name + " plain", *range(count)), ("SET", prefix + name + " text", "x" * count)])
        c.pipeline([("SPEXPIREAT", prefix + name, LATER + i % 7, "MEMBERS", 1, i) for i in range(0, count, 2)])
        c.pipeline([("SPEXPIRE", prefix + name, 1, "MEMBERS", 1, 1), ("SPERSIST", prefix + name, "MEMBERS", 1, 2)])
        c.pipeline([("BLESS", "SET", prefix + name + end, "NO-EVICT") for end in ("", " plain", " text")])
        c.pipeline([("RENAME", prefix + name, prefix + name + " renamed"), ("SET", prefix + name + " text", 1)])
        until(lambda key=prefix + name + " renamed", count=count: c.call("SCARD", key) == count - 1)
    c.pipeline([("XADD", prefix + "log", "*", "a", 1), ("BLESS", "SET", prefix + "log", "NO-EVICT"), ("RENAME", prefix + "log", prefix + "stream"),
                ("BLESS", "CLEAR", prefix + "small plain", "NO-EVICT")])


@pytest.mark.parametrize("way", ["WAL", "checkpoint", "dump"])
def test_a_restart(tmp_path, way):
    options = {"folder": tmp_path, "appendonly": "no" if way == "dump" else "yes"}
    with start_moon(shards=2, **options) as node:
        c = node.client()
        write(c, "")
        before = contents(c)
        assert sum("blessed" in entry for entry in before.values()) == 6 and len(before["0/large renamed"]["field-expires"]) == 1499
        if way != "WAL":
            c.call("SAVE" if way == "dump" else "BGREWRITEAOF")
            wait_rewritten(c, int(way == "checkpoint"))
    with start_moon(shards=3, **options) as node:
        assert contents(node.client()) == before


def test_the_fixture_is_read(tmp_path):
    for name, appendonly in (("log", "yes"), ("dump.rdb", "no")):
        (tmp_path / appendonly).mkdir()
        (shutil.copytree if name == "log" else shutil.copy)(Path(ROOT, "tests/fixtures/marks-v1", name), tmp_path / appendonly / name)
        with start_moon(folder=tmp_path / appendonly, appendonly=appendonly) as node:
            assert contents(node.client()) == {"0/k": {"type": "string", "expires": -1, "value": "v"},
                                               "0/s": {"type": "set", "expires": -1, "value": ["a", "b"], "blessed": True, "field-expires": {"a": LATER}}}


def test_replicas_of_moon_and_of_an_older_redis():
    with start_moon(shards=2, args=DEBUG) as primary, start_moon(shards=3, args=DEBUG) as moon, start_oracle() as redis:
        c, to_moon, to_redis = primary.client(), moon.client(), redis.client()
        write(c, "copied ")
        follow(to_moon, primary.port)
        follow(to_redis, primary.port)
        write(c, "streamed ")
        assert_equal(c, to_moon)
        catch_up(c, to_redis)
        assert {key: entry["value"] for key, entry in contents(to_redis).items()} == {key: entry["value"] for key, entry in contents(c).items()}


def test_a_large_value_renamed_to_a_blessed_key_is_blessed_in_every_copy(tmp_path):
    """Such a RENAME is logged without its value. Of the targets, some are on another shard after the restart."""
    options, text = {"folder": tmp_path, "appendonly": "yes", "args": DEBUG}, "x" * 20_000
    fills = {"graph": ("GRAPH.QUERY", "from", f"CREATE ({{text: '{text}'}})"), "txn": ("SET", "from", text), "txn and more": ("SET", "from", text),
             **{f"text {i}": ("SET", "from", text) for i in range(4)}}
    with start_moon(shards=1, **options) as primary, start_moon(shards=2, args=DEBUG) as replica:
        c, r = primary.client(), replica.client()
        follow(r, primary.port)
        for key, fill in fills.items():
            c.pipeline([fill, ("SET", key, 1), ("BLESS", "SET", key, "NO-EVICT")])
            rename = [("RENAME", "from", key), *[("APPEND", key, "y"), ("RENAME", key, "on"), ("RENAME", "on", key)] * key.endswith("more")]
            for words in [("TXN", "BEGIN"), *rename, ("TXN", "COMMIT")] if key.startswith("txn") else rename:
                c.call(*words)
        catch_up(c, r)
        wanted = contents(c)
        assert contents(r) == wanted
        assert {key for key, entry in wanted.items() if "blessed" in entry} == {f"0/{key}" for key in fills}
    with start_moon(shards=3, **options) as node:
        assert contents(node.client()) == wanted


@pytest.mark.parametrize("expired", [1, 300, 900])
def test_a_replica_hides_the_members_that_its_primary_has_not_yet_deleted(expired):
    with start_moon(args=DEBUG) as primary, start_moon(shards=2) as replica:
        c, r, live = primary.client(), replica.client(), {b"%d" % i for i in range(expired, 1000)}
        follow(r, primary.port)
        c.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("SADD", "s", *range(1000)), ("SADD", "other", 0, 999),
                    ("SPEXPIRE", "s", 1, "MEMBERS", expired, *range(expired))])
        catch_up(c, r)
        let_pass(0.01, "the members expire")
        assert r.call("SCARD", "s") == len(live) and r.call("SMISMEMBER", "s", 0, 999) == [0, 1] and r.call("STTL", "s", "MEMBERS", 1, 0) == [-2]
        for words in [("SMEMBERS", "s"), ("SUNION", "s"), ("SORT_RO", "s"), ("ZUNION", 1, "s"), ("SRANDMEMBER", "s", 1000)]:
            assert sorted(r.call(*words)) == sorted(live), words
        assert set(r.call("SSCAN", "s", 0, "COUNT", 9999)[1]) == live and r.call("SINTER", "other", "s") == [b"999"]
        assert {*r.call("SRANDMEMBER", "s", -3000), *r.call("SRANDMEMBER", "s", 10), r.call("SRANDMEMBER", "s")} <= live


def test_the_change_stream_rebuilds_them():
    with start_moon(appendonly="yes") as source, start_moon() as target:
        c, to = source.client(), target.client()
        cursor = c.call("CDC.READ", "*", "$")[0]
        write(c, "")
        c.call("SET", "last", 1)
        commands = commands_since(c, cursor, [b"SET", b"last", b"1"])
        assert any(command[0] == b"CDC.APPLY" for command in commands)
        for command in commands:
            to.call(*command)
        assert contents(to) == contents(c)


def test_the_events():
    with start_moon(args=["--notify-keyspace-events", "Kgs"]) as node:
        c, listener = node.client(), node.client()
        listener.call("SUBSCRIBE", "__keyspace@0__:s")
        c.pipeline([("SADD", "s", "a"), ("BLESS", "SET", "s", "NO-EVICT"), ("BLESS", "CLEAR", "s", "NO-EVICT"), ("SEXPIRE", "s", 99, "MEMBERS", 1, "a"),
                    ("SPERSIST", "s", "MEMBERS", 1, "a"), ("SPEXPIRE", "s", 1, "MEMBERS", 1, "a")])
        assert [listener.read_raw().split()[-1].decode() for _ in range(8)] == ["sadd", "bless", "unbless", "sexpire", "spersist", "sexpire", "sexpired", "del"]


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-random", "volatile-ttl", "offloaded"])
def test_blessed_keys_are_never_evicted(policy):
    args = ["--disk-offload", "yes", "--disk-offload-max-size", "16mb", "--maxmemory-policy", "allkeys-lru"] if policy == "offloaded" else ["--maxmemory-policy", policy]
    with start_moon(shards=2, args=["--maxmemory", "16mb", *args]) as node:
        c, value = node.client(), bytes(range(256)) * 40
        c.pipeline([words for i in range(500) for words in (("SET", f"kept {i}", value, "EX", 999), ("BLESS", "SET", f"kept {i}", "NO-EVICT"))])
        for start in range(0, 5000, 50):
            c.pipeline([("SET", i, value, "EX", 9999) for i in range(start, start + 50)])
        assert all(c.call("GET", f"kept {i}") == value and c.call("BLESS", "GET", f"kept {i}") for i in range(500))
        assert policy == "offloaded" or c.call("DBSIZE") < 2000


def test_a_node_full_of_blessed_keys_refuses_writes_until_one_is_cleared():
    with start_moon(args=["--maxmemory-policy", "allkeys-lru"]) as node:
        c = node.client()
        c.pipeline([words for i in range(20) for words in (("SET", i, bytes(1 << 20)), ("BLESS", "SET", i, "NO-EVICT"))])
        c.call("CONFIG", "SET", "maxmemory", "16mb")
        until(lambda: str(c.pipeline([("SET", "k", 1)])[0]).startswith("OOM"))
        assert refusal(c, "BLESS", "SET", 0, "NO-EVICT").startswith("OOM")
        assert c.pipeline([("BLESS", "CLEAR", i, "NO-EVICT") for i in range(10)]) == [1] * 10
        until(lambda: c.pipeline([("SET", "k", 1)]) == [b"OK"])
        assert c.call("EXISTS", *range(10, 20)) == 10


def test_a_workspace_sees_only_its_own_blessed_keys():
    with start_moon() as node:
        one, other = (Workspace(node, kind).client() for kind in ("TAGGED", "SPREAD"))
        for c, key in ((one, "mine"), (other, "theirs"), (node.client(), "plain")):
            c.pipeline([("SET", key, 1), ("BLESS", "SET", key, "NO-EVICT")])
        assert [c.call("BLESS", "SCAN", 0, "NO-EVICT") for c in (one, other)] == [[b"0", [b"mine"]], [b"0", [b"theirs"]]]


def test_a_standby_gets_them_and_the_roles():
    with start_cluster(1, appendonly="yes") as first, start_cluster(2, appendonly="yes") as second:
        c = first.nodes[0].client()
        write(c, "{a}copied ")
        c.pipeline([("ACL", "SETROLE", "reader", "~*", "+get", "+set"), ("ACL", "SETUSER", "ann", "on", ">pw", "role=reader")])
        declare(second.nodes[0], "--follow", url(first.nodes[0]))
        soon(lambda: everything(second.nodes) == everything(first.nodes))
        write(c, "{b}streamed ")
        c.pipeline([("ACL", "SETROLE", "reader", "-set"), ("BLESS", "CLEAR", "{a}copied stream", "NO-EVICT")])
        long = "k" * 50_000  # The stream sends this hash whole, rather than its name for each TTL.
        c.pipeline([("HSETEX", long, "PXAT", LATER, "FIELDS", 1, 0, 0), ("BLESS", "SET", long, "NO-EVICT"),
                    ("HSETEX", long, "KEEPTTL", "FIELDS", 100, *(word for i in range(100) for word in (i, 1)))])
        soon(lambda: everything(second.nodes) == everything(first.nodes))
        soon(lambda: set(c.call("ACL", "LIST")[:2]) <= set(second.nodes[1].call("ACL", "LIST")))


@pytest.mark.parametrize("reader", ["redis", "redis8"])
def test_an_export_for_redis_has_the_members_without_their_ttls(tmp_path, reader):
    with start_moon(shards=2, args=DEBUG) as node:
        c = node.client()
        write(c, "")
        wanted = {key: entry["value"] for key, entry in contents(c).items()}
        c.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), *[("SADDEX", key, "PX", 100, "MEMBERS", 1, "due") for key in ("small renamed", "gone")]])
        let_pass(0.2, "the members expire")
        code, _, said = ctl("export", "rdb", tmp_path / "dump.rdb", "--for", reader, "-p", node.port)
        assert code == 0 and "left out, since Redis has none: the TTLs of the members of 2 keys" in said and "newer" not in said, said
    with start_oracle(folder=str(tmp_path)) as redis:
        assert {key: entry["value"] for key, entry in contents(redis.client()).items()} == wanted

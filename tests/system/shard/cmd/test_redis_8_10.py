"""The core commands of Redis 8.10, as its documentation describes them, and Valkey's rules about databases."""
import random
import re
from pathlib import Path

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.psync import assert_equal, follow
from moonlib.resp import encode
from moonlib.server import ROOT, start_moon, start_process
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal

DEBUG = ["--enable-debug-command", "yes"]


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3, appendonly="yes", args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.call("FLUSHALL")
        yield client


def test_lmovem_equals_a_model_also_on_a_replica(c, node):
    rng, lists = random.Random(1), {key: [b"%s%d" % (key, i) for i in range(300)] for key in (b"a", b"b", b"c")}
    c.pipeline([("RPUSH", key, *elements) for key, elements in lists.items()])
    with start_moon(shards=2, args=DEBUG) as second:
        follow(second.client(), node.port)
        for _ in range(500):
            source, target = rng.choices(list(lists), k=2)
            start, end = rng.choices(("LEFT", "RIGHT"), k=2)
            how, count, order = rng.choice(("COUNT", "EXACTLY")), rng.choice((1, 3, 200, 999)), rng.choice(("OBO", "BULK"))
            got = c.call("LMOVEM", source, target, start, end, how, count, order)
            if len(lists[source]) < (count if how == "EXACTLY" else 1):
                assert got is None
                continue
            popped = [lists[source].pop(0 if start == "LEFT" else -1) for _ in range(min(count, len(lists[source])))]
            moved = popped[::-1] if (end == "LEFT" if order == "OBO" else start == "RIGHT") else popped
            lists[target] = moved + lists[target] if end == "LEFT" else lists[target] + moved
            assert got == moved
        assert {key: c.call("LRANGE", key, 0, -1) for key in lists} == lists
        c.pipeline([("RPUSH", "round", 1, 2), ("EXPIRE", "round", 9999), ("LMOVEM", "round", "round", "LEFT", "LEFT", "COUNT", 2, "OBO")])
        assert_equal(c, second.client())


@pytest.mark.parametrize("target", ["{s}same", "a", "b", "c"])
def test_blmovem_waits_for_enough_and_lets_others_pass(c, node, target):
    def waits(count):
        until(lambda: b"blocked_clients:%d\r" % count in c.call("INFO", "clients"))

    with node.client() as many, node.client() as one:
        many.send(encode(["BLMOVEM", "s", target, "LEFT", "RIGHT", 0, "EXACTLY", 3, "BULK"]))
        waits(1)
        one.send(encode(["BLPOP", "s", 0]))
        waits(2)
        c.call("RPUSH", "s", 1, 2)
        assert one.read_raw() == encode(["s", 1])
        c.call("RPUSH", "s", 3)
        assert c.call("BLMOVEM", "s", target, "LEFT", "RIGHT", 0.01, "EXACTLY", 3, "OBO") is None
        c.call("RPUSH", "s", 4, 5)
        assert many.read_raw() == c.call_raw("LRANGE", target, 0, -1) == encode([2, 3, 4])


def test_counts_of_sets(c):
    c.pipeline([("SADD", "a", 1, 2, "x"), ("SADD", "b", 2, 3)])
    assert c.pipeline([("SUNIONCARD", 3, "a", "b", "none"), ("SUNIONCARD", 2, "a", "b", "APPROX", "LIMIT", 3), ("SDIFFCARD", 2, "a", "b"),
                       ("SDIFFCARD", 1, "a", "LIMIT", 1)]) == [4, 3, 2, 1]
    assert "syntax" in refusal(c, "SDIFFCARD", 1, "a", "APPROX")


@pytest.mark.parametrize("options, wanted", [
    (("COUNT", 3, "MAXCOUNT", 4), [3, 1]), (("MAXCOUNT", 5), [5]), (("MAXSIZE", 1), [1]), (("MAXSIZE", 7500), [5, 3]), (("MAXSIZE", 99999), [5, 5])])
def test_one_budget_for_all_streams(c, options, wanted):
    c.pipeline([("XADD", key, "*", "f", "v" * 1000) for key in "ab" * 5] + [("XGROUP", "CREATE", key, "g", 0) for key in "ab"])
    for command in ("XREAD", *options, "STREAMS", "a", "b", 0, 0), *(("XREADGROUP", "GROUP", "g", "c", *options, "STREAMS", "a", "b", at, at) for at in ">0"):
        assert [len(entries) for _, entries in c.call(*command)] == wanted
    assert "MAXCOUNT" in refusal(c, "XREAD", "COUNT", 2, "MAXCOUNT", 1, "STREAMS", "a", 0)


def test_himport(c, node):
    keys = [f"k{i}" for i in range(20)]
    for client in c, Workspace(node).client():
        client.pipeline([("HSET", "k0", "old", 1), ("EXPIRE", "k0", 999), ("HIMPORT", "PREPARE", "f", "old"), ("HIMPORT", "PREPARE", "f", "a", "b"),
                         *(("HIMPORT", "SET", key, "f", key, 2) for key in keys[1:]), ("MULTI",), ("HIMPORT", "SET", "k0", "f", "k0", 2), ("EXEC",)])
        assert [client.call("HGETALL", key) for key in keys] == [[b"a", key.encode(), b"b", b"2"] for key in keys] and client.call("TTL", "k0") == -1
    assert "count" in refusal(c, "HIMPORT", "SET", "k", "f", 1) and "duplicate" in refusal(c, "HIMPORT", "PREPARE", "g", "a", "b", "a")
    assert c.call("SET", "text", 1) and "WRONGTYPE" in refusal(c, "HIMPORT", "SET", "text", "f", 1, 2)
    assert "no such fieldset" in refusal(node.client(), "HIMPORT", "SET", "k", "f", 1, 2)
    assert c.pipeline([("HIMPORT", "PREPARE", "g", "a"), ("HIMPORT", "DISCARD", "f"), ("HIMPORT", "DISCARD", "f"), ("HIMPORT", "SET", "k", "g", 1),
                       ("RESET",), ("HIMPORT", "DISCARDALL")]) == [b"OK", 1, 0, b"OK", b"RESET", 0]


def test_a_user_stays_in_its_databases(c, node):
    c.call("ACL", "SETUSER", "u", "reset", "on", "nopass", "~*", "+@all", "db=2,1", "(+get ~* db=3)")
    assert any(b"db=1,2 +@all (~* resetchannels db=3 -@all +get)" in line for line in c.call("ACL", "LIST"))
    u = node.client()
    u.pipeline([("AUTH", "u", "x"), ("PING",)])
    for db, commands in (0, ["GET k", "KEYS *", "DBSIZE", "FT._LIST", "FT.SEARCH i *", "EVAL return 0", "SELECT 0", "SELECT 3"]), (1, [
            "MOVE k 0", "COPY k o REPLACE DB 0", "SWAPDB 1 0", "FLUSHALL", "CDC.READ * $", "EVAL redis.call('select',0) 0"]):
        assert db == 0 or u.call("SELECT", db) == b"OK"
        for command in commands:
            assert "No permissions to access database" in refusal(u, *command.split()), command
    assert u.pipeline([("SET", "k", 1), ("MOVE", "k", 2), ("SWAPDB", 1, 2), ("TXN", "BEGIN"), ("INCR", "k"), ("TXN", "COMMIT")])[-2] == 2
    u.pipeline([("MULTI",), ("SELECT", 2), ("SET", "k", 1)])
    c.call("ACL", "SETUSER", "u", "db=1")
    assert b"no permission to access the database" in u.call_raw("EXEC")
    assert c.pipeline([("SELECT", 2), ("DBSIZE",)])[1] == 0
    c.call("ACL", "SETUSER", "u", "alldbs")
    assert u.call("SELECT", 5) == b"OK"


def test_every_command_of_redis_and_valkey_exists_or_the_manual_says_why_not(c):
    ours = {name.decode().upper().replace("|", " ") for name in c.call("COMMAND", "LIST")}
    containers = {name.split()[0] for name in ours if " " in name}
    theirs = {name for path in Path(ROOT, "tests/fixtures/command-names").glob("*.txt") for name in path.read_text().splitlines()}
    # A name of two words may be one command whose first argument chooses what it does, such as FT.CURSOR READ.
    missing = {name for name in theirs - ours if name.split()[0] not in ours - containers}
    page = Path(ROOT, "docs/reference/differences.md").read_text().split("## Commands that Moon lacks")[1].split("\n## ")[0]
    excused = {name for names in re.findall(r"^\| ([A-Z ,]+) \| .{20,} \|$", page, re.M) for name in names.split(", ")}
    assert len(theirs) > 580 and missing == excused


@pytest.mark.parametrize("begin", [("PING",), ("TXN", "BEGIN")])
def test_a_pipeline_of_himport_does_not_keep_a_copy_of_its_fields_for_each(begin):
    with start_process(shards=2, prefix=in_container(160 << 20)) as node, node.client() as c:
        c.call("HIMPORT", "PREPARE", "set", *[f"{i:020000}" for i in range(100)])
        c.call(*begin)
        replies = c.pipeline_raw([("HIMPORT", "SET", "k", "set", 1)] * 200 + [("HIMPORT", "SET", "k", "set", *range(100)), ("HLEN", "k")])
        assert replies == [b"-ERR value count does not match fieldset field count\r\n"] * 200 + [b"+OK\r\n", b":100\r\n"]
        assert peak_bytes(node) < 80 << 20

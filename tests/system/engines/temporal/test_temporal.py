"""Tests the history of keys, AS_OF in searches, and valid time in graphs. tests/compat/test_as_of.py runs random commands of all types."""
import random
import re
import shlex
import shutil
import struct
from functools import partial
from pathlib import Path

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import move_slots
from moonlib.groups import hand_over, in_sync
from moonlib.psync import catch_up, follow, info
from moonlib.resp import Disconnected, ReplyError
from moonlib.server import ROOT, start_moon, start_process
from moonlib.slots import key_on
from moonlib.together import client_of, together, until
from moonlib.workspaces import Workspace

DAY = 86400000
DEBUG = ["--enable-debug-command", "yes", "--graph-timeout-ms", "0"]


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, args=DEBUG) as node:
        node.client().call("FT.CONFIG", "SET", "TIMEOUT", 0)
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(timeout=120) as c:
        yield c
        c.pipeline([("FT.DROPINDEX", name) for name in c.call("FT._LIST")])
        c.pipeline([*[("TEMPORAL.RETAIN", rule[1], 0) for rule in c.call("TEMPORAL.RULES")], ("FLUSHALL",)])
        until(lambda: stat(c, "used_memory") == 0)


def stat(c, name):
    return int(info(c, "modules")[f"temporal_{name}"])


def mark(c):
    return c.call("TEMPORAL.SNAPSHOT_AT")


def get(c, key, ms, *options):
    return c.call("TEMPORAL.GET", key, "AS_OF", ms, *options)


def refusal(c, *command):
    with pytest.raises(ReplyError) as error:
        c.call(*command)
    return str(error.value)


def test_history_lists_changes(c):
    c.call("SET", "k", "before")
    c.call("TEMPORAL.RETAIN", "k", DAY)
    times = [mark(c)]
    for words in [("SET", "k", 1), ("INCR", "k"), ("RENAME", "k", "other"), ("RPUSH", "k", "a"), ("FLUSHDB",)]:
        times.append(c.pipeline([words, ("TEMPORAL.SNAPSHOT_AT",)])[1])
    assert [get(c, "k", ms) for ms in times] == [b"before", b"1", b"2", None, [b"a"], None]
    changes = c.call("TEMPORAL.HISTORY", "k")
    assert [change[1:] for change in changes] == [[b"SET", b"1"], [b"INCRBY", b"1"], [b"DEL"], [b"RPUSH", b"a"], [b"DEL"]]
    assert all(before < change[0] <= after for before, change, after in zip(times, changes, times[1:]))
    assert c.call("TEMPORAL.HISTORY", "k", "from", times[1] + 1, "to", times[3]) == changes[1:3]
    assert c.call("TEMPORAL.HISTORY", "k", "REV", "COUNT", 1) == changes[-1:]
    assert c.call("EVAL", "return redis.call('TEMPORAL.GET', KEYS[1], 'AS_OF', ARGV[1])", 1, "k", times[2]) == b"2"


def test_a_snapshot_separates_the_writes_of_a_pipeline(c):
    c.pipeline([("MULTI",), ("TEMPORAL.RETAIN", "", DAY), ("MSET", "a", 0, "b", 0), ("EXEC",)])
    times = c.pipeline([("INCR", "a"), ("INCR", "b"), ("TEMPORAL.SNAPSHOT_AT",)] * 20)[2::3]
    assert [(int(get(c, "a", ms)), int(get(c, "b", ms))) for ms in times] == [(n, n) for n in range(1, 21)]
    assert len(c.call("TEMPORAL.HISTORY", "a")) == 21  # This includes the change exactly at the horizon.


def test_a_transaction_has_one_time(c, node):
    a, b = key_on(0, 2), key_on(1, 2)
    c.call("TEMPORAL.RETAIN", "", DAY)
    ways = [[("MSET", a, 1, b, 1)], [("MULTI",), ("INCR", a), ("INCR", b), ("EXEC",)],
            [("EVAL", "redis.call('INCR', KEYS[1]) for i = 1, 5000 do end redis.call('INCR', KEYS[2])", 2, a, b)]]
    together(*[client_of(node, lambda own, way=way: own.pipeline(way * 150), timeout=120) for way in ways])
    assert c.call("TEMPORAL.HISTORY", a) == c.call("TEMPORAL.HISTORY", b) != []


def test_keys_and_fields_expire_at_their_time(c):
    c.call("TEMPORAL.RETAIN", "", DAY)
    replies = c.pipeline([("MULTI",), ("SET", "s", "v", "PX", 5), ("HSET", "h", "stays", 1, "goes", 2),
                          ("HPEXPIRE", "h", 5, "FIELDS", 1, "goes"), ("PEXPIRETIME", "s"), ("EXEC",)])
    deadline = replies[-1][-1]
    until(lambda: mark(c) > deadline + 1)
    assert (get(c, "s", deadline - 1), len(get(c, "h", deadline - 1))) == (b"v", 4)
    assert (get(c, "s", deadline + 1), get(c, "h", deadline + 1)) == (None, [b"stays", b"1"])


def test_types_of_engines_are_restored(c):
    c.call("VADD", "v", "VALUES", 2, 1, 0, "first")
    c.call("TEMPORAL.RETAIN", "v", DAY)
    c.call("VADD", "v", "VALUES", 2, 0, 1, "second")
    ms, digest = mark(c), c.call("DEBUG", "DIGEST-VALUE", "v")
    c.call("VREM", "v", "first")
    c.call("RESTORE", "v", 0, get(c, "v", ms, "DUMP"), "REPLACE")
    assert c.call("DEBUG", "DIGEST-VALUE", "v") == digest


@pytest.mark.parametrize("fill, read, changes", [
    ("HSET", "HGETALL k", ["HSET k # # # #", "HDEL k # #", "HINCRBY k # 1", "HINCRBYFLOAT k # 0.5", "HSETNX k # 1", "HSET k # 1 odd"]),
    ("SADD", "SMEMBERS k", ["SADD k # #", "SREM k # #"]),
    ("ZADD", "ZRANGE k 0 -1 WITHSCORES", ["ZADD k GT # # # #", "ZADD k XX CH # #", "ZINCRBY k 0.1 #", "ZREM k # #"]),
    ("RPUSH", "LRANGE k 0 -1", ["LPUSH k # #", "RPUSHX k #", "LPOP k", "RPOP k"])])
def test_small_changes_of_a_large_value_are_small(c, node, fill, read, changes):
    rng, moments, reader = random.Random(3), {}, node.client(resp=3, timeout=120)

    def held(*command):
        lines = reader.call_raw(*command).split()[2::2 if fill != "ZADD" else 1]
        return set(zip(lines[::2], lines[1::2])) if fill == "HSET" else set(lines) if fill == "SADD" else lines

    c.call(fill, "k", *range(4000))
    c.call("TEMPORAL.RETAIN", "k", DAY)
    copiers = {"HSET": "HGETDEL k FIELDS 1 100", "SADD": "SPOP k", "ZADD": "ZPOPMAX k", "RPUSH": "LTRIM k 1 -1"}
    for copies_it in [copiers[fill].split(), ("FLUSHDB",)]:
        before = stat(c, "used_memory")
        for _ in range(2):
            moments[mark(c)] = held(*read.split())
            c.pipeline([[rng.randint(-4, 4) if word == "#" else word for word in rng.choice(changes).split()] for _ in range(15)])
        assert stat(c, "used_memory") - before < 30 * 250
        assert all(held("TEMPORAL.GET", "k", "AS_OF", ms) == value for ms, value in moments.items())
        c.call(*copies_it)


def wholly(c, key):
    if c.call("TYPE", key) != b"stream":
        return c.call("DEBUG", "DIGEST-VALUE", key)
    facts = c.call("XINFO", "STREAM", key, "FULL", "COUNT", 60)
    return c.call_raw("XRANGE", key, "-", "+"), {name: value for name, value in zip(facts[::2], facts[1::2]) if not name.startswith(b"radix")}


LARGE_VALUES = {
    "bloom": (["BF.RESERVE k 0.001 100000"], ["BF.ADD k #", "BF.MADD k # # #", "BF.INSERT k ITEMS #"]),
    "growing bloom": (["BF.RESERVE k 1e-200 1000", "BF.MADD k " + " ".join(f"i{i}" for i in range(990))], ["BF.ADD k #"]),
    "cuckoo": (["CF.RESERVE k 200000"], ["CF.ADD k 1", "CF.ADD k #", "CF.INSERTNX k ITEMS # #", "CF.DEL k #", "CF.DEL k 1"]),
    "count-min": (["CMS.INITBYDIM k 20000 3"], ["CMS.INCRBY k # 2 # 3"]),
    "top-k": (["TOPK.RESERVE k 3 10000 3 0.9"], ["TOPK.ADD k # #", "TOPK.INCRBY k # 5"]),
    "series": (["TS.CREATE k RETENTION 20000 ENCODING UNCOMPRESSED DUPLICATE_POLICY last", "TS.CREATE sums", "TS.CREATERULE k sums AGGREGATION sum 10",
                "TS.MADD " + " ".join(f"k {i} {i}" for i in range(20000))], ["TS.ADD k 2000# #", "TS.INCRBY k # TIMESTAMP 20100", "TS.ADD k 150# 1", "TS.DEL k 199# 1990"]),
    "stream": ([*(f"XADD k {i + 1}-0 field {i:050}" for i in range(4000)), "XGROUP CREATE k g 0", "XREADGROUP GROUP g old COUNT 9 STREAMS k >"],
               ["XADD k * field #", "XADD k MAXLEN 399# * other #", "XTRIM k MINID #", "XTRIM k MAXLEN ~ 389#", "XDEL k 10# 4000", "XACK k g # 1#",
                "XREADGROUP GROUP g c# COUNT 2 STREAMS k >"]),
}


@pytest.mark.parametrize("kind", LARGE_VALUES)
def test_items_samples_and_entries_need_no_copy_of_their_value(c, kind):
    rng, moments, (fill, changes) = random.Random(5), {}, LARGE_VALUES[kind]
    c.pipeline([command.split() for command in fill])
    c.call("TEMPORAL.RETAIN", "k", DAY)
    for turn in range(12):
        moments[mark(c)] = wholly(c, "k")
        commands = [re.sub("#", lambda _: str(rng.randint(1, 9 if kind in ("series", "stream") else 99)), rng.choice(changes)).split() for _ in range(3)]
        c.pipeline([("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")] if turn % 3 == 2 and kind != "stream" else commands)
    assert kind == "growing bloom" or stat(c, "used_memory") < c.call("MEMORY", "USAGE", "k") / 8
    for copies_it in [("PING",), ("EXPIRE", "k", 99999), ("DEL", "k")]:
        c.call(*copies_it)
        for ms, value in moments.items():
            c.call("RESTORE", "past", 0, get(c, "k", ms, "DUMP"), "REPLACE")
            assert wholly(c, "past") == value


EXPIRING = {**{kind: fill for kind, (fill, _) in LARGE_VALUES.items() if kind in ("bloom", "series", "stream")}, "string": ["SETRANGE k 200000 x"],
            "json": ["JSON.SET k $ [" + ",".join(f'"{n:020}"' for n in range(9000)) + "]"], "hash": ["HSET k " + " ".join(map(str, range(9000)))]}


@pytest.mark.parametrize("kind", EXPIRING)
def test_a_change_of_the_expiry_copies_no_value(c, kind):
    c.pipeline([command.split() for command in EXPIRING[kind]])
    c.call("TEMPORAL.RETAIN", "k", DAY)
    value, moments, changes = wholly(c, "k"), [], [("EXPIRE", "k", 99999), ("PEXPIREAT", "k", 1 << 42, "NX"), ("PERSIST", "k"), ("PERSIST", "k")]
    for request in [*([change] for change in changes), [("TXN", "BEGIN"), *changes, changes[1], ("TXN", "COMMIT")]]:
        moments.append(mark(c))
        c.pipeline(request)
    assert stat(c, "used_memory") < 2000
    for last in ("PING",), ("SET", "k", 1, "GET") if kind == "string" else ("EXPIRE", "k", -1):
        c.call(*last)
        for ms in moments:
            c.call("RESTORE", "past", 0, get(c, "k", ms, "DUMP"), "REPLACE")
            assert wholly(c, "past") == value
    assert get(c, "k", mark(c)) == (b"1" if kind == "string" else None)


def test_a_large_value_has_its_past_after_it_has_expired(c):
    c.call("RPUSH", "k", *range(4000))
    c.call("TEMPORAL.RETAIN", "k", DAY)
    before = mark(c)
    c.call("PEXPIRE", "k", 20)
    until(lambda: get(c, "k", mark(c)) is None)
    for _ in range(2):
        assert len(get(c, "k", before)) == 4000
        c.call("RPUSH", "k", "new")


def test_old_history_is_collected_and_refused(c, node):
    with start_moon() as replica:
        r = replica.client(timeout=120)
        follow(r, node.port)
        c.call("TEMPORAL.RETAIN", "", 20)
        old = mark(c)
        c.call("SADD", "small", "a")
        c.pipeline([("SETRANGE", "large", 70000, f"{n:2000}") for n in range(500)])
        catch_up(c, r)
        until(lambda: all(stat(one, "keys") == 1 and stat(one, "entries") < 250 for one in (c, r)))
        c.call("TEMPORAL.RETAIN", "", DAY)
        catch_up(c, r)
        ms, large = mark(c), c.call("GET", "large")
        c.pipeline([("SADD", "small", "b"), ("APPEND", "large", "x")])
        catch_up(c, r)
        for one in (c, r):
            assert (get(one, "small", ms), get(one, "large", ms)) == ([b"a"], large)
            assert "before the horizon" in refusal(one, "TEMPORAL.GET", "small", "AS_OF", old)
        r.pipeline([("REPLICAOF", "NO", "ONE"), ("SREM", "small", "a")])
        assert get(r, "small", mark(r)) == [b"b"]


def test_refusals_say_what_to_do(c, node):
    c.pipeline([("FT.CREATE", "plain", "SCHEMA", "t", "TEXT"), ("GRAPH.ADDNODE", "g", "A", "valid_to", "soon"),
                ("FT.CREATE", "kept", "PREFIX", 1, "d", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")])
    for command, hint in {
        "TEMPORAL.GET k AS_OF 1": "TEMPORAL.RETAIN", "TEMPORAL.GET d AS_OF noon": "milliseconds", "TEMPORAL.GET d AT 1": "AS_OF",
        "TEMPORAL.HISTORY d FROM 1": "horizon", "TEMPORAL.HISTORY d COUNT": "syntax", "TEMPORAL.RETAIN d -1": "0 removes",
        "TEMPORAL.RETAIN d* 1000": "no pattern", "TEMPORAL.RETAIN d 0": "FT.DROPINDEX", "TEMPORAL.SNAPSHOT_AT monday": "Store the time",
        "FT.SEARCH plain * AS_OF 1": "TEMPORAL RETAIN", "FT.SEARCH kept word AS_OF 1": "horizon", "FT.AGGREGATE kept * AS_OF 1": "FT.SEARCH",
        "FT.CREATE x TEMPORAL SCHEMA t TEXT": "RETAIN", "GRAPH.QUERY g 'CREATE ()' VALID_AT 1": "only read",
        "GRAPH.QUERY g 'MATCH (n) RETURN n' VALID_AT 1": "node 0 has a String", "GRAPH.QUERY g 'RETURN 1' AS_OF 1": "TEMPORAL.RETAIN",
        "TEMPORAL.INVALIDATE 7 NODE g": "id()", "TEMPORAL.INVALIDATE 0 ARC g": "NODE or EDGE", "TEMPORAL.INVALIDATE 0 NODE no": "graph not found",
    }.items():
        assert hint in refusal(c, *shlex.split(command)), command
    c.call("ACL", "SETUSER", "narrow", "on", "nopass", "~own*", "+@all")
    with node.client() as narrow:
        narrow.call("AUTH", "narrow", "")
        assert "NOPERM" in refusal(narrow, "TEMPORAL.HISTORY", "d") and "NOPERM" in refusal(narrow, "TEMPORAL.RETAIN", "d", 0)


def test_a_workspace_has_its_own_history(c, node):
    space = Workspace(node, "SPREAD")
    own = space.client()
    c.pipeline([("TEMPORAL.RETAIN", "k", DAY), ("SET", "k", "outside")])
    own.pipeline([("TEMPORAL.RETAIN", "k", DAY), ("FT.CREATE", "ix", "PREFIX", 1, "h", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")])
    ms = own.pipeline([("SET", "k", "inside"), ("HSET", "h", "t", "old"), ("TEMPORAL.SNAPSHOT_AT",), ("FLUSHDB",)])[2]
    assert get(own, "k", ms) == b"inside" and own.call("FT.SEARCH", "ix", "old", "AS_OF", ms) == [1, b"h", [b"t", b"old"]]
    assert [(rule[1], rule[7]) for rule in own.call("TEMPORAL.RULES")] == [(b"k", None), (b"h", b"ix")]
    c.call("WS", "DROP", space.id)
    until(lambda: stat(c, "rules") == stat(c, "keys") == 1)


def test_a_commit_has_one_time_also_in_large_values(c):
    c.call("SADD", "k", *range(1000))
    c.call("TEMPORAL.RETAIN", "k", DAY)
    mark(c)
    c.pipeline([("TXN", "BEGIN"), *[("SREM", "k", n) for n in range(5)], *[("SET", n, n) for n in range(1000)], ("SREM", "k", 5), ("TXN", "COMMIT")])
    (ms,) = {change[0] for change in c.call("TEMPORAL.HISTORY", "k")}
    assert (len(get(c, "k", ms - 1)), len(get(c, "k", ms))) == (1000, 994)


def test_as_of_inside_a_transaction(c):
    c.call("FT.CREATE", "ix", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")
    c.pipeline([("HSET", "h", "t", "old"), ("GRAPH.QUERY", "g", "UNWIND range(1, 200) AS i CREATE ()")])
    ms = mark(c)
    c.pipeline([("TXN", "BEGIN"), ("HSET", "h", "t", "new"), ("GRAPH.ADDNODE", "g", "A")])
    assert c.call("FT.SEARCH", "ix", "*", "AS_OF", ms) == [1, b"h", [b"t", b"old"]]
    assert rows(c, "g", "MATCH (n) RETURN count(n)", "AS_OF", ms) == [[200]]
    c.call("TXN", "COMMIT")
    assert rows(c, "g", "MATCH (n) RETURN count(n)", "AS_OF", mark(c)) == [[201]]


def test_a_search_in_a_multi_does_not_wait_for_the_searches_that_it_holds_up():
    with start_process(shards=2, args=["--busy-reply-threshold", 10_000]) as node:
        tenant = Workspace(node)
        c, moments, done = tenant.client(), [], []
        c.call("FT.CREATE", "ix", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")
        for turn in range(6):
            c.pipeline([("HSET", i, "t", " ".join(f"w{turn}x{i * j}" for j in range(100))) for i in range(100)])
            moments.append(mark(c))

        def search():
            return "FT.SEARCH", "ix", "*", "AS_OF", random.choice(moments), "NOCONTENT"

        def keep_searching():
            with tenant.client() as other:
                while not done:
                    assert other.call(*search())[0] == 100

        def transact():
            try:
                for _ in range(15):
                    _, found = c.pipeline([("MULTI",), ("SET", "k", 1), search(), ("EXEC",)])[-1]
                    assert not isinstance(found, ReplyError) and found[0] == 100
            finally:
                done.append(True)

        together(transact, *[keep_searching] * 5)


def test_a_word_that_no_document_has_any_more_is_highlighted(c):
    c.call("FT.CREATE", "ix", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")
    c.pipeline([("HSET", f"h{i}", "t", "blue grey") for i in range(50)])
    search = ("FT.SEARCH", "ix", "gre*", "HIGHLIGHT", "LIMIT", 0, 50)
    ms = mark(c)
    c.call("FLUSHALL")
    assert c.call(*search, "AS_OF", ms)[2::2] == [[b"t", b"blue <b>grey</b>"]] * 50


def searches(c, *options):
    knn = ("PARAMS", 2, "q", struct.pack("2f", 0.5, 0.5), "RETURN", 2, "n", "d", "DIALECT", 2)
    return [c.call("FT.SEARCH", "docs", *query, "LIMIT", 0, 99, *options) for query in [
        ("red | blue", "WITHSCORES", "SORTBY", "n"), ("gre* @tag:{a} @n:[0.2 0.9]", "SORTBY", "n", "HIGHLIGHT"), ("*", "SORTBY", "id", "NOCONTENT"),
        ("*=>[KNN 5 @v $q AS d]", *knn), ("@tag:{b}=>[KNN 3 @v $q AS d]", *knn)]]


def change_documents(c, rng):
    for _ in range(25):
        key, text = f"d:{rng.randrange(30)}", " ".join(rng.choices(["red", "green", "blue", "grey"], k=rng.randint(1, 4)))
        vector = ("v", struct.pack("2f", rng.random(), rng.random())) if rng.random() < 0.7 else ()
        write = ("HSET", key, "t", text, "tag", rng.choice("ab"), "n", rng.random(), "id", rng.random(), *vector)
        c.pipeline([rng.choice([write] * 5 + [("DEL", key), ("HDEL", key, "t"), ("RENAME", key, f"d:{rng.randrange(30)}")])])


def test_searches_answer_as_they_did(tmp_path):
    rng, moments = random.Random(1), {}

    def check(c):
        c.call("FT.CONFIG", "SET", "TIMEOUT", 0)
        for ms in rng.sample(list(moments), len(moments)):
            assert searches(c, "AS_OF", ms) == moments[ms]

    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes", args=DEBUG) as node:
        c = node.client(timeout=120)
        check(c)
        change_documents(c, rng)
        c.call(*f"FT.CREATE docs PREFIX 1 d: TEMPORAL RETAIN {DAY} SCHEMA t TEXT tag TAG n NUMERIC id TAG "
                "v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2".split())
        until(lambda: c.call("FT.SEARCH", "docs", "*")[0] == c.call("DBSIZE"))
        for n in range(7):
            moments[mark(c)] = searches(c)
            if n == 4:
                check(c)
                c.call("FLUSHALL")
            change_documents(c, rng)
        together(*[client_of(node, check, timeout=120)] * 3)
        first = min(moments)
        assert c.pipeline([("MULTI",), ("FT.SEARCH", "docs", "*", "AS_OF", first), ("EXEC",)])[2][0][0] == moments[first][2][0]
        entries = stat(c, "entries")
        c.call("DEBUG", "LOADAOF")
        until(lambda: stat(c, "entries") <= entries)
        check(c)
        node.kill()
    with start_moon(shards=3, folder=str(tmp_path), appendonly="yes") as node:
        check(node.client(timeout=120))


def rows(c, key, query, *options):
    return sorted(c.call("GRAPH.RO_QUERY", key, query, *options)[1], key=repr)


def test_valid_at_equals_a_graph_without_the_rest(c):
    rng = random.Random(2)

    def period():
        return f"valid_from: {rng.choice(['null', 'null', 10, 20])}, valid_to: {rng.choice(['null', 'null', 20, 30])}"

    nodes = [f"(n{i}:N {{i: {i}, t: 'word', v: vecf32([{i}, 1]), {period()}}})" for i in range(20)]
    edges = [f"(n{rng.randrange(20)})-[:{rng.choice('AB')} {{i: {i}, {period()}}}]->(n{rng.randrange(20)})" for i in range(60)]
    for statement in ["CREATE " + ", ".join(nodes + edges), "CREATE INDEX FOR (n:N) ON (n.i)", "CREATE INDEX FOR ()-[r:A]-() ON (r.i)",
                      "CREATE FULLTEXT INDEX FOR (n:N) ON (n.t)",
                      "CREATE VECTOR INDEX FOR (n:N) ON (n.v) OPTIONS {dimension: 2, similarityFunction: 'euclidean'}"]:
        c.call("GRAPH.QUERY", "g", statement)
    for ms in (9, 10, 20, 30):
        c.call("COPY", "g", "then", "REPLACE")
        for pattern in ("()-[x]->()", "(x)"):
            c.call("GRAPH.QUERY", "then", f"MATCH {pattern} WHERE x.valid_from > {ms} OR x.valid_to <= {ms} DETACH DELETE x")
        for query in ["MATCH (n) RETURN count(n)", "MATCH ()-[r:A]->() RETURN count(r)", "MATCH (n:N) WHERE n.i > 5 RETURN n.i, outdegree(n)",
                      "MATCH ()-[r:A]->() WHERE r.i > 5 RETURN r.i", "UNWIND range(0, 60) AS i MATCH ()-[r]->() WHERE id(r) = i RETURN i",
                      "MATCH (a)-[*1..2]-(b) RETURN a.i, b.i",
                      "MATCH (a)-->(b) WHERE NOT (b)-->(a) RETURN a.i, b.i",
                      "MATCH (a), (b) WHERE a.i < b.i RETURN a.i, b.i, length(shortestPath((a)-[*]->(b)))",
                      "CALL algo.WCC() YIELD componentId RETURN count(DISTINCT componentId), count(*)",
                      "CALL db.idx.fulltext.queryNodes('N', 'word') YIELD node RETURN node.i",
                      "CALL db.idx.vector.queryNodes('N', 'v', 4, vecf32([0, 1])) YIELD node RETURN node.i"]:
            assert rows(c, "g", query, "VALID_AT", ms) == rows(c, "then", query), (ms, query)


def test_both_times_of_a_graph(c):
    count = "UNWIND range(1, 20000) AS i WITH max(i) AS slow MATCH (n) RETURN count(n)"
    c.call("GRAPH.QUERY", "g", "CREATE ({valid_from: date('1970-01-02')})")
    c.call("TEMPORAL.RETAIN", "g", DAY)
    before = mark(c)
    c.call("TEMPORAL.INVALIDATE", 0, "node", "g")
    after = mark(c)
    c.call("TEMPORAL.INVALIDATE", 0, "NODE", "g")
    assert [rows(c, "g", count, "VALID_AT", ms)[0][0] for ms in (DAY - 1, DAY, before, after)] == [0, 1, 1, 0]
    c.call("SET", "g", "no graph")
    assert [rows(c, "g", count, "VALID_AT", after, "AS_OF", ms)[0][0] for ms in (before, after)] == [1, 0]


@pytest.mark.parametrize("kind, log", [("logged", "yes"), ("dumped", "no")])
def test_the_first_format_still_opens(kind, log, tmp_path):
    shutil.copytree(Path(ROOT, "tests/fixtures/history-v1", kind), tmp_path / "data")
    with start_moon(shards=2, folder=str(tmp_path / "data"), appendonly=log) as node:
        c = node.client(timeout=120)
        times = [change[0] for change in c.call("TEMPORAL.HISTORY", "k")]
        assert [get(c, "k", ms) for ms in [times[0] - 1, *times]] == [[b"a"], [b"a", b"b"], None]
        assert get(c, "k:expiring", times[0]) == b"v"


@pytest.mark.full
def test_history_and_keys_agree_after_kills_amid_checkpoints_and_collection(tmp_path):
    (tmp_path / "key").write_text("ab" * 32)
    args = [*DEBUG, "--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", str(tmp_path / "key")]
    writes = ["INCR @n", "RPUSH @l # # # # # # # # #", "LPOP @l", "LMOVE @l @l LEFT RIGHT", "HSET @h # # # # # # # #", "HDEL @h #", "RENAME @n @n",
              "MQ CREATE @q", "MQ PUSH @q f #", "MQ POP @q", "GRAPH.ADDNODE @g A", "BGREWRITEAOF"]

    def write(c, seed):
        rng = random.Random(seed)
        draw = {"@": lambda: f"{rng.choice(['long', 'short'])}{rng.randrange(8)}", "#": lambda: str(rng.randrange(9999))}
        with pytest.raises((Disconnected, OSError)):
            while True:
                c.pipeline([re.sub("[@#]", lambda m: draw[m[0]](), rng.choice(writes)).split() for _ in range(50)])

    def kill(node, c):
        until(lambda: int(info(c, "persistence")["aof_rewrites"]) > 2 and int(info(c, "stats")["total_commands_processed"]) > 5000)
        node.kill()

    for n in range(8):
        with start_moon(shards=1 + n % 3, folder=str(tmp_path), appendonly="yes", args=args) as node:
            c = node.client(timeout=120)
            c.pipeline([("TEMPORAL.RETAIN", "long", DAY), ("TEMPORAL.RETAIN", "short", DAY)])
            for key in c.call("KEYS", "*[nlhqg]"):
                c.call("RESTORE", "copy", 0, get(c, key, 1 << 62, "DUMP"), "REPLACE")
                assert c.call("DEBUG", "DIGEST-VALUE", "copy") == c.call("DEBUG", "DIGEST-VALUE", key), key
            c.call("TEMPORAL.RETAIN", "short", 1)
            together(partial(kill, node, c), *[partial(write, node.client(timeout=120), seed) for seed in (n, n + 100)])


@pytest.mark.full
def test_history_survives_a_full_sync_and_a_failover():
    with start_cluster(primaries=1, replicas=1, shards=2) as cluster:
        primary, _ = in_sync(cluster.nodes)
        primary.call("TEMPORAL.RETAIN", "", DAY)
        primary.call("RPUSH", "k", "synced")
        late = cluster.add(primary, shards=3)
        in_sync(cluster.nodes)
        primary.call("RPUSH", "k", "streamed")
        changes = primary.call("TEMPORAL.HISTORY", "k")
        hand_over(late)
        late.call("LPOP", "k")
        assert late.call("TEMPORAL.HISTORY", "k")[:-1] == changes and get(late, "k", mark(late)) == [b"streamed"]


def test_notes_of_large_values_move_with_their_slot():
    with start_cluster(primaries=2, shards=1, args=["--cluster-lease-time", 10000]) as cluster:
        first, second = cluster.nodes
        first.call("BF.RESERVE", "{b}filter", 0.001, 100000)
        first.connection.pipeline([("XADD", "{b}stream", f"{i + 1}-0", "field", f"{i:050}") for i in range(100)])
        first.call("TEMPORAL.RETAIN", "", DAY)
        before, slot = mark(first), first.call("CLUSTER", "KEYSLOT", "b")
        first.connection.pipeline([("BF.ADD", "{b}filter", "new"), ("XADD", "{b}stream", "MAXLEN", 50, "*", "field", "new")])
        pasts = {key: get(first, key, before, "DUMP") for key in ("{b}filter", "{b}stream")}
        move_slots(first, second, slot, slot)
        assert soon(lambda: not second.error("EXISTS", "b")) and {key: get(second, key, before, "DUMP") for key in pasts} == pasts


@pytest.mark.full
def test_history_moves_with_its_slot():
    with start_cluster(primaries=1, shards=2, args=["--cluster-lease-time", 10000]) as cluster:
        first = cluster.nodes[0]
        first.call("RPUSH", "{b}list", *range(1000))
        first.call("TEMPORAL.RETAIN", "", DAY)
        first.call("FT.CREATE", "docs", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")
        first.call("HSET", "b", "t", "old")
        before, slot = mark(first), first.call("CLUSTER", "KEYSLOT", "b")
        search, found, pushes = ("FT.SEARCH", "docs", "old", "TIMEOUT", 0, "AS_OF", before), [1, b"b", [b"t", b"old"]], []
        first.call("DEL", "b")
        changes, second = first.call("TEMPORAL.HISTORY", "b"), cluster.add(shards=3)
        replica = cluster.add(second, shards=1)
        cluster.settle()

        def move(source, target):
            def has_moved():  # A migration right after a failover may be abandoned.
                source.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id)
                pushes.append(source.error("RPUSH", "{b}list", "x"))
                return pushes[-1].startswith("MOVED") and pushes[-1].endswith(f":{target.port}")

            until(has_moved)
            soon(lambda: not target.error(*search) and stat(source, "keys") == 0)
            assert target.call(*search) == found and target.call("TEMPORAL.HISTORY", "b") == changes
            assert len(get(target, "{b}list", before)) == 1000 and len(target.call("TEMPORAL.HISTORY", "{b}list")) == pushes.count("")

        assert first.call(*search) == found
        move(first, second)
        in_sync([second, replica])
        hand_over(replica)
        cluster.settle()
        move(replica, first)


def test_history_expires_while_its_slot_is_on_its_way():
    with start_cluster(primaries=2) as cluster:
        source, target = cluster.nodes
        target.call("TEMPORAL.RETAIN", "", 500)
        target.call("CLUSTER", "SETSLOT", source.call("CLUSTER", "KEYSLOT", "b"), "IMPORTING", source.id)
        for value in [*(bytes([i]) * 100_000 for i in range(50)), "last"]:
            soon(lambda value=value: target.connection.pipeline([("ASKING",), ("SET", "b", value)]) == [b"OK", b"OK"])
        soon(lambda: 0 < stat(target, "used_memory") < 500_000)


@pytest.mark.full
def test_keys_that_move_one_by_one_get_a_new_horizon():
    with start_cluster(primaries=2) as cluster:
        source, target = cluster.nodes
        target.call("TEMPORAL.RETAIN", "", DAY)
        source.call("SET", "b", "old")
        before, slot = mark(target), source.call("CLUSTER", "KEYSLOT", "b")
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
        source.call("MIGRATE", "127.0.0.1", target.port, "b", 0, 60000)
        for one in (target, source):
            one.call("CLUSTER", "SETSLOT", slot, "NODE", target.id)
        soon(lambda: "horizon" in target.error("TEMPORAL.GET", "b", "AS_OF", before))
        assert get(target, "b", mark(target)) == b"old" and get(target, "a", before) is None


def test_a_rule_that_a_slow_script_makes_has_one_horizon_and_records_what_follows():
    script = """for i = 1, 3e6 do end redis.call('FT.CREATE', ARGV[1], 'PREFIX', 1, 'p:', 'TEMPORAL', 'RETAIN', 9e6, 'SCHEMA', 't', 'TEXT')
                redis.call('HSET', KEYS[1], 't', 'first')"""
    with start_moon(shards=4) as node, node.client() as c:
        for number in range(3):
            c.call("EVAL", script, 1, f"p:{number}", "index")
            assert len({error.text for error in c.pipeline([("TEMPORAL.GET", f"p:{i}", "AS_OF", 5) for i in range(64)])}) == 1
            assert [change[1:] for change in c.call("TEMPORAL.HISTORY", f"p:{number}")] == [[b"HSET", b"t", b"first"]]
            c.call("FT.DROPINDEX", "index")


def test_all_shards_agree_on_the_horizon_of_a_new_rule():
    """All shards must start a rule's history at the same time. A restart or full sync keeps the latest start, and would hide what a shard
    with an earlier one had shown."""
    with start_moon(shards=16, args=["--appendfsync", "always"]) as node:
        c, other = node.client(), node.client()
        c.call("TEMPORAL.RETAIN", "s:", DAY)
        for _ in range(100):
            other.send(b"TEMPORAL.SNAPSHOT_AT\r\nSET s:1 v\r\n" * 2)
            c.call("TEMPORAL.RETAIN", "p:", DAY)
            refusals = c.pipeline([("TEMPORAL.GET", f"p:{i}", "AS_OF", 5) for i in range(64)])
            assert len({error.text for error in refusals}) == 1
            c.call("TEMPORAL.RETAIN", "p:", 0)
            for _ in range(4):
                other.read_raw()

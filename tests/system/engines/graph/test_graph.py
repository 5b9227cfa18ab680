"""Tests graphs: their commands and replies, statements that fail or take long, and the generic key commands on them."""
import functools
import random
import select
import shutil
import socket
import struct
from pathlib import Path

import pytest

from moonlib.cluster import start_cluster
from moonlib.groups import hand_over, in_sync
from moonlib.psync import catch_up, follow
from moonlib.resp import ReplyError, encode
from moonlib.server import ROOT, start_moon
from moonlib.slots import key_on
from moonlib.together import client_of, together, until, until_at_rest

DEBUG = ["--enable-debug-command", "yes", "--graph-timeout-ms", "0"]
HERE, NEAR, FAR = key_on(0, 2), key_on(0, 2, "near"), key_on(1, 2)
ENDLESS = "UNWIND range(1, 9999) AS a UNWIND range(1, 9999) AS b UNWIND range(1, 9999) AS d RETURN max(a + b + d)"
ENDLESS_WRITE = f"CREATE (:Never) WITH 1 AS one {ENDLESS}"
EVERY_TYPE = ("{b: true, i: -7, f: 0.5, s: 'é', l: [1, 2], v: vecf32([1, 2]), p: point({latitude: 1, longitude: 2}), d: date('2020-01-02'), "
              "t: time('03:04:05+01:00'), z: datetime('2020-01-02T03:04:05.5[Europe/Berlin]'), u: duration('P1MT2S')}")


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(resp=3, timeout=120) as client:
        client.call("FLUSHALL")
        yield client


def run(c, *statements, key=HERE):
    for statement in statements:
        c.call("GRAPH.QUERY", key, statement)


def rows(c, query, *options, key=HERE):
    return c.call("GRAPH.RO_QUERY", key, query, *options)[1]


def refusal(c, *command):
    with pytest.raises(ReplyError) as error:
        c.call(*command)
    return str(error.value)


def info(c, name):
    return c.call("INFO", "everything").decode().split(f"\n{name}:")[1].split()[0]


def digest(c, key=HERE):
    return c.call("DEBUG", "DIGEST-VALUE", key)


def constrain(c, words, verb="CREATE"):
    return c.call("GRAPH.CONSTRAINT", verb, HERE, *words.split())


def fill(c, count=600):
    run(c, "CREATE INDEX FOR (n:N) ON (n.i)", "CREATE INDEX FOR ()-[r:R]-() ON (r.w)", f"CREATE (:Hub:Rich {EVERY_TYPE})",
        f"MATCH (h:Hub) UNWIND range(1, {count}) AS i CREATE (h)-[:R {{w: rand()}}]->(:N {{i: i, name: 'the node number ' + toString(i)}})")
    constrain(c, "UNIQUE NODE N PROPERTIES 1 name")


def begin(node, c, *command):
    """Returns a client whose command is running, and its id."""
    other = node.client(resp=3, timeout=120)
    number = other.call("CLIENT", "ID")
    other.send(encode(command))
    until(lambda: b"flags=b" in c.call("CLIENT", "LIST", "ID", number))
    return other, number


def test_replies(node, c):
    [statistics] = c.call("GRAPH.QUERY", HERE, "CREATE (:A:B {x: 1, l: [1, 2]})-[:R {w: 1.5}]->(:A)")
    assert statistics[:4] == [b"Labels added: 2", b"Nodes created: 2", b"Properties set: 3", b"Relationships created: 1"]
    query = ("MATCH p = (a)-[e]->() RETURN a, e, p, {k: null}, true, point({latitude: 1.5, longitude: 2}), vecf32([1, 2.5]), date('2020-01-02'), "
             "localdatetime('2020-01-02T03:04:05'), localtime('03:04:05'), duration('P1Y2DT3S')")
    a, e = [8, [0, [0, 1], [[0, 3, 1], [1, 6, [[3, 1], [3, 2]]]]]], [7, [0, 0, 0, 1, [[2, 5, b"1.5"]]]]
    of_falkordb = [[a, e, [9, [[6, [a, [8, [1, [0], []]]]], [6, [e]]]], [10, [b"k", [1, None]]], [4, b"true"], [11, [b"1.5", b"2"]],
                    [12, [b"1", b"2.5"]], [14, 1577923200], [13, 1577934245], [15, -2208977755], [16, 31708803]]]
    with node.client(timeout=120) as resp2:
        assert rows(resp2, query, "--compact") == rows(c, query, "--compact") == of_falkordb
        assert rows(resp2, query)[0][1] == [[b"id", 0], [b"type", b"R"], [b"src_node", 0], [b"dest_node", 1], [b"properties", [[b"w", b"1.5"]]]]
    assert rows(c, query)[0][0] == {b"id": 0, b"labels": [b"A", b"B"], b"properties": {b"x": 1, b"l": [1, 2]}}
    assert c.call("GRAPH.QUERY", HERE, "CYPHER `a`='\\'' RETURN $a AS a", "--compact", "timeout", 99999)[:2] == [[[1, b"a"]], [[[2, b"'"]]]]


def test_compact_replies_keep_temporal_values_whole(c):
    c.call("GRAPH.CREATE", HERE)
    for kind, text, *options in [("datetime", "2020-01-02T03:04:05+01:00[Europe/Berlin]"), ("time", "03:04:05+01:00"), ("duration", "P31D"),
                                 ("localdatetime", "2020-01-02T03:04:05.000000001"), ("duration", "PT24H"), ("date", "2020-01-02", "--iso-times")]:
        assert rows(c, f"RETURN {kind}('{text}')", "--compact", *options) == [[[2, text.encode()]]]


def test_explain_does_not_write_and_profile_does(c):
    c.call("GRAPH.CREATE", HERE)
    for count, command in enumerate(["GRAPH.EXPLAIN", "GRAPH.PROFILE"]):
        assert c.call(command, HERE, "CREATE (n) RETURN n")[1].startswith(b"    ")
        assert c.call("GRAPH.INFO", HERE)[b"node_count"] == count


def test_a_client_with_old_names_is_told(c):
    run(c, "CREATE (:A)")
    _, version = c.call("GRAPH.QUERY", HERE, "RETURN 1", "version", 1)
    assert rows(c, "RETURN 1", "version", version) == [[1]]
    c.call("GRAPH.DELETE", HERE)
    run(c, "CREATE (:B)")
    assert "version mismatch" in str(c.call("GRAPH.QUERY", HERE, "RETURN 1", "version", version)[0])


def test_refusals(c):
    c.pipeline([("SET", "text", 1), ("GRAPH.ADDNODE", "g", "A", "VECTOR", "v", "1 2")])
    was = digest(c, "g")
    for command, words in {
        "RO_QUERY none RETURN(1)": "empty key", "QUERY none CREATE({x:1/0})": "zero", "DELETE none": "empty key", "QUERY text RETURN(1)": "WRONGTYPE",
        "RO_QUERY g CREATE()": "read-only", "QUERY g RETURN 1": "in quotes", "QUERY g RETURN(1) TIMEOUT -1": "timeout", "CREATE g": "exists",
        "COPY g text": "exists", "ADDNODE g B odd": "missing", "ADDEDGE g 0 9 R": "not found", "ADDEDGE g 0 0 R WEIGHT x": "number",
        "SETPROP g EDGE 0 a 1": "not found", "DELNODE g x": "integer", "NEIGHBORS g 0 DEPTH 11": "1 to 10", "DEGREE g 0 DIRECTION UP": "BOTH",
        "VSEARCH g 0 1 1 abc": "vector", "HYBRID g RERANK 0 1 1 1 1,2,3": "3 dimensions", "CONFIG SET TIMEOUT 5 NO 1": "Unknown",
        "CONSTRAINT DROP none UNIQUE NODE A PROPERTIES 1 x": "no such", "CONSTRAINT CREATE g UNIQUE NODE A PROPERTIES 2 x": "missing",
    }.items():
        assert words in refusal(c, *f"GRAPH.{command}".split()), command
    assert (digest(c, "g"), c.call("DBSIZE"), c.call("GRAPH.CONFIG", "GET", "timeout")) == (was, 2, [b"TIMEOUT", 0])


def test_native_commands(c):
    def call(name, *args):
        return c.call(f"GRAPH.{name}", HERE, *args)

    def ids(*command):
        return [found[b"id"] for found in call(*command)]

    assert [call("ADDNODE", "A", "VECTOR", "v", v) for v in ("1 0", "0 1", struct.pack("<2f", 3, 4), "[4, 3]", "2,0")] == [0, 1, 2, 3, 4]
    assert [call("ADDEDGE", *edge) for edge in [(0, 1, "R", "WEIGHT", 2), (2, 0, "S"), (1, 3, "R"), (0, 0, "R")]] == [0, 1, 2, 3]
    call("SETPROP", "NODE", 0, "i", 7, "f", "1.5", "s", "007")
    assert call("GETNODE", 0) == {b"id": 0, b"labels": [b"A"], b"properties": {b"v": [1, 0], b"i": 7, b"f": 1.5, b"s": b"007"}}
    assert call("GETEDGE", 0) == {b"id": 0, b"type": b"R", b"src": 0, b"dst": 1, b"weight": 2, b"properties": {b"weight": 2}}
    assert [call("DEGREE", 0, *o) for o in [(), ("DIRECTION", "in"), ("TYPE", "S"), ("TYPE", "none")]] == [4, 2, 1, 0]
    assert ids("NEIGHBORS", 0) == [0, 1, 1, 2]
    assert ids("NEIGHBORS", 0, "DEPTH", 3, "DIRECTION", "OUT") == [0, 1, 2, 3]
    assert call("VSEARCH", 0, 2, 1, "1 0") == [{b"id": 3, b"score": pytest.approx(0.8), b"graph_distance": 2}]
    assert ids("HYBRID", "FILTER", 0, 1, 5, "1 0") == [2, 1]
    assert [ids("HYBRID", "WALK", 0, 2, beam, least, "1 0") for beam, least in [(1, 0), (2, 0), (2, 0.7)]] == [[2], [2, 1, 3], []]
    assert ids("HYBRID", "RERANK", 0, 2, 0.5, 4, "1 0") == [0, 3, 2, 4]
    assert [call("DELEDGE", 2), call("DELNODE", 0), call("DELNODE", 0), call("GETEDGE", 0), call("INFO")[b"edge_count"]] == [1, 1, 0, None, 0]
    assert call("GETNODE", call("ADDNODE", "B")) == {b"id": 0, b"labels": [b"B"], b"properties": {}}


def test_a_failed_statement_changes_nothing(c):
    fill(c)
    was = digest(c), c.call("GRAPH.MEMORY", "USAGE", HERE)
    for words, *statement in [
        ("zero", "MATCH (n:N) SET n:New, n.fresh = 1, n.i = 1 / (n.i - 500)"),
        ("primitive", "MATCH (n) DETACH DELETE n CREATE ({x: {a: 1}})"),
        ("unique constraint", "MATCH (n:N) SET n.name = 'same'"),
        ("timed out", ENDLESS_WRITE, "TIMEOUT", 20),
    ]:
        assert words in refusal(c, "GRAPH.QUERY", HERE, *statement)
        assert (digest(c), c.call("GRAPH.MEMORY", "USAGE", HERE)) == was
    assert ENDLESS_WRITE.encode() in [entry[2] for entry in c.call("GRAPH.SLOWLOG", HERE)]
    assert c.pipeline([("GRAPH.SLOWLOG", HERE, "RESET"), ("GRAPH.SLOWLOG", HERE)]) == [b"OK", []]


def test_limits():
    with start_moon(args=["--graph-query-memory", "1mb"]) as node, node.client(timeout=120) as c:
        for end in ("CREATE ({a: a})", "RETURN a, b"):
            assert "capacity" in refusal(c, "GRAPH.QUERY", HERE, f"UNWIND range(1, 999) AS a UNWIND range(1, 999) AS b {end}")
        c.call("GRAPH.CONFIG", "SET", "RESULTSET_SIZE", 2)
        assert c.call("GRAPH.QUERY", HERE, "UNWIND range(1, 5) AS i CREATE () RETURN i")[1] == [[1], [2]]
        assert rows(c, "MATCH (n) RETURN count(n)") == [[5]] and rows(c, "MATCH (n) RETURN 1") == [[1], [1]]
        c.call("CONFIG", "SET", "graph-timeout-max-ms", 10)
        assert "TIMEOUT_MAX" in refusal(c, "GRAPH.QUERY", HERE, ENDLESS, "TIMEOUT", 11)
        assert "timed out" in str(c.pipeline([("MULTI",), ("GRAPH.QUERY", HERE, ENDLESS), ("EXEC",)])[-1])


def test_constraints(c):
    run(c, "CREATE (:A {x: 1, y: 1})-[:R {w: 1}]->(:A {x: 1, y: 2}), (:A), (:A), (:B {x: 1.0, y: 1})")
    with pytest.raises(ReplyError, match="violation"):
        constrain(c, "UNIQUE NODE A PROPERTIES 1 x")
    constrain(c, "UNIQUE NODE A PROPERTIES 2 x y")
    constrain(c, "MANDATORY RELATIONSHIP R PROPERTIES 1 w")
    run(c, "MATCH (n:A) SET n.y = 3 - n.y", "CREATE ()-[r:R]->() SET r.w = 2")
    for statement in ("CREATE (:A {x: 1, y: 2})", "MATCH (n:B) SET n:A", "MATCH ()-[r]->() REMOVE r.w"):
        assert "violation" in refusal(c, "GRAPH.QUERY", HERE, statement)
    assert "violation" in refusal(c, "GRAPH.ADDEDGE", HERE, 0, 1, "R")
    constrain(c, "UNIQUE NODE A PROPERTIES 2 y x", "DROP")
    run(c, "MATCH (n:B) SET n:A")


def test_an_index_finds_what_a_scan_finds(c):
    values = ["0", "-0.0", "1", "1.0", "-1.5", "0.0 / 0.0", "1.0 / 0.0", "9007199254740993", "9007199254740992.0", "''", "'prefixed a'", "'prefixed b'",
              "'é'", "true", "[1]", "[1.0, 2]", "date('2020-01-01')", "date('2021-01-01')", "duration('P1D')"]
    run(c, "CREATE INDEX FOR (n:A) ON (n.v)", f"UNWIND range(1, 9) AS i UNWIND [{', '.join(values)}] AS v CREATE (:A {{v: v}})",
        "MATCH (n) WHERE id(n) % 3 = 0 DELETE n")
    for test in (f"{operator} {value}" for operator in ("=", "<", ">=") for value in values):
        query = f"MATCH (n:A) WHERE n.v {test} RETURN id(n) ORDER BY id(n)"
        assert rows(c, query) == rows(c, query, "--no-indexes"), test


@pytest.mark.parametrize("key", [HERE, FAR])
def test_only_writers_wait_for_a_writer(node, c, key):
    run(c, "CREATE (:Old)", key=key)
    writer, number = begin(node, c, "GRAPH.QUERY", key, ENDLESS_WRITE)
    with writer, node.client(timeout=120) as second:
        second.send(encode(("GRAPH.ADDNODE", key, "Old")) + encode(("PING",)))
        assert c.call("GET", f"{{{key}}}x") is None
        assert c.call("GRAPH.QUERY", key, "MATCH (n) RETURN DISTINCT labels(n)")[1] == [[[b"Old"]]]
        assert len(c.pipeline([("MULTI",), ("GRAPH.ADDNODE", key, "Old"), ("EXEC",)])[-1]) == 1
        c.call("CLIENT", "KILL", "ID", number)
        assert (second.read_raw()[:1], second.read_raw()) == (b":", b"+PONG\r\n")
    assert rows(c, "MATCH (n) RETURN labels(n), count(n)", key=key) == [[[b"Old"], 3]]


def test_a_writer_times_out_while_it_waits_for_another(node, c):
    c.call("GRAPH.CREATE", HERE)
    writer, number = begin(node, c, "GRAPH.QUERY", HERE, ENDLESS_WRITE)
    with writer:
        assert "timed out" in refusal(c, "GRAPH.QUERY", HERE, ENDLESS_WRITE, "TIMEOUT", 50)
        c.call("CLIENT", "KILL", "ID", number)


def test_an_unblocked_statement_answers_an_error(node, c):
    writer, number = begin(node, c, "GRAPH.QUERY", HERE, ENDLESS_WRITE)
    with writer:
        assert c.call("CLIENT", "UNBLOCK", number) == 1
        assert writer.read_raw().startswith(b"-UNBLOCKED") and not c.call("EXISTS", HERE)


def test_working_memory_evicts_no_keys():
    with start_moon(shards=4, args=[*DEBUG, "--maxmemory-work", "1gb"]) as node, node.client(timeout=120) as c:
        c.call("GRAPH.CREATE", HERE)
        limit = int(info(c, "used_memory")) + 8 * 10**6
        c.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-lru")
        reader, number = begin(node, c, "GRAPH.RO_QUERY", HERE, f"WITH range(1, 1500000) AS held {ENDLESS}, min(held[a])")
        with reader:
            until(lambda: int(info(c, "used_memory")) > limit)
            assert c.call("SET", NEAR, 1) == b"OK" and c.call("DBSIZE") == 2
            c.call("CLIENT", "KILL", "ID", number)
        c.call("CONFIG", "SET", "maxmemory", 1)
        until(lambda: c.call("DBSIZE") == 0)


def test_a_statement_that_fails_evicts_no_keys():
    with start_moon(shards=1, args=[*DEBUG, "--graph-query-memory", "20mb", "--maxmemory-work", "1gb"]) as node, node.client(timeout=120) as c:
        c.call("GRAPH.CREATE", HERE)
        c.call("CONFIG", "SET", "maxmemory", int(info(c, "used_memory")) + 4 * 10**6, "maxmemory-policy", "allkeys-lru")
        for end in ("CREATE ({text: text})", "RETURN text"):
            assert "capacity" in refusal(c, "GRAPH.QUERY", HERE, f"WITH '{'x' * 500}' AS text UNWIND range(1, 99999) AS i {end}")
            assert c.call("SET", NEAR, 1) == b"OK" and c.call("DBSIZE") == 2


def test_statements_are_isolated(node, c):
    run(c, "UNWIND range(1, 1500) AS i CREATE ({v: 0})")
    add = ("GRAPH.QUERY", HERE, "MATCH (n) SET n.v = n.v + 1")

    def read(other):
        for _ in range(20):
            assert rows(other, "MATCH (n) UNWIND range(1, 5) AS i RETURN count(DISTINCT n.v)") == [[1]]

    def write(commands):
        return client_of(node, lambda other: [other.pipeline(commands) for _ in range(8)], 120)

    together(client_of(node, read, 120), write([add]), write([add, add]), write([("MULTI",), add, ("EXEC",)]))
    assert rows(c, "MATCH (n) RETURN DISTINCT n.v") == [[32]]


def test_memory_comes_back_when_the_last_reader_has_gone(node, c):
    before = int(info(c, "used_memory"))
    run(c, f"UNWIND range(1, 2000) AS i CREATE ({{text: '{'x' * 10000}'}})")
    assert 20e6 < c.call("MEMORY", "USAGE", HERE) < 22e6
    reader, _ = begin(node, c, "GRAPH.QUERY", HERE, f"MATCH (n) {ENDLESS}")
    assert c.call("GRAPH.DROP", HERE) == b"OK"
    reader.close()
    until(lambda: info(c, "blocked_clients") == "0" and int(info(c, "used_memory")) < before + 10e6, pause=0.05)


@pytest.mark.full  # This is in the long form only, because the node has just a second to answer.
def test_a_client_that_sends_no_more_is_answered(c):
    c.send(b"".join(encode(("GRAPH.QUERY", key, "UNWIND range(1, 2000) AS i CREATE ()")) for key in (HERE, FAR)))
    c.socket.shutdown(socket.SHUT_WR)
    assert c.read_all().count(b"Nodes created: 2000") == 2


def test_no_write_commits_while_writes_are_paused(node, c):
    c.call("GRAPH.CREATE", HERE)
    first, number = begin(node, c, "GRAPH.QUERY", HERE, ENDLESS_WRITE)
    with first, node.client(timeout=120) as second:
        while True:  # Wait until the first statement has begun to write, and the second is waiting.
            count = c.call("GRAPH.INFO", HERE)[b"node_count"]
            second.send(encode(("GRAPH.ADDNODE", HERE, "A")))
            until(lambda count=count: info(c, "blocked_clients") == "2" or c.call("GRAPH.INFO", HERE)[b"node_count"] > count)
            c.call("CLIENT", "PAUSE", 10**6, "WRITE")
            if c.call("GRAPH.INFO", HERE)[b"node_count"] == count:
                break
            c.call("CLIENT", "UNPAUSE")
            second.read_raw()
        c.call("CLIENT", "KILL", "ID", number)
        reply = second.read_raw()
        c.call("CLIENT", "UNPAUSE")
    assert reply.startswith(b"-TRYAGAIN") and c.call("GRAPH.INFO", HERE)[b"node_count"] == count


def test_generic_commands(c):
    fill(c)
    was = digest(c)
    for command in [("RENAME", HERE, NEAR), ("RENAME", NEAR, FAR), ("GRAPH.COPY", FAR, HERE), ("COPY", HERE, NEAR), ("GRAPH.CREATE", "empty"),
                    ("SET", "text", 1), ("DEBUG", "RELOAD")]:
        assert c.call(*command)
    c.call("RESTORE", "restored", 0, c.call("DUMP", FAR))
    assert c.call("EVAL", "return redis.call('GRAPH.QUERY', KEYS[1], 'CREATE () RETURN 7')[2]", 1, FAR) == [[7]]
    assert digest(c) == digest(c, NEAR) == digest(c, "restored") == was != digest(c, FAR)
    assert "violation" in refusal(c, "GRAPH.ADDNODE", "restored", "N", "name", "the node number 5")
    assert c.call("TYPE", HERE) == b"graphdata" and c.call("PEXPIRE", NEAR, 1)
    until(lambda: c.call("GRAPH.LIST") == sorted(key.encode() for key in (HERE, FAR, "empty", "restored")))
    for statement, passes in [("RETURN 1", True), ("CREATE ()", False)]:
        assert (c.pipeline([("WATCH", HERE), ("GRAPH.QUERY", HERE, statement), ("MULTI",), ("EXEC",)])[-1] is not None) == passes


def change(c, seed):
    rng = random.Random(seed)
    ends = ["SET n.r = rand(), n:M", "REMOVE n.name, n:M", "DETACH DELETE n", "CREATE (n)-[:R {w: rand()}]->(:N {i: $i})",
            "MATCH (n)-[r]-() DELETE r", "MATCH (n)-[r]-() SET r.w = timestamp()"]
    replies = c.pipeline([("GRAPH.QUERY", HERE, f"CYPHER i={rng.randrange(600)} MATCH (n:N {{i: $i}}) {rng.choice(ends)}") for _ in range(100)])
    assert not any(isinstance(reply, ReplyError) for reply in replies)


def state(c):
    return [digest(c, key) for key in (HERE, NEAR, FAR)], sorted(rows(c, "MATCH (n:N) WHERE n.i < 50 RETURN id(n)"))


def test_kill_loses_no_commit_and_keeps_nothing_else(tmp_path):
    """The node recovers from the WAL alone, and then from a checkpoint written during changes, each time with another number of shards."""
    was = None
    for turn, shards in enumerate([2, 3, 1]):
        with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes", args=DEBUG) as node, node.client(timeout=120) as c:
            if was is None:
                fill(c, 3000)
                c.pipeline([("GRAPH.COPY", HERE, FAR), ("RENAME", FAR, NEAR), ("GRAPH.CREATE", FAR)])
                run(c, "DROP INDEX FOR ()-[r:R]-() ON (r.w)")
            else:
                assert state(c) == was
                c.call("CONFIG", "SET", "appendfsync", "always" if turn == 1 else "no")
                c.call("BGREWRITEAOF")
            change(c, turn)
            until(lambda c=c: info(c, "aof_rewrite_in_progress") == "0")
            assert info(c, "aof_last_bgrewrite_status") == "ok"
            was = state(c)
            with begin(node, c, "GRAPH.QUERY", HERE, ENDLESS_WRITE)[0]:
                node.kill()


def test_a_dump_is_written_and_the_node_stops_beside_a_writer(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path), args=DEBUG) as node, node.client(timeout=120) as c:
        fill(c)
        writers = [begin(node, c, "GRAPH.QUERY", HERE, ENDLESS_WRITE)[0] for _ in range(2)]
        c.call("SAVE")
        was = state(c)
    for writer in writers:
        writer.close()
    with start_moon(folder=str(tmp_path), args=DEBUG) as node, node.client(timeout=120) as c:
        assert state(c) == was


def test_a_replica_has_the_same_graph():
    with start_moon(shards=2, args=DEBUG) as primary, start_moon(args=DEBUG) as replica:
        with primary.client(timeout=120) as c, replica.client(timeout=120) as r:
            fill(c)
            with begin(replica, r, "GRAPH.QUERY", FAR, ENDLESS_WRITE)[0] as writer:
                follow(r, primary.port)
                assert writer.read_raw().startswith(b"-UNBLOCKED")
            change(c, 0)
            c.call("GRAPH.COPY", HERE, NEAR)
            catch_up(c, r)
            assert state(r) == state(c)
            assert "READONLY" in refusal(r, "GRAPH.QUERY", HERE, "CREATE ()")


@pytest.mark.full
def test_a_failover_keeps_the_graph_and_redirects_a_writer():
    with start_cluster(primaries=1, replicas=2, args=[*DEBUG, "--cluster-lease-time", "30000"]) as cluster:
        primary, replica, _ = in_sync(cluster.nodes)
        with primary.client(timeout=120) as c, replica.client(timeout=120) as r:
            fill(c)
            change(c, 0)
            was = state(c)
            with begin(primary, c, "GRAPH.QUERY", HERE, ENDLESS_WRITE)[0] as writer:
                hand_over(replica)
                assert writer.read_raw().startswith(b"-MOVED")
            assert state(r) == was


def test_the_first_format_still_opens(tmp_path):
    shutil.copytree(Path(ROOT, "tests/fixtures/graph-v1/logged"), tmp_path / "data")
    with start_moon(folder=str(tmp_path / "data"), appendonly="yes") as node, node.client(resp=3, timeout=120) as c:
        assert rows(c, "MATCH (a:A {i: -7})-[r]->(b) RETURN properties(a), r.w, labels(b)", key="g") == rows(c, f"RETURN {EVERY_TYPE}, 2, ['C']", key="g")
        assert [c.call("GRAPH.INFO", "g")[name] for name in (b"node_count", b"index_count")] == [2, 2]


def fill_with_vectors(c):
    run(c, "CREATE VECTOR INDEX FOR (n:V) ON (n.v) OPTIONS {dimension: 4, M: 8, efConstruction: 20}",
        "CREATE VECTOR INDEX FOR ()-[r:R]-() ON (r.v) OPTIONS {dimension: 2, M: 4, efConstruction: 10}",
        "UNWIND range(1, 2400) AS i CREATE (:V {v: vecf32([rand(), rand(), rand(), rand()])})-[:R {v: vecf32([rand(), rand()])}]->()")


def has_saved_links(c, least, key=HERE):
    return all(info[b"restoredVectors"] >= least for info, in rows(c, "CALL db.indexes() YIELD info", key=key))


def finds_itself(c, key=HERE):
    found = rows(c, "MATCH (n:V) CALL db.idx.vector.queryNodes('V', 'v', 1, n.v) YIELD node RETURN sum(toInteger(node = n))", key=key)
    return found[0][0] > 0.98 * rows(c, "MATCH (n:V) RETURN count(n)", key=key)[0][0]


@pytest.mark.parametrize("way", ["dump", "checkpoint", "sync"])
def test_the_links_of_vector_indexes_come_back(tmp_path, way):
    appendonly = "yes" if way == "checkpoint" else "no"
    with start_moon(shards=2, folder=str(tmp_path), appendonly=appendonly, args=DEBUG) as node, node.client(resp=3, timeout=120) as c:
        fill_with_vectors(c)
        until_at_rest(node.pid)
        assert not has_saved_links(c, 1)
        if way == "sync":
            with start_moon(args=DEBUG) as other, other.client(resp=3, timeout=120) as replica:
                follow(replica, node.port)
                catch_up(c, replica)
                until(lambda: has_saved_links(replica, 2400))
            return
        c.call("SAVE" if way == "dump" else "BGREWRITEAOF")
        until(lambda: all(f"aof_rewrite_{what}:0".encode() in c.call("INFO", "persistence") for what in ("in_progress", "scheduled")))
        if way == "checkpoint":
            run(c, "MATCH (n:V) WITH n LIMIT 50 DELETE n", "MATCH (n:V) WITH n LIMIT 50 SET n.v = vecf32([rand(), rand(), rand(), rand()])")
        content = c.call("DEBUG", "DIGEST-VALUE", HERE)
    with start_moon(shards=3, folder=str(tmp_path), appendonly=appendonly, args=DEBUG) as node, node.client(resp=3, timeout=120) as c:
        assert c.call("DEBUG", "DIGEST-VALUE", HERE) == content
        until(lambda: has_saved_links(c, 2300))
        assert finds_itself(c)


def test_links_of_version_2_still_open(tmp_path):
    shutil.copy(Path(ROOT, "tests/fixtures/graph-v2/dump.rdb"), tmp_path)
    with start_moon(folder=str(tmp_path)) as node, node.client(resp=3, timeout=120) as c:
        until(lambda: has_saved_links(c, 2100, key="g"))
        assert finds_itself(c, key="g")


# ---- DUMP and COPY of a large graph

def fill_large(c, key=HERE, count=8000):
    run(c, "CREATE INDEX FOR (n:L) ON (n.i)", f"UNWIND range(1, {count}) AS i CREATE (:L {{i: i, s: 'node ' + i}})-[:R {{w: i}}]->()", key=key)
    return c.call("DEBUG", "DIGEST-VALUE", key)


@pytest.mark.parametrize("to", [NEAR, FAR], ids=["near", "far"])
@pytest.mark.heavy
def test_a_large_graph_is_copied_and_dumped(c, to):
    content = fill_large(c)
    c.call("PEXPIREAT", HERE, 2**42)
    c.call("SET", to, "old")
    assert c.call("COPY", HERE, to) == 0 and "exists" in refusal(c, "GRAPH.COPY", HERE, to)
    for commands, replies in [([("COPY", HERE, to, "REPLACE")], [1]), ([("DEL", to), ("GRAPH.COPY", HERE, to)], [1, b"OK"]),
                              ([("DEL", to), ("MULTI",), ("COPY", HERE, to), ("EXEC",)], [1, b"OK", b"QUEUED", [1]])]:
        assert c.pipeline([*commands, ("PEXPIRETIME", to)]) == [*replies, 2**42]
        assert rows(c, "MATCH (n:L {i: 7})-[r]->() RETURN r.w", key=to) == [[7]]
        c.call("PERSIST", to)
        assert c.call("DEBUG", "DIGEST-VALUE", to) == content
    payload, nothing = c.pipeline([("DUMP", to), ("DUMP", "missing")])
    c.call("RESTORE", to, 0, payload, "REPLACE")
    assert nothing is None and c.call("DEBUG", "DIGEST-VALUE", to) == content
    c.call("SET", "plain", "text")
    assert c.call("COPY", "plain", to, "REPLACE") == 1 and c.call("DUMP", to) == c.call("DUMP", "plain")


def test_others_are_served_beside_copies_and_dumps(node, c):
    """Each attempt tries to act while the command still runs. A busy machine may let the command end first."""
    fill_large(c, count=30000)

    def overlaps(command, action):
        c.call("DEL", FAR, "source")
        c.call("COPY", HERE, "source")
        with node.client(timeout=120) as other:
            who = other.call("CLIENT", "ID")
            other.send(encode(command))
            while b"flags=b" not in c.call("CLIENT", "LIST", "ID", who):
                if select.select([other.socket], [], [], 0)[0]:
                    return False
            return action(other, who)

    def write_and_delete(other, _):
        c.pipeline([("GRAPH.QUERY", "source", "MATCH (n:L {i: 1}) DELETE n"), ("DEL", "source"), ("SET", "source", "text")])
        reply = other.read_raw()
        if reply.startswith(b"$"):
            c.call("RESTORE", FAR, 0, reply.partition(b"\r\n")[2][:-2])
        assert c.call("DEBUG", "DIGEST-VALUE", FAR) == c.call("DEBUG", "DIGEST-VALUE", HERE)
        return True

    def outdates(*change):
        """Returns an action that changes the source during a COPY. If the copy does not exist yet after the change, it must include the
        change."""
        def action(other, _):
            is_later = c.pipeline([change, ("EXISTS", to)])[1] == 0
            other.read_raw()
            if is_later:
                assert c.call("DEBUG", "DIGEST-VALUE", to) == c.call("DEBUG", "DIGEST-VALUE", "source")
                assert c.call("PEXPIRETIME", to) == c.call("PEXPIRETIME", "source")
            c.call("DEL", to)
            return is_later
        return action

    def take_the_name(other, _):
        is_first = c.call("SETNX", FAR, "mine")
        assert other.read_raw() == b":%d\r\n" % (1 - is_first)
        return is_first and c.call("GET", FAR) == b"mine"

    def cancel(other, who):
        return c.call("CLIENT", "UNBLOCK", who) and other.read_raw().startswith(b"-UNBLOCKED") and not c.call("EXISTS", FAR)

    for case in [(["DUMP", "source"], write_and_delete), (["COPY", "source", FAR], take_the_name), (["COPY", "source", FAR], cancel)]:
        until(functools.partial(overlaps, *case))
    for to in (NEAR, FAR):
        for verb, change in [("COPY", ("GRAPH.QUERY", "source", "CREATE (:New)")), ("COPY", ("SET", "source", "text")),
                             ("COPY", ("PEXPIREAT", "source", 2**42)), ("COPY", ("DEL", "source")), ("GRAPH.COPY", ("DEL", "source"))]:
            c.call("DEL", to)
            until(functools.partial(overlaps, [verb, "source", to], outdates(*change)))
    until(functools.partial(overlaps, ["COPY", "source", FAR], lambda other, _: [c.call("FLUSHALL"), other.read_raw()]))
    assert c.call("DBSIZE") == 0


def test_a_copy_in_slices_is_logged_and_replicated(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes", args=DEBUG) as node, start_moon(args=DEBUG) as replica:
        with node.client(timeout=120) as c, replica.client(timeout=120) as r:
            follow(r, node.port)
            content = fill_large(c)
            assert c.pipeline([("SET", NEAR, "old"), ("COPY", HERE, NEAR, "REPLACE"), ("GRAPH.COPY", HERE, FAR)]) == [b"OK", 1, b"OK"]
            catch_up(c, r)
            assert r.call("DEBUG", "DIGEST-VALUE", NEAR, FAR) == 2 * content
            c.send(encode(["COPY", HERE, FAR, "REPLACE"]))  # The node must be able to stop while this COPY runs.
    with start_moon(folder=str(tmp_path), appendonly="yes", args=DEBUG) as node, node.client(timeout=120) as c:
        assert c.call("DEBUG", "DIGEST-VALUE", NEAR, FAR) == 2 * content


def test_a_large_graph_is_copied_in_a_txn_a_script_and_a_workspace(node, c):
    content = fill_large(c)
    assert c.pipeline([("TXN", "BEGIN"), ("COPY", HERE, FAR), ("TXN", "COMMIT")])[1] == 1
    assert c.call("EVAL", "return redis.call('COPY', KEYS[1], KEYS[2])", 2, HERE, NEAR) == 1
    assert c.call("DEBUG", "DIGEST-VALUE", NEAR, FAR) == 2 * content
    workspace, payload = c.call("WS", "CREATE", "copies"), c.call("DUMP", HERE)
    c.call("WS", "QUOTA", workspace, "BYTES", c.call("MEMORY", "USAGE", HERE) * 5 // 2)
    with node.client(timeout=120) as tenant:
        tenant.call("WS", "AUTH", workspace)
        tenant.call("RESTORE", "a", 0, payload)
        assert tenant.call("COPY", "a", "b") == 1 and rows(tenant, "MATCH (n:L) RETURN count(n)", key="b") == [[8000]]
        assert "quota" in refusal(tenant, "COPY", "a", "c").lower() and not tenant.call("EXISTS", "c")
    c.call("WS", "DROP", workspace)

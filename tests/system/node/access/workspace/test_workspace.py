"""Tests workspaces (docs/guides/workspace.md). test_confinement.py checks every command in the command table."""
import pathlib
import re
import shutil
import uuid

import pytest

from moonlib.admin import basic, start_with_admin
from moonlib.cluster import start_cluster
from moonlib.group_replication import STEADY
from moonlib.groups import hand_over, in_sync
from moonlib.pair import DEBUG
from moonlib.psync import catch_up, follow, info
from moonlib.resp import encode, parse, to_python
from moonlib.server import ROOT, start_moon, start_process
from moonlib.together import until
from moonlib.workspaces import MODES, Workspace, refusal, scan


@pytest.fixture(scope="module")
def server():
    with start_moon(shards=3, args=[*DEBUG, "--notify-keyspace-events", "KE$"]) as node:
        yield node


@pytest.fixture(params=MODES)
def ws(server, request):
    workspace = Workspace(server, request.param)
    workspace.admin.call("FLUSHALL")
    return workspace


def heard(client):
    return to_python(parse(client.read_raw()))


def fill(client, count):
    keys = {b"k%d" % i for i in range(count)}
    client.call("MSET", *(word for key in keys for word in (key, 1)))
    return keys


def test_catalog_and_binding(server):
    one, other, c = Workspace(server, token="sesame"), Workspace(server), server.client()
    assert uuid.UUID(one.id.decode()).version == 7
    assert [one.id, b"tenant", one.info()["created_at"]] in c.call("WS", "LIST")
    for words, said in [(["CREATE", "x" * 65], "exceeds 64"), (["CREATE", ""], "empty"), (["CREATE", "x", "TOKEN"], "syntax"), (["CREATE"], "number"),
                        (["CREATE", "x", "SPREAD", "ID", one.id], "mode"), (["AUTH", "x"], "invalid workspace ID"), (["DROP", "0" * 32], "not found"),
                        (["AUTH", one.id], "WRONGPASS"), (["AUTH", one.id, "sesam"], "WRONGPASS"), (["AUTH", other.id, "x"], "no token"),
                        (["QUOTA", one.id, "KEYS", -1], "whole number"), (["QUOTA", one.id, "CPU", 1], "KEYS, BYTES"), (["X"], "unknown WS")]:
        assert said in refusal(c, "WS", *words)
    c.call("WATCH", "k")
    assert "RESET" in refusal(c, "WS", "AUTH", other.id)
    monitor = server.client()
    monitor.call("MONITOR")
    c.pipeline([["UNWATCH"], ["WS", "AUTH", one.id.replace(b"-", b"").upper(), "sesame"], ["RESET"], ["RPUSH", "k", 1]])
    assert b"(redacted)" in heard(monitor) + heard(monitor)
    monitor.close()
    assert one.admin.call("LLEN", one.prefix + b"k") == 1 and c.call("BLPOP", "k", 0) == [b"k", b"1"]
    assert "already bound" in refusal(c, "WS", "AUTH", other.id) and "another workspace" in refusal(c, "WS", "INFO", other.id)
    assert [row[0] for row in c.call("WS", "LIST")] == [one.id]
    for command in ["WS", "QUOTA", one.id, "KEYS", 0], ["WS", "DROP", other.id], ["CLIENT", "LIST"], ["SWAPDB", 0, 1], ["MONITOR"]:
        assert "not allowed in a workspace" in refusal(c, *command)


def test_commands_about_all_keys(ws):
    c = ws.client()
    fill(ws.admin, 300)
    assert c.pipeline([["RANDOMKEY"], ["DBSIZE"], ["KEYS", "*"]]) == [None, 0, []]
    keys = fill(c, 100)
    assert scan(c) == set(c.call("KEYS", "*")) == keys and scan(c, "MATCH", "?9[89]") == {b"k98", b"k99"}
    assert set(c.pipeline([["RANDOMKEY"]] * 20)) <= keys
    assert c.pipeline([["GET", f"k{i}"] for i in range(200)]) == [b"1"] * 100 + [None] * 100
    replies = c.pipeline([["MULTI"], ["MOVE", "k1", 1], ["FLUSHDB"], ["DBSIZE"], ["SELECT", 1], ["RANDOMKEY"], ["SCAN", 0, "COUNT", 999], ["EXEC"]])
    assert replies[-1] == [1, b"OK", 0, b"OK", b"k1", [b"0", [b"k1"]]]
    ws.admin.call("SWAPDB", 1, 2)
    assert c.pipeline([["DBSIZE"], ["SELECT", 2], ["DBSIZE"], ["FLUSHALL", "ASYNC"], ["DBSIZE"]]) == [0, b"OK", 1, b"OK", 0]
    assert ws.admin.call("DBSIZE") == 300


def test_a_flush_drops_the_indexes_of_who_sends_it(ws):
    c = ws.client()
    for flusher, other in ((c, ws.admin), (ws.admin, c)):
        c.pipeline([["FT.CREATE", "i", "SCHEMA", "t", "TEXT"]])
        ws.admin.pipeline([["FT.CREATE", "i", "SCHEMA", "t", "TEXT"]])
        flusher.call("FLUSHALL", "ASYNC")
        assert b"i" not in flusher.call("FT._LIST") and b"i" in other.call("FT._LIST")


def test_a_large_flush_runs_in_slices_that_the_workspace_does_not_see(ws):
    c, rival, watcher = ws.client(), ws.client(), ws.client()
    fill(c, 12000)
    c.call("COPY", "k1", "k1", "DB", 1)
    assert "syntax" in refusal(c, "FLUSHDB", "SOON") and c.call("DBSIZE") == 12000
    ws.admin.pipeline([["SET", "foreign", 1], ["CONFIG", "RESETSTAT"]])
    c.send(encode(["SET", "k0", 2]) + encode(["FLUSHDB"]) + encode(["BLPOP", "l", 0]))
    while (size := watcher.call("DBSIZE")) != 0:
        assert size == 12000
    rival.call("RPUSH", "l", "x")
    assert [heard(c) for _ in range(3)] == [b"OK", b"OK", [b"l", b"x"]] and ws.admin.call("DBSIZE") == ws.info()["keys"] == 1
    assert int(re.search(rb"cmdstat_flushdb:calls=(\d+)", ws.admin.call("INFO", "commandstats"))[1]) > 3
    fill(c, 6000)
    c.send(encode(["FLUSHALL"]))
    c.close()
    assert rival.pipeline([["FLUSHALL"], ["DBSIZE"]]) == [b"OK", 0] and ws.info()["keys"] == 0


def test_requests_that_are_under_way_see_no_part_of_a_flush(server):
    ws = Workspace(server, "TAGGED")
    flusher, readers = ws.client(), [ws.client() for _ in range(6)]
    reads = [["MGET", *(f"k{i}" for i in range(first, 5000, 50))] for first in range(50)]
    for sleeper in [server.client() for _ in range(9)]:
        fill(flusher, 5000)
        sleeper.send(encode(["DEBUG", "SLEEP", 0.02]))  # Requests for its shard pile up.
        for reader in readers:
            reader.send(b"".join(map(encode, reads)))
        assert flusher.call("FLUSHDB") == heard(sleeper) == b"OK"
        assert {len(set(heard(reader))) for reader in readers for _ in reads} == {1}


def test_a_dropped_workspace_comes_back_empty(server):
    ws = Workspace(server, "SPREAD")
    fill(ws.client(), 12000)
    replies = ws.admin.pipeline([["MULTI"], ["WS", "DROP", ws.id], ["KEYS", ws.prefix + b"k1*"], ["WS", "CREATE", "again", "ID", ws.id], ["EXEC"]])
    assert replies[-1][1] and ws.client().call("KEYS", "*") == []


def test_scripts_functions_and_sort(ws):
    c = ws.client()
    ws.admin.call("MSET", "w1", 1, "w2", 2, "other", "foreign")
    c.pipeline([["MSET", "w1", 9, "w2", 8], ["RPUSH", "l", 1, 2]])
    assert c.call("SORT", "l", "BY", "w*", "GET", "#", "GET", "w*") == [b"2", b"8", b"1", b"9"]
    body = "return {KEYS, ARGV, redis.call('GET', KEYS[1]), redis.call('EXISTS', 'other'), redis.call('KEYS', 'l*'), redis.call('DBSIZE')}"
    ws.admin.call("FUNCTION", "LOAD", "REPLACE", f"#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {body} end)")
    for call in ["EVAL", body], ["EVALSHA", c.call("SCRIPT", "LOAD", body)], ["FCALL", "f"]:
        wanted = [[b"w1"], [b"x"], b"9", 0, [b"l"], 3]
        assert c.pipeline([[*call, 1, "w1", "x"], ["MULTI"], [*call, 1, "w1", "x"], ["EXEC"]])[::3] == [wanted, [wanted]]
    assert "greater" in refusal(c, "EVAL", body, 2, "w1")
    assert "not allowed in a workspace" in refusal(c, "EVAL", "return redis.call('SWAPDB', 0, 1)", 0)


def test_a_script_lists_its_own_writes_and_no_foreign_keys(ws):
    c = ws.client()
    ws.admin.call("MSET", "a", 1, "other", 2)
    c.call("MSET", "a", 1, "b", 2, "c", 3)
    body = "redis.call('DEL', 'a') redis.call('MSET', 'd', 4, 'e', 5) return {redis.call('DBSIZE'), redis.call('KEYS', '*')}"
    count, names = c.call("EVAL", body, 0)
    assert (count, sorted(names)) == (4, [b"b", b"c", b"d", b"e"])
    assert c.pipeline([["MULTI"], ["SET", "f", 6], ["DBSIZE"], ["KEYS", "[af]"], ["EXEC"]])[-1] == [b"OK", 5, [b"f"]]


def test_a_script_flushes_only_its_workspace(ws):
    c = ws.client()
    ws.admin.call("MSET", "w1", 1, "w2", 2, "other", "foreign")
    c.call("MSET", "w1", 9, "w2", 8)
    c.call("EVAL", "return redis.call('FLUSHALL')", 0)
    assert ws.admin.call("DBSIZE") == 3


def test_blocked_clients(ws):
    waiter, c = ws.client(), ws.client()
    for wait, feed, wanted in [("BLPOP a b c 0", "RPUSH c 1", [b"c", b"1"]), ("BZPOPMIN y z 0", "ZADD z 1 m", [b"z", b"m", b"1"]),
                               ("XREAD BLOCK 0 STREAMS r s 0 0", "XADD s 1 f v", [[b"s", [[b"1-0", [b"f", b"v"]]]]])]:
        waiter.send(encode(wait.split()))
        until(lambda: b"blocked_clients:1" in ws.admin.call("INFO", "clients"))
        ws.admin.call(*feed.replace("1", "2").split())
        c.call(*feed.split())
        assert heard(waiter) == wanted
    waiter.send(encode(["BLPOP", "a", 0]))
    until(lambda: b"blocked_clients:1" in ws.admin.call("INFO", "clients"))
    ws.admin.call("WS", "DROP", ws.id)
    assert "dropped" in refusal(c, "GET", "a") and waiter.read_all() == b""


def test_messages_events_and_tracking(ws):
    listener, c, neighbour = ws.client(), ws.client(), Workspace(ws.server).client(resp=3)
    assert listener.call("PSUBSCRIBE", "*") == [b"psubscribe", b"*", 1] and listener.call("SSUBSCRIBE", "s") == [b"ssubscribe", b"s", 1]
    cache, broadcast = ws.client(resp=3), ws.client(resp=3)
    cache.pipeline([["CLIENT", "TRACKING", "ON"], ["GET", "k"]])
    broadcast.call("CLIENT", "TRACKING", "ON", "BCAST")
    assert "does not exist" in refusal(neighbour, "CLIENT", "TRACKING", "ON", "REDIRECT", c.call("CLIENT", "ID"))
    for client in ws.admin, neighbour:
        assert client.pipeline([["PUBLISH", "news", "foreign"], ["SET", "foreign", 1]]) == [0, b"OK"]
    looks = [["PUBSUB", "NUMPAT"], ["PUBSUB", "SHARDCHANNELS"], ["PUBSUB", "SHARDNUMSUB", "s"]]
    assert c.pipeline(looks) == [1, [b"s"], [b"s", 1]] and neighbour.pipeline(looks) == [0, [], [b"s", 0]]
    assert c.call("EVAL", "return redis.call('PUBLISH', 'news', 'own')", 0) == 1 and heard(listener) == [b"pmessage", b"*", b"news", b"own"]
    assert c.call("SPUBLISH", "s", "own") == 1 and heard(listener) == [b"smessage", b"s", b"own"]
    c.call("SET", "k", 1)
    assert heard(listener)[2:] + heard(listener)[2:] == [b"__keyspace@0__:k", b"set", b"__keyevent@0__:set", b"k"]
    assert heard(cache) == heard(broadcast) == [b"invalidate", [b"k"]]


def test_quota_of_keys(ws):
    c = ws.client()
    ws.quota("KEYS", 10)
    assert c.pipeline([["SET", f"k{i}", 1] for i in range(30)]).count(b"OK") == 10
    assert c.pipeline([["MSET", "k0", 2, "k1", 2], ["RENAME", "k2", "r"], ["DEL", "k3"]]) == [b"OK", b"OK", 1]
    assert "quota of 10 keys" in refusal(c, "MSET", "k0", 3, "x", 1, "y", 1) and c.call("MGET", "k0", "x", "y") == [b"2", None, None]
    c.call("SADD", "s", 1, 2)
    for command in ["SMOVE s x 1", "COPY s x", "COPY s s DB 1", "SORT s STORE x", "SUNIONSTORE x s", "XADD x * f v", "VADD x VALUES 1 1 e",
                    "GRAPH.QUERY x CREATE()", "EVAL redis.call('SET','x',1) 0", "XGROUP CREATE x g 0 MKSTREAM", "PFADD x", "MSETNX x 1"]:
        assert "quota" in refusal(c, *command.split())
    assert b"quota" in c.pipeline_raw([["MULTI"], ["INCR", "x"], ["EXEC"]])[-1]
    ws.quota("KEYS", 0)
    assert c.call("INCR", "x") == 1 and ws.info()["keys"] == 11


def test_a_blocked_move_meets_the_quota_when_it_is_served(ws):
    c, waiter = ws.client(), ws.client()
    ws.quota("KEYS", 9)
    c.pipeline([["RPUSH", i, 1] for i in range(8)])
    for target in [*range(8), "new"]:
        if target != "new":
            c.call("SET", "last", 1)
        waiter.send(encode(["BLMOVE", "source", target, "LEFT", "LEFT", 0]))
        until(lambda: b"blocked_clients:1" in ws.admin.call("INFO", "clients"))
        c.pipeline([["DEL", "last"], ["RPUSH", "source", "x"]])
        assert (b"quota" in waiter.read_raw()) == (target == "new")


def test_a_queue_is_drained_at_a_full_quota(ws):
    c = ws.client()
    c.pipeline([["MQ", "CREATE", "q", "MAXDELIVERY", 1], ["MQ", "TRIGGER", "q", "CMD", 3, "SET", "fired", 1, "DEBOUNCE", 1]])
    assert c.pipeline([["TXN", "BEGIN"], *[["MQ", "PUSH", "q", "f", "v"]] * 2, ["TXN", "COMMIT"]])[-1] == b"OK"
    until(lambda: c.call("EXISTS", "fired"))
    ws.quota("BYTES", 1)
    assert "quota" in refusal(c, "MQ", "PUSH", "q", "f", "v")
    (done, _), (dead, _) = c.call("MQ", "POP", "q", "COUNT", 2, "LEASE", 10**7)
    assert c.pipeline([["MQ", "ACK", "q", done], ["MQ", "NACK", "q", dead], ["MQ", "DLQLEN", "q"]]) == [1, 1, 1]
    assert ws.info()["keys"] == ws.admin.call("DBSIZE") == 3


def test_slow_triggers_leave_runs_for_a_neighbours_trigger():
    def fire(queue, *command):
        return [["MQ", "CREATE", queue], ["MQ", "TRIGGER", queue, "CMD", len(command), *command, "DEBOUNCE", 0], ["MQ", "PUSH", queue, "f", "v"]]

    with start_process(shards=1, args=["--workspace-time-share", 1]) as node:
        admin, c, neighbour = node.client(), Workspace(node).client(), Workspace(node).client()
        before = len(admin.call("CLIENT", "LIST").splitlines())
        neighbour.call("SET", "k", 1)
        c.pipeline([["MULTI"], *[words for i in range(100) for words in fire(i, "EVAL", "for i = 1, 1e7 do end", 0)], ["EXEC"]])
        neighbour.pipeline(fire("q", "DEL", "k"))
        until(lambda: not neighbour.call("EXISTS", "k"))
        assert 0 < len(admin.call("CLIENT", "LIST").splitlines()) - before < 32


def test_history(ws):
    c, neighbour = ws.client(), Workspace(ws.server).client()
    when = c.pipeline([["TEMPORAL.RETAIN", "", 10**7], ["SET", "k", "old"], ["TEMPORAL.SNAPSHOT_AT"], ["FLUSHDB"]])[2]
    assert c.call("TEMPORAL.GET", "k", "AS_OF", when) == b"old" and "no history" in refusal(neighbour, "TEMPORAL.GET", "k", "AS_OF", when)
    assert len(c.call("TEMPORAL.RULES")) == 1 and neighbour.call("TEMPORAL.RULES") == []
    ws.admin.call("WS", "DROP", ws.id)
    assert ws.admin.call("TEMPORAL.RULES") == []


def test_quota_of_bytes(ws):
    c = ws.client()
    ws.quota("BYTES", "64kb")
    for command in ["SET", "k", "x" * 70000], ["SETRANGE", "k", 10**8, "x"], ["SETBIT", "k", 10**9, 1]:
        assert "quota of 65536 bytes" in refusal(c, *command)
    assert c.pipeline([["SET", "k", "x" * 40000]] * 2) == [b"OK"] * 2
    assert b"quota" in c.pipeline_raw([["RPUSH", "l", "x" * 1000]] * 40)[-1] and 60000 < ws.info()["bytes"] < 75000
    c.call("PEXPIRE", "k", 1)
    until(lambda: ws.info()["keys"] == 1)
    assert c.call("RPUSH", "l", "x" * 1000) > 1


def test_quota_of_operations(server):
    ws = Workspace(server, "OPS", 5)
    c = ws.client()
    replies = c.pipeline_raw([["INCR", "n"]] * 1000)
    assert replies[4] == b":5\r\n" and any(b"quota of 5 operations" in reply for reply in replies) and c.call("PING") == b"PONG"
    assert ws.info()["quota_refusals"] == 1000 - int(ws.admin.call("GET", ws.prefix + b"n"))
    until(lambda: c.call_raw("INCR", "n").startswith(b":"), pause=0.05)


def test_users(ws):
    ws.admin.call("ACL", "SETUSER", "u", "reset", "on", ">p", "+@all", b"~" + ws.prefix + b"a*", b"workspace=" + ws.id)
    assert ws.admin.call("ACL", "GETUSER", "u")[b"workspace"] == ws.id and b"workspace=" + ws.id in ws.admin.call("ACL", "LIST")[-1]
    c, elsewhere = ws.server.client(), Workspace(ws.server).client()
    assert c.pipeline([["AUTH", "u", "p"], ["SET", "a", 1], ["KEYS", "*"]]) == [b"OK", b"OK", [b"a"]] and ws.info()["keys"] == 1
    assert "NOPERM" in refusal(c, "GET", "b") and "NOPERM" in refusal(c, "ACL", "SETUSER", "u", "noworkspace")
    elsewhere.call("AUTH", "u", "p")
    assert "already bound" in refusal(elsewhere, "DBSIZE")
    assert "WS LIST" in refusal(ws.admin, "ACL", "SETUSER", "u", "workspace=x")


def test_a_tenant_on_the_admin_port():
    with start_with_admin() as node:
        ws, login = Workspace(node), basic("u", "p")
        ws.admin.pipeline([["SET", "foreign", 1], ["ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + ws.id]])
        assert node.admin.call("DBSIZE", headers=login) == 0 and node.admin.ask("/api/v1/events", None, login).status == 403


def test_version_1_of_the_format_is_read(tmp_path):
    shutil.copytree(pathlib.Path(ROOT) / "tests/fixtures/workspaces-v1/logged", tmp_path / "data")
    with start_moon(folder=str(tmp_path / "data"), appendonly="yes") as node:
        c = node.client()
        rows = c.call("WS", "LIST")
        assert sorted(row[1] for row in rows) == [b"SPREAD", b"TAGGED"]
        for row in rows:
            replies = node.client().pipeline_raw([["WS", "AUTH", row[0], "sesame"], ["GET", "k"], ["SET", "new", 1]])
            assert row[1] in replies[1] and b"quota" in replies[2]


def populate(server):
    spaces = [Workspace(server, mode, token="sesame") for mode in MODES]
    for ws in spaces:
        fill(ws.client(), 50)
        ws.quota("KEYS", 50)
    return [(ws, ws.info()) for ws in spaces]


def assert_whole(server, spaces):
    for ws, was in spaces:
        c = ws.client(server)
        assert {**ws.info(server), "quota_refusals": 0} == was and c.call("DBSIZE") == len(scan(c, "COUNT", 1000)) == 50


@pytest.mark.parametrize("how", ["log", "checkpoint", "dump"])
def test_restart_in_the_middle_of_a_drop(tmp_path, how):
    options = {"folder": str(tmp_path), "appendonly": "no" if how == "dump" else "yes", "args": DEBUG}
    with start_moon(shards=3, **options) as node:
        Workspace(node).admin.pipeline([["SET", "x", 1], ["FLUSHALL"]])
        spaces, gone = populate(node), Workspace(node)
        fill(gone.client(), 16000)
        gone.client().call("FT.CREATE", "ix", "SCHEMA", "t", "TEXT")
        gone.admin.pipeline([["SWAPDB", 0, 1]] * 2)
        assert gone.admin.pipeline([["MULTI"], ["WS", "DROP", gone.id], ["DBSIZE"], ["EXEC"]])[-1][1] > 100
        if how != "log":
            gone.admin.call("SAVE" if how == "dump" else "BGREWRITEAOF")
            until(lambda: int(info(gone.admin, "persistence")["aof_rewrite_in_progress"]) == 0)
        node.kill()
    assert not any(b"sesame" in path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    with start_moon(shards=2, **options) as node:
        c = node.client()
        assert_whole(node, spaces)
        until(lambda: c.call("DBSIZE") == 100, pause=0.05)
        assert "not found" in refusal(c, "WS", "INFO", gone.id) and c.call("FT._LIST") == []
        c.call("DEBUG", "RELOAD" if how == "dump" else "LOADAOF")
        assert_whole(node, spaces)


def test_replica_and_promotion():
    with start_moon(shards=3, args=["--repl-diskless-sync-delay", "0"]) as primary, start_moon(shards=2) as replica:
        spaces, p, r = populate(primary), primary.client(), replica.client()
        follow(r, primary.port)
        spaces += populate(primary)
        p.call("WS", "DROP", spaces.pop()[0].id)
        catch_up(p, r)
        assert r.call("WS", "LIST") == p.call("WS", "LIST") and len(r.call("KEYS", "*:k*")) == 150 and "READONLY" in refusal(r, "WS", "CREATE", "x")
        r.call("REPLICAOF", "NO", "ONE")
        assert_whole(replica, spaces)
        assert "quota" in refusal(spaces[0][0].client(replica), "SET", "new", 1)


def set_triggers_through_either_node(cluster):
    ws = Workspace(cluster.nodes[0])
    for node in cluster.nodes:
        node.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + ws.id)
    for node in cluster.nodes:
        for user in "default", "u":
            c = ws.client(node)
            assert c.pipeline([["AUTH", user, "p"], ["MQ", "CREATE", "q"], ["MQ", "TRIGGER", "q", "CMD", 2, "DEL", "q", "DEBOUNCE", 0]]) == [b"OK"] * 3
            assert user == "default" or "NOPERM" in refusal(c, "MQ", "TRIGGER", "q", "on a channel that is not the user's")
            c.call("MQ", "PUSH", "q", "f", "v")
            until(lambda c=c: c.call("DBSIZE") == 0)


def test_cluster_with_moving_slots_and_a_new_primary():
    with start_cluster(primaries=2, shards=2, args=STEADY) as cluster:
        cluster.wait_ok()
        first, second = cluster.nodes
        spaces = populate(first)
        for node in first, second:
            assert_whole(node, spaces)
            assert "quota" in refusal(spaces[0][0].client(node), "SET", "new", 1)
            for mode in MODES:
                c = Workspace(node, mode).client()
                replies = c.pipeline([["MULTI"], ["EVAL", "redis.call('HSET', KEYS[1], 't', KEYS[1])", 1, "h"], ["EXEC"], ["RPUSH", "l", 1],
                                      ["BLPOP", "l", 0], ["KEYS", "*"], ["RANDOMKEY"], ["GRAPH.LIST"], ["FT.CREATE", "ix", "SCHEMA", "t", "TEXT"]])
                assert replies[4:] == [[b"l", b"1"], [b"h"], b"h", [], b"OK"]
                until(lambda c=c: c.call("FT.SEARCH", "ix", "*") == [1, b"h", [b"t", b"h"]])
                if node is first:
                    c.call("MSET", *(word for i in range(5000) for word in (f"{{t}}{i}", 1)))
                assert c.pipeline([["FLUSHALL"], ["DBSIZE"]]) == [b"OK", 0]
        set_triggers_through_either_node(cluster)
        third = cluster.add()
        cluster.settle()
        first.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 8000, "NODE", third.id)
        until(lambda: third.call("DBSIZE") > 0 and sum(node.call("DBSIZE") for node in cluster.nodes) == 100
              and b"0-8000" in second.call("CLUSTER", "NODES"), pause=0.05)
        replica = cluster.add(primary=third)
        in_sync([third, replica])
        hand_over(replica)
        cluster.settle()
        until(lambda: all(ws.info()["keys"] == 50 for ws, _ in spaces), pause=0.05)  # Wait until the source has dropped its copies.
        assert_whole(replica, spaces)
        for ws, _ in spaces:
            replica.call("WS", "DROP", ws.id)
        assert [node.call("DBSIZE") for node in (first, second, replica)] == [0, 0, 0]


def test_a_tenant_of_a_cluster_has_databases():
    with start_cluster(1) as cluster:
        cluster.wait_ok()
        c = cluster.nodes[0].client()
        c.pipeline([("WS", "AUTH", c.call("WS", "CREATE", "tenant")), ("SET", "k", 1)])
        assert c.pipeline([("COPY", "k", "other", "DB", 1), ("MOVE", "k", 1), ("SELECT", 1), ("DBSIZE",)]) == [1, 1, b"OK", 2]

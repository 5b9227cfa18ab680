"""Tests the change stream. tests/compat/test_captured.py runs all commands through it."""
import json
import os
import random
import re
import select
import shlex
import shutil
import signal
import socket
from pathlib import Path

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.groups import group_info, groups_of, hand_over, in_sync, set_mode
from moonlib.psync import info
from moonlib.resp import Disconnected, encode, parse, to_python
from moonlib.server import ROOT, start_moon
from moonlib.slots import key_on
from moonlib.together import together, until
from moonlib.workspaces import Workspace, refusal

A, B = (key if isinstance(key, str) else key.decode() for key in (key_on(0, 2), key_on(1, 2)))


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, appendonly="yes") as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with connect(node) as client:
        client.pipeline([("FLUSHALL",), ("CONFIG", "SET", "cdc-before-images", "no")])
        yield client


def connect(node):
    return node.client(resp=3)


def start(folder, shards, *args):
    return start_moon(shards=shards, folder=str(folder), appendonly="yes", args=args)


def end(c):
    return c.call("CDC.READ", "*", "$")[0]


def read_all(c, cursor, *options, shard="*"):
    events = []
    while True:
        cursor, *batch = c.call("CDC.READ", shard, cursor, *options)
        if not batch:
            return cursor, events
        events += map(json.loads, batch)
        assert events[-1]["source"]["seq"] == events[-1]["source"]["total"]


def commands(events):
    return [" ".join([event["after"]["command"], *event["after"]["args"]]) for event in events]


def receive(client):
    return to_python(parse(client.read_raw()))


def checkpoint(c):
    done = info(c, "persistence")["aof_rewrites"]
    c.call("BGREWRITEAOF")
    until(lambda: (now := info(c, "persistence"))["aof_rewrites"] != done and now["aof_rewrite_in_progress"] == "0")


def test_the_example_of_the_manual(c):
    page = Path(ROOT, "docs/guides/cdc.md").read_text()
    for line in re.findall(r"^> (.*)", page, re.M):
        reply = c.call(*line.split())
    [got], wanted = map(json.loads, reply[1:]), json.loads(re.search(r"```json(.*?)```", page, re.S)[1])
    assert got.keys() == wanted.keys() and got["source"].keys() == wanted["source"].keys()
    assert all(got[name] == wanted[name] for name in ("op", "before", "after"))
    c.call("CDC.SLOT", "DROP", "audit")


def test_changes_of_engines_are_readable(c):
    cursor = end(c)
    c.call("GRAPH.CREATE", "g")
    c.call("GRAPH.QUERY", "g", "CREATE (:A {n: 1, l: [1.5, true, 'x'], d: date('2020-01-02')})-[:R]->(:B)")
    c.call("GRAPH.QUERY", "g", "MATCH (a:A), (b:B) SET a.n = null, a:B DETACH DELETE b")
    c.call("GRAPH.QUERY", "g", "CREATE INDEX FOR (a:A) ON (a.n)")
    c.call("MQ", "CREATE", "q")
    message = c.call("MQ", "PUSH", "q", "f", "v").decode()
    c.call("MQ", "POP", "q")
    c.call("MQ", "ACK", "q", message)
    for name in "ab":
        c.call("VADD", "v", "VALUES", 2, 0, 2, name, "SETATTR", '{"a":1}')
    c.call("VREM", "v", "a")
    changes = [change for event in read_all(c, cursor)[1] for change in event["after"]["changes"]]
    names = {change["value"]: change.get("key", change.get("label")) for change in changes if change["op"] == "name"}
    for wanted in (
        {"op": "create", "node": 0, "labels": [names["A"]], "properties": {str(names["n"]): 1, str(names["l"]): [1.5, True, "x"], str(names["d"]): "2020-01-02"}},
        {"op": "create", "edge": 0, "source": 0, "target": 1, "type": 0}, {"op": "set", "node": 0, "key": names["n"], "value": None},
        {"op": "add-label", "node": 0, "label": names["B"]}, {"op": "delete", "node": 1}, {"op": "index", "kind": "range", "present": True},
        {"op": "push", "id": message, "fields": ["f", "v"]}, {"op": "state", "state": "leased", "deliveries": 1}, {"op": "remove", "id": message},
        {"op": "add", "element": "b", "vector": [0, 2], "attributes": '{"a":1}'}, {"op": "remove", "element": "a"},
    ):
        assert any(wanted.items() <= change.items() for change in changes), (wanted, changes)


def test_refusals_say_what_to_do(node, c):
    cursor = end(c).decode()
    for command, wanted in {
        "READ 2 0": "no such shard", "READ elsewhere/log 0": "no such shard", f"READ * {cursor[:-1]}": "invalid cursor", "READ * ''": "invalid cursor",
        "READ * 0 LIMIT 0": "positive", "READ * 0 LIMIT": "use CDC.READ", "READ * 0 FORMAT XML": "JSON or RESP", "READ * 0 DB 99": "range",
        "READ * @none": "CDC.SLOT CREATE", "SUBSCRIBE * @none": "no such slot", f"ACK {cursor}": "not subscribed", "SLOT CREATE 'a b'": "no blanks",
        "SLOT DROP none": "no such slot", "SLOT ADVANCE none 0": "invalid cursor", "APPLY k queue x 1": "checksum", "APPLY k list x 1": "syntax",
    }.items():
        assert wanted in refusal(c, *shlex.split("CDC." + command)), command
    assert c.call("CDC.READ", "*", f" {cursor}\r\n") == [cursor.encode()]
    assert "HELLO 3" in refusal(node.client(), "CDC.SUBSCRIBE", "*", 0)
    assert refusal(Workspace(node).client(), "CDC.READ", "*", 0)


def test_any_bytes_in_both_formats(c):
    cursor = end(c)
    texts = ["", "é€", "x" * 1_200_000, *("a" * (i % 11) + chr(i) + "b" * (i % 7) for i in range(128))]
    c.call("RPUSH", b"\xff", *texts)
    [event] = read_all(c, cursor)[1]
    assert event["after"] == {"command": "RPUSH", "args": [{"_b64": "/w=="}, *texts], "key": {"_b64": "/w=="}}
    assert c.call("CDC.READ", "*", cursor, "FORMAT", "RESP")[1] == [
        b"u", event["ts_ms"], None, [b"RPUSH", b"\xff", *map(str.encode, texts)], list(event["source"].values())[2:]]


def test_a_transaction_comes_whole_with_one_flush_in_its_place(c):
    cursor = end(c)
    c.pipeline([("MULTI",), ("SET", B, 1), ("FLUSHALL",), ("MSET", A, 2, B, 2), ("EXEC",), ("SELECT", 1), ("SET", "user:1", 3)])
    events = list(map(json.loads, c.call("CDC.READ", "*", cursor, "LIMIT", 1)[1:]))
    assert commands(events) == [f"SET {B} 1", "FLUSHALL", f"SET {A} 2", f"SET {B} 2"]
    assert "slots" not in events[1]["after"] and len({event["source"]["txid"] for event in events}) == 1
    for options in ("DB", 1), ("MATCH", "user:"), ("match", "user:*"):
        assert commands(read_all(c, cursor, *options)[1]) == ["FLUSHALL", "SET user:1 3"]
    events = read_all(c, cursor, "DB", 0, shard=0)[1]
    assert commands(events) == ["FLUSHALL", f"SET {A} 2"] and events[0]["after"]["slots"][:2] == [[0, 31], [64, 95]]


def test_before_images(c):
    c.pipeline([("MULTI",), ("MSET", A, 1, B, 1), ("CONFIG", "SET", "cdc-before-images", "yes"), ("EXEC",)])
    cursor = end(c)
    steps = [("SET k 1", "c", None), ("INCR k", "u", "1"), ("MOVE k 1", "u", "2"), ("HSET k f v", "c", None), ("HDEL k f", "u", ["f", "v"]),
             ("ZADD k 1.5 m", "c", None), ("DEL k", "d", ["m", "1.5"]), ("RPUSH k a b", "c", None), ("SET k " + "x" * 70000, "u", ["a", "b"]),
             ("DEL k", "d", None), ("SADD k a", "c", None), ("PEXPIRE k 1", "u", ["a"])]
    c.pipeline([step[0].split() for step in steps])
    until(lambda: c.call("DBSIZE") == 2)
    c.call("RENAME", A, B)
    events = read_all(c, cursor)[1]
    seen = [(event["op"], event["before"] and event["before"]["value"]) for event in events]
    assert seen == [step[1:] for step in steps] + [("d", ["a"]), ("d", "1"), ("d", "1"), ("u", None)]
    assert events[len(steps)]["before"]["expires"] > 0


def test_a_blocked_read_ends_by_a_change_by_time_or_by_request(node, c):
    cursor = end(c)
    assert c.call("CDC.READ", "*", cursor, "BLOCK", 1) == [cursor]
    with connect(node) as waiter:
        waiter_id = waiter.call("CLIENT", "ID")

        def block():
            waiter.send(encode(["CDC.READ", "*", cursor, "BLOCK", 0, "MATCH", "k"]))
            until(lambda: info(c, "clients")["blocked_clients"] == "1")

        for how, wanted in ("TIMEOUT", cursor.decode()), ("ERROR", "UNBLOCKED"):
            block()
            assert c.call("CLIENT", "UNBLOCK", waiter_id, how) == 1 and wanted in str(receive(waiter))
        block()
        c.pipeline([("SET", "other", 1), ("SET", "k", 1)])
        cursor, event = receive(waiter)
        assert commands([json.loads(event)]) == ["SET k 1"]
        block()
    until(lambda: info(c, "clients")["blocked_clients"] == "0")


def test_a_subscriber_gets_as_much_as_its_credit(node, c):
    c.call("ACL", "SETUSER", "reader", "on", ">pw", "+@all", "~*")
    c.call("CDC.SLOT", "CREATE", "s", "$")
    for i in range(7):
        c.call("SET", "k", i)
    with connect(node) as s:
        def acknowledge(cursor):
            s.send(encode(["CDC.ACK", cursor]))
            return next(reply for reply in [receive(s), receive(s)] if isinstance(reply, list))

        s.call("AUTH", "reader", "pw")
        assert s.call("CDC.SUBSCRIBE", "*", "@s", "CREDIT", 3) == b"OK"
        kind, first, *events = receive(s)
        assert kind == b"cdc" and len(events) == 3
        assert "no unacknowledged batch" in refusal(s, "CDC.ACK", end(c))
        _, second, *events = acknowledge(first)
        assert commands(map(json.loads, events)) == ["SET k 3", "SET k 4", "SET k 5"]
        assert [slot[b"cursor"] for slot in c.call("CDC.SLOT", "LIST")] == [first]
        assert s.pipeline([("CDC.UNSUBSCRIBE",), ("CDC.SUBSCRIBE", "*", second)]) == [b"OK", b"OK"]
        assert commands(map(json.loads, receive(s)[2:])) == ["SET k 6"]
        c.pipeline([("ACL", "SETUSER", "reader", "resetkeys", "~own:*"), ("SET", "k", "secret")])
        assert receive(s)[0] == b"cdc-error" and refusal(s, "CDC.READ", "*", 0).startswith("NOPERM")
    c.call("CDC.SLOT", "DROP", "s")


def test_only_the_pattern_of_all_keys_gives_the_stream(node, c):
    c.call("ACL", "SETUSER", "some", "on", ">pw", "+@all")
    with connect(node) as u:
        u.call("AUTH", "some", "pw")
        for rule in "~?", "~[^s]*", "~\\*", "%W~*", "~own:*":
            c.call("ACL", "SETUSER", "some", "resetkeys", rule)
            for command in "READ * $", "SUBSCRIBE * $", "SLOT CREATE s", "SLOT DROP s":
                assert refusal(u, *f"CDC.{command}".split()).startswith("NOPERM"), (rule, command)


def test_a_reader_that_loses_its_right_gets_no_more(node, c):
    c.call("ACL", "SETUSER", "former", "on", ">pw", "+@all", "%R~*")
    with connect(node) as u:
        u.call("AUTH", "former", "pw")
        u.send(encode(["CDC.READ", "*", end(u), "BLOCK", 0]))
        until(lambda: info(c, "clients")["blocked_clients"] == "1")
        c.pipeline([("ACL", "SETUSER", "former", "resetkeys"), ("SET", "k", "secret")])
        assert u.read_raw().startswith(b"-NOPERM")


def test_a_subscriber_cannot_enter_a_workspace(node, c):
    workspace, cursor = Workspace(node), end(c)
    c.call("SET", "k", 1)
    c.call("CDC.SUBSCRIBE", "*", cursor, "CREDIT", 1)
    assert receive(c)[0] == b"cdc"
    assert "RESET" in refusal(c, "WS", "AUTH", workspace.id)


def test_a_refused_change_leaves_memory_and_log_equal(tmp_path):
    with start(tmp_path, 1) as node, connect(node) as c:
        c.pipeline([("VADD", "wide", "VALUES", 3, 1, 2, 3, "a"), ("VADD", "narrow", "VALUES", 2, 1, 2, "a")])
        cursor = end(c)
        c.pipeline([("VADD", "wide", "VALUES", 3, 3, 2, 1, "b"), ("VREM", "wide", "b"), ("VADD", "wide", "VALUES", 3, 3, 2, 1, "c"), ("VREM", "wide", "a")])
        add, *_, remove = (event[3][2:] for event in c.call("CDC.READ", "*", cursor, "FORMAT", "RESP")[1:])
        assert refusal(c, "CDC.APPLY", "wide", add[0], add[1] + b"\xff", *add[2:]) and c.call("VCARD", "wide") == 1
        c.pipeline([("COPY", "narrow", "emptied"), ("CDC.APPLY", "emptied", *remove)])
        assert c.call("EXISTS", "emptied") == 0
        assert refusal(c, "CDC.APPLY", "narrow", *add)
        count = c.call("VCARD", "narrow")
    with start(tmp_path, 1) as node, connect(node) as c:
        assert (c.call("VCARD", "narrow"), c.call("EXISTS", "emptied")) == (count, 0)


def test_a_cursor_into_lost_writes_is_refused_though_others_took_their_place(tmp_path):
    """The copied directory lacks the newest writes, as after a power loss soon after a clean start, or after restoring a backup."""
    def write(c, value):
        c.pipeline([("SET", "k", value)] * 2)
        return [c.call("CDC.READ", "*", kept, "LIMIT", limit)[0] for limit in (1, 2)]

    (tmp_path / "a").mkdir()
    with start(tmp_path / "a", 1) as node, connect(node) as c:
        c.call("SET", "k", 0)
        kept = end(c)
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    with start(tmp_path / "a", 1) as node, connect(node) as c:
        lost = write(c, 1)
    with start(tmp_path / "b", 1) as node, connect(node) as c:
        for _ in range(3):
            for cursor in lost:
                assert c.call_raw("CDC.READ", "*", cursor).startswith(b"-CURSORTOOOLD")
            write(c, 2)


def test_a_cursor_at_the_start_of_a_generation_is_refused_after_a_rollback(tmp_path):
    """The copy lacks a write, and its next start begins a generation with the same number."""
    (tmp_path / "a").mkdir()
    with start(tmp_path / "a", 1) as node, connect(node) as c:
        c.call("SET", "k", "kept")
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    with start(tmp_path / "a", 1) as node, connect(node) as c:
        c.call("SET", "k", "lost")
    with start(tmp_path / "a", 2) as node, connect(node) as c:
        cursor = end(c)
    with start(tmp_path / "b", 2) as node, connect(node) as c:
        assert c.call_raw("CDC.READ", "*", cursor).startswith(b"-CURSORTOOOLD")
    with start(tmp_path / "a", 3) as node, connect(node) as c:
        c.call("SET", "k", "next")
        assert commands(map(json.loads, c.call("CDC.READ", "*", cursor, "BLOCK", 0)[1:])) == ["SET k next"]


@pytest.mark.full
def test_a_restart_does_not_hide_that_the_log_was_off(tmp_path):
    with start(tmp_path, 1, "--save", "") as node, connect(node) as c:
        c.pipeline([("SET", "k", 1), ("CDC.SLOT", "CREATE", "s")])
        cursor = end(c)
        c.call("CONFIG", "SET", "log-retention", 3600, "appendonly", "no")
        refusal(c, "CDC.READ", "*", cursor, "BLOCK", 0)
        c.pipeline([("SET", "unlogged", 1), ("CONFIG", "SET", "appendonly", "yes")])
        until(lambda: c.call_raw("CDC.READ", "*", 0).startswith(b"*"))
        c.call("SET", "k", 2)
    with start(tmp_path, 1, "--log-retention", 3600) as node, connect(node) as c:
        assert c.call_raw("CDC.READ", "*", cursor).startswith(b"-CURSORTOOOLD")


def test_a_slot_keeps_snapshot_and_log_until_it_lags_too_far(tmp_path):
    (tmp_path / "key").write_text("ab" * 32)
    (tmp_path / "key").chmod(0o600)
    encrypted = ["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", tmp_path / "key"]
    for turn in range(2):
        with start(tmp_path, 2 - turn, *encrypted) as node, connect(node) as c:
            if turn == 0:
                c.call("MSET", A, "old", B, "old")
                checkpoint(c)
                c.call("CDC.SLOT", "CREATE", "s")
                inside = c.call("CDC.READ", "*", "@s", "LIMIT", 1)[0]
            c.call("SET", "k", turn)
            checkpoint(c)
            node.kill()
    with start(tmp_path, 1, *encrypted) as node, connect(node) as c:
        events = read_all(c, "@s")[1]
        assert [(event["op"], event["after"]["args"][1]) for event in events] == [("r", "old"), ("r", "old"), ("u", "0"), ("u", "1")]
        assert read_all(c, inside)[1] == events[1:]
        assert refusal(c, "CDC.SLOT", "CREATE", "s").startswith("BUSYSLOT")
        c.call("CONFIG", "SET", "cdc-max-lag", 10)
        assert c.call("CDC.SLOT", "LIST")[0][b"state"] == b"broken"
        assert re.match("CURSORTOOOLD .*create it again", refusal(c, "CDC.READ", "*", "@s"))
        checkpoint(c)
        assert not list(tmp_path.glob("log/log-00000001-*"))
        assert re.match("CURSORTOOOLD .*cursor 0", refusal(c, "CDC.READ", "*", inside))
        assert [event["op"] for event in read_all(c, 0)[1]] == ["r"] * 3
        c.send(encode(["CDC.READ", "*", end(c), "BLOCK", 0]))  # This blocked read must not delay the stop.


@pytest.mark.full
def test_a_log_that_is_switched_on_and_off(c):
    with start_moon() as other, connect(other) as o:
        cursor = end(c)
        for turn in range(2):
            assert "appendonly yes" in refusal(o, "CDC.READ", "*", 0)
            o.pipeline([("SET", "k", turn), ("CONFIG", "SET", "appendonly", "yes")])
            until(lambda: o.call_raw("CDC.READ", "*", 0).startswith(b"*"))
            assert refusal(o, "CDC.READ", "*", cursor).startswith("CURSORTOOOLD")
            o.call("CDC.SLOT", "CREATE", turn)
            cursor, events = read_all(o, 0)
            assert commands(events) == [f"SET k {turn}"]
            o.call("CONFIG", "SET", "appendonly", "no")
            assert "appendonly yes" in refusal(o, "CDC.READ", "*", cursor, "BLOCK", 0)


def test_the_first_format_is_read(tmp_path):
    shutil.copytree(Path(ROOT, "tests/fixtures/cdc-v1/log"), tmp_path / "log")
    with start(tmp_path, 1) as node, connect(node) as c:
        [event] = read_all(c, "@s")[1]
        assert (event["before"]["value"], commands([event])) == ("old", ["SET k new"])


def keys_by_stream(c):
    keys = set()
    for event in read_all(c, 0)[1]:
        {"SET": keys.add, "DEL": keys.remove}[event["after"]["command"]](event["after"]["key"].encode())
    return keys


@pytest.mark.full
def test_each_primary_has_its_stream_through_a_migration_and_a_failover():
    with start_cluster(2, 1, args=["--appendonly", "yes", "--cluster-lease-time", 10000]) as cluster:
        (source, _), (target, heir) = map(in_sync, groups_of(cluster))
        keys = {b"{b}%d" % i for i in range(100)}  # These keys are in slot 3300.
        for key in keys:
            source.call("SET", key, 1)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", target.id)
        soon(lambda: (keys_by_stream(source), keys_by_stream(target)) == (set(), keys))
        cursor = end(target)
        hand_over(heir)
        soon(lambda: in_sync([target, heir])[0] is heir)
        assert heir.error("CDC.READ", "*", cursor).startswith("CURSORTOOOLD")
        checkpoint(heir)
        assert keys_by_stream(heir) == keys


@pytest.mark.full
def test_events_of_a_sync_group_wait_for_its_replica():
    with start_cluster(2, 1, args=["--appendonly", "yes", "--cluster-lease-time", 10000]) as cluster:
        members = groups_of(cluster)[0]
        set_mode(members, "sync")
        primary, replica = in_sync(members)
        with connect(primary) as writer, connect(primary) as reader, connect(primary) as subscriber:
            cursor = end(reader)
            subscriber.call("CDC.SUBSCRIBE", "*", cursor)
            reader.send(encode(["CDC.READ", "*", cursor, "BLOCK", 0]))
            until(lambda: info(primary, "clients")["blocked_clients"] == "1")
            replica.signal(signal.SIGSTOP)
            try:
                os.waitid(os.P_PID, replica.server.pid, os.WSTOPPED)
                writer.send(encode(["SET", "b", 1]))
                until(lambda: info(primary, "clients")["blocked_clients"] == "0")
                early = b"".join(sock.recv(9999, socket.MSG_PEEK) for sock in select.select([reader.socket, subscriber.socket], [], [], 0.3)[0])
                assert b"SET" not in early or str(group_info(primary)).count("standing=in-sync") == 1
            finally:
                replica.signal(signal.SIGCONT)
            assert b"SET" in reader.read_raw()
            while len(batch := receive(subscriber)) == 2:
                pass
            assert b"SET" in batch[2]


class Bank:
    """Writers move money between accounts and set pairs of keys. A model that follows the change stream must never see half of either."""

    def __init__(self):
        self.model, self.cursor, self.seen = {}, "@bank", set()

    def write(self, node, rng):
        with pytest.raises((Disconnected, ConnectionError)), connect(node) as c:
            while True:
                pairs = [("MSET", f"left{n}", v, f"right{n}", -v) for n in rng.sample(range(40), 8) for v in [rng.randint(1, 99)]]
                c.pipeline([*pairs, ("MULTI",), ("INCRBY", rng.randrange(9), 5), ("DECRBY", rng.randrange(9), 5), ("EXEC",),
                            ("FLUSHALL",) if rng.random() < 0.02 else ("PING",)])

    def follow(self, c, *options):
        self.cursor, *batch = c.call("CDC.READ", "*", self.cursor, *options)
        for event in map(json.loads, batch):
            source, command, args = event["source"], event["after"]["command"], event["after"]["args"]
            place = source["generation"], source["shard"], source["lsn"]
            assert place not in self.seen and "slots" not in event["after"]
            self.seen.add(place)
            if command == "FLUSHALL":
                self.model.clear()
            else:
                self.model[args[0]] = int(args[1]) + {"SET": 0, "INCRBY": self.model.get(args[0], 0)}[command]
            assert source["seq"] < source["total"] or sum(self.model.values()) == 0
        c.call("CDC.SLOT", "ADVANCE", "bank", self.cursor)
        return len(batch)

    def run_until_killed(self, node, c, rng):
        def read():
            try:
                c.call(rng.choice(["PING", "BGREWRITEAOF"]))
                goal = len(self.seen) + rng.randint(500, 2500)
                while len(self.seen) < goal:
                    self.follow(c, "BLOCK", 0, "LIMIT", rng.choice([1, 50, 5000]))
            finally:
                node.kill()

        together(read, *(lambda seed=seed: self.write(node, random.Random(seed)) for seed in rng.sample(range(9999), 4)))


@pytest.mark.parametrize("kills", [3, pytest.param(40, marks=pytest.mark.full)])
def test_the_stream_equals_the_keyspace_after_kills(tmp_path, kills):
    bank, rng = Bank(), random.Random(3)
    for turn in range(kills + 1):
        with start(tmp_path, 4 - turn % 4, "--appendfsync", ("everysec", "always", "no")[turn % 3], "--shard-lending", "no") as node, connect(node) as c:
            if turn == 0:
                c.call("CDC.SLOT", "CREATE", "bank")
            until(lambda c=c: bank.follow(c, "LIMIT", 10000) == 0)
            assert bank.model == {key.decode(): int(c.call("GET", key)) for key in c.call("KEYS", "*")}
            if turn < kills:
                bank.run_until_killed(node, c, rng)


@pytest.mark.full
def test_the_end_is_found_while_a_checkpoint_deletes_the_wal(tmp_path):
    with start(tmp_path, 1, "--auto-aof-rewrite-percentage", 0) as node, connect(node) as c, connect(node) as seeker:
        for _ in range(3):
            for _ in range(200):
                c.call("EVAL", "local v = string.rep('x', 1000) for i = 1, 1000 do redis.call('SET', KEYS[1], v) end", 1, "k")
            seeker.send(encode(("CDC.READ", "*", "$")))
            c.call("BGREWRITEAOF")
            reply = seeker.read_raw()
            assert reply.startswith(b"*1"), reply
            until(lambda: info(c, "persistence")["aof_rewrite_in_progress"] == "0")

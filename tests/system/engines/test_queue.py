"""Tests the MQ commands. Leases and delays either last an hour or are waited for, so no test depends on the machine's speed."""
import random
import re
import shlex
from collections import Counter
from pathlib import Path

import pytest

from moonlib.psync import catch_up, follow
from moonlib.resp import Disconnected, ReplyError, encode, parse, to_python
from moonlib.server import ROOT, start_moon
from moonlib.slots import key_on
from moonlib.together import together, until
from moonlib.workspaces import MODES, Workspace, refusal

DEBUG = ["--enable-debug-command", "yes"]
HOUR = 3_600_000
KEYS = [key_on(0, 2), key_on(1, 2)]


class Queue:
    def __init__(self, client, key="q"):
        self.client, self.key = client, key

    def __call__(self, verb, *args):
        return self.client.call("MQ", *verb.split(), self.key, *args)

    def create(self, *settings):
        assert self("CREATE", "LEASE", HOUR, *settings) == b"OK"
        return self

    def refusal(self, verb, *args):
        return refusal(self.client, "MQ", *verb.split(), self.key, *args)

    def ids(self, verb, *args):
        return [message[0] for message in self(verb, *args)]

    def info(self, name):
        return self("INFO")[name.encode()]


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with connect(node) as client:
        client.call("FLUSHALL")
        yield client


def connect(node):
    return node.client(resp=3)


def reports(c, line):
    return f"\n{line}\r".encode() in c.call("INFO")


def answer(client):
    return to_python(parse(client.read_raw()))


def test_refusals_say_what_to_do_and_change_nothing(c):
    Queue(c).create("MAXLEN", 1)("PUSH", "f", "v")
    c.call("MSET", "text", 1, "{taken}::mq:dlq", 1)
    before = c.call("DEBUG", "DIGEST")
    for command, wanted in {
        "PUSH none f v": "NOQUEUE .*MQ CREATE", "POP none BLOCK 0": "NOQUEUE", "DLQ REPLAY none": "NOQUEUE", "PUSH text f v": "WRONGTYPE",
        "PUSH q f v": "QUEUEFULL .*raise it", "PUSH q f v g": "ERR wrong number", "PUSH q f v DELAY -1": "ERR invalid DELAY value",
        "CREATE new MAXDELIVERY x": "ERR invalid MAXDELIVERY value", "CREATE q MAXLEN 5 LEASE": "ERR syntax error: use MQ CREATE",
        "CREATE a}b": "ERR .*choose a name", "CREATE ''": "ERR .*choose a name", "CREATE taken": "WRONGTYPE .*rename",
        "POP q COUNT 0": "ERR invalid COUNT value", "POP q BLOCK x": "ERR invalid BLOCK", "ACK q 1-1/0": "ERR invalid message ID",
        "ACK q ''": "ERR invalid message ID", "DROP q": "PENDINGEXISTS .*FORCE", "DLQ EAT q": "ERR syntax", "PUBLISH q f v": "ERR .*TXN BEGIN",
        "TRIGGER q CMD 3 INCR n": "ERR CMD takes", "TRIGGER q CMD 1 NOPE": "ERR unknown", "TRIGGER q CMD 1 INCR": "ERR wrong number",
        "TRIGGER q CMD 3 BLPOP l 0": "ERR .*cannot block", f"TRIGGER q {'x' * 70000}": "ERR .*64 KiB", "EAT q": "ERR unknown MQ subcommand",
    }.items():
        assert re.match(wanted, refusal(c, "MQ", *shlex.split(command))), command
    assert c.call("DEBUG", "DIGEST") == before
    assert c.call("MQ", "ACK", "none", "1-1") == 0


def test_random_commands_agree_with_a_model(c):
    q, rng = Queue(c).create(), random.Random(1)
    fresh, returned, leased, dead, deliveries, bodies = [], set(), [], [], Counter(), {}
    for step in range(1500):
        draw = rng.random()
        if draw < 0.35:
            body = [b"n", b"%d" % step, rng.choice([b"delay", b"DEDUP", b""]), rng.randbytes(rng.choice([0, 5, 2000]))]
            fresh.append(q("PUSH", *body, "DELAY", 0, "DEDUP", ""))
            bodies[fresh[-1]] = body
        elif draw < 0.55:
            count = rng.randint(1, 4)
            peeked, popped = q("PEEK", "COUNT", count), q("POP", "COUNT", count)
            assert peeked == popped and len(popped) == min(count, len(fresh) + len(returned))
            for id_, body in popped:
                assert body == bodies[id_] and (id_ in returned if returned else id_ == fresh.pop(0))
                returned.discard(id_)
                leased.append(id_)
                deliveries[id_] += 1
        elif leased:
            id_ = leased.pop(rng.randrange(len(leased)))
            assert q("ACK" if draw < 0.7 else "NACK", id_, id_, *fresh[:1]) == 1
            if draw >= 0.7:
                (dead.append if deliveries[id_] == 3 else returned.add)(id_)
    assert [q.info(name) for name in ("ready", "in-flight", "dead-letters")] == [len(fresh) + len(returned), len(leased), len(dead)]
    assert dead and [body for _, body in q("DLQ READ")] == [bodies[id_] for id_ in dead]
    q("CREATE", "MAXLEN", q("LEN") + 2)
    assert (q("DLQ REPLAY"), q("DLQLEN")) == (2, len(dead) - 2)
    assert (q("DROP", "FORCE"), c.call("DBSIZE")) == (b"OK", 0)


def test_a_stale_receipt_is_refused(c):
    q = Queue(c).create()
    id_ = q("PUSH", "f", "v")
    [[_, _, stale, _]] = q("POP", "LEASE", 1, "WITHRECEIPTS")
    until(lambda: q.info("ready") == 1)
    assert q.refusal("EXTEND", id_).startswith("LEASEEXPIRED")
    [[again, _, receipt, deliveries]] = q("POP", "WITHRECEIPTS")
    assert (again, deliveries) == (id_, 2)
    for verb in ("ACK", "NACK", "EXTEND"):
        assert re.match("LEASEEXPIRED .*longer LEASE", q.refusal(verb, receipt, stale))
    assert (q("EXTEND", receipt, "LEASE", HOUR), q("POP"), q("EXTEND", receipt, 1)) == (1, [], 1)
    until(lambda: q.info("ready") == 1)
    assert (q("ACK", receipt), q("LEN")) == (1, 0)


@pytest.mark.parametrize("key", [*KEYS, "block", "streams"])
def test_blocked_consumers_wake(node, c, key):
    q = Queue(c, key).create("MAXDELIVERY", 0)
    q("PUSH", "not", "yet", "DELAY", HOUR)
    assert (q("POP", "BLOCK", 1), q("POP", "COUNT", 1)) == (None, [])
    with node.client() as waiter:
        def woken_by(*command):
            waiter.send(encode(["MQ", "POP", key, "BLOCK", 0]))
            until(lambda: reports(c, "blocked_clients:1"))
            q(*command)
            return answer(waiter)

        [[id_, body]] = woken_by("PUSH", "f", "v")
        assert woken_by("EXTEND", id_, 10) == woken_by("NACK", id_, "DELAY", 10) == woken_by("NACK", id_) == [[id_, body]]
        assert woken_by("PUSH", "f", "late", "DELAY", 10)[0][1] == [b"f", b"late"]
        assert "NOQUEUE" in str(woken_by("DROP", "FORCE"))


def test_dead_letters_move_by_themselves_and_follow_the_key(c):
    q = Queue(c, KEYS[0]).create("MAXDELIVERY", 1)
    ids = c.pipeline([("MQ", "PUSH", q.key, "n", i) for i in range(200)])
    c.pipeline([("MULTI",), ("MQ", "POP", q.key, "COUNT", 200, "LEASE", 5), ("RENAME", q.key, KEYS[1]), ("RENAME", KEYS[1], "{t}q"),
                ("SET", "{t}q::mq:dlq", "in the way"), ("EXEC",), ("SWAPDB", 0, 3), ("SELECT", 3)])
    q.key = "{t}q"
    until(lambda: q.info("exhausted") == 200)
    assert q("POP") == []
    c.call("DEL", "{t}q::mq:dlq")
    until(lambda: c.call("XLEN", "{t}q::mq:dlq") == 200)
    assert (q.ids("DLQ READ"), q("LEN")) == (ids, 0)


def test_deduplication_outlasts_the_message_but_not_the_window(c):
    q = Queue(c).create()
    id_ = q("PUSH", "f", 1, "DEDUP", "a")
    q("ACK", *q.ids("POP"))
    assert (q("PUSH", "f", 2, "dedup", "a", "delay", 5), q("LEN")) == (id_, 0)
    q("CREATE", "DEDUPWINDOW", 1)
    until(lambda: q("PUSH", "f", 3, "DEDUP", "a") != id_)
    until(lambda: q.info("dedup-ids") == 0)


@pytest.mark.parametrize("mode", [None, *MODES])
def test_triggers_and_dead_letters_in_any_workspace(node, c, mode):
    space = Workspace(node, mode) if mode else node
    q, listener = Queue(space.client()).create("DEBOUNCE", 10, "MAXDELIVERY", 1), space.client()
    listener.call("SUBSCRIBE", "mq:trigger:q")
    for message, delay in (b"first", 0), (b"second", 20):
        q("TRIGGER", message)
        q.client.call("EVAL", "for i = 1, 20 do redis.call('MQ', 'PUSH', KEYS[1], 'n', i, 'DELAY', ARGV[1]) end", 1, "q", delay)
        assert answer(listener) == [b"message", b"mq:trigger:q", message]
    q("TRIGGER", "CMD", 5, "MSET", KEYS[0], 1, KEYS[1], 2, "DEBOUNCE", 0)
    q("PUSH", "f", "v")
    until(lambda: q.client.call("MGET", *KEYS) == [b"1", b"2"])
    q("NACK", *q.ids("POP"))
    assert q("DLQLEN") == len(q.client.call("KEYS", "*::mq:dlq")) == 1
    assert q.client.call("DBSIZE") == c.call("DBSIZE") == 4


def test_a_loop_of_triggers_is_cut(node, c):
    queues = [Queue(c, key).create() for key in KEYS]
    for q, other in zip(queues, reversed(KEYS)):
        q("TRIGGER", "CMD", 5, "MQ", "PUSH", other, "f", "v", "DEBOUNCE", 0)
    queues[0]("PUSH", "f", "v")
    until(lambda: "8 triggers in a row" in node.log_tail())
    assert [q("LEN") for q in queues] == [5, 4]


def test_a_trigger_has_the_rights_of_its_user(node, c):
    c.call("ACL", "SETUSER", "worker", "on", ">pw", "+@all", "~q*")
    worker = connect(node)
    worker.call("AUTH", "worker", "pw")
    q = Queue(worker).create("DEBOUNCE", 1)
    assert q.refusal("TRIGGER", "CMD", 2, "INCR", "other").startswith("NOPERM")
    assert q.refusal("TRIGGER", "hello").startswith("NOPERM")
    q("TRIGGER", "CMD", 2, "INCR", "q-count")
    for client, kept in (worker, b"none"), (c, b"command"):
        client.call("RESTORE", "q2", 0, c.call("DUMP", "q"), "REPLACE")
        assert Queue(c, "q2").info("trigger") == kept
        for key in "q3", "q4", "q5", "q6":  # These keys are on both shards.
            client.pipeline([["TXN", "BEGIN"], ["RESTORE", key, 0, c.call("DUMP", "q"), "REPLACE"], ["TXN", "COMMIT"]])
            assert Queue(c, key).info("trigger") == kept
    c.call("ACL", "SETUSER", "worker", "-incr")
    q("PUSH", "f", "v")
    until(lambda: "trigger failed: NOPERM" in node.log_tail())
    assert c.call("GET", "q-count") is None


def test_a_queue_is_never_evicted():
    with start_moon(shards=2, args=["--maxmemory-policy", "allkeys-lru"]) as node, connect(node) as c:
        q, big = Queue(c).create(), "x" * 100_000
        c.pipeline([("SET", i, big) for i in range(20)])
        c.call("CONFIG", "SET", "maxmemory", int(re.search(rb"used_memory:(\d+)", c.call("INFO"))[1]) + 2_000_000)
        pushed = 0
        with pytest.raises(ReplyError, match="OOM"):
            for pushed in range(5000):
                q("PUSH", pushed, big)
        assert q("LEN") == pushed > 0 and c.call("DBSIZE") < 21
        assert sum(q("ACK", *q.ids("POP")) for _ in range(pushed)) == pushed
        until(lambda: c.call_raw("MQ", "PUSH", "q", "f", "v").startswith(b"$"))


def fill(q, count):
    """Fills the queue with messages in every state."""
    q.create("MAXDELIVERY", 2, "DEDUPWINDOW", HOUR)("TRIGGER", "hello", "DEBOUNCE", HOUR)
    q.client.pipeline([("MQ", "PUSH", q.key, "n", i, "DEDUP", i, "DELAY", HOUR * (i % 7 == 0)) for i in range(count)])
    q("NACK", *q.ids("POP", "COUNT", count // 2)[:20])
    q("NACK", *q.ids("POP", "COUNT", 10)[:5])


@pytest.mark.parametrize("log, save, running", [("yes", "BGREWRITEAOF", "aof_rewrite"), ("no", "BGSAVE", "rdb_bgsave")])
def test_a_snapshot_is_of_one_moment_while_the_queue_changes(tmp_path, log, save, running):
    with start_moon(shards=1, args=DEBUG, folder=str(tmp_path), appendonly=log) as node, connect(node) as c:
        q = Queue(c)
        fill(q, 3000)
        leased = q.ids("POP", "COUNT", 500)
        moments = [c.call("DEBUG", "DIGEST")]
        c.call(save)
        for change in ("ACK", *leased), ("POP", "COUNT", 900), ("PUSH", "f", "v"), ("TRIGGER", ""):
            moments.append(c.pipeline([("MQ", change[0], "q", *change[1:]), ("DEBUG", "DIGEST")])[1])
        until(lambda: reports(c, f"{running}_in_progress:0"))
        node.kill()
    with start_moon(shards=3, args=DEBUG, folder=str(tmp_path), appendonly=log) as node, connect(node) as c:
        assert c.call("DEBUG", "DIGEST") in (moments[-1:] if log == "yes" else moments)


def test_a_replica_leaves_deadlines_to_its_primary_until_it_is_promoted(node, c):
    fill(Queue(c, "old"), 100)
    with start_moon(args=DEBUG) as replica, connect(replica) as r:
        follow(r, node.port)
        q = Queue(c).create("MAXDELIVERY", 1)
        ids = [q("PUSH", "n", i) for i in range(2)]
        q("POP", "LEASE", 1)
        until(lambda: q("DLQLEN") == 1)
        c.pipeline([("RENAME", "{q}::mq:dlq", "aside"), ("SET", "{q}::mq:dlq", "in the way")])
        q("POP", "LEASE", 1)
        catch_up(c, r)
        assert r.call("DEBUG", "DIGEST") == c.call("DEBUG", "DIGEST")
        assert Queue(r).refusal("POP").startswith("READONLY")
        r.pipeline([("REPLICAOF", "NO", "ONE"), ("RENAME", "aside", "{q}::mq:dlq")])
        until(lambda: Queue(r).ids("DLQ READ") == ids)


def test_a_deadline_that_passes_during_a_full_sync_is_kept(node, c):
    queues = [Queue(c, f"{{{i}}}").create("MAXDELIVERY", 1) for i in range(8)]
    for q in queues:
        c.pipeline([("SET", f"{q.key}::mq:dlq", "in the way"), ("MQ", "PUSH", q.key, "f", "v"), ("MQ", "POP", q.key, "LEASE", 1)])
    c.call("DEBUG", "POPULATE", 10000)
    with start_moon(shards=2) as replica, connect(replica) as r:
        follow(r, node.port)
        r.pipeline([("REPLICAOF", "NO", "ONE"), ("DEL", *(f"{q.key}::mq:dlq" for q in queues))])
        until(lambda: all(Queue(r, q.key)("DLQLEN") == 1 for q in queues))


def test_the_first_format_is_read(c):
    c.call("RESTORE", "q", 0, Path(ROOT, "tests/fixtures/queue-v1/payload").read_bytes())
    q = Queue(c)
    assert [q.info(name) for name in ("length", "max-delivery", "max-length", "trigger")] == [3, 5, 9, b"message"]
    assert [(body[1], deliveries) for _, body, _, deliveries in q("POP", "COUNT", 9, "WITHRECEIPTS")] == [(b"1", 2), (b"2", 1), (b"3", 1)]


class Workload:
    """One client works on one queue, and records its replies and the requests that stayed unanswered. It never acknowledges every fifth
    message."""

    def __init__(self, key):
        self.key, self.sent, self.deliveries, self.acked, self.unsure = key, 0, Counter(), set(), set()

    def consume(self, q):
        for _, (_, text), receipt, count in q("POP", "COUNT", 3, "LEASE", 20, "WITHRECEIPTS"):
            n = int(text)
            assert n not in self.acked and self.deliveries[n] < count <= 3
            self.deliveries[n] = count
            if n % 5 != 0 and count > n % 3:
                self.unsure.add(n)
                if q("ACK", receipt):
                    self.acked.add(n)
                self.unsure.remove(n)

    def produce(self, q):
        q("PUSH", "n", self.sent, "DEDUP", self.sent, "DELAY", self.sent % 4 * 10)  # The push is repeated if its reply was lost.
        self.sent += 1

    def run(self, node):
        with pytest.raises((Disconnected, ConnectionError)):
            q = Queue(connect(node), self.key).create("DEDUPWINDOW", HOUR)
            while True:
                self.produce(q)
                self.consume(q)

    def judge(self, node):
        q = Queue(connect(node), self.key)
        self.produce(q)
        until(lambda: self.consume(q) or q("LEN") == 0)
        dead = [int(body[1]) for _, body in q("DLQ READ")]
        assert len(set(dead)) == len(dead) and not self.acked & set(dead)
        assert self.acked | self.unsure | set(dead) == set(range(self.sent))
        return sum(self.deliveries[n] < 3 for n in dead)


def work_until_killed(node, loads, rng):
    goals = [load.sent + rng.randint(40, 150) for load in loads]

    def kill():
        try:
            connect(node).call(rng.choice(["PING", "BGREWRITEAOF"]))
            until(lambda: all(load.sent >= goal for load, goal in zip(loads, goals)))
        finally:
            node.kill()

    together(kill, *(lambda load=load: load.run(node) for load in loads))


@pytest.mark.parametrize("kills", [3, pytest.param(60, marks=pytest.mark.full)])
def test_kills_lose_nothing_and_repeat_nothing_acknowledged(tmp_path, kills):
    loads, rng = [Workload(key) for key in KEYS], random.Random(2)
    for turn in range(kills):
        with start_moon(shards=1 + turn % 3, folder=str(tmp_path), appendonly="yes", args=["--appendfsync", ("everysec", "always")[turn % 2]]) as node:
            work_until_killed(node, loads, rng)
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes") as node:
        for load in loads:
            assert load.judge(node) <= 3 * kills  # A message can be dead without its last delivery being seen, if a kill lost the reply of that POP.


@pytest.mark.parametrize("others", [0, 300])
def test_a_txn_commits_only_with_the_current_delivery(others):
    """With many other messages, the transaction copies only a part of the queue."""
    with start_moon(shards=2) as node, node.client() as c:
        def work(receipt):
            return c.pipeline_raw([("TXN", "BEGIN"), ("INCR", "done"), ("MQ", "ACK", "q", receipt), ("TXN", "COMMIT")])[-1] == b"+OK\r\n"
        c.pipeline([("MQ", "CREATE", "q"), *[("MQ", "PUSH", "q", "f", "v" * 99)] * (1 + others)])
        [[message, _, late, _]] = c.call("MQ", "POP", "q", "WITHRECEIPTS")
        assert c.call("MQ", "NACK", "q", late) == 1 and not work(late)
        [[_, _, current, _]] = c.call("MQ", "POP", "q", "WITHRECEIPTS")
        assert [work(late), work(current), work(late), work(current), work(message)] == [False, True, False, False, False]
        assert c.call("MQ", "ACK", "q", late) == 0
        assert c.pipeline([("MULTI",), ("MQ", "ACK", "q", late), ("MGET", "a", "b", "c"), ("EXEC",)])[-1][0] == 0
        c.call("DEL", "q")
        assert not work(current) and c.call("GET", "done") == b"1"

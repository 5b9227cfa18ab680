"""Compares transactions with redis-server. It draws MULTI … EXEC blocks with errors, DISCARD and WATCH, while a second connection changes
keys in between. Every reply must agree, and afterwards all stored data. The keys are on one shard and on several."""
import random

import pytest

import compare
import families
import generators
from moonlib.reference import reference_lacks
from moonlib.resp import reply_end
from moonlib.setups import crossing
from moonlib.together import let_pass
from pair import Pair, name_of
from test_differential import SEED

BLOCKS = 125
SHARDS = [1, 2, 4]
# These commands are left out, mostly because their replies are random or depend on the time. All others are queued in MULTI.
UNFIT = {*families.mapping("ALONE"), *families.mapping("COMING"), *families.listing("NOT_NESTED"), "FLUSHALL", "FLUSHDB"}
NAMES = [name for name in generators.GENERATORS if name not in UNFIT]
REFUSED = [["NOSUCH", "x"], ["GET"], ["EXEC", "x"], ["DISCARD", "x"], ["WATCH"], ["SHUTDOWN", "x"], ["CLIENT"], ["CLIENT", "NOSUCH"]]
ODD = [["MULTI"], ["WATCH", "s1"], ["UNWATCH"], ["PING"], ["ECHO", "x"], ["SELECT", "1"], ["SELECT", "0"], ["SELECT", "99"],
       ["CLIENT", "GETNAME"], ["FLUSHDB"], ["SWAPDB", "0", "1"], ["DBSIZE"], ["CONFIG", "SET", "maxmemory", "0"]]


def elements(raw):
    """Returns the raw elements of an array reply, or None if the reply is not an array."""
    if raw[:1] != b"*" or raw[1:2] == b"-":
        return None
    at, found = raw.index(b"\n") + 1, []
    for _ in range(int(raw[1:raw.index(b"\r")])):
        end = reply_end(raw, at)
        found.append(raw[at:end])
        at = end
    return found


def same_exec(queued, oracle, moon):
    o, m = elements(oracle), elements(moon)
    if o is None or m is None or len(o) != len(m) or len(o) != len(queued):
        return oracle == moon
    return all(compare.same_reply(name_of(command), a, b, command) for command, a, b in zip(queued, o, m))


class Both:
    """One client for each server, and the commands that they have queued."""

    def __init__(self, pair):
        self.pair, self.queued, self.log = pair, [], []

    def call(self, *command):
        (oracle,), (moon,) = self.pair.both([command])
        self.log.append((command, oracle, moon))
        name = name_of(command)
        same = same_exec(self.queued, oracle, moon) if name == "EXEC" else compare.same_reply(name, oracle, moon, command)
        assert same, "\n".join(f"{c}\n    redis {o[:300]!r}\n    moon  {m[:300]!r}" for c, o, m in self.log[-12:])
        if oracle == b"+QUEUED\r\n":
            self.queued.append(command)
        elif name in ("EXEC", "DISCARD", "RESET") and not oracle.startswith(b"-ERR wrong"):
            self.queued = []
        return oracle


@pytest.mark.parametrize("shards, io, resp", crossing(SHARDS, (None, "epoll"), (2, 3)))
def test_drawn_transactions(oracle, moons, full, shards, io, resp):
    rng = random.Random(f"{SEED} multi {io} {resp} {shards}")
    blocks = BLOCKS * (20 if full else 1)
    commands = iter(generators.draw_sequence(f"{SEED} multi {io} {resp} {shards}", blocks * 20, NAMES))
    first, second = (Pair(oracle, moons.get(shards, io), resp) for _ in range(2))
    first.reset()
    a, b = Both(first), Both(second)
    outcomes = {"ran": 0, "null": 0, "aborted": 0}
    for _ in range(blocks):
        draw_block(rng, commands, a, b, outcomes)
        a.call("SELECT", "0")
    assert min(outcomes.values()) > blocks // 25, outcomes
    difference = first.compare_data()
    first.close()
    second.close()
    assert difference is None, difference


def draw_block(rng, commands, a, b, outcomes):
    for _ in range(rng.randrange(3)):
        a.call(*next(commands))
    if rng.random() < 0.6:
        a.call("WATCH", *rng.sample(["s1", "s2", "{t}s1", "l1", "h1", "z1", "k1", "none"], rng.randrange(1, 4)))
    if rng.random() < 0.5:
        for _ in range(rng.randrange(1, 8)):
            b.call(*(["SET", rng.choice(["s1", "{t}s1", "k1"]), "x"] if rng.random() < 0.4 else next(commands)))
    if rng.random() < 0.05:
        a.call(*rng.choice([["EXEC"], ["DISCARD"], ["UNWATCH"], ["EXEC", "x"]]))
    a.call("MULTI")
    for _ in range(rng.randrange(8)):
        draw = rng.random()
        command = rng.choice(REFUSED) if draw < 0.03 else rng.choice(ODD) if draw < 0.2 else next(commands)
        a.call(*command)
        if rng.random() < 0.1:
            b.call(*next(commands))
    end = rng.random()
    if end < 0.85:
        reply = a.call("EXEC")
        kind = "aborted" if reply.startswith(b"-EXECABORT") else "null" if reply in (b"*-1\r\n", b"_\r\n") else "ran"
        outcomes[kind] += not reply.startswith(b"-ERR")
    else:
        a.call("DISCARD")


DIRECTED = {  # Each case says what client b does before a's WATCH, and between that and a's EXEC.
    "absent and made": ([], [["SET", "w", "1"]]),
    "deleted": ([["SET", "w", "1"]], [["DEL", "w"]]),
    "same value": ([["SET", "w", "1"]], [["SET", "w", "1"]]),
    "read": ([["SET", "w", "1"]], [["GET", "w"]]),
    "refused": ([["SET", "w", "x"]], [["INCR", "w"]]),
    "expire": ([["SET", "w", "1"]], [["EXPIRE", "w", "100"]]),
    "renamed away": ([["SET", "w", "1"]], [["RENAME", "w", "v"]]),
    "renamed to": ([["SET", "v", "1"]], [["RENAME", "v", "w"]]),
    "moved": ([["SET", "w", "1"]], [["MOVE", "w", "1"]]),
    "moved from another": ([], [["SELECT", "1"], ["SET", "w", "1"], ["MOVE", "w", "0"]]),
    "other database": ([["SET", "w", "1"]], [["SELECT", "1"], ["SET", "w", "2"]]),
    "flushed": ([["SET", "w", "1"]], [["FLUSHDB"]]),
    "flushed, absent": ([], [["FLUSHALL"]]),
    "flushed elsewhere": ([["SET", "w", "1"]], [["SELECT", "1"], ["FLUSHDB"]]),
    "swapped": ([["SET", "w", "1"]], [["SWAPDB", "0", "1"]]),
    "swapped, absent in both": ([["SET", "v", "1"]], [["SWAPDB", "0", "1"]]),
    "swapped in": ([], [["SELECT", "1"], ["SET", "w", "1"], ["SWAPDB", "0", "1"]]),
    "swapped others": ([["SET", "w", "1"]], [["SWAPDB", "1", "2"]]),
    "list emptied": ([["RPUSH", "w", "1"]], [["LPOP", "w"]]),
    "member that is there": ([["SADD", "w", "1"]], [["SADD", "w", "1"]]),
    "copied to": ([["SET", "v", "1"]], [["COPY", "v", "w"]]),
    "no member to remove": ([["SADD", "w", "1"]], [["SREM", "w", "2"]]),
    "same score": ([["ZADD", "w", "1", "a"]], [["ZADD", "w", "1", "a"]]),
    "no such member": ([["ZADD", "w", "1", "a"]], [["ZREM", "w", "b"]]),
    "persist of none": ([["SET", "w", "1"]], [["PERSIST", "w"]]),
}


@pytest.mark.parametrize("case", DIRECTED)
@pytest.mark.parametrize("shards", SHARDS)
def test_watched_key(oracle, moons, shards, case):
    before, between = DIRECTED[case]
    first, second = (Pair(oracle, moons.get(shards), 2) for _ in range(2))
    first.reset()
    a, b = Both(first), Both(second)
    for command in before:
        b.call(*command)
    a.call("WATCH", "w")
    for command in between:
        b.call(*command)
    for command in (["MULTI"], ["SET", "done", "1"], ["SET", "also", "1"], ["EXEC"], ["MULTI"], ["GET", "done"], ["GET", "also"], ["EXEC"]):
        a.call(*command)
    first.close()
    second.close()


@pytest.mark.parametrize("ask", [None, "GET", "SET"])
@pytest.mark.parametrize("was_late", [False, True], ids=["in time", "late already"])
@pytest.mark.parametrize("shards", SHARDS)
def test_watched_key_that_expires(oracle, moons, shards, was_late, ask):
    first, second = (Pair(oracle, moons.get(shards), 2) for _ in range(2))
    first.reset()
    a, b = Both(first), Both(second)
    try:
        for client in (first.o, first.m):
            client.call("DEBUG", "SET-ACTIVE-EXPIRE", "0")
        for life_ms in (60, 240, 960, 3840, 15360):  # On a busy machine the key may expire before the WATCH.
            b.call("SET", "w", "1", "PX", str(life_ms))
            if was_late:
                sleep_past(b, life_ms)
            a.call("WATCH", "w")
            if was_late or all(client.call("EXISTS", "w") for client in (first.o, first.m)):
                break
            a.call("UNWATCH")
        else:
            pytest.fail("it is never watched in time")
        if not was_late:
            sleep_past(b, life_ms)
        if ask:
            b.call(*([ask, "w"] if ask == "GET" else [ask, "w", "2"]))
        for command in (["MULTI"], ["SET", "done", "1"], ["EXEC"]):
            a.call(*command)
    finally:
        for client in (first.o, first.m):
            client.call("DEBUG", "SET-ACTIVE-EXPIRE", "1")
    first.close()
    second.close()


def sleep_past(both, life_ms):
    let_pass(life_ms / 1000 + 0.04, "the key expires")
    assert both.log


@pytest.mark.parametrize("shards", SHARDS)
def test_exec_is_aborted_where_memory_or_log_refuse(oracle, moons, shards):
    first, second = (Pair(oracle, moons.get(shards), 2) for _ in range(2))
    first.reset()
    a, b = Both(first), Both(second)
    try:
        a.call("MULTI")
        a.call("SET", "k", "1")
        b.call("CONFIG", "SET", "maxmemory", "1")
        a.call("EXEC")
        a.call("MULTI")
        a.call("SET", "k", "1")
        if not reference_lacks("queueing-when-full"):
            a.call("GET", "k")
        a.call("EXEC")
    finally:
        b.call("CONFIG", "SET", "maxmemory", "0")
    a.call("GET", "k")
    first.close()
    second.close()


@pytest.mark.parametrize("shards", SHARDS)
def test_a_full_node_reads_and_deletes_in_a_transaction(oracle, moons, shards):
    for server in [moons.get(shards)] + [oracle] * (not reference_lacks("queueing-when-full")):
        with server.client() as c:
            c.pipeline([("FLUSHALL",), ("MSET", "a", 1, "b", 2), ("CONFIG", "SET", "maxmemory", 1)])
            replies = [c.call_raw(*words.split()) for words in ("SET c 3", "MULTI", "GET a", "DEL a", "UNLINK b", "PING", "EXEC")]
            c.call("CONFIG", "SET", "maxmemory", 0)
            assert (replies[0][:4], replies[-1]) == (b"-OOM", b"*4\r\n$1\r\n1\r\n:1\r\n:1\r\n+PONG\r\n")


@pytest.mark.parametrize("shards", SHARDS)
@pytest.mark.parametrize("script, wanted", [
    ("return redis.call('SET', KEYS[1], 1)", b"*2\r\n:1\r\n-OOM"), ("return redis.call('DEL', KEYS[1])", b"*2\r\n:1\r\n:1"),
    ("#!lua\nreturn 1", b"-EXECABORT"), ("#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], 1)", b"*2\r\n:1\r\n+OK")])
def test_a_deletion_gives_the_script_beside_it_no_memory(oracle, moons, shards, script, wanted):
    for server in [moons.get(shards)] + [oracle] * (not reference_lacks("queueing-when-full")):
        with server.client() as c:
            c.pipeline([("FLUSHALL",), ("MSET", "a", 1, "b", 2), ("CONFIG", "SET", "maxmemory", 1)])
            replies = [c.call_raw(*words) for words in [("MULTI",), ("DEL", "a"), ("EVAL", script, 1, "b"), ("EXEC",)]]
            c.call("CONFIG", "SET", "maxmemory", 0)
            assert replies[-1].startswith(wanted)

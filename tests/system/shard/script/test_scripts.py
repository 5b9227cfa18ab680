"""Tests scripts on one and on several shards: where they run, that every shard knows them, how they are killed, and what survives a crash.
tests/compat/test_eval.py compares replies and errors with redis-server."""
import hashlib
import itertools
import random
import signal
import struct
import threading
import time

import pytest
import redis

from moonlib.pair import has_reply
from moonlib.resp import Disconnected, ReplyError, encode, parse, to_python
from moonlib.server import start_moon
from moonlib.setups import FULL, alternating, crossing, name_of, usually
from moonlib.slots import key_on, shards_of, tags
from moonlib.together import client_of, let_pass, of_threads, together, until, until_at_rest


@pytest.fixture(name="node", params=alternating(1, 2, 4), ids=name_of)
def fixture_node(request, nodes):
    return nodes.get(*request.param)


def sha(text):
    return hashlib.sha1(text.encode()).hexdigest()


def test_a_number_reaches_a_command_as_redis_writes_it():
    numbers = (0.0, -0.0, 7.0, -1.5, 0.1, 2.0**53 + 2, 16 - 1e17, 1e17, 2.0**63, 1e300)
    texts = b"0 0 7 -1.5 0.1 9007199254740994 -99999999999999984 100000000000000000 9223372036854776000 1e+300".split()
    script = "redis.call('SET', KEYS[1], (struct.unpack('d', ARGV[1]))) return redis.call('GET', KEYS[1])"
    with start_moon() as node, node.client() as c:
        assert [c.call("EVAL", script, 1, "n", struct.pack("d", n)) for n in numbers] == texts


def test_scripts_of_redis_py(node):
    with redis.Redis(port=node.port, socket_timeout=60) as r:
        script = r.register_script("local v = redis.call('INCRBY', KEYS[1], ARGV[1]) return {v, KEYS[1], ARGV[2]}")
        for tag in tags(node):
            assert script(keys=[tag + "n"], args=[5, "x"]) == [5, f"{tag}n".encode(), b"x"]
            assert r.get(tag + "n") == b"5"
        pipe = r.pipeline()
        for tag in tags(node):
            script(keys=[tag + "n"], args=[1, "y"], client=pipe)
        if shards_of(node) == 1:  # redis-py wraps the script in MULTI.
            assert [reply[0] for reply in pipe.execute()] == [6]
        with r.lock(tags(node)[-1] + "lock", timeout=600):  # Releasing the lock uses EVALSHA.
            assert r.exists(tags(node)[-1] + "lock")
        assert not r.exists(tags(node)[-1] + "lock")


def test_a_script_is_known_everywhere(node):
    text = "return redis.call('get', KEYS[1])"
    with node.client() as c:
        c.call("SCRIPT", "FLUSH")
        with pytest.raises(ReplyError, match="^NOSCRIPT No matching script. Please use EVAL."):
            c.call("EVALSHA", sha(text), 1, "k")
        assert c.call("SCRIPT", "LOAD", text) == sha(text).encode()
    for tag in tags(node):
        with node.client() as c:
            c.call("SET", tag, "here")
            assert c.call("EVALSHA", sha(text), 1, tag) == b"here"
            assert c.call("SCRIPT", "EXISTS", sha(text), sha("x")) == [1, 0]
    with node.client() as c:
        c.call("SCRIPT", "FLUSH", "ASYNC")
        for tag in tags(node):
            with pytest.raises(ReplyError, match="^NOSCRIPT"):
                c.call("EVALSHA", sha(text), 1, tag)


def test_flush_beside_scripts(node):
    """Every reply is either correct or NOSCRIPT, whatever is flushed meanwhile."""
    stop, failures = threading.Event(), []

    def run(n):
        try:
            with node.client() as c:
                while not stop.is_set():
                    tag = tags(node)[n % shards_of(node)]
                    assert c.call("EVAL", f"return {{KEYS[1], {n}}}", 1, tag) == [tag.encode(), n]
                    raw = c.call_raw("EVALSHA", sha(f"return {{KEYS[1], {n}}}"), 1, tag)
                    assert raw.startswith((b"*2\r\n", b"-NOSCRIPT ")), raw
        except Exception as error:  # A thread's error is reported below.
            failures.append(error)

    threads = [threading.Thread(target=run, args=(n,)) for n in range(4)]
    for thread in threads:
        thread.start()
    with node.client() as c:
        for _ in range(100 if FULL else 40):
            c.call("SCRIPT", "FLUSH")
            let_pass(0.005, "paces the load")
    stop.set()
    for thread in threads:
        thread.join(60)
    assert not failures


def test_in_a_transaction(node):
    add = "return redis.call('incr', KEYS[1])"
    with node.client() as c:
        for tag in tags(node):
            c.pipeline([("WATCH", tag + "n"), ("MULTI",), ("EVAL", add, 1, tag + "n"), ("SET", tag + "s", 1)])
            assert c.call("EVALSHA", sha(add), 1, tag + "n") == b"QUEUED"
            assert c.call("EXEC") == [1, b"OK", 2]
            c.pipeline([("WATCH", tag + "n"), ("EVAL", add, 1, tag + "n"), ("MULTI",), ("GET", tag + "n")])
            assert c.call("EXEC") is None


ADD = "local sum = 0 for _, k in ipairs(#KEYS > 0 and KEYS or ARGV) do sum = sum + redis.call('incr', k) end return sum"


def test_keys_of_several_shards(node):
    keys = [tag + "n" for tag in tags(node)] * 2
    with node.client() as c:
        assert c.call("EVAL", ADD, len(keys), *keys) == 3 * shards_of(node)
        assert c.call("MGET", *keys) == [b"2"] * len(keys)
        assert c.call("EVAL_RO", "return redis.call('mget', unpack(KEYS))", len(keys), *keys) == [b"2"] * len(keys)
        assert c.call("EVAL", "return redis.call('del', unpack(KEYS))", len(keys), *keys) == shards_of(node)
        c.call("MSET", *(word for key in keys for word in (key, "x")))
        with pytest.raises(ReplyError, match="not an integer"):
            c.call("EVAL", ADD, len(keys), *keys)
        assert c.pipeline([("MULTI",), ("EVAL", "return redis.call('mset', unpack(ARGV))", 0, *(w for key in keys for w in (key, "x"))), ("EXEC",)])[-1] == [b"OK"]
        assert c.pipeline([("MULTI",), ("EVAL", "return redis.call('exists', unpack(KEYS))", len(keys), *keys), ("EXEC",)])[-1] == [len(keys)]


def test_keys_that_are_not_declared(node):
    """A script that uses an undeclared key before it has written is run again with all shards."""
    keys = [tag + "n" for tag in tags(node)]
    with node.client() as c:
        for key in keys:  # This must work whichever shard the connection is on.
            c.call("SET", key, "0")
            assert c.call("EVAL", "return redis.call('set', ARGV[1], 'here')", 0, key) == b"OK"
            assert c.call("EVAL", "return redis.call('get', ARGV[1])", 0, key) == b"here"
            c.call("SET", key, "0")
        assert c.call("EVAL", "local n = 0 for _, k in ipairs(ARGV) do n = n + redis.call('exists', k) end redis.call('dbsize') "
                      "for _, k in ipairs(ARGV) do redis.call('incr', k) end return n", 0, *keys) == len(keys)
        assert c.call("MGET", *keys) == [b"1"] * len(keys)
        assert c.call("EVAL", "return redis.call('dbsize')", 0) == len(keys)
        assert sorted(c.call("EVAL", "return redis.call('keys', '*')", 0)) == sorted(key.encode() for key in keys)
        assert c.call("EVAL", "return redis.pcall('randomkey')", 0) in [key.encode() for key in keys]
        found, cursor = set(), "0"
        while True:
            cursor, some = c.call("EVAL", "return redis.call('scan', ARGV[1])", 0, cursor)
            found |= set(some)
            if cursor == b"0":
                break
        assert found == {key.encode() for key in keys}
        assert c.call("EVAL", "redis.call('flushall') return redis.call('dbsize')", 0) == 0


@pytest.mark.parametrize("shards, lending", crossing([2, 4], ["yes", "no"]))
def test_keys_that_turn_up_after_a_write(shards, lending):
    """A script that uses an undeclared key after a write is never left half done, whichever shard runs it and however it got there."""
    with start_moon(shards=shards, args=["--shard-lending", lending]) as node, node.client() as c, node.client() as other:
        a, b = tags(node)[:2]
        for client, (first, second) in itertools.product((c, other), ((a, b), (b, a))):
            assert client.call("EVAL", "redis.pcall('get', ARGV[1]) return redis.call('set', KEYS[1], ARGV[1])", 1, first, second) == b"OK"
            assert client.call("EVAL", "redis.call('set', KEYS[1], 'x') redis.call('set', ARGV[1], 'z') redis.call('append', KEYS[1], 'y') "
                               "return redis.call('dbsize')", 1, first, second) == 2
            assert client.call("MGET", first, second) == [b"xy", b"z"]
            with pytest.raises(ReplyError, match="WRONGTYPE"):
                client.call("EVAL", "redis.call('rpush', KEYS[1] .. 'l', 1) return redis.call('lpush', ARGV[1], 'z')", 1, first, second)
            assert client.call("LRANGE", first + "l", 0, -1) == [b"1"]
            assert client.call("EVAL_RO", "return redis.call('mget', KEYS[1], ARGV[1])", 1, first, second) == [b"xy", b"z"]
            assert client.call("EVAL", "#!lua flags=no-writes\nreturn redis.call('keys', '*')", 1, first) is not None
            for script in ("redis.call('set', KEYS[1], 1) return redis.call('rename', KEYS[1], ARGV[1])", "return redis.call('rename', ARGV[1], KEYS[1])"):
                replies = client.pipeline([("MULTI",), ("DEL", first + "l"), ("EVAL", script, 1, first, second), ("SET", first + "s", 1), ("EXEC",)])
                assert replies[-1] == [1 if "KEYS[1], 1" in script else 0, b"OK", b"OK"]
            assert client.call("FLUSHALL") == b"OK"


def test_scripts_that_cross(node):
    """Each script writes its declared key, and then one that another script has written. The sums must hold, and no script may wait for
    ever. With more shards than free CPUs, a script can take a tenth of a second."""
    keys = [tag + str(i) for tag in tags(node) for i in range(2)]
    script = "redis.call('decrby', KEYS[1], ARGV[2]) redis.call('incrby', ARGV[1], ARGV[2]) return redis.call('get', KEYS[1])"
    total = "local sum = redis.call('get', KEYS[1]) for _, k in ipairs(ARGV) do sum = sum + redis.call('get', k) end return sum"
    failures, done, stop = [], [0] * 4, time.monotonic() + (3.6 if FULL else 0.5)
    with node.client() as c:
        c.call("MSET", *(word for key in keys for word in (key, 100)))

    def storm(seed):
        rng = random.Random(seed)
        try:
            with node.client() as client:
                while (now := time.monotonic()) < stop or done[seed] <= 20 and now < stop + 55:
                    a, b = rng.sample(keys, 2)
                    draw = rng.random()
                    if draw < 0.6:
                        client.call("EVAL", script, 1, a, b, rng.randrange(9))
                    elif draw < 0.7:
                        client.pipeline([("MULTI",), ("EVAL", script, 1, a, b, 3), ("INCR", a), ("DECR", a), ("EXEC",)])
                    elif draw < 0.8:
                        client.call("RENAME", "{nobody}a", "{else}b") if client.call("EXISTS", "{nobody}a") else client.call("MSET", a + "x", 1, b + "y", 2)
                    elif draw < 0.9:
                        assert sum(map(int, client.call("MGET", *keys))) == 100 * len(keys)
                    else:
                        assert client.call("EVAL", total, 1, a, *(k for k in keys if k != a)) == 100 * len(keys)
                    done[seed] += 1
        except Exception as error:  # The test reports this error.
            failures.append(repr(error))

    threads = [threading.Thread(target=storm, args=(seed,), daemon=True) for seed in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
        assert not thread.is_alive(), "somebody waits for ever"
    assert not failures, failures
    assert min(done) > 20
    with node.client() as c:
        assert sum(map(int, c.call("MGET", *keys))) == 100 * len(keys)
        c.call("FLUSHALL")


def test_sums_are_kept(node):
    """Scripts transfer amounts between declared or undeclared keys of all shards, while other clients read all the keys at once."""
    keys = [tag + str(i) for tag in tags(node) for i in range(3)]
    transfer = ("local from, to, n = KEYS[1] or ARGV[2], KEYS[2] or ARGV[3], tonumber(ARGV[1]) "
                "if tonumber(redis.call('get', from)) < n then return 0 end redis.call('decrby', from, n) redis.call('incrby', to, n) return 1")
    total = "local sum = 0 for _, v in ipairs(redis.call('mget', unpack(KEYS))) do sum = sum + v end return sum"
    stop, failures, done = threading.Event(), [], []

    def run(n):
        try:
            rng = random.Random(n)
            with node.client() as c:
                while not stop.is_set():
                    pair = rng.sample(keys, 2)
                    words = [2, *pair, rng.randrange(10)] if rng.random() < 0.6 else [0, rng.randrange(10), *pair]
                    if n % 2 == 0:
                        raw = c.call_raw("EVAL", transfer, *words)
                        assert raw in (b":0\r\n", b":1\r\n"), raw
                    else:
                        assert c.call("EVAL_RO", total, len(keys), *keys) == 100 * len(keys)
                    done.append(n)
        except Exception as error:  # A thread's error is reported below.
            failures.append(error)

    with node.client() as c:
        c.call("MSET", *(word for key in keys for word in (key, 100)))
        threads = [threading.Thread(target=run, args=(n,)) for n in range(4)]
        for thread in threads:
            thread.start()
        let_pass(1 if FULL else 0.4, "the load runs")
        try:
            until(lambda: failures or len(done) > 100)
        finally:
            stop.set()
        for thread in threads:
            thread.join(60)
        assert not failures and len(done) > 100
        assert c.call("EVAL", total, len(keys), *keys) == 100 * len(keys)


def test_time_stands_still(node):
    text = ("local a = redis.call('time') redis.call('set', KEYS[1], 'x', 'px', 1) for i = 1, 3000000 do end local b = redis.call('time') "
            "return {a[1] == b[1] and a[2] == b[2], redis.call('get', KEYS[1])}")
    with node.client() as c:
        assert c.call("EVAL", text, 1, "k") == [1, b"x"]


def test_time_stands_still_when_other_shards_are_made_to_stand(node):
    """The other shards' clocks have advanced since the script began, and the keys on each shard use that shard's time."""
    text = ("local a = redis.call('time') redis.call('set', KEYS[1], 'x', 'px', 1) for i = 1, 3000000 do end local seen = {} "
            "for _, k in ipairs(ARGV) do redis.call('set', k, 'x', 'px', 1) end for i = 1, 3000000 do end "
            "for i, k in ipairs({KEYS[1], unpack(ARGV)}) do seen[i] = redis.call('get', k) end "
            "local b = redis.call('time') return {a[1] == b[1] and a[2] == b[2], seen}")
    keys, stop = [tag + "k" for tag in tags(node)], threading.Event()

    def ping(c):
        while not stop.is_set():
            c.call("PING")
            let_pass(0.001, "paces the load")

    def run(c):
        try:
            for home in keys * (3 if FULL else 1):
                others = [key for key in keys if key != home]
                assert c.call("EVAL", text, 1, home, *others) == [1, [b"x"] * len(keys)]
        finally:
            stop.set()

    together(client_of(node, run), *[client_of(node, ping)] * shards_of(node))


def test_scripts_do_not_wait_for_keys(node):
    """As since Redis 7.2, scripts may call blocking commands, which return at once."""
    with node.client() as c:
        for call in ("'blpop', KEYS[1], 0", "'blmove', KEYS[1], KEYS[2], 'left', 'left', 0", "'bzpopmin', KEYS[1], KEYS[2], 0"):
            assert c.call("EVAL", f"return {{1, redis.call({call})}}", "2", *[tag + "none" for tag in (tags(node) * 2)[:2]]) == [1, None]
        assert c.call("EVAL", "redis.call('rpush', KEYS[1], 'a') return redis.call('blpop', KEYS[1], 0)", "1", "l") == [b"l", b"a"]


LATE = ["--busy-reply-threshold", "50"]


def answer(c):
    value = to_python(parse(c.read_raw()))
    if isinstance(value, ReplyError):
        raise value
    return value


def until_busy(*others):
    """Waits until one of the clients gets BUSY. One of them is served by the script's shard."""
    until(lambda: any(other.call_raw("PING").startswith(b"-BUSY") for other in others))


def started(c, *words):
    """Sends a script, and waits until the node's CPU time shows that it runs."""
    def cpu_ns():
        return sum(int(times.split()[0]) for times, in of_threads(c.pid, "schedstat").values())

    until_at_rest(c.pid)
    before = cpu_ns()
    c.send(encode(words))
    until(lambda: cpu_ns() > before + 30_000_000 or has_reply(c))


@pytest.mark.parametrize("shards, io", [(1, "epoll"), (1, None), (3, None)])
def test_endless_scripts_are_killed(shards, io):
    """A client on any shard can kill the script, and all clients hear that the node is busy."""
    with start_moon(shards=shards, io=io, args=LATE) as node, node.client() as c:
        others = [node.client() for _ in range(2 * shards)]
        for text in ("while true do end", "while true do pcall(function() while true do end end) end", "while true do pcall(redis.call, 'ping') end"):
            for killer in others[:shards]:
                assert killer.call("SCRIPT", "EXISTS", "x") == [0]
                started(c, "EVAL", text, "0")
                until_busy(*others)
                said = {other.call_raw("PING") for other in others}
                busy = b"-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n"
                assert said == {busy}
                assert killer.call_raw("FUNCTION", "KILL") == busy == killer.call_raw("FUNCTION", "STATS")
                assert killer.call("SCRIPT", "KILL") == b"OK"
                with pytest.raises(ReplyError, match="^ERR Script killed by user with SCRIPT KILL... script: "):
                    answer(c)
                assert [other.call("PING") for other in others] == [b"PONG"] * len(others)
                assert killer.call_raw("SCRIPT", "KILL").startswith(b"-NOTBUSY")


@pytest.mark.parametrize("shards, io", [(1, "epoll"), (1, None), (3, None)])
def test_requests_that_arrive_together_with_an_endless_script_are_answered(shards, io):
    """The node is paused while the requests are sent, so it reads them all in one iteration: some before the script, and some after it."""
    with start_moon(shards=shards, io=io, args=LATE) as node:
        clients = [node.client() for _ in range(7)]
        assert [c.call("PING") for c in clients] == [b"PONG"] * 7
        script, others = clients[3], clients[:3] + clients[4:]
        until_at_rest(node.pid)
        node.signal(signal.SIGSTOP)
        for c in clients:
            c.send(encode(["EVAL", "while true do end", "0"]) if c is script else encode(["PING"]) * 2)
        node.signal(signal.SIGCONT)
        assert all(c.read_raw().startswith((b"+PONG", b"-BUSY")) for c in others for _ in range(2))
        until_busy(*others)
        assert others[-1].call("SCRIPT", "KILL") == b"OK"
        with pytest.raises(ReplyError, match="killed"):
            answer(script)
        assert [c.call("ECHO", "next") for c in clients] == [b"next"] * 7


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.heavy
def test_endless_functions_are_killed(shards):
    with start_moon(shards=shards, args=LATE) as node, node.client() as c, node.client() as other:
        c.call("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() while true do end end)")
        started(c, "FCALL", "f", "1", "k", "arg")
        until(lambda: (found := other.call("FUNCTION", "STATS")[1]) and found[5] >= 100)
        running = other.call("FUNCTION", "STATS")[1]
        assert running[:4] == [b"name", b"f", b"command", [b"FCALL", b"f", b"1", b"k", b"arg"]] and running[5] >= 100
        assert b"only call FUNCTION KILL" in other.call_raw("SCRIPT", "KILL")
        assert other.call("FUNCTION", "KILL") == b"OK"
        with pytest.raises(ReplyError, match="killed by user with FUNCTION KILL"):
            answer(c)
        assert other.call("FUNCTION", "STATS")[1] is None


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("way", ["SHUTDOWN", "signal"])
def test_an_endless_script_that_wrote_does_not_hold_up_a_stop(shards, way, tmp_path):
    """None of the script's writes survive, but everything that was acknowledged does."""
    with start_moon(shards=shards, args=LATE, folder=str(tmp_path), appendonly="yes") as node:
        c, other = node.client(), node.client()
        others = [node.client() for _ in range(shards)]
        c.call("SET", "before", "1")
        started(c, "EVAL", "redis.call('set','a',1) while true do end", "0")
        until_busy(*others)
        if way == "SHUTDOWN":
            other.send(encode(["SHUTDOWN", "NOSAVE"]))
        else:
            node.process.send_signal(signal.SIGTERM)
        assert node.process.wait(60) == 0
    with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        assert c.call("EXISTS", "before") == 1 and c.call("EXISTS", "a") == 0


def test_who_comes_while_a_script_is_busy():
    """A new connection may log in and kill the script. No command of a transaction runs meanwhile."""
    with start_moon(args=[*LATE, "--requirepass", "secret"]) as node, node.client() as c, node.client() as queued, node.client() as other:
        c.call("AUTH", "secret")
        other.call("AUTH", "secret")
        queued.call("AUTH", "secret")
        queued.call("MULTI")
        queued.call("SET", "k", "1")
        started(c, "EVAL", "while true do end", "0")
        until_busy(other)
        with node.client() as late:
            assert late.call_raw("SCRIPT", "KILL").startswith(b"-NOAUTH")
            assert late.call("AUTH", "secret") == b"OK"
            assert late.call("MULTI") == b"OK"
            assert late.call_raw("SET", "k", "2").startswith(b"-BUSY")
            assert queued.call_raw("EXEC").startswith(b"-EXECABORT Transaction discarded because of: BUSY")
            assert queued.call("SCRIPT", "KILL") == b"OK"
            with pytest.raises(ReplyError, match="killed"):
                answer(c)
            assert late.call_raw("EXEC").startswith(b"-EXECABORT")
            assert late.call("EXISTS", "k") == 0


def test_who_has_written_goes_on():
    """A script cannot be told when to end, so if it finished too soon, a longer one is tried."""
    script = "redis.call('set','a',1) for i = 1, tonumber(ARGV[1]) do end redis.call('set','b',1) return 6"
    with start_moon(args=LATE) as node, node.client(timeout=200) as c, node.client() as other, node.client() as third:
        for doubled in range(6):
            started(c, "EVAL", script, 0, 20_000_000 << doubled)
            until(lambda: has_reply(c) or other.call_raw("PING").startswith(b"-BUSY"))
            kill = other.call_raw("SCRIPT", "KILL")
            read, _ = third.pipeline_raw([["GET", "a"], ["GET", "b"]])
            assert answer(c) == 6
            assert other.call("DEL", "a", "b") == 2
            if read.startswith(b"-BUSY"):
                break
        assert kill.startswith(b"-UNKILLABLE") and read.startswith(b"-BUSY"), (kill, read)
        other.call("CONFIG", "SET", "lua-time-limit", "0")
        assert c.call("EVAL", "for i = 1, 30000000 do end return 5", 0) == 5


def test_rights_while_a_script_takes_long():
    with start_moon(args=LATE) as node, node.client() as c, node.client() as alice, node.client() as nobody:
        c.call("ACL", "SETUSER", "alice", "on", "nopass", "+ping")
        alice.call("AUTH", "alice", "x")
        nobody.call("AUTH", "alice", "x")
        started(c, "EVAL", "while true do end", "0")
        until_busy(alice)
        assert alice.call_raw("SCRIPT", "KILL").startswith(b"-")
        node.signal(15)
        with pytest.raises((ReplyError, Disconnected)):
            answer(c)
        node.process.wait(60)


@pytest.mark.parametrize("shards, io", usually((2, "uring"), of=[(1, "epoll"), (2, "uring")]))
@pytest.mark.heavy
def test_memory_ends_the_script_only(nodes, shards, io):
    node = nodes.get(shards, io)
    with node.client(timeout=90) as c:  # Filling a script's memory takes seconds of CPU time.
        for text in ("local s = 'x' while true do s = s .. s end", "local t = {} while true do t[#t+1] = {} end", "return string.rep('x', 2^31)",
                     "local function f() return f() + 1 end return f()", "local t = {} for i = 1, 40 do t = {t, t} end return t",
                     "return {string.rep('x', 2^20), string.rep('x', 2^33)}", "return loadstring('return ' .. string.rep('(', 100000))()",
                     "return ('x'):rep(10, ('y'):rep(2^28))", "return redis.call('echo', unpack({}, 1, 10^8))", "return string.rep(string.rep('a', 1000), 10^6)"):
            raw = c.call_raw("EVAL", text, 0)
            assert raw.startswith(b"-"), (text, raw[:100])
            assert c.call("EVAL", "return 1", 0) == 1


def test_out_of_memory_is_refused_before_the_first_write():
    with start_moon() as node, node.client() as c:
        c.call("SET", "n", 1)
        c.call("CONFIG", "SET", "maxmemory", "1")
        with pytest.raises(ReplyError, match="^OOM command not allowed when used memory > 'maxmemory'. script: [0-9a-f]{40}, on @user_script:1.$"):
            c.call("EVAL", "return redis.call('set','a','b')", 0)
        assert c.call("EVAL", "return redis.call('get','n')", 0) == b"1"
        # A script that has begun to write may continue despite the memory limit, so that it does not stop halfway.
        assert c.call("EVAL", "redis.call('del','n') return redis.call('set','a','b')", 0) == b"OK"
        assert c.call("EVAL", "#!lua flags=allow-oom\nreturn redis.call('set','a','c')", 0) == b"OK"
        assert c.call("EVAL", "#!lua flags=no-writes\nreturn redis.call('get','a')", 0) == b"c"
        with pytest.raises(ReplyError, match="^OOM allow-oom flag is not set on the script"):
            c.call("EVAL", "#!lua\nreturn 1", 0)


def test_inner_commands_are_counted(node):
    with node.client() as c:
        c.call("CONFIG", "RESETSTAT")
        c.call("EVAL", "redis.call('set', KEYS[1], 1) redis.call('set', KEYS[1], 2) redis.pcall('incr')", 1, "a")
        stats = c.call("INFO", "commandstats").decode()
        assert "cmdstat_set:calls=2," in stats and "cmdstat_eval:calls=1," in stats


@pytest.mark.parametrize("shards, fsync", crossing([1, 2], ["everysec", "always"]))
def test_a_script_is_whole_after_kill(tmp_path, shards, fsync):
    """Each run writes three keys, with sizes that put its effects on both sides of a frame's end. After kill -9 all three must come from
    one run. Under `always` that is the last acknowledged run, or a later one."""
    text = "for i = 1, 3 do redis.call('set', KEYS[1] .. i, ARGV[1] .. ':' .. string.rep('x', ARGV[2])) end return ARGV[1]"
    answered = [0] * shards
    server = start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=["--appendfsync", fsync])
    bases = ["{%s}" % key_on(s, shards) for s in range(shards)]

    def write(s):
        try:
            with server.client() as c:
                for n in range(1, 1_000_000):
                    assert c.call("EVAL", text, 1, bases[s], n, (n * 7919) % 300_000) == b"%d" % n
                    answered[s] = n
        except (OSError, Exception):  # The node was killed.
            pass

    threads = [threading.Thread(target=write, args=(s,)) for s in range(shards)]
    for thread in threads:
        thread.start()
    until(lambda: min(answered) > 50)
    server.kill()
    for thread in threads:
        thread.join(60)
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path)) as again, again.client() as c:
        for s, base in enumerate(bases):
            runs = {value.split(b":")[0] for value in c.call("MGET", *(base + str(i) for i in (1, 2, 3)))}
            assert len(runs) == 1 and answered[s] > 20, (runs, answered)
            if fsync == "always":
                assert int(runs.pop()) >= answered[s]


@pytest.mark.parametrize("shards", [1, 2])
def test_effects_are_what_is_logged(tmp_path, shards):
    """With random members, TTLs and numbers, a restart must find what the script did, not what it would do if it ran again."""
    text = ("for i = 1, 200 do redis.call('sadd', KEYS[1], i) end redis.call('spop', KEYS[1], 50) redis.call('spop', KEYS[1]) "
            "redis.call('set', KEYS[1] .. 't', tostring(math.random()), 'px', 1000000) redis.call('hset', KEYS[1] .. 'h', 'f', math.random(1000000))"
            "redis.call('hincrbyfloat', KEYS[1] .. 'h', 'f', '0.1')")
    server = start_moon(shards=shards, appendonly="yes", folder=str(tmp_path))
    bases = ["{%s}" % key_on(s, shards) for s in range(shards)]
    with server.client() as c:
        for base in bases:
            assert c.call("EVAL", text, 1, base) is None
        kept = [[sorted(c.call("SMEMBERS", b)), c.call("GET", b + "t"), c.call("PEXPIRETIME", b + "t"), c.call("HGETALL", b + "h")] for b in bases]
        assert len(kept[0][0]) == 149
    server.stop()
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path)) as again, again.client() as c:
        assert kept == [[sorted(c.call("SMEMBERS", b)), c.call("GET", b + "t"), c.call("PEXPIRETIME", b + "t"), c.call("HGETALL", b + "h")] for b in bases]


@pytest.mark.parametrize("number", ["2^32 + 3", "1e300", "-1e300", "0/0"])
def test_a_number_that_fits_no_int_is_no_log_level_and_no_replication_flag(node, number):
    with node.client() as c:
        assert c.call_raw("EVAL", f"redis.log({number}, 'x')", 0).startswith(b"-ERR Invalid log level")
        assert c.call_raw("EVAL", f"redis.set_repl({number})", 0).startswith(b"-ERR Invalid replication flags")


def test_scripts_and_functions_know_valkeys_name_for_the_server():
    with start_moon() as node, node.client() as c:
        assert c.call("EVAL", "return server.call('INCR', KEYS[1])", 1, "n") == 1
        c.call("FUNCTION", "LOAD", "#!lua name=l\nserver.register_function('up', function(keys) return server.call('INCR', keys[1]) end)")
        assert c.call("FCALL", "up", 1, "n") == 2


def test_cjson_can_keep_empty_arrays_until_the_script_ends():
    again = "return cjson.encode(cjson.decode(ARGV[1]))"
    with start_moon() as node, node.client() as c:
        assert c.call("EVAL", "cjson.decode_array_with_array_mt(true) " + again, 0, "[[],{},[1,[]]]") == b"[[],{},[1,[]]]"
        assert c.call("EVAL", again, 0, "[[]]") == b"[{}]"

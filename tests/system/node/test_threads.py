"""Threads follow the load, a command pauses only its own shards, and scripts run in parallel."""
import contextlib
import os
import re
import threading
import time

import pytest

from moonlib.pair import has_reply
from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.server import start_moon
from moonlib.setups import IOS
from moonlib.slots import key_on
from moonlib.together import client_of, let_pass, of_threads, together, until, until_at_rest

SPIN = "while true do end"


def node_of(shards, threads, *args, **more):
    return start_moon(shards=shards, args=["--shard-threads", threads, *args], **more)


def by_shard(c, name):
    return [int(n) for n in re.findall(rf"[:,]{name}=(\d+)", c.call("INFO", "shards").decode())]


def active(c):
    return int(re.search(rb"shard_threads_active:(\d+)", c.call("INFO", "server"))[1])


def read(c):
    return to_python(parse(c.read_raw()))


def on_each_thread(node, stack, shards):
    """Returns one client for each worker. It needs `shard-threads all`."""
    clients = [stack.enter_context(node.client()) for _ in range(shards)]
    found = {}
    for c in clients:
        before = by_shard(c, "commands")
        c.pipeline([("PING",)] * 50)
        grown = [now - was for was, now in zip(before, by_shard(c, "commands"))]
        found[grown.index(max(grown))] = c
    return [found[i] for i in range(shards)]


def begin_script(c, *words):
    """Sends a script, and returns once the node's CPU time shows that it runs."""
    def cpu_ns():
        return sum(int(times.split()[0]) for times, in of_threads(c.pid, "schedstat").values())

    until_at_rest(c.pid)
    before = cpu_ns()
    c.send(encode(words))
    until(lambda: cpu_ns() > before + 30_000_000 or has_reply(c))


def test_distant_ttls_do_not_wake_a_thread_ten_times_a_second():
    key = key_on(3, 4)
    with node_of(4, "load") as node, node.client() as c:
        def is_calm():
            begun, before = time.monotonic(), by_shard(c, "sleeps")[3]
            let_pass(1, "wake-ups are counted")
            return by_shard(c, "sleeps")[3] - before <= 2 + 3 * (time.monotonic() - begun)

        c.call("SET", key, "v", "EX", 10000)
        assert any(is_calm() for _ in range(5))
        c.call("PEXPIRE", key, 50)
        until(lambda: c.call("DBSIZE") == 0)


@pytest.mark.parametrize("io", IOS)
def test_a_light_load_wakes_no_other_thread(io):
    """Runs the load of a job queue, with the WAL on. A thread that wakes for its timer may get a message meanwhile."""
    keys = [key_on(s, 8) for s in range(8)]
    roam = "redis.call('RPUSH', KEYS[1], 'x') return redis.call('INCR', ARGV[1])"
    with node_of(8, "load", io=io, appendonly="yes") as node, node.client() as c, node.client() as taker:
        def work():
            for i in range(50):
                a, b, d = (keys[(i + k) % 8] for k in range(3))
                taker.send(encode(["BRPOP", f"{{{d}}}none", f"{{{b}}}jobs", "0"]))
                assert c.pipeline([("WATCH", d), ("MULTI",), ("INCR", a), ("LPUSH", f"{{{b}}}jobs", i), ("EXEC",)])[-1][1] == 1
                assert read(taker) == [f"{{{b}}}jobs".encode(), b"%d" % i]
                assert c.call("EVAL", roam, 1, f"{{{a}}}list", d) > 0
                c.call("MSET", f"{{{a}}}m", i, f"{{{b}}}m", i)
                assert c.call("MGET", f"{{{a}}}m", f"{{{b}}}m") == [b"%d" % i] * 2

        def is_quiet():
            before = sum(by_shard(c, "wakes"))
            work()
            return sum(by_shard(c, "wakes")) - before <= 10

        assert any(is_quiet() for _ in range(20))
        assert by_shard(c, "clients") == [2] + [0] * 7 and sum(by_shard(c, "barriers")) == 0


def test_clients_come_back_to_one_thread():
    with node_of(4, "all") as node, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(node.client()) for _ in range(8)]
        for i, c in enumerate(clients):
            c.call("SELECT", i)
            c.call("SET", "mine", i)
        assert by_shard(clients[0], "clients") == [2] * 4
        clients[0].call("CONFIG", "SET", "shard-threads", "load")

        def all_on_one():
            assert [c.call("GET", "mine") for c in clients] == [b"%d" % i for i in range(8)]
            return by_shard(clients[0], "clients") == [8, 0, 0, 0]

        until(all_on_one, pause=0.02)
        assert active(clients[0]) == 1


@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="one CPU gets one thread")
def test_a_heavy_load_takes_more_threads():
    done = threading.Event()
    with node_of(2, "load") as node, node.client() as c:
        def load(client):
            while not done.is_set():
                client.call("EVAL", "for i = 1, 500000 do end", 1, os.urandom(4).hex())

        def watch():
            try:
                until(lambda: active(c) == 2 and min(by_shard(c, "clients")) >= 2, pause=0.05)
            finally:
                done.set()

        together(watch, *[client_of(node, load)] * 6)


@pytest.mark.parametrize("io", IOS)
def test_nothing_is_lost_while_clients_move(io):
    """Moving connections between threads must keep sessions, queued transactions, partial requests and large replies. CLIENT LIST must
    always show every client."""
    big = b"x" * 100_000
    with node_of(4, "shuffle", io=io, appendonly="yes") as node, node.client() as watcher, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(node.client()) for _ in range(4)]
        for i, c in enumerate(clients):
            c.call("CLIENT", "SETNAME", f"c{i}")
            c.call("SET", f"big{i}", big)
        rounds = 0
        while sum(by_shard(watcher, "clients_moved")) < 200:
            rounds += 1
            for i, c in enumerate(clients):
                request = encode(["INCR", f"b{i}"])
                c.send(encode(["MULTI"]) + encode(["INCR", f"a{i}"]) + request[:9])
                assert [read(c), read(c)] == [b"OK", b"QUEUED"]
                assert len(re.findall(rb"name=c\d", watcher.call("CLIENT", "LIST"))) == 4
                c.send(request[9:] + encode(["EXEC"]) + encode(["GET", f"big{(i + rounds) % 4}"]))
                assert [read(c), read(c), read(c)] == [b"QUEUED", [rounds, rounds], big]


def test_the_target_of_a_redirect_stays_reachable():
    with node_of(4, "shuffle") as node, node.client() as target, node.client() as c:
        target.call("HELLO", 3)
        c.call("CLIENT", "TRACKING", "ON", "REDIRECT", target.call("CLIENT", "ID"))
        for _ in range(300):
            c.call("GET", "k")
            c.call("SET", "k", 1)
            assert b"invalidate" in target.read_raw()
            assert target.call("PING") == b"PONG"


def test_a_script_holds_up_only_its_own_shards():
    """While a script spins on shard 0, the other shards still run transactions, scripts that take more shards, and multi-key commands."""
    a, b, d = (key_on(s, 4) for s in (1, 2, 3))
    node = node_of(4, "all", "--busy-reply-threshold", "600000")
    with contextlib.ExitStack() as stack:
        stack.callback(node.kill)
        first, c, *_ = on_each_thread(node, stack, 4)
        begin_script(first, "EVAL", "redis.call('INCR', KEYS[1]) " + SPIN, 1, key_on(0, 4))
        assert c.pipeline([("MULTI",), ("INCR", a), ("INCR", b), ("EXEC",)])[-1] == [1, 1]
        assert c.call("EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])", 1, a, d) == 1
        assert c.call("RENAME", b, d) == b"OK"
        assert c.pipeline([("TXN", "BEGIN"), ("INCR", a), ("INCR", b), ("TXN", "COMMIT")])[1:] == [3, 1, b"OK"]
        assert not has_reply(first)


@pytest.mark.parametrize("io", IOS)
def test_a_script_on_all_shards_is_killed_from_any_connection(io):
    """This includes connections that were opened, or that sent a request, before the script passed the busy threshold."""
    keys = [key_on(s, 3) for s in range(3)]
    with node_of(3, "all", "--busy-reply-threshold", "300", io=io) as node, contextlib.ExitStack() as stack:
        c, *old = on_each_thread(node, stack, 3)
        for killer in range(5):
            begin_script(c, "EVAL", SPIN, 3, *keys)
            others = old + [stack.enter_context(node.client()) for _ in range(3)]
            for other in others:
                other.send(encode(["GET", keys[0]]))
            assert all(other.read_raw().startswith(b"-BUSY") for other in others)
            assert others[killer].call("SCRIPT", "KILL") == b"OK"
            assert isinstance(read(c), ReplyError)
            assert [other.call("PING") for other in others] == [b"PONG"] * 5


def test_one_kill_ends_scripts_that_run_side_by_side():
    with node_of(3, "all", "--busy-reply-threshold", "1000") as node, contextlib.ExitStack() as stack:
        a, b, killer = on_each_thread(node, stack, 3)
        a.send(encode(["EVAL", SPIN, 1, key_on(0, 3)]))
        b.send(encode(["EVAL", SPIN, 1, key_on(1, 3)]))
        until(lambda: killer.call_raw("PING").startswith(b"-BUSY"))
        until(lambda: killer.call_raw("SCRIPT", "KILL") and has_reply(a) and has_reply(b), pause=0.05)
        assert all(b"killed by user" in c.read_raw() for c in (a, b))


@pytest.mark.parametrize("threads", ["all", "shuffle"])
def test_scripts_that_want_each_others_shards(threads, tmp_path):
    """Each script has written on its own shard when it needs the other's. No increment may be lost or doubled, even after a kill."""
    keys = [key_on(s, 3) for s in range(3)]
    script = ("local seen = tonumber(redis.call('GET', KEYS[1]) or 0) for i = 1, 3000 do end redis.call('SET', KEYS[1], seen + 1) "
              "for i = 1, 3000 do end redis.call('DECR', ARGV[1]) local sum = 0 "
              "for i = 2, 4 do sum = sum + (redis.call('GET', ARGV[i]) or 0) end redis.call('INCR', 'runs') return sum")
    with node_of(3, threads, appendonly="yes", folder=str(tmp_path)) as node:
        def transfers(i):
            def work(c):
                for _ in range(10):
                    assert c.pipeline([("EVAL", script, 1, keys[i % 3], keys[(i + 1 + i // 3) % 3], *keys)] * 20) == [0] * 20
            return client_of(node, work)

        together(*map(transfers, range(6)))
        node.kill()
    with node_of(2, threads, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("MGET", "runs", *keys) == [b"1200", b"0", b"0", b"0"]


def test_the_default_is_a_shard_for_each_cpu(tmp_path):
    """Data written with another number of shards still opens. A cluster member keeps its old number, because it would otherwise lose its
    replication position."""
    for name, args in (("alone", []), ("member", ["--cluster-enabled", "yes"])):
        (tmp_path / name).mkdir()
        with start_moon(shards=0, args=args) as node, node.client() as c:
            cpus = len(by_shard(c, "keys"))
            assert 1 <= cpus <= len(os.sched_getaffinity(0))
        with start_moon(shards=cpus % 64 + 1, appendonly="yes", folder=str(tmp_path / name), args=args) as node, node.client() as c:
            assert args or c.call("SET", "k", "v")
        with start_moon(shards=0, appendonly="yes", folder=str(tmp_path / name), args=args) as node, node.client() as c:
            assert len(by_shard(c, "keys")) == (cpus % 64 + 1 if args else cpus)
            assert args or c.call("GET", "k") == b"v"

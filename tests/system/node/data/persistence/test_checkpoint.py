"""Tests checkpoints. The WAL must stay bounded while keys are overwritten, and all data must survive a kill, however it was changed while
it was being saved."""
import contextlib
import functools
import os
import re
import signal
import threading
import time

import pytest

from moonlib import simulator
from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.pair import DEBUG
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.setups import FULL, IOS, crossing, usually
from moonlib.together import let_pass, until
from moonlib.watch import Stopwatch
from system.node.data.persistence.test_disk_faults import fill, fixture_small_disk  # noqa: F401 (a fixture)

SHARDS = (1, 2, 4)
PREPARED = 48 << 20  # Each WAL preallocates this much.
STARTED = b"Background append only file rewriting started"


def facts(client, section="persistence"):
    lines = client.call("INFO", section).decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


def disk_bytes(folder):
    log = os.path.join(folder, "log")
    total = 0
    for name in os.listdir(log):
        try:
            total += os.stat(os.path.join(log, name)).st_blocks * 512
        except FileNotFoundError:  # The file was removed just now.
            pass
    return total


def wait_over(client):
    return wait_rewritten(client, 0)


def wait_rewritten(client, count, seconds=60):
    """Waits until `count` checkpoints have succeeded."""
    return until(lambda: (f := facts(client))["aof_rewrite_in_progress"] == "0" and int(f["aof_rewrites"]) >= count and f, seconds, pause=0.01)


@pytest.mark.parametrize("shards, io", usually((4, "uring"), of=crossing(SHARDS, IOS)))
def test_overwritten_keys_leave_the_disk_bounded(shards, io, tmp_path):
    args = ["--auto-aof-rewrite-min-size", "4mb"]
    value, keys, rounds = "v" * 20000, 100, 60
    written = rounds * keys * len(value)
    with start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path), args=args) as node:
        c, most = node.client(), 0
        for i in range(rounds):
            c.pipeline([("SET", f"k{k}", f"{i}:{value}") for k in range(keys)])
            if i % 10 == 0:
                let_pass(0.4, "the node checks the sizes once a second")
                size = int(facts(c)["aof_current_size"])
                most = max(most, size)
                until(lambda: int(facts(c)["aof_current_size"]) <= written // 3, pause=0.02)  # Waiting avoids a race with a busy disk.
        wait_rewritten(c, 2)
        c.call("CONFIG", "SET", "auto-aof-rewrite-percentage", 0)  # No automatic checkpoint may begin before the requested one.
        done = int(wait_rewritten(c, 2)["aof_rewrites"])
        assert most < written * 2 // 3
        assert c.call("BGREWRITEAOF") == STARTED
        wait_rewritten(c, done + 1)
        assert disk_bytes(tmp_path) < PREPARED * shards + (8 << 20)
        node.kill()
    with start_moon(shards=1 + shards % 4, appendonly="yes", folder=str(tmp_path), args=args) as node, node.client() as c:
        assert c.call("DBSIZE") == keys
        for k in range(keys):
            assert c.call("GET", f"k{k}") == f"{rounds - 1}:{value}".encode()


def overwrite(client):
    """Grows the WAL by more than the size of a checkpoint, and returns the facts."""
    client.pipeline([("SET", "k", "v" * 1000)] * 20)
    return facts(client)


@pytest.mark.full
def test_a_fast_wal_gets_a_checkpoint_within_the_second(tmp_path):
    """The node's periodic work runs at the whole seconds of the monotonic clock, so it begins nothing in the second half of one."""
    def begun(f):
        return int(f["aof_rewrites"]) + int(f["aof_rewrite_in_progress"])

    def one_begins_late_in_a_second():
        start, before = time.monotonic(), facts(c)
        overwrite(c)
        let_pass(0.03, "the node looks at a fast WAL every 20 ms")
        return begun(facts(c)) > begun(before) and start % 1 > 0.5 and int(time.monotonic()) == int(start)

    args = ["--auto-aof-rewrite-min-size", "1kb"]
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=args) as node, node.client() as c:
        until(one_begins_late_in_a_second)
        c.call("CONFIG", "SET", "auto-aof-rewrite-percentage", 0)
        done = wait_over(c)["aof_rewrites"]
        for _ in range(10):
            assert begun(overwrite(c)) == int(done)
            let_pass(0.03, "the node looks at a fast WAL every 20 ms")


@pytest.mark.parametrize("shards, fsync", crossing(SHARDS, ("always", "everysec")))
def test_asked_for(shards, fsync, tmp_path):
    args = ["--appendfsync", fsync]
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=args) as node:
        c = node.client()  # A disk may take long.
        c.pipeline([("SET", f"k{i % 100}", i) for i in range(500)])
        c.call("PEXPIREAT", "k1", 4102444800000)
        c.call("SELECT", 3)
        c.call("RPUSH", "l", *range(300))
        c.call("HSET", "h", "f", "1", "g", "x" * 1000)
        c.call("HPEXPIREAT", "h", 4102444800000, "FIELDS", 1, "f")
        c.pipeline([*[("XADD", "x", f"{i}-1", "f", i) for i in range(1, 300)], ("XGROUP", "CREATE", "x", "g", "7-1"),
                    ("XREADGROUP", "GROUP", "g", "me", "COUNT", 3, "STREAMS", "x", ">")])
        stream = c.call("XINFO", "STREAM", "x", "FULL")
        c.call("SELECT", 0)
        before = int(facts(c)["aof_current_size"])
        assert c.call("BGREWRITEAOF") == STARTED
        f = wait_rewritten(c, 1)
        assert int(f["aof_current_size"]) < before
        assert 0 < int(f["aof_base_size"]) <= int(f["aof_current_size"])
        c.call("INCR", "k5")
        node.kill()
    for again in (3, shards):
        with start_moon(shards=again, appendonly="yes", folder=str(tmp_path), args=args) as node, node.client() as c:
            assert c.call("DBSIZE") == 100
            assert [int(c.call("GET", f"k{i}")) for i in range(100)] == [400 + i + (i == 5) for i in range(100)]
            assert c.call("PEXPIRETIME", "k1") == 4102444800000
            c.call("SELECT", 3)
            assert c.call("LRANGE", "l", 0, -1) == [str(i).encode() for i in range(300)]
            assert c.call("HGET", "h", "g") == b"x" * 1000
            assert c.call("HPEXPIRETIME", "h", "FIELDS", 2, "f", "g") == [4102444800000, -1]
            assert c.call("XINFO", "STREAM", "x", "FULL") == stream
            assert c.call("BGREWRITEAOF") == STARTED
            wait_rewritten(c, 1)


class Mover(threading.Thread):
    """Moves amounts between accounts on any shards with MULTI/EXEC. If the total changes, a transaction was split."""

    def __init__(self, node, number, pause=0):
        super().__init__(daemon=True)
        self.pause = 0 if FULL else pause  # This slows down a load that has to last for seconds.
        self.client, self.number, self.ends, self.moved = node.client(), number, False, 0

    def run(self):
        i = self.number
        while not self.ends:
            i += 7
            a, b = f"a{i % 50}", f"a{(i * 3 + 1) % 50}"
            self.client.pipeline([("MULTI",), ("DECRBY", a, i), ("INCRBY", b, i), ("EXEC",),
                                  ("MSET", f"p{i % 20}", i, f"q{i % 20}", i)])
            self.moved += 1
            let_pass(self.pause, "paces the load")


def end_movers(movers):
    """Stops the movers once each has made some moves, which can take long on a busy disk."""
    until(lambda: all(mover.moved > 10 for mover in movers))
    for mover in movers:
        mover.ends = True
        mover.join(60)


@pytest.mark.parametrize("shards", usually(4, of=SHARDS))
def test_no_transaction_is_split(shards, tmp_path):
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        c = node.client()
        c.call("DEBUG", "POPULATE", 30000)
        movers = [Mover(node, n) for n in range(4)]
        for mover in movers:
            mover.start()
        for count in range(1, 6 if FULL else 4):
            assert c.call("BGREWRITEAOF") == STARTED
            wait_rewritten(c, count)
        end_movers(movers)
        assert all(mover.moved > 10 for mover in movers)
        accounts = c.call("MGET", *[f"a{i}" for i in range(50)])
        node.kill()
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("MGET", *[f"a{i}" for i in range(50)]) == accounts
        assert sum(int(a or 0) for a in accounts) == 0
        assert c.call("MGET", *[f"p{i}" for i in range(20)]) == c.call("MGET", *[f"q{i}" for i in range(20)])


BIG = 100_000


@functools.cache
def big_requests():
    parts = [range(begin, begin + 10000) for begin in range(0, BIG, 10000)]
    return [encode(command) for part in parts for command in (
        ("RPUSH", "list", *part), ("SADD", "set", *[f"m{i}" for i in part]), ("HSET", "hash", *[x for i in part for x in (f"f{i}", i)]),
        ("ZADD", "zset", *[x for i in part for x in (i * 0.5, f"z{i}")]))]


def fill_big(c):
    for request in big_requests():
        c.send(request)
        assert c.read_raw().startswith(b":")
    c.call("SET", "string", "0123456789" * 300_000)


NAMES = ("list", "set", "hash", "zset", "string")


def content(c):
    return [c.call("DEBUG", "DIGEST-VALUE", name) for name in NAMES], c.call("LLEN", "list"), c.call("ZCARD", "zset"), c.call("STRLEN", "string")


@pytest.mark.parametrize("shards", usually(2, of=(1, 2)))
def test_large_values_while_they_change(shards, tmp_path):
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        c = node.client()
        fill_big(c)
        c.pipeline([("HPEXPIREAT", "hash", 4102444800000 + i % 7, "FIELDS", 1, f"f{i}") for i in range(3000)])
        for count in range(1, 5 if FULL else 3):
            assert c.call("BGREWRITEAOF") == STARTED
            if count % 2 == 0:  # By now a part of each value is saved.
                let_pass(0.002 * count, "a part of each value is saved")
                c.pipeline([("LPOP", "list"), ("RPUSH", "list", f"n{count}"), ("SREM", "set", f"m{count}"), ("HINCRBY", "hash", "f7", 1),
                            ("ZREMRANGEBYRANK", "zset", 5, 9), ("SETRANGE", "string", 1000 * count, "xyz"), ("RENAME", "set", "set'"),
                            ("RENAME", "set'", "set")])
            wait_rewritten(c, count)
        before = content(c)
        node.kill()
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node, node.client() as c:
        assert content(c) == before


def test_what_is_emptied_or_swapped_meanwhile(tmp_path):
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        c = node.client()
        fill_big(c)
        c.call("DEBUG", "POPULATE", 50000, "k")
        assert c.call("BGREWRITEAOF") == STARTED
        c.pipeline([("SWAPDB", 0, 1), ("SET", "only", "0"), ("SELECT", 1), ("DEL", "k:7"), ("SELECT", 0)])
        wait_rewritten(c, 1)
        assert c.call("BGREWRITEAOF") == STARTED
        c.pipeline([("SELECT", 1), ("FLUSHDB",), ("SET", "new", "1"), ("SELECT", 0)])
        wait_rewritten(c, 2)
        node.kill()
    with start_moon(shards=1, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("KEYS", "*") == [b"only"]
        c.call("SELECT", 1)
        assert c.call("KEYS", "*") == [b"new"]


def test_refusals(tmp_path):
    with start_moon(folder=str(tmp_path)) as node, node.client() as c:
        with pytest.raises(ReplyError, match="no WAL"):
            c.call("BGREWRITEAOF")


@pytest.mark.parametrize("shards", (1, 3))
def test_a_stop_in_the_midst(shards, tmp_path):
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        c = node.client()
        c.call("DEBUG", "POPULATE", 100_000)
        assert c.call("BGREWRITEAOF") == STARTED
        watch = Stopwatch(node.pid)
        node.signal(signal.SIGTERM)
        assert watch.seconds_to_end(node.process) < 5
        assert node.process.returncode == 0
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("DBSIZE") == 100_000


@pytest.mark.parametrize("log", (0, 1))
def test_one_shard_that_fails_gives_the_whole_checkpoint_up(faulty, log):
    f = faulty(2, "everysec", DEBUG)
    with f.node.client() as c:
        c.call("DEBUG", "POPULATE", 20_000)
        f.order.write_text(f"fail log-00000002-{log:02d}-\n")
        assert c.call("BGREWRITEAOF") == STARTED
        assert wait_over(c)["aof_last_bgrewrite_status"] == "err" and "abandoned" in f.node.log_tail()
    f.node.kill()
    with f.start() as again, again.client() as c:
        assert c.call("DBSIZE") == 20_000


def test_a_full_disk(small_disk):
    """The disk has space for the WAL, but not for another copy of all keys. The checkpoint fails, and the old WAL stays in use."""
    where = small_disk(160 << 20)
    data = where / "data"
    data.mkdir()
    value, keys = b"v" * (1 << 20), 40
    args = ["--auto-aof-rewrite-percentage", "0"]
    with start_moon(appendonly="yes", folder=str(data), args=args) as node:
        c = node.client()
        for i in range(keys):
            c.call("SET", f"k{i}", value)
        fill(where, 20 << 20)
        assert c.call("BGREWRITEAOF") == STARTED
        f = wait_over(c)
        assert (f["aof_last_bgrewrite_status"], f["aof_rewrites_consecutive_failures"]) == ("err", "1")
        assert "no space left" in node.log_tail()
        assert c.call("SET", "more", "1") == b"OK"  # Writes still succeed, because the failed checkpoint's files were deleted.
        os.unlink(where / "ballast")
        assert c.call("BGREWRITEAOF") == STARTED
        f = wait_rewritten(c, 1)
        assert f["aof_last_bgrewrite_status"] == "ok"
        c.call("SET", "last", "1")
        node.kill()
    with start_moon(appendonly="yes", folder=str(data), args=args) as node, node.client() as c:
        assert c.call("DBSIZE") == keys + 2
        assert c.call("STRLEN", "k0") == len(value)


@pytest.mark.parametrize("shards, fsync", usually((4, "everysec"), of=crossing(SHARDS, ("always", "everysec"))))
def test_a_log_that_is_switched_on_late(shards, fsync, tmp_path):
    """A WAL that is switched on at run time includes the keys from before. Until it is complete, a restart still finds the directory's old
    data."""
    late = {"shards": shards, "folder": str(tmp_path), "args": ["--save", "", "--appendfsync", fsync]}
    with start_moon(appendonly="yes", **late) as node, node.client() as c:
        c.pipeline([("SET", "k", "old"), ("SET", "gone", 1)])
    with start_moon(**late) as node, node.client() as c:
        assert c.call("DBSIZE") == 0
        c.pipeline([("SET", f"n{i}", i) for i in range(1000)])
        assert c.call("CONFIG", "SET", "appendonly", "yes") == b"OK"
        node.kill()
    with start_moon(appendonly="yes", **late) as node, node.client() as c:
        assert (c.call("GET", "k"), c.call("DBSIZE")) in ((b"old", 2), (None, 1000))  # The kill may come late.
    with start_moon(**late) as node, node.client() as c:
        c.pipeline([("SET", f"n{i}", i) for i in range(1000)])
        assert c.call("CONFIG", "SET", "appendonly", "yes") == b"OK"
        until(lambda: c.call("INCR", "count") and facts(c)["aof_enabled"] == "1")
        c.call("MSET", *[x for i in range(50) for x in (f"m{i}", i)])
        wait_rewritten(c, 1)
        last = c.call("INCR", "count")
        node.kill()
    with start_moon(appendonly="yes", **late) as node, node.client() as c:
        assert c.call("DBSIZE") == 1051
        assert int(c.call("GET", "count")) == last


@pytest.mark.full
def test_a_log_that_is_switched_on_tells_a_running_dump_that_it_waits(faulty):
    disk = faulty(2, "everysec", ["--appendonly", "no", "--save", ""])
    with disk.node.client() as c:
        c.call("SET", "k", "v")
        disk.order.write_text("hang temp-\n")
        c.call("BGSAVE")
        for switch, scheduled in (("yes", "1"), ("no", "0"), ("yes", "1")):
            c.call("CONFIG", "SET", "appendonly", switch)
            until(lambda scheduled=scheduled: facts(c)["aof_rewrite_scheduled"] == scheduled)
        disk.heal()
        assert wait_rewritten(c, 1)["aof_rewrite_scheduled"] == "0"
    disk.node.kill()
    with start_moon(appendonly="yes", folder=str(disk.folder)) as node, node.client() as c:
        assert c.call("GET", "k") == b"v"


def checkpoint_ms_under_reads(client, begin):
    """Returns how long the checkpoint takes that begin() causes, while the client keeps the shard serving."""
    def has_ended():
        client.pipeline([("GET", "absent")] * 20)
        return (f := facts(client))["aof_rewrite_in_progress"] == "0" and f["aof_rewrites"] != before and f

    before = facts(client)["aof_rewrites"]
    begin()
    return int(until(has_ended, pause=0)["aof_last_rewrite_time_msec"])


@pytest.mark.full
@pytest.mark.parametrize("waiter", ["SAVE", "full sync", "new WAL", "full disk"])
def test_a_checkpoint_that_is_waited_for_does_not_pause(waiter, request, tmp_path):
    """With pauses it takes about ten times as long. A busy machine can hide that in one try."""
    def is_refused():
        return c.call_raw("SET", "filler", "v" * 500_000).startswith(b"-MISCONF")

    def begin():
        if waiter == "new WAL":
            c.call("CONFIG", "SET", "appendonly", "no")
            until_enabled(c, "0")
            c.call("CONFIG", "SET", "appendonly", "yes")
        elif waiter == "full disk":
            until(lambda: not is_refused())
            until(is_refused, pause=0)
        else:
            c.call("BGREWRITEAOF")
            others.enter_context(node.client()).send(encode(["SAVE"] if waiter == "SAVE" else ["PSYNC", "?", -1]))

    folder = request.getfixturevalue("small_disk")(100 << 20) if waiter == "full disk" else tmp_path
    args = ["--auto-aof-rewrite-percentage", "0", "--save", "", "--repl-diskless-sync-delay", "0"]
    with start_moon(shards=1, appendonly="yes", folder=str(folder), args=args) as node, node.client() as c, contextlib.ExitStack() as others:
        c.pipeline([("SET", f"k{i}", "v" * 2000) for i in range(10_000)])
        until(lambda: checkpoint_ms_under_reads(c, lambda: c.call("BGREWRITEAOF")) > 2 * checkpoint_ms_under_reads(c, begin))


def until_enabled(c, value):
    until(lambda: facts(c)["aof_enabled"] == value, pause=0.05)


@pytest.mark.parametrize("shards, fsync", usually((3, "everysec"), of=crossing((1, 3), ("always", "everysec"))))
def test_a_log_that_is_switched_off(shards, fsync, tmp_path):
    """After the WAL is switched off, its data is in the dump, which the next start reads whatever `appendonly` says."""
    options = {"shards": shards, "folder": str(tmp_path)}
    with start_moon(appendonly="yes", **options, args=["--appendfsync", fsync]) as node:
        c, movers = node.client(), [Mover(node, n, pause=0.04) for n in range(3)]
        for mover in movers:
            mover.start()
        for switched in range(2):
            assert c.call("CONFIG", "SET", "appendonly", "no") == b"OK"
            until_enabled(c, "0")
            until(lambda: disk_bytes(tmp_path) <= 1 << 20, pause=0.05)  # The WAL is deleted.
            if switched == 0:
                assert c.call("CONFIG", "SET", "appendonly", "yes") == b"OK"
                until_enabled(c, "1")
                wait_rewritten(c, 1)
        end_movers(movers)
        accounts = c.call("MGET", *[f"a{i}" for i in range(50)])
        assert all(mover.moved > 10 for mover in movers) and sum(int(a or 0) for a in accounts) == 0
        node.signal(signal.SIGTERM)
        assert node.process.wait(60) == 0
    for log in ("no", "yes"):
        with start_moon(appendonly=log, **options, args=["--save", ""]) as node, node.client() as c:
            assert c.call("MGET", *[f"a{i}" for i in range(50)]) == accounts


def test_a_log_stays_on_while_no_dump_can_take_its_place(tmp_path):
    simulator.enter()  # The pause before the second try costs no time there.
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        (tmp_path / "dump.rdb").mkdir()
        c.call("CONFIG", "SET", "appendonly", "no")
        until(lambda: node.log_tail().count("the WAL stays on") > 1 or facts(c)["aof_enabled"] == "0", pause=0.1)
        assert c.call("SET", "k", "logged") == b"OK" and facts(c)["aof_enabled"] == "1"
        node.kill()
    (tmp_path / "dump.rdb").rmdir()
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("GET", "k") == b"logged"


def test_a_log_that_is_switched_off_without_save_points(tmp_path):
    """Without save points nothing else persists the keys, so the WAL's files stay, as in Redis."""
    with start_moon(appendonly="yes", folder=str(tmp_path), args=["--save", ""]) as node, node.client() as c:
        c.call("SET", "k", "logged")
        c.call("CONFIG", "SET", "appendonly", "no")
        until_enabled(c, "0")
        c.call("SET", "k", "not logged")
        assert "dump.rdb" not in os.listdir(tmp_path)
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("GET", "k") == b"logged"


@pytest.mark.parametrize("command, count", (("BGREWRITEAOF", "aof_rewrites"), ("BGSAVE", "rdb_saves")))
@pytest.mark.full
def test_a_change_of_a_large_value_holds_nobody_up(command, count, tmp_path, monkeypatch):
    """Iterations are timed in CPU time. Saving any of these values in one piece would take a tenth of a second."""
    monkeypatch.setenv("MOON_PASS_CPU_EVERY", "1")
    names, members = ("set", "hash", "zset", "gone"), 300_000
    with start_moon(appendonly="yes", folder=str(tmp_path), args=(*DEBUG, "--save", "")) as node, node.client() as c:
        for begin in range(0, members, 5000):
            part = range(begin, begin + 5000)
            c.pipeline([("SADD", "set", *[f"member:{i}" for i in part]), ("HSET", "hash", *[x for i in part for x in (f"field:{i}", i)]),
                        ("ZADD", "zset", *[x for i in part for x in (i, f"member:{i}")]), ("SADD", "gone", *part)])
        c.call("CONFIG", "RESETSTAT")
        c.pipeline([(command,), *[("SREM", "set", f"member:{i * 7}") for i in range(100)], *[("HSET", "hash", f"field:{i * 7}", "x") for i in range(100)],
                    *[("ZINCRBY", "zset", 1, f"member:{i * 7}") for i in range(100)], ("DEL", "gone"), ("PEXPIREAT", "set", 4102444800000)])
        end = time.monotonic() + 60
        while facts(c)[count] == "0" and time.monotonic() < end:
            c.call("SADD", "set", f"more:{time.monotonic()}")
        longest = float(facts(c, "shards")["shard0"].split("pass_max_usec=")[1].split(",")[0])
        assert longest < 20_000
        held = [c.call("DEBUG", "DIGEST-VALUE", *names[:3]), c.call("DBSIZE")]
        node.kill()
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=(*DEBUG, "--save", "")) as node, node.client() as c:
        assert [c.call("DEBUG", "DIGEST-VALUE", *names[:3]), c.call("DBSIZE")] == held


def test_a_checkpoint_waits_for_a_slow_disk_instead_of_copying_the_data(faulty):
    """The keys share a slot, and so a few buckets of at most about 16 keys."""
    disk = faulty(1, "no", ["--auto-aof-rewrite-percentage", "0"])
    c = disk.node.client()
    for i in range(400):
        c.call("SET", f"{{a}}{i}", "x" * 200_000)
    disk.order.write_text("stall log-00000002-\n")
    assert c.call("BGREWRITEAOF") == STARTED
    let_pass(0.5, "a checkpoint that does not wait would copy all keys meanwhile")
    assert int(re.search(rb"used_memory_journal:(\d+)", c.call("INFO", "memory"))[1]) < 40 << 20
    disk.heal()
    wait_rewritten(c, 1)

"""Tests full and broken disks. Writes are refused on all shards, reads continue, nothing acknowledged is lost, and writes resume when there
is space again."""
import errno
import os
import signal
import socket
import subprocess
import time

import pytest

from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.pair import DEBUG, Pair, has_reply
from moonlib.resp import encode, reply_end
from moonlib.server import moon_binary, moonctl_binary, start_moon
from moonlib.setups import IOS, crossing, meeting, usually
from moonlib.slots import key_on
from moonlib.together import let_pass, until, until_at_rest
from moonlib.watch import Stopwatch

POLICIES = ("always", "everysec", "no")
SHARDS = (1, 2, 4)
SEGMENT = 16 << 20  # This is the largest size of a WAL segment. Three are preallocated.
UNKNOWN = b"-IOERR the log failed while this was being written: its outcome is unknown\r\n"


def facts(client):
    lines = client.call("INFO", "persistence").decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


def until_prepared(node, shards):
    """Waits until the preallocated WAL segments exist."""
    with node.client() as c:
        until(lambda: int(facts(c)["journal_segments"]) >= 3 * shards, pause=0.01)


def log_is_whole(folder):
    said = subprocess.run([moon_binary(), "--check-log", str(folder)], capture_output=True, text=True, timeout=60, check=False)
    return said.returncode == 0 and "the log is whole" in said.stdout


def keys_of(shards):
    """Returns one key of each shard."""
    return [key_on(shard, shards) for shard in range(shards)]


# ---- no space

@pytest.fixture(name="small_disk")
def fixture_small_disk(tmp_path):
    """Provides mount(bytes), which returns the folder of a new file system of that size."""
    mounted = []

    def mount(size):
        where = tmp_path / f"disk{len(mounted)}"
        where.mkdir()
        tried = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(where)], capture_output=True,
                               text=True, check=False)
        if tried.returncode != 0:
            pytest.skip(f"no file system may be mounted here: {tried.stderr.strip()}")
        mounted.append(where)
        return where

    yield mount
    for where in mounted:
        subprocess.run(["umount", "-l", str(where)], check=True)


def free_bytes(where):
    st = os.statvfs(where)
    return st.f_bavail * st.f_frsize


def fill(where, leave):
    with open(where / "ballast", "ab", buffering=0) as f:
        while (left := free_bytes(where) - leave) > 0:
            try:
                os.posix_fallocate(f.fileno(), os.fstat(f.fileno()).st_size, min(left, 1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:  # A running node may have taken the space meanwhile.
                    raise


def write_until_refused(node, key, model, value):
    """Sends pipelines of 8 SETs until one is refused, and records the acknowledged ones in the model. Under `always` the last replies may
    be held back, because their writes are only in memory."""
    held = []

    def is_held(c):
        """Returns whether the reply is held for good, not just late: the WAL refuses writes, and the node is idle."""
        with node.client() as other:
            if facts(other)["journal_refusing_shards"] == "0":
                return False
        until_at_rest(node.pid)
        return not has_reply(c)

    with node.client() as c:
        for number in range(100000):
            c.send(encode(["SET", key, b"%d:" % number + value]))
            until(lambda: has_reply(c, 1.5) or is_held(c))
            if not has_reply(c):
                held.append(number)
                break
            raw = c.read_raw()
            if raw != b"+OK\r\n":
                assert raw.startswith(b"-MISCONF Errors writing to the log: no space left on device"), raw
                break
            model[key] = number
    return held


@pytest.mark.parametrize("shards, fsync, io", meeting(SHARDS, POLICIES))
def test_a_full_disk(small_disk, io, shards, fsync):
    where = small_disk(shards * 6 * SEGMENT)
    data = where / "data"
    data.mkdir()
    value, model = b"v" * (256 << 10), {}
    keys = keys_of(shards)
    args = ["--appendfsync", fsync]
    node = start_moon(shards=shards, io=io, appendonly="yes", folder=str(data), args=args)
    try:
        with node.client() as c:
            for key in keys:
                assert c.call("SET", key, b"0:first") == b"OK"
                model[key] = 0
        until_prepared(node, shards)
        fill(where, 1 << 20)
        # One WAL runs out of space.
        held = write_until_refused(node, keys[0], model, value)
        with node.client() as c:
            until(lambda: facts(c)["journal_refusing_shards"] != "0", pause=0.02)
            f = facts(c)
            assert (f["journal_refusing_shards"], f["aof_last_write_status"]) == ("1", "err")
            assert f["journal_memory_newer_than_disk"] == "0"
            # Now no shard accepts a write, but all of them serve reads.
            for key in keys:
                for command in (("SET", key, "x"), ("DEL", key), ("APPEND", key, "x"), ("EXPIRE", key, 100)):
                    raw = c.call_raw(*command)
                    assert raw.startswith(b"-MISCONF Errors writing to the log: no space left on device"), (command, raw)
            for key in keys[1:]:
                assert c.call("GET", key) == b"0:first"
            assert c.call("PING") == b"PONG"
            if not held:
                assert c.call("GET", keys[0]).startswith(b"%d:" % model[keys[0]])
            assert "log 0 refuses writes" in node.log_tail()
        # Writes resume once there is space again.
        os.unlink(where / "ballast")
        with node.client() as c:
            until(lambda: facts(c)["journal_refusing_shards"] == "0", pause=0.02)
            f = facts(c)
            assert (f["journal_refusing_shards"], f["aof_last_write_status"]) == ("0", "ok")
            for number in held:
                model[keys[0]] = number  # No client got its reply, but the write is in the WAL now.
            for key in keys:
                assert c.call("APPEND", key, "!") > 0
            before = {key: c.call("GET", key) for key in keys}
            for key in keys:
                assert before[key].startswith(b"%d:" % model[key]) and before[key].endswith(b"!"), key
            assert "shard 0 is writable again" in node.log_tail()
        assert node.stop() == 0
        assert log_is_whole(data)
        with start_moon(shards=shards, io=io, appendonly="yes", folder=str(data), args=args) as again, again.client() as c:
            assert {key: c.call("GET", key) for key in keys} == before
    finally:
        node.kill()


@pytest.mark.parametrize("shards, remedy", [(1, "DEL"), (2, "FLUSHALL")])
def test_a_disk_that_is_full_of_wal_is_freed_by_deleting_keys(small_disk, shards, remedy):
    with start_moon(shards=shards, folder=str(small_disk(64 << 20)), appendonly="yes") as node, node.client() as c:
        keys = []
        while (reply := c.pipeline([("SET", f"k{len(keys)}", os.urandom(100000))])[0]) == b"OK":
            keys.append(f"k{len(keys)}")
        assert "no space left" in str(reply) and facts(c)["disk_low"] == "1" and len(keys) > 200, reply
        c.call(*(("DEL", *keys[10:]) if remedy == "DEL" else (remedy,)))
        until(lambda: facts(c)["disk_low"] == "0", pause=0.05)
        assert c.call("SET", "again", 1) == b"OK" and c.call("DBSIZE") == (11 if remedy == "DEL" else 1)
        node.stop()
        assert log_is_whole(node.folder)


@pytest.mark.parametrize("shards, fsync", crossing((1, 2), POLICIES))
def test_killed_on_a_full_disk(small_disk, shards, fsync):
    """Writes that were acknowledged before the disk filled up survive kill -9 and a start with free space."""
    where = small_disk(shards * 6 * SEGMENT)
    data = where / "data"
    data.mkdir()
    keys, model, args = keys_of(shards), {}, ["--appendfsync", fsync]
    node = start_moon(shards=shards, appendonly="yes", folder=str(data), args=args)
    try:
        until_prepared(node, shards)
        fill(where, 1 << 20)
        held = write_until_refused(node, keys[0], model, b"v" * (256 << 10))
        node.signal(signal.SIGKILL)
        node.process.wait()
        os.unlink(where / "ballast")
        with start_moon(shards=shards, appendonly="yes", folder=str(data), args=args) as again, again.client() as c:
            found = int(c.call("GET", keys[0]).split(b":")[0])
            assert model[keys[0]] <= found <= max([model[keys[0]], *held])
    finally:
        node.kill()


@pytest.mark.parametrize("io", IOS)
def test_a_stop_on_a_full_disk_is_no_hang(small_disk, io):
    where = small_disk(6 * SEGMENT)
    data = where / "data"
    data.mkdir()
    model, args = {}, ["--appendfsync", "always"]
    node = start_moon(io=io, appendonly="yes", folder=str(data), args=args)
    try:
        until_prepared(node, 1)
        fill(where, 1 << 20)
        write_until_refused(node, "k", model, b"v" * (256 << 10))
        with node.client() as c:
            assert facts(c)["journal_refusing_shards"] == "1"
        node.signal(signal.SIGTERM)
        assert node.process.wait(60) == 0
        os.unlink(where / "ballast")
        with start_moon(io=io, appendonly="yes", folder=str(data), args=args) as again, again.client() as c:
            assert int(c.call("GET", "k").split(b":")[0]) >= model["k"]
    finally:
        node.kill()


# ---- input/output errors

class Asker:
    """A client that sends without waiting, and collects its replies later."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.buffer = bytearray()

    def send(self, *commands):
        self.socket.sendall(b"".join(encode(command) for command in commands))

    def was_read(self):
        """Returns whether the node has read everything that was sent. It asks the kernel, because the replies are held back."""
        ports = [f"{end[1]:04X}" for end in (self.socket.getpeername(), self.socket.getsockname())]
        with open("/proc/net/tcp", encoding="ascii") as table:
            rows = [row for row in map(str.split, table) if [row[1][-4:], row[2][-4:]] == ports]
        return all(row[4].endswith(":00000000") for row in rows)

    def take(self, count, seconds=60):
        """Returns `count` replies, or those that came in time. If the node closed the connection, "closed" is appended."""
        deadline, replies, at = time.monotonic() + seconds, [], 0
        while len(replies) < count and time.monotonic() < deadline:
            while len(replies) < count and (end := reply_end(self.buffer, at)) > 0:
                replies.append(bytes(self.buffer[at:end]))
                at = end
            if len(replies) == count:
                break
            self.socket.settimeout(max(0.01, deadline - time.monotonic()))
            try:
                data = self.socket.recv(1 << 16)
            except socket.timeout:
                break
            if not data:
                replies.append("closed")
                break
            self.buffer += data
        del self.buffer[:at]
        return replies


def commands_of(keys, number):
    """The second client of a shard uses the reverse order, so that its own shard's replies wait behind another shard's."""
    found = []
    for key in keys if number < len(keys) else reversed(keys):
        found += [("SET", key, number), ("GET", key), ("APPEND", key, "!"), ("STRLEN", key), ("INCR", f"{{{key}}}n")]
    return found


@pytest.mark.parametrize("shards", usually(2, of=SHARDS))
def test_held_replies_become_errors_and_gates_are_lifted(faulty, shards):
    """Under `appendfsync always`, the WAL of shard 0 gets EIO while replies of all kinds wait for it, on connections of every shard."""
    f = faulty(shards, "always")
    keys = keys_of(shards)
    with f.node.client() as c:
        for key in keys:
            c.call("SET", key, "before")
    askers = [Asker(f.node.port) for _ in range(2 * shards)]
    f.tell("hang")
    per_asker = len(commands_of(keys, 0))
    for number, asker in enumerate(askers):
        asker.send(*commands_of(keys, number))
    until(lambda: all(asker.was_read() for asker in askers))
    until_at_rest(f.node.pid)
    reader = Asker(f.node.port)
    reader.send(("GET", keys[0]))
    until(reader.was_read)
    until_at_rest(f.node.pid)
    for asker in askers:
        assert asker.take(1, seconds=0.05) == [], "an answer left before its log was safe"
    assert reader.take(1, seconds=0.05) == [], "a read told what is not safe"
    f.tell("fail", log=0)
    acknowledged = {}
    for number, asker in enumerate(askers):
        replies = asker.take(per_asker)
        assert len(replies) == per_asker, f"asker {number} of {len(askers)}: {len(replies)} replies: {replies[-2:]}"
        for command, raw in zip(commands_of(keys, number), replies):
            mine = command[1].strip("{}n") == keys[0] or command[1] == keys[0]
            if mine:
                assert raw == UNKNOWN, (command, raw)
            elif raw != UNKNOWN:  # A reply that is queued after a held one on its connection may also become an unknown-outcome error.
                assert raw[:1] in b"+:$", (command, raw)
                if command[0] == "SET":
                    acknowledged[command[1]] = True
    assert reader.take(1) == [UNKNOWN]
    with f.node.client() as c:
        assert c.call_raw("GET", keys[0]) == UNKNOWN
        assert c.call("CONFIG", "SET", "appendfsync", "everysec") == b"OK"
        now = {key: c.call("GET", key) for key in keys}  # These reads are served from memory at once.
        assert now[keys[0]] != b"before"
        for key in keys:
            assert c.call_raw("SET", key, "x").startswith(b"-MISCONF Errors writing to the log: input/output error. Writes are refused until the node is restarted")
        seen = facts(c)
        assert seen["journal_memory_newer_than_disk"] == "1" and seen["aof_last_write_status"] == "err"
        assert seen["journal_refusing_shards"] == "1"
        assert b"errorstat_IOERR:count=" in c.call("INFO", "errorstats")
    f.heal()
    let_pass(1.2, "the next tick may retry nothing, because the kernel may have dropped the pages")
    with f.node.client() as c:
        assert c.call_raw("SET", keys[-1], "x").startswith(b"-MISCONF")
    for asker in askers:
        asker.send(("PING",))
        assert asker.take(1) == [b"+PONG\r\n"]
    f.node.signal(signal.SIGTERM)
    assert f.node.process.wait(60) == 0
    with f.start() as again, again.client() as c:
        assert c.call("GET", keys[0]) is not None
        for key in acknowledged:
            assert c.call("GET", key) == now[key], "acknowledged, and gone"


@pytest.mark.parametrize("shards, fsync", crossing((2, 4), ("always", "everysec")))
def test_a_transaction_whose_part_cannot_be_written(faulty, shards, fsync):
    """The WAL of shard 0 lacks its part of a transaction. The replies that other shards hold back for the transaction must not wait for
    ever, and neither it nor any later write may be acknowledged."""
    f = faulty(shards, fsync)
    keys = keys_of(shards)
    mset = ("MSET", *[x for key in keys for x in (key, "after")])
    with f.node.client() as c:
        assert c.call("MSET", *[x for key in keys for x in (key, "before")]) == b"OK"
    writer, behind, reader = Asker(f.node.port), Asker(f.node.port), Asker(f.node.port)
    if fsync == "always":
        f.tell("hang", log=0)
        writer.send(mset)
        until(writer.was_read)
        until_at_rest(f.node.pid)
        behind.send(("APPEND", keys[1], "!"))
        reader.send(("GET", keys[1]))
        until(lambda: behind.was_read() and reader.was_read())
        until_at_rest(f.node.pid)
        assert writer.take(1, seconds=0.3) == [], "half of it is safe"
        assert behind.take(1, seconds=0.05) == [], "safe in its own log, but behind half a transaction"
        assert reader.take(1, seconds=0.05) == [], "a read told what may be dropped"
        f.tell("fail", log=0)
        assert behind.take(1) == [UNKNOWN]
        assert reader.take(1) == [UNKNOWN]
    else:
        f.tell("fail", log=0)
        writer.send(mset)
    (said,) = writer.take(1)
    # Under `everysec`, another shard may learn of the fault before it gets its part, and refuse it.
    assert said == UNKNOWN or fsync == "everysec" and said.startswith(b"-MISCONF"), said
    watch = Stopwatch(f.node.pid)
    with f.node.client() as c:
        for key in keys:
            if fsync == "always":
                assert c.call_raw("GET", key) == UNKNOWN
            else:
                assert c.call("GET", key).rstrip(b"!") in (b"before", b"after")  # The read is served from memory.
            assert c.call_raw("SET", key, "x").startswith(b"-MISCONF")
        assert c.call_raw(*mset).startswith(b"-MISCONF")
        assert c.call_raw("MGET", *keys).startswith(UNKNOWN if fsync == "always" else b"*%d\r\n" % shards)
    assert watch.seconds() < 2
    f.heal()
    f.node.signal(signal.SIGTERM)
    assert f.node.process.wait(60) == 0
    with f.start() as again, again.client() as c:
        assert {value.rstrip(b"!") for value in c.call("MGET", *keys)} in ({b"before"}, {b"after"})


@pytest.mark.parametrize("shards", usually(2, of=SHARDS))
def test_a_failed_sync_under_everysec(faulty, shards):
    """Under `everysec` no reply is held back, so only later writes get an error."""
    f = faulty(shards, "everysec")
    keys = keys_of(shards)
    with f.node.client() as c:
        for key in keys:
            assert c.call("SET", key, "safe") == b"OK"
        let_pass(1.2, "everysec syncs the writes")
        f.tell("fail", log=shards - 1)
        raw = until(lambda: (said := c.call_raw("SET", keys[-1], "lost?")) != b"+OK\r\n" and said, pause=0.02)
        assert raw.startswith(b"-MISCONF Errors writing to the log: input/output error")
        for key in keys:
            assert c.call_raw("SET", key, "x").startswith(b"-MISCONF")
            assert c.call("GET", key) in (b"safe", b"lost?")
        assert facts(c)["journal_memory_newer_than_disk"] == "1"
    f.heal()
    f.node.kill()
    with f.start() as again, again.client() as c:
        for key in keys:
            assert c.call("GET", key) in (b"safe", b"lost?")


@pytest.mark.parametrize("shards, before", crossing((1, 2), ("always", "everysec")))
def test_the_policy_is_changed_after_a_log_failed(faulty, shards, before):
    """After a WAL has failed, nothing in it can become durable any more, so reads must not wait for it under any policy."""
    f = faulty(shards, before)
    key = keys_of(shards)[0]
    with f.node.client() as c:
        assert c.call("SET", key, "safe") == b"OK"
        f.tell("fail", log=0)
        until(lambda: c.call_raw("SET", key, "lost?").startswith(b"-MISCONF"), pause=0.02)
        for policy in ("everysec", "always", "no", "always"):
            assert c.call("CONFIG", "SET", "appendfsync", policy) == b"OK"
            reader = Asker(f.node.port)
            reader.send(("GET", key), ("DBSIZE",), ("EXISTS", key))
            assert len(reader.take(3)) == 3, policy
            assert c.call_raw("SET", key, "x").startswith(b"-MISCONF")


@pytest.mark.parametrize("lending", ["yes", "no"])
def test_no_way_of_writing_is_acknowledged_before_its_sync_or_after_that_has_failed(faulty, lending):
    """Each way runs on a connection of each shard. Shard 1 is asleep when the WAL of shard 0 fails, so some replies are unfinished then."""
    f = faulty(2, "always", [*DEBUG, "--shard-lending", lending, "--pipeline-order", "relaxed"])
    until_prepared(f.node, 2)
    pair = Pair(f.node)
    write = ("INCRBY", pair.a, 1)
    ways = [[write], [("EVAL", "return redis.call('INCR', KEYS[1])", 1, pair.a)], [("TXN", "BEGIN"), ("SET", pair.a2, 1), ("TXN", "COMMIT")],
            [("MULTI",), write, ("EXEC",)], [("MULTI",), write, ("PUBLISH", "news", 1), ("EXEC",)], [("BLMOVE", f"{{{pair.a}}}from", f"{{{pair.a}}}to", "LEFT", "LEFT", 0)]]
    clients = [(pair.on(shard), way) for way in ways for shard in (0, 1)]
    unfinished = [(pair.on(0), way) for way in ([("GET", pair.b), write], [("MULTI",), write, ("CLIENT", "LIST"), ("EXEC",)])]
    assert not any(raw.startswith(b"-") for c, way in clients for raw in c.pipeline_raw(way[:-1]))
    f.tell("hang", log=0)
    for c, way in clients:
        c.send(encode(way[-1]))
        until_at_rest(f.node.pid)
    pair.on(0).send(encode(["RPUSH", f"{{{pair.a}}}from", 1, 2]))
    until_at_rest(f.node.pid)
    assert [way for c, way in clients if has_reply(c)] == []
    pair.on(1).send(encode(["DEBUG", "SLEEP", 1]))
    until_at_rest(f.node.pid)
    for c, way in unfinished:
        c.send(b"".join(map(encode, way)))
    until_at_rest(f.node.pid)
    f.tell("fail", log=0)
    assert [way for c, way in clients if c.read_raw() != UNKNOWN] == []
    assert [[c.read_raw() for _ in way][-1] for c, way in unfinished] == [UNKNOWN] * 2


def test_a_held_reply_fails_with_its_wal_although_the_policy_has_changed_meanwhile(faulty):
    f = faulty(2, "always", DEBUG)
    until_prepared(f.node, 2)
    pair = Pair(f.node)
    clients = [pair.on(0), pair.on(1)]
    f.tell("hang", log=0)
    for c in clients:
        c.send(encode(["INCR", pair.a]))
    until_at_rest(f.node.pid)
    pair.on(1).send(encode(["CONFIG", "SET", "appendfsync", "everysec"]))
    until_at_rest(f.node.pid)
    f.tell("fail", log=0)
    assert [c.read_raw() for c in clients] == [UNKNOWN] * 2


def test_a_sync_releases_only_the_replies_that_it_covers(faulty):
    """Each pipeline begins with a read that waits for the first write, and ends with a write that needs the next sync."""
    f = faulty(2, "always", DEBUG)
    pair = Pair(f.node)
    first, *later = (pair.on(shard) for shard in (0, 0, 1))
    first.call("SET", pair.a, 0)
    f.order.write_text(f"hang {min(f.folder.rglob('log-*-00-*')).name}\n")  # The next segments are prepared as usual.
    first.send(encode(["INCR", pair.a]))
    until_at_rest(f.node.pid)
    for c in later:
        c.send(encode(["EXISTS", pair.a]) + encode(["SET", pair.a2, 1]))
    until_at_rest(f.node.pid)
    f.let_one_call_pass()
    assert first.read_raw() == b":1\r\n"
    until_at_rest(f.node.pid)
    for c in later:
        assert not has_reply(c) or c.socket.recv(100, socket.MSG_PEEK) == b":1\r\n"
    f.heal()
    assert all(c.read_raw() + c.read_raw() == b":1\r\n+OK\r\n" for c in later)


@pytest.mark.parametrize("write", ["SET k new", "DEL k", "FLUSHALL", "SWAPDB 0 1"])
def test_no_read_and_no_message_shows_a_write_before_its_sync(faulty, write):
    f = faulty(1, "always", ["--notify-keyspace-events", "KA"])
    writer, subscriber, tracker = f.node.client(), f.node.client(), f.node.client(resp=3)
    reads = ["GET k", "EXISTS k other", "KEYS *", "RANDOMKEY", "SCAN 0", "DBSIZE", "EVAL return(redis.call('get','k')) 0"]
    readers = [f.node.client() for _ in reads]
    writer.call("SET", "k", "old")
    subscriber.call("PSUBSCRIBE", "*")
    tracker.pipeline([("CLIENT", "TRACKING", "ON"), ("GET", "k")])
    f.tell("hang")
    writer.send(encode(write.split()))
    until_at_rest(f.node.pid)
    for c, read in zip(readers, reads, strict=True):
        c.send(encode(read.split()))
    until_at_rest(f.node.pid)
    assert [has_reply(c) for c in (writer, subscriber, tracker, *readers)] == [False] * (3 + len(reads))
    f.heal()
    assert not any(c.read_raw().startswith(b"-") for c in (writer, *readers))


def test_waitaof_waits_for_the_sync_of_every_shard(faulty):
    f = faulty(2, "everysec")
    with f.node.client() as c:
        for log, key in enumerate(keys_of(2)):
            f.tell("hang", log=log)
            assert c.pipeline([("SET", key, 1), ("WAITAOF", 1, 0, 50)]) == [b"OK", [0, 0]]
            f.heal()
        assert c.call("WAITAOF", 1, 0, 0) == [1, 0]


def test_replies_of_both_protocols(faulty):
    """Held replies are replaced whole, whether they are maps, errors, nulls or nested arrays."""
    f = faulty(1, "always")
    with f.node.client() as c:
        c.call("HSET", "h", "a", 1, "b", 2)
        c.call("ZADD", "z", 1.5, "m")
    commands = [("SET", "k", "v"), ("HGETALL", "h"), ("NOSUCH",), ("GET", "nothing"), ("MGET", "k", "nothing"),
                ("ZRANGE", "z", 0, -1, "WITHSCORES"), ("LPUSH", "k", "x"), ("CONFIG", "GET", "hz*"), ("PING",),
                ("COMMAND", "INFO", "get"), ("LRANGE", "nothing", 0, -1)]
    askers = [Asker(f.node.port) for _ in range(2)]
    askers[1].send(("HELLO", "3"))
    assert len(askers[1].take(1)) == 1
    f.tell("hang")
    for asker in askers:
        asker.send(*commands)
    until(lambda: all(asker.was_read() for asker in askers))
    until_at_rest(f.node.pid)
    f.tell("fail")
    for asker in askers:
        replies = asker.take(len(commands))
        assert replies == [UNKNOWN] * len(commands)
        asker.send(("HGET", "h", "a"), ("GET", "k"))
        assert asker.take(2) == [b"$1\r\n1\r\n", UNKNOWN]


@pytest.mark.parametrize("lending", ["yes", "no"])
def test_no_read_shows_what_a_failed_disk_lacks_until_the_policy_is_changed(faulty, lending, tmp_path):
    f = faulty(2, "always", [*DEBUG, "--shard-lending", lending])
    pair = Pair(f.node)
    clients, listener = [pair.on(0), pair.on(1)], pair.on(0)
    listener.call("SUBSCRIBE", "news")
    clients[0].call("MSET", pair.a, "old", pair.b, "old", pair.a2, "untouched", pair.b2, "untouched")
    until_prepared(f.node, 2)
    until_at_rest(f.node.pid)
    f.tell("fail", log=0)
    assert clients[0].call_raw("MSET", pair.a, "new", pair.b, "new") == UNKNOWN
    for c in clients:
        for key in pair.a, pair.b:
            for read in ("GET", key), ("MGET", key, pair.b2), ("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, key), ("KEYS", "*"):
                assert c.call_raw(*read) == UNKNOWN, read
            assert [c.call_raw(*words) for words in (["MULTI"], ["GET", key], ["EXEC"])][-1] == UNKNOWN
            assert c.call_raw("APPEND", key, 1).startswith(b"-MISCONF")
        assert c.call("GET", pair.a2) == c.call("GET", pair.b2) == b"untouched"
        assert c.call("PING") == b"PONG" and facts(c)["journal_memory_newer_than_disk"] == "1"
        assert c.call("PUBLISH", "news", "heard") == 1 and listener.read_raw().endswith(b"heard\r\n")
    assert clients[0].call("CONFIG", "SET", "appendfsync", "everysec") == b"OK"
    assert all(c.call("MGET", pair.a, pair.b) == [b"new", b"new"] for c in clients)
    subprocess.run([moonctl_binary(), "export", "rdb", tmp_path / "out.rdb", "-p", str(f.node.port)], check=True, timeout=60)
    assert (tmp_path / "out.rdb").read_bytes().count(b"untouched") == 2
    f.node.kill()
    f.heal()
    pair.close()
    with f.start() as again, again.client() as c:
        assert c.call("MGET", pair.a, pair.b) == [b"old", b"old"]


# ---- no space while the node starts or saves

@pytest.mark.parametrize("shards, fsync, killed", crossing((1, 2), POLICIES, (True, False)))
def test_a_start_on_a_full_disk(small_disk, shards, fsync, killed):
    """A node that starts on a full disk serves reads and refuses writes until there is space."""
    where = small_disk(shards * 8 * SEGMENT)
    data = where / "data"
    data.mkdir()
    args = ["--appendfsync", fsync, "--save", ""]
    with start_moon(shards=shards, appendonly="yes", folder=str(data), args=args) as node, node.client() as c:
        for key in keys_of(shards):
            assert c.call("SET", key, "kept") == b"OK"
        if killed:
            node.kill()
    fill(where, 0)
    with start_moon(shards=shards + 1, appendonly="yes", folder=str(data), args=args) as node, node.client() as c:
        for key in keys_of(shards):
            assert c.call("GET", key) == b"kept"
        fill(where, 0)  # A kill leaves the preallocated files, which take up space.
        if not killed:
            assert c.call_raw("SET", "k", "x").startswith(b"-MISCONF Errors writing to the log: no space left on device")
        os.unlink(where / "ballast")
        until(lambda: c.call_raw("SET", "k", "new") == b"+OK\r\n", pause=0.05)
        assert c.call("BGREWRITEAOF")
        node.kill()
    with start_moon(shards=shards, appendonly="yes", folder=str(data), args=args) as node, node.client() as c:
        assert c.call("GET", "k") == b"new"


def test_a_dump_on_a_full_disk(small_disk):
    where = small_disk(5 * SEGMENT)
    data = where / "data"
    data.mkdir()
    with start_moon(appendonly="yes", folder=str(data), args=["--save", ""]) as node, node.client() as c:
        for i in range(60):
            assert c.call("SET", f"k{i}", "v" * (200 << 10)) == b"OK"
        assert c.call("SAVE") == b"OK" and (data / "dump.rdb").stat().st_size < 1 << 20  # Compression makes the dump small enough to fit.
        assert c.call("CONFIG", "SET", "rdbcompression", "no") == b"OK"
        until_prepared(node, 1)
        fill(where, 2 << 20)
        size = (data / "dump.rdb").stat().st_size
        raw = c.call_raw("SAVE")
        assert raw.startswith(b"-ERR") and b"nothing was saved" in raw
        assert "the previous one is kept: No space left on device" in node.log_tail()
        assert c.call("SET", "k0", "more") == b"OK"
        assert (data / "dump.rdb").stat().st_size == size
        assert sorted(os.listdir(data)) == ["ancestry", "dump.rdb", "log", "raft", "stderr.log"]
        os.unlink(where / "ballast")
        assert c.call("SAVE") == b"OK" and (data / "dump.rdb").stat().st_size > size

"""Tests how a node stops. What it executed is answered and persisted, its WAL ends cleanly, and its directory is unlocked."""
import re
import select
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib.resp import Client, Disconnected, ReplyError, encode, reply_end, value_of
from moonlib.server import moon_binary, start_moon
from moonlib.setups import FULL, IOS, crossing, meeting
from moonlib.slots import key_on
from moonlib.together import let_pass, until, until_at_rest
from moonlib.watch import Stopwatch

SEND_SECONDS = 2  # This is STOP_SEND_MS. A client that has not read its replies by then is disconnected.
DEPTH = 200
COUNTERS = 5  # Each client has this many keys, on several shards.


def log_is_whole(folder):
    said = subprocess.run([moon_binary(), "--check-log", str(folder)], capture_output=True, text=True, timeout=60, check=False)
    return said.returncode == 0 and "the log is whole" in said.stdout and "cut off" not in said.stderr + said.stdout


def until_answers(*socks):
    """Waits until each socket has something to read, which shows that the node is working on its requests."""
    until(lambda: len(select.select(socks, [], [], 0)[0]) == len(socks))


class Pipeliner(threading.Thread):
    """Sends INCR on its counters round-robin, always `DEPTH` ahead of the replies, until the server stops. `replies` then has those that
    came, and `error` the cause if the connection did not close cleanly."""

    def __init__(self, number, port):
        super().__init__(daemon=True)
        self.keys = [f"n:{number}:{k}" for k in range(COUNTERS)]
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.replies, self.error = [], None

    def run(self):
        buffer, at, sent, unsent = bytearray(), 0, 0, b""
        self.socket.settimeout(0.001)
        deadline = time.monotonic() + 180
        sending = True
        while time.monotonic() < deadline:
            if sending:
                if not unsent and sent - len(self.replies) < DEPTH:
                    unsent = b"".join(encode(["INCR", self.keys[(sent + i) % COUNTERS]]) for i in range(DEPTH // 2))
                    sent += DEPTH // 2
                try:
                    unsent = unsent[self.socket.send(unsent):] if unsent else unsent
                except socket.timeout:
                    pass
                except OSError:
                    sending = False
            try:
                data = self.socket.recv(1 << 16)
            except socket.timeout:
                continue
            except OSError as error:
                self.error = repr(error)
                break
            if not data:
                if at < len(buffer):
                    self.error = f"ends within a reply: {bytes(buffer[at:])!r}"
                break
            buffer += data
            while (end := reply_end(buffer, at)) > 0:
                self.replies.append(value_of(bytes(buffer[at:end])))
                at = end
        else:
            self.error = "never closed"
        self.socket.close()

    def expected(self):
        """Returns each counter's value, assuming that exactly the answered commands were executed."""
        return [len(self.replies[k::COUNTERS]) for k in range(COUNTERS)]


@pytest.mark.parametrize("shards, fsync, io", meeting((1, 2, 4), ("everysec", "always")))
def test_what_was_executed_is_answered_and_kept(tmp_path, io, shards, fsync):
    args = ["--appendfsync", fsync]
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGTERM)[:3 if FULL else 2]:
        node = start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path), args=args)
        try:
            with node.client() as c:
                c.call("FLUSHALL")
            clients = [Pipeliner(i, node.port) for i in range(6)]
            for client in clients:
                client.start()
            until(lambda clients=clients: sum(len(client.replies) for client in clients) > 2000)
            node.signal(number)
            assert node.process.wait(60) == 0
            for client in clients:
                client.join(60)
        finally:
            node.kill()
        for client in clients:
            assert client.error is None
            assert client.replies == [n // COUNTERS + 1 for n in range(len(client.replies))]
        assert log_is_whole(tmp_path)
        with start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path), args=args) as again:
            with again.client() as c:
                for client in clients:
                    assert [int(v or 0) for v in c.call("MGET", *client.keys)] == client.expected()


class Transactor(threading.Thread):
    """Sends MSETs over all shards, ten at a time, until its connection ends."""

    def __init__(self, number, port):
        super().__init__()
        self.keys = [f"t{number}:{i}" for i in range(12)]
        self.port, self.sent, self.answered, self.error = port, 0, 0, None

    def run(self):
        with Client(self.port) as client:
            while True:
                try:
                    first, self.sent = self.sent, self.sent + 10
                    replies = client.pipeline([("MSET", *[x for key in self.keys for x in (key, first + i + 1)]) for i in range(10)])
                    self.answered += 10
                    if replies != [b"OK"] * 10:
                        self.error = replies
                        return
                except (Disconnected, OSError):
                    return


@pytest.mark.parametrize("shards, fsync", crossing((2, 4), ("everysec", "always")))
def test_transactions_are_answered_and_kept_whole(tmp_path, shards, fsync):
    """At the stop, some replies are still waiting for their transaction's parts in other shards' WALs."""
    args = ["--appendfsync", fsync]
    node = start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=args)
    try:
        clients = [Transactor(i, node.port) for i in range(4)]
        for client in clients:
            client.start()
        until(lambda: all(client.answered > 50 for client in clients))
        node.signal(signal.SIGTERM)
        assert node.process.wait(60) == 0
        for client in clients:
            client.join(60)
    finally:
        node.kill()
    assert log_is_whole(tmp_path)
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=args) as again, again.client() as c:
        for client in clients:
            assert client.error is None
            values = {int(v) for v in c.call("MGET", *client.keys)}
            assert len(values) == 1, "half a transaction"
            assert client.answered <= values.pop() <= client.sent
            assert client.answered > 0


def read_through_a_stop(io, shards):
    """Returns the replies, and whether they were read within the time that a stopping node waits."""
    with start_moon(shards=shards, io=io) as node:
        with node.client() as c:
            for i in range(4):
                c.call("SET", f"k{i}", b"v" * (4 << 20))
        with socket.create_connection(("127.0.0.1", node.port)) as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            s.sendall(b"".join(encode(["GET", f"k{i}"]) for i in range(4)) + encode(["PING"]) * 2000)
            until_answers(s)
            begin = time.monotonic()
            node.signal(signal.SIGTERM)
            let_pass(0.05, "the client reads late")
            got = bytearray()
            s.settimeout(60)
            try:
                while piece := s.recv(1 << 16):
                    got += piece
            except ConnectionResetError:
                assert time.monotonic() - begin >= SEND_SECONDS
            in_time = time.monotonic() - begin < SEND_SECONDS
        assert node.process.wait(60) == 0
        return got, in_time


@pytest.mark.parametrize("shards, io", crossing((1, 2), IOS))
def test_a_large_reply_is_delivered_to_its_end(io, shards):
    """The reply is much larger than a socket takes at once, and is followed by input that will never run."""
    for _ in range(10):
        got, in_time = read_through_a_stop(io, shards)
        if in_time:
            break
    at, whole = 0, 0
    while (end := reply_end(got, at)) > 0:
        at, whole = end, whole + 1
    assert at == len(got), "the last reply was cut off"
    assert whole >= 1 and got.startswith(b"$4194304\r\n")


@pytest.mark.parametrize("io", IOS)
def test_a_client_that_does_not_read_does_not_hold_the_stop(io):
    with start_moon(shards=2, io=io) as node, node.client() as c:
        c.call("SET", "k", b"v" * (1 << 20))
        with socket.create_connection(("127.0.0.1", node.port)) as s:
            s.sendall(encode(["GET", "k"]) * 100)
            until_answers(s)
            watch = Stopwatch(node.pid)
            node.signal(signal.SIGTERM)
            assert watch.seconds_to_end(node.process) < SEND_SECONDS + 2
            assert node.process.returncode == 0


def owed_at_a_stop(node, count):
    """Returns a connection that has not read any reply to its `count` writes, all of which have run."""
    c, watcher = node.client(), node.client()
    watcher.call("SET", "k", b"v" * 100_000)
    c.send(encode(["EVAL", "redis.call('INCR', 'n') return redis.call('GET', 'k')", 0]) * count)
    until(lambda: watcher.call("GET", "n") == b"%d" % count)
    node.signal(signal.SIGTERM)
    return c


@pytest.mark.parametrize("io", IOS if FULL else IOS[1:])
def test_a_slow_reader_gets_every_reply(io):
    with start_moon(io=io, args=["--shutdown-timeout", 60]) as node:
        c = owed_at_a_stop(node, 400)
        for _ in range(400):
            assert len(c.read_raw()) > 100_000
            let_pass(1.5 * SEND_SECONDS / 400, "the client reads slowly")
        assert node.process.wait(60) == 0 and "did not read" not in node.log_tail()


@pytest.mark.parametrize("io", IOS)
def test_the_server_log_counts_the_replies_that_were_not_delivered(io):
    with start_moon(io=io) as node:
        c = owed_at_a_stop(node, 400)
        assert node.process.wait(60) == 0
        received = c.read_all().count(b"v\r\n")
        unsent = int(re.search(r"1 clients did not read their replies: closed with (\d+) replies unsent", node.log_tail()).group(1))
        assert received < 400 <= received + unsent <= 400 + 11  # io_uring reports a send of a megabyte only when all of it is done.


def read_to_the_end(s):
    """Returns how each reply begins, and whether the last one is complete. It parses only after reading everything, because a stopping node
    does not wait long."""
    data, at, replies = bytearray(), 0, []
    while piece := s.recv(1 << 20):
        data += piece
    while (end := reply_end(data, at)) > 0:
        replies.append(bytes(data[at:at + 10]))
        at = end
    return replies, at == len(data)


@pytest.mark.parametrize("reads, io", crossing((True, False), IOS))
def test_requests_that_a_shard_gave_back_are_run_and_kept_or_not_run(tmp_path, io, reads):
    """A connection of each shard asks the other shard for more data than it may have in flight. Borrowing is off, so all requests travel as
    messages."""
    numbers, big = [key_on(s, 2, "list") for s in range(2)], [key_on(s, 2, "big") for s in range(2)]
    node = start_moon(shards=2, io=io, appendonly="yes", folder=str(tmp_path), args=["--shard-lending", "no"])
    try:
        with node.client() as c:
            c.call("MSET", *[word for key in big for word in (key, b"v" * (1 << 20))])
        socks = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(4)]  # There are two connections on each shard.
        for i, s in enumerate(socks):
            s.settimeout(60)
            s.sendall(b"".join(encode(["RPUSH", numbers[i // 2], f"{i}"]) + encode(["GET", big[i // 2]]) for _ in range(60)))
        until_answers(*socks)
        until_at_rest(node.pid)  # The requests that they have sent so far are run.
        begin = time.monotonic()
        node.signal(signal.SIGTERM)
        let_pass(0.1, "the clients read late")
        if reads:
            with ThreadPoolExecutor() as pool:
                ends = list(pool.map(read_to_the_end, socks))
            pushed = [sum(r.startswith(b":") for r in replies) for replies, _ in ends]
        assert node.process.wait(60) == 0
        took = time.monotonic() - begin
        late = "did not read their replies" in node.log_tail()
        assert late == (not reads) or took >= SEND_SECONDS  # The machine may be too busy to read 240 MB in time.
        for s in socks:
            s.close()
    finally:
        node.kill()
    assert log_is_whole(tmp_path)
    if not reads:
        return
    assert late or all(is_whole for _, is_whole in ends), "ends within a reply"
    assert late or sum(pushed) > 20
    with start_moon(shards=2, io=io, appendonly="yes", folder=str(tmp_path)) as again, again.client() as c:
        held = [c.call("LRANGE", key, 0, -1) for key in numbers]
        kept = [held[i // 2].count(b"%d" % i) for i in range(4)]
        assert sum(kept) > 20
        assert all(k >= p for k, p in zip(kept, pushed)) if late else kept == pushed


@pytest.mark.parametrize("io", IOS)
def test_idle_clients_do_not_delay_the_stop(io):
    for _ in range(10):  # A stall spoils one attempt, but a node that lingers (STOP_LINGER_MS) does so every time.
        with start_moon(shards=2, io=io) as node:
            idle = [node.client() for _ in range(50)]
            for client in idle:
                client.call("PING")
            watch = Stopwatch(node.pid)
            node.signal(signal.SIGTERM)
            took = watch.seconds_to_end(node.process)
            assert node.process.returncode == 0
            for client in idle:
                assert client.read_all() == b""
        if took < 0.4:
            break
    assert took < 0.4


@pytest.mark.parametrize("shards, io", crossing((1, 4), IOS))
def test_when_shutdown_closes_its_connection_the_directory_is_free(tmp_path, io, shards):
    node = start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path))
    try:
        for _ in range(5 if FULL else 2):
            with node.client() as c, node.client() as idle:
                for i in range(200):
                    c.call("SET", f"k{i}", i)
                idle.call("PING")
                c.send(encode(["SHUTDOWN"]))
                assert c.read_all() == b""
                # The idle connection is still open here. The old process waits for it until that process exits.
                again = start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path))
            assert node.process.wait(60) == 0
            node = again
            with node.client() as c:
                assert c.call("DBSIZE") == 200
    finally:
        node.kill()


def test_no_connection_is_served_once_the_stop_began(tmp_path):
    """A connection that arrives during the stop is closed, not kept waiting."""
    with start_moon(shards=2) as node, node.client() as c:
        c.call("SET", "k", b"v" * (1 << 20))
        with socket.create_connection(("127.0.0.1", node.port)) as s:
            s.sendall(encode(["GET", "k"]) * 100)  # These replies delay the stop for a while.
            until_answers(s)
            node.signal(signal.SIGTERM)
            assert c.read_all() == b""  # The stop has begun.
            let_pass(0.2, "the connection arrives well into the stop")
            try:
                with Client(node.port, timeout=3) as late:
                    with pytest.raises((Disconnected, ReplyError)):
                        late.call("PING")
            except OSError:
                pass  # A refused connection is fine too.
        assert node.process.wait(60) == 0

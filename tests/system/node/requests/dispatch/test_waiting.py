"""Connections that wait for capacity, in a busy shard's mailbox or a slow disk's WAL, use no CPU time and only bounded memory. They
continue as soon as there is capacity."""
import os
import select
import socket
import subprocess
import threading
import time

import pytest

from moonlib.pair import shard_of_conn
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.setups import FULL, usually
from moonlib.slots import key_on
from moonlib.together import let_pass, of_threads, until, until_at_rest
from moonlib.watch import Stopwatch

IOS = ("epoll", "uring")
SLOW_DISK = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>
/* Each write of a shard's disk thread takes 1.5 seconds, as long as the file SLOW_WHILE is there. */
ssize_t pwritev2(int fd, const struct iovec *iov, int count, off_t offset, int flags)
{
    ssize_t (*next)(int, const struct iovec *, int, off_t, int) = dlsym(RTLD_NEXT, "pwritev2");
    if (access(getenv("SLOW_WHILE"), F_OK) == 0) usleep(1500000);
    return next(fd, iov, count, offset, flags);
}
"""


def cpu_seconds(pid, thread):
    """Returns the CPU time of the threads with that name."""
    ticks = 0
    for stat, in of_threads(pid, "stat").values():
        name, rest = stat.rsplit(")", 1)
        if name.endswith("(" + thread):
            ticks += sum(map(int, rest.split()[11:13]))
    return ticks / os.sysconf("SC_CLK_TCK")


def rss_bytes(pid):
    with open(f"/proc/{pid}/statm", encoding="ascii") as f:
        return int(f.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def by_shard(node):
    """Returns a connection on shard 0 and one on shard 1, relying on round-robin assignment."""
    conns = [node.client() for _ in range(4)]
    for c in conns:
        c.call("PING")  # The reply shows that the connection has arrived.
    a, b = conns[:2]
    return (a, b) if shard_of_conn(a, conns[1::2], 2) == 0 else (b, a)


def reader(c, count, errors):
    """Reads replies in a thread while the test is still sending."""
    def run():
        try:
            for _ in range(count):
                reply = c.read_raw()
                assert not reply.startswith(b"-"), reply
        except BaseException as error:  # pylint: disable=broad-except
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    return thread


@pytest.mark.parametrize("bytes_each", (pytest.param(10, marks=pytest.mark.speed), 15_000))
@pytest.mark.parametrize("io", IOS)
def test_who_waits_for_a_busy_shard_sleeps(io, bytes_each):
    """Many small requests use up the mailbox's credit for answers, and fewer requests of 15 KB fill the ring itself."""
    count = 12000 if bytes_each < 1000 else 400
    with start_moon(shards=2, io=io, args=["--enable-debug-command", "yes"]) as node:
        on_zero, on_one = by_shard(node)
        errors = []
        thread = reader(on_zero, count, errors)
        on_one.send(encode(["DEBUG", "SLEEP", "1.5"]))
        until_at_rest(node.pid)
        on_zero.send(encode(["SET", key_on(1, 2), b"v" * bytes_each]) * count)
        until_at_rest(node.pid)
        before, since = cpu_seconds(node.pid, "shard-0"), time.monotonic()
        let_pass(1, "CPU time is measured")
        spent, passed = cpu_seconds(node.pid, "shard-0") - before, time.monotonic() - since
        assert spent < 0.2 * passed, spent
        assert on_one.read_raw() == b"+OK\r\n"
        watch = Stopwatch(node.pid)
        thread.join(60)
        assert not thread.is_alive() and not errors, errors
        assert watch.seconds() < 0.9, "not woken"  # A thread sleeps for at most a second.


def exchange(s, data, count):
    """Sends and receives at the same time, without a thread."""
    s.setblocking(False)
    data, got = memoryview(data), bytearray()
    while len(got) < count:
        readable, writable, _ = select.select([s], [s] if len(data) > 0 else [], [], 60)
        assert readable or writable, "no answer"
        if writable:
            data = data[s.send(data):]
        if readable:
            got += s.recv(count)
    return bytes(got)


@pytest.mark.parametrize("io", IOS)
def test_no_wake_is_missed_under_full_mailboxes(io):
    """For a while, each shard sends the other more than its mailbox holds. No reply may take a second, as a missed wake would."""
    with start_moon(shards=2, io=io, args=["--enable-debug-command", "yes"]) as node:
        pair = by_shard(node)
        errors, threads = [], []
        slowest = [0.0, 0.0]

        def run(i):
            try:
                c, requests = pair[i], encode(["SET", key_on(1 - i, 2), b"v" * 15_000]) * 300
                end = time.monotonic() + (3 if FULL else 1)
                while time.monotonic() < end:
                    watch = Stopwatch(node.pid)
                    assert exchange(c.socket, requests, 300 * len(b"+OK\r\n")) == b"+OK\r\n" * 300
                    slowest[i] = max(slowest[i], watch.seconds())
            except BaseException as error:  # pylint: disable=broad-except
                errors.append(error)

        for i in range(2):
            threads.append(threading.Thread(target=run, args=(i,)))
            threads[-1].start()
        for t in threads:
            t.join()
        assert not errors, errors
        assert max(slowest) < 0.8, slowest


@pytest.mark.parametrize("io", IOS)
def test_large_requests_for_a_busy_shard_are_not_gathered(io):
    with start_moon(shards=2, io=io, args=["--enable-debug-command", "yes"]) as node:
        on_zero, on_one = by_shard(node)
        key, size, count = key_on(1, 2), 10 << 20, 30 if FULL else 16
        on_zero.call("SET", key, b"v" * size)
        before, sleeps_until = rss_bytes(node.pid), time.monotonic() + 1.5
        on_one.send(encode(["DEBUG", "SLEEP", "1.5"]))
        until_at_rest(node.pid)
        errors = []
        request = encode(["SET", key, b"w" * size])
        sender = threading.Thread(target=lambda: [on_zero.send(request) for _ in range(count)])
        sender.start()
        most = 0
        while True:
            grown = rss_bytes(node.pid) - before
            if time.monotonic() >= sleeps_until:  # Memory that the allocator keeps afterwards does not count.
                break
            most = max(most, grown)
            let_pass(0.01, "memory is sampled")
        assert most < 80 << 20, most
        thread = reader(on_zero, count, errors)
        sender.join()
        thread.join(60)
        assert not thread.is_alive() and not errors, errors
        assert on_one.read_raw() == b"+OK\r\n"
        assert on_one.call("GET", key) == b"w" * size


@pytest.fixture(scope="module", name="slow_disk")
def fixture_slow_disk(tmp_path_factory):
    folder = tmp_path_factory.mktemp("slow")
    (folder / "slow.c").write_text(SLOW_DISK)
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", folder / "slow.so", folder / "slow.c", "-ldl"], check=True)
    return str(folder / "slow.so")


def has_reply(s):
    return bool(select.select([s], [], [], 0)[0])


@pytest.mark.parametrize("shards", usually(2, of=(1, 2)))
def test_who_waits_for_a_slow_disk_sleeps(monkeypatch, slow_disk, tmp_path, shards):
    is_slow = tmp_path / "slow"
    monkeypatch.setenv("LD_PRELOAD", slow_disk)
    monkeypatch.setenv("SLOW_WHILE", str(is_slow))
    # ASan normally insists on being loaded before any preloaded library.
    monkeypatch.setenv("ASAN_OPTIONS", os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0")
    with start_moon(shards=shards, io="epoll", appendonly="yes") as node:
        monkeypatch.delenv("LD_PRELOAD")
        is_slow.touch()  # The disk becomes slow only now, because the start writes a lot.
        value, each = b"v" * (1 << 20), 40
        socks = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(4)]

        def send(s):
            request = encode(["SET", "k", value])
            for _ in range(each):
                s.sendall(request)

        senders = [threading.Thread(target=send, args=(s,), daemon=True) for s in socks]
        for t in senders:
            t.start()
        until(lambda: any(map(has_reply, socks)))
        let_pass(1, "the senders fill all buffers")
        until_at_rest(node.pid)  # The node is busy reading input before it begins to wait.
        before, since = sum(cpu_seconds(node.pid, f"shard-{i}") for i in range(shards)), time.monotonic()
        let_pass(2, "CPU time is measured")
        spent = sum(cpu_seconds(node.pid, f"shard-{i}") for i in range(shards)) - before
        assert spent < 0.2 * (time.monotonic() - since), spent
        answered = sum(s.recv(1000, socket.MSG_PEEK | socket.MSG_DONTWAIT).count(b"OK") for s in socks if has_reply(s))
        assert answered < 4 * each, "nobody waited: the test says nothing"
        is_slow.unlink()
        for s in socks:
            s.settimeout(60)
            got = b""
            while len(got) < len(b"+OK\r\n") * each:
                got += s.recv(1000)
            assert got == b"+OK\r\n" * each
        for t in senders:
            t.join()

"""A separate process that keeps pinging a server and records the slowest reply.

    with Watch(moon, shards=2) as watch:
        ...abuse the server...
    watch.check()

It is a process because a busy test would delay a thread. The time in which the server's threads or this process waited for a CPU is
subtracted, because it is not the server's fault.
"""
import contextlib
import json
import os
import re
import select
import socket
import subprocess
import sys
import time

from moonlib import simulator
from moonlib.server import is_sanitized

# The usual run gets a looser limit, because other tests run concurrently and delays from the host or from page faults are not
# subtracted.
PING_SECONDS_MAX = 0.2 if os.environ.get("MOON_TEST_FULL") else 1.0
PAUSE_SECONDS = 0.005
SILENT_SECONDS = 60
SANITIZER_SLOWDOWN = 5  # Under ASan, commands take from 7 to 19 times as long.
COMPUTING = "it measures how long a node computes"


class Watch:
    """Pings every shard in turn through one connection each, relying on connections being assigned to shards round-robin."""

    def __init__(self, server, shards=1, password=None):
        self.argv = [sys.executable, "-Sm", "moonlib.watch", str(server.port), str(server.pid), str(shards), password or ""]
        self.found = None

    def __enter__(self):
        simulator.leave(COMPUTING)
        self.process = subprocess.Popen(self.argv, cwd=os.path.dirname(os.path.dirname(__file__)), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.process.stdout.readline() == b"ready\n", "the bystander could not connect"
        return self

    def __exit__(self, *_):
        out, _ = self.process.communicate(timeout=2 * SILENT_SECONDS)
        self.found = json.loads(out)

    def check(self):
        """Checks that every PING was answered in time."""
        found = self.found
        assert found["error"] is None, f"the bystander: {found}"
        assert found["pings"] > 0, f"the bystander never got to ping: {found}"
        assert found["slowest_s"] < PING_SECONDS_MAX, f"a bystander waited too long: {found}"


def schedstat_files(pid):
    folder = f"/proc/{pid}/task"
    paths = [f"{folder}/{task}/schedstat" for task in os.listdir(folder)] + ["/proc/thread-self/schedstat"]
    files = []
    for path in paths:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # A thread may have ended.
            files.append(open(path, "rb", buffering=0))
    return files


def starved_ns(files):
    """Returns, for each thread, how long it has been runnable without running."""
    return [int(os.pread(f.fileno(), 100, 0).split()[1]) for f in files]


class Stopwatch:
    """Times work that the server's threads and this thread do in turn. It leaves out the time in which one of them waited for a CPU. For a
    thread that has ended, its last known value counts."""

    def __init__(self, pid):
        simulator.leave(COMPUTING)
        self.files = schedstat_files(pid)
        self.starved = [0] * len(self.files)  # io_uring's threads end at any time.
        self.began = self.now()

    def now(self):
        for i, f in enumerate(self.files):
            try:
                self.starved[i] = starved_ns([f])[0]
            except ProcessLookupError:
                pass
        return time.monotonic() - sum(self.starved) / 1e9

    def seconds(self):
        return self.now() - self.began

    def seconds_to_end(self, process, seconds_max=SILENT_SECONDS):
        """Waits for the server to exit, and keeps sampling its threads' waiting times meanwhile."""
        until = time.monotonic() + seconds_max
        while process.poll() is None:
            assert time.monotonic() < until, "it does not end"
            time.sleep(0.002)
            self.now()
        return self.seconds()


def real_cpu_seconds(client):
    """Returns the CPU time that the client's server has used so far."""
    simulator.leave(COMPUTING)
    return sum(map(float, re.findall(rb"used_cpu_(?:sys|user):([\d.]+)", client.call("INFO", "cpu"))))


def cpu_seconds(client):
    """Returns the same without the share of a sanitizer, because the tests' bounds are for a plain build."""
    return real_cpu_seconds(client) / (SANITIZER_SLOWDOWN if is_sanitized() else 1)


def used_memory(client):
    return int(client.call("INFO", "memory").split(b"used_memory:")[1].split()[0])


def used_at_rest(client, seconds_max=SILENT_SECONDS):
    """Returns used_memory once it has stopped changing, which includes all unread replies. The resident size would also show what the
    allocator keeps, which depends on the timing of threads."""
    seen, until = [], time.monotonic() + seconds_max
    while len(seen) < 4 or max(seen[-4:]) - min(seen[-4:]) > 1 << 20:
        assert time.monotonic() < until, f"it does not come to rest: {seen[-10:]}"
        time.sleep(0.05)
        seen.append(used_memory(client))
    return seen[-1]


def connect(port, password):
    s = socket.create_connection(("127.0.0.1", port), timeout=SILENT_SECONDS)
    s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if password:
        s.sendall(b"AUTH %s\r\n" % password.encode())
        assert s.recv(100) == b"+OK\r\n"
    return s


def ping(s):
    """Returns what went wrong, or None."""
    try:
        s.sendall(b"PING\r\n")
        answer = s.recv(100)
    except OSError as error:
        return repr(error)
    return None if answer == b"+PONG\r\n" else repr(answer)


def main(port, pid, connections, password):
    sockets = [connect(port, password) for _ in range(connections)]
    found = {"pings": 0, "slowest_s": 0.0, "starved_s": 0.0, "at_s": 0.0, "error": None}
    files = schedstat_files(pid)
    print("ready", flush=True)
    started = time.monotonic()
    while not found["error"]:
        for s in sockets:
            before, begin = starved_ns(files), time.monotonic()
            found["error"] = found["error"] or ping(s)
            taken = time.monotonic() - begin
            starved = max((b - a for a, b in zip(before, starved_ns(files))), default=0) / 1e9
            found["pings"] += 1
            if taken - starved > found["slowest_s"]:
                found.update(slowest_s=taken - starved, starved_s=starved, at_s=begin - started)
        if select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
            break
    print(json.dumps(found), flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), sys.argv[4])

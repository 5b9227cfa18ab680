"""Starts and stops servers for tests: Moon, and redis-server as the reference.

    with start_moon(shards=2) as moon, moon.client() as c:
        c.call("SET", "k", "v")

Programs come from MOON_BIN and MOON_REFERENCE_BIN (tests/README.md says what unset means).
"""
import itertools
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import unittest
import zlib

from moonlib import setups, simulator
from moonlib.resp import HANG_SECONDS, Client, Disconnected, ReplyError

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
MODE = os.environ.get("MOON_BUILD", "release")  # Benchmarks keep this default, and conftest.py changes it for the tests.
BUILD = os.path.join(ROOT, "build", MODE)
LOG_TAIL_BYTES = 4000
SANITIZERS_SAY = re.compile(r"(WARNING: ThreadSanitizer|ERROR: AddressSanitizer|runtime error:).*", re.DOTALL)
PORTS_FIRST, PORTS_COUNT = map(int, os.environ.get("MOON_TEST_PORTS", "11000 10000").split())
PORTS_TAKEN = itertools.count(random.randrange(PORTS_COUNT))


def dying_with_us(argv):
    """Wraps a command so that it dies with this process, and a killed test run leaves no servers behind. A preexec_fn would make Python
    copy itself for each start."""
    return ["setpriv", "--pdeathsig", "KILL", *map(str, argv)]


class StartFailed(Exception):
    pass


def moon_binary():
    return os.environ.get("MOON_BIN") or os.path.join(BUILD, "moon")


def moonctl_binary():
    return os.environ.get("MOONCTL_BIN") or os.path.join(BUILD, "moonctl")


def is_sanitized(binary=None):
    """A node under a sanitizer reserves terabytes, so it cannot start with a cap on its address space."""
    return os.path.basename(os.path.dirname(binary or moon_binary())) in {"asan", "tsan"}


def reference_binary():
    """Returns the path of redis-server. Debian's redis-tools contains it as redis-check-rdb, and the program picks its role by the name
    that it is called with."""
    given = os.environ.get("MOON_REFERENCE_BIN")
    if given and os.path.exists(given):
        return given
    link = os.path.join(ROOT, "build", "tools", "redis-server")
    if os.path.exists(link):
        return link
    for name in ("redis-server", "redis-check-rdb"):
        found = shutil.which(name)
        if found:
            os.makedirs(os.path.dirname(link), exist_ok=True)
            if not os.path.lexists(link):
                os.symlink(found, link)
            return link
    raise StartFailed("no redis-server and no redis-check-rdb: install redis-tools")


def is_free(port):
    with socket.socket() as s:
        try:
            s.bind(("127.0.0.1", port))
            return True
        except OSError:
            return False


def free_port():
    """Returns a free port. It and the bus port 10,000 above it are below the kernel's ephemeral ports, which may be in use or in TIME_WAIT.
    A port is not repeated soon, and each job of tests/run has its own range."""
    while True:
        port = PORTS_FIRST + next(PORTS_TAKEN) % PORTS_COUNT
        if is_free(port) and is_free(port + 10000):
            return port


class Server:
    """One running server process. Its folder is deleted with it, unless the caller supplied the folder."""

    def __init__(self, argv, port, folder, own_folder, host="127.0.0.1"):
        self.port, self.folder, self.own_folder = port, folder, own_folder
        self.argv, self.host = argv, host
        self.log_path = os.path.join(folder, "stderr.log")
        self.clients = []
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(dying_with_us(argv), cwd=folder, stdin=subprocess.DEVNULL, stdout=log,
                                            stderr=subprocess.STDOUT)

    def __enter__(self):
        return self

    def __exit__(self, kind, error, _):
        if kind is not None and not self.is_alive():
            print(f"{self.argv[0]} is dead, status {self.process.returncode}; its log ends:\n{self.log_tail()}")
        self.stop()

    @property
    def pid(self):
        return self.process.pid

    @property
    def members(self):
        """All servers that work for this one's clients."""
        return [self]

    def is_alive(self):
        return self.process.poll() is None

    def client(self, resp=2, timeout=HANG_SECONDS):
        """Returns a new connection, which ends at the latest when the server stops."""
        client = Client(self.port, self.host, resp=resp, timeout=timeout, pid=self.pid)
        self.clients.append(client)
        return client

    def log_tail(self):
        with open(self.log_path, "rb") as f:
            f.seek(0, os.SEEK_END)
            f.seek(max(0, f.tell() - LOG_TAIL_BYTES))
            return f.read().decode("utf-8", "replace")

    def sanitizers_report(self):
        """Returns what the sanitizers have reported, or None."""
        with open(self.log_path, encoding="utf-8", errors="replace") as f:
            found = SANITIZERS_SAY.search(f.read())
        return found and found.group(0)[:LOG_TAIL_BYTES]

    def wait_ready(self):
        deadline = time.monotonic() + HANG_SECONDS
        while time.monotonic() < deadline:
            if not self.is_alive():
                break
            try:
                with Client(self.port, self.host, timeout=1.0) as client:
                    client.call("PING")
                    return
            except ReplyError as error:
                if error.text.startswith(b"NOAUTH"):
                    return
            except (OSError, Disconnected):  # The server is not listening yet.
                pass
            time.sleep(0.01)
        status = self.process.poll()
        tail = self.log_tail()
        self.kill()
        raise StartFailed(f"{' '.join(map(str, self.argv))}\nnot ready (status {status}); its log ends:\n{tail}")

    def signal(self, number):
        self.process.send_signal(number)
        if number == signal.SIGSTOP and self.is_alive():  # On a busy machine the server's threads keep running for a while after SIGSTOP.
            os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def stop(self):
        """Sends SIGTERM, and then SIGKILL if that is not enough. Returns the exit status."""
        for client in self.clients:
            client.hang_up()
        self.clients.clear()
        if self.is_alive():
            self.signal(signal.SIGTERM)
            self.signal(signal.SIGCONT)  # A test may have left the server paused.
            try:
                self.process.wait(HANG_SECONDS)
            except subprocess.TimeoutExpired:
                self.signal(signal.SIGKILL)
        self.process.wait()
        report = self.sanitizers_report()
        self.forget_folder()
        assert report is None, report
        return self.process.returncode

    def kill(self):
        """Sends SIGKILL, so nothing is flushed. A folder that the caller supplied stays for the next start."""
        if self.is_alive():
            self.signal(signal.SIGKILL)
        self.process.wait()
        self.forget_folder()

    def forget_folder(self):
        if self.own_folder:
            shutil.rmtree(self.folder, ignore_errors=True)


def start(argv_of, folder, port, host="127.0.0.1"):
    """Starts the command that argv_of(port, folder) returns. If another process has taken the port, it tries again."""
    own_folder = folder is None
    if own_folder:
        folder = tempfile.mkdtemp(prefix="moon-test-")
    tries = 1 if port else 3
    for left in reversed(range(tries)):
        chosen = port or free_port()
        server = Server(argv_of(chosen, folder), chosen, folder, own_folder and not left, host)
        try:
            server.wait_ready()
            server.own_folder = own_folder
            return server
        except StartFailed as error:
            if left == 0 or "in use" not in str(error):
                if own_folder:
                    shutil.rmtree(folder, ignore_errors=True)
                raise
    raise AssertionError("not reached")


def threads_setting(args):
    """Half of the system tests run with the default, `load`, and half with `all`, which makes even a light load cross threads. The long
    form gives each test the other one. Tests that stop a thread with DEBUG must know on which threads their clients are."""
    if "--enable-debug-command" in args:
        return "all"
    test = os.environ.get("PYTEST_CURRENT_TEST", "").rsplit(" ", 1)[0]
    gets_default = test.startswith("system/") and zlib.crc32(test.encode()) % 2 == setups.FULL
    return os.environ.get("MOON_TEST_THREADS") or ("load" if gets_default else "all")


def start_moon(*args, **options):
    """Starts the Moon that a test talks to: one node, or under `--one-address` a cluster that stands in for it (front.py)."""
    return (setups.STAND_IN or start_process)(*args, **options)


def start_process(shards=1, io=None, args=(), folder=None, port=None, appendonly="no", host="127.0.0.1", prefix=(), binary=None,
                  default_admin_port=False):
    """Starts Moon on 127.0.0.1, or on a host of network.py with that host's prefix. `io` is epoll or uring; with None, MOON_TEST_IO or Moon
    itself chooses. MOON_TEST_ARGS adds settings to every node. The admin port is closed unless the test names one or asks for the default,
    because concurrent tests would compete for 9100."""
    if any(str(word).startswith("--as=") for word in prefix):
        simulator.leave("it limits the address space")
        if is_sanitized(binary):
            raise unittest.SkipTest("a sanitizer needs its address space")
    io = io or os.environ.get("MOON_TEST_IO")
    if io == "uring":
        simulator.leave("it asks for io_uring")
    # A node whose folder is thrown away writes no dump when it stops.
    thrown_away = folder is None and appendonly == "no" and not {"--save", "--config"} & set(map(str, args))
    has_admin_port = default_admin_port or {"--admin-port", "--config"} & set(map(str, args))

    def argv(chosen, where):
        return [*prefix, binary or moon_binary(), "--port", str(chosen), "--bind", host, "--dir", where,
                "--shards", str(shards), "--appendonly", appendonly,
                *(["--shard-threads", threads_setting(args)] if int(shards) > 1 and binary is None else []),
                *(["--io", io] if io else []), *(["--save", ""] if thrown_away else []),
                *([] if has_admin_port else ["--admin-port", "0"]),
                *os.environ.get("MOON_TEST_ARGS", "").split(), *map(str, args)]

    return start(argv, folder, port, host)


def start_oracle(args=(), folder=None, port=None, binary=None):
    """Starts redis-server without persistence."""
    binary = binary or reference_binary()

    def argv(chosen, where):
        return [binary, "--port", str(chosen), "--bind", "127.0.0.1", "--dir", where, "--save", "",
                "--appendonly", "no", "--enable-debug-command", "yes", *map(str, args)]

    return start(argv, folder, port)

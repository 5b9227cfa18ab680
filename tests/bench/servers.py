"""Starts server processes on a free port, pinned to CPUs. It sends them RESP commands, and reads their statistics from /proc."""
import contextlib
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time

START_SECONDS_MAX = 20
IDLE_SECONDS = 2.6  # Moon begins such work within this time.
RELEASE = os.path.join(os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))), "build", "release")


def binaries():
    """Returns the paths of the server and the load generator, from the environment or else from the release build."""
    paths = os.environ.get("MOON_BIN") or os.path.join(RELEASE, "moon"), os.environ.get("MOONCTL_BIN") or os.path.join(RELEASE, "moonctl")
    for path in paths:
        if not os.access(path, os.X_OK):
            raise Failed(f"{path} is not there: run make, or set MOON_BIN and MOONCTL_BIN")
    return paths


class Failed(Exception):
    """A server did not start, or a command did not do what the measurement needs."""


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


def encode(words):
    parts = [w.encode() if isinstance(w, str) else w for w in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts)


def cpu_us_of(pid):
    """User and system time of all threads so far."""
    total = 0
    for task in os.listdir(f"/proc/{pid}/task"):
        with open(f"/proc/{pid}/task/{task}/schedstat", encoding="ascii") as f:
            total += int(f.read().split()[0])
    return total / 1000


class Server:
    """A server process. `side` is its name in messages, `binary` is a program or a command line, and `cpus` is the set of CPUs that it may
    use."""

    def __init__(self, side, binary, folder, cpus, arguments):
        self.side, self.binary, self.folder, self.cpus, self.arguments = side, binary, folder, cpus, arguments
        self.process, self.port, self.tls_port = None, 0, 0
        self.log_path = folder + ".log"  # The log is outside the folder, which belongs to the server.

    def start(self, port=None):
        shutil.rmtree(self.folder, ignore_errors=True)
        os.makedirs(self.folder)
        self.port = port or free_port()
        return self.resume()

    def kill(self):
        """Kills the server, but keeps its folder for resume()."""
        self.process.kill()
        self.process.wait()

    def resume(self):
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(  # pylint: disable=consider-using-with
                self.argv(), stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                preexec_fn=lambda: os.sched_setaffinity(0, self.cpus))
        self.wait_ready()
        return self

    def offer_tls(self):
        """Adds a TLS port. Call it before start()."""
        self.tls_port, pem = free_port(), self.folder + ".pem"
        os.makedirs(os.path.dirname(pem), exist_ok=True)
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=bench",
                        "-keyout", pem, "-out", pem], capture_output=True, check=True)
        self.arguments = [*self.arguments, "--tls-port", str(self.tls_port), "--tls-cert-file", pem, "--tls-key-file", pem, "--tls-auth-clients", "no"]

    def program(self):
        return self.binary if isinstance(self.binary, list) else [self.binary]

    def argv(self):
        no_dump = [] if "--save" in self.arguments else ["--save", ""]  # Keep the server from writing a dump when it exits.
        return [*self.program(), "--port", str(self.port), "--bind", "127.0.0.1", "--dir", self.folder, *no_dump, *self.arguments]

    def wait_ready(self):
        deadline = time.monotonic() + START_SECONDS_MAX
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                break
            try:
                if self.command("PING").startswith(b"+PONG"):
                    return
            except OSError:
                pass
            time.sleep(0.005)
        log = self.log_tail()
        self.stop()
        raise Failed(f"{self.binary} did not get ready: {log}")

    def log_tail(self):
        with open(self.log_path, encoding="utf-8", errors="replace") as f:
            return " | ".join(line.strip() for line in f.readlines()[-3:])

    def command(self, *words):
        """Sends a command and returns the first line of its reply, which is enough for the commands used here."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=120) as s:
            s.sendall(encode(words))
            reply = b""
            while b"\r\n" not in reply:
                piece = s.recv(4096)
                if not piece:
                    raise OSError("closed")
                reply += piece
            return reply

    def bulk(self, *words):
        """Sends a command whose reply is one bulk string, and returns its text."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=120) as s, s.makefile("rb") as replies:
            s.sendall(encode(words))
            head = replies.readline()
            if not head.startswith(b"$"):
                raise Failed(f"{self.side}: {' '.join(words)}: {head.decode().strip()}")
            return replies.read(int(head[1:]) + 2)[:-2]

    def must(self, *words):
        reply = self.command(*words)
        if reply.startswith(b"-"):
            raise Failed(f"{self.side}: {' '.join(words)}: {reply[1:].split(b'%c%c' % (13, 10))[0].decode()}")

    def empty(self):
        self.must("FLUSHALL")

    def uncache_files(self):
        """Frees the page cache of its files, for the next run to reuse. In a virtual machine, memory that was never used costs far more."""
        for path in pathlib.Path(self.folder).rglob("*"):
            with contextlib.suppress(FileNotFoundError, IsADirectoryError), open(path, "rb") as f:
                os.fdatasync(f)
                os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def cpu_us(self):
        return cpu_us_of(self.process.pid)

    def children_us(self):
        """Returns the CPU time of the child processes that have ended."""
        with open(f"/proc/{self.process.pid}/stat", encoding="ascii") as f:
            return sum(map(int, f.read().rsplit(")", 1)[1].split()[13:15])) * 1e6 / os.sysconf("SC_CLK_TCK")

    def spin_us(self):
        """Returns the time that Moon's shards have spent spinning for each other's answers."""
        return sum(int(us) for us in re.findall(r"spin_usec=(\d+)", self.bulk("INFO", "shards").decode()))

    def rss_bytes(self):
        with open(f"/proc/{self.process.pid}/statm", encoding="ascii") as f:
            return int(f.read().split()[1]) * os.sysconf("SC_PAGESIZE")

    def stop(self):
        if self.process is None:
            return
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(timeout=15)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        self.process = None
        shutil.rmtree(self.folder, ignore_errors=True)


class Twemproxy(Server):
    """twemproxy in front of servers that have been started before it."""

    def __init__(self, program, folder, servers):
        super().__init__("twemproxy", program, folder, os.sched_getaffinity(0), [])
        self.servers = servers

    def argv(self):
        with open(path := f"{self.folder}/pool.yml", "w", encoding="ascii") as f:
            f.write(f"pool:\n  listen: 127.0.0.1:{self.port}\n  redis: true\n  servers:\n")
            f.writelines(f"    - 127.0.0.1:{server.port}:1\n" for server in self.servers)
        return [*self.binary, "--conf-file", path, "--stats-addr", "127.0.0.1", "--stats-port", str(free_port())]


def wait_until_idle(servers):
    """Waits for the work that follows a load, such as rehashing or making huge pages. It would fall into another server's turn."""
    for _ in range(60):
        before_us = sum(server.cpu_us() for server in servers)
        time.sleep(IDLE_SECONDS)
        if sum(server.cpu_us() for server in servers) - before_us < IDLE_SECONDS * 1e6 / 20:
            return


def find_references(root):
    """Returns the reference servers. MOON_REFERENCE_BIN may name several, separated by colons."""
    named = os.environ.get("MOON_REFERENCE_BIN")
    return named.split(":") if named else [find_reference(root)]


def find_reference(root):
    """Returns the reference server: MOON_REFERENCE_BIN, redis-server on the PATH, or the copy that Debian's redis-tools has under another
    name."""
    named = os.environ.get("MOON_REFERENCE_BIN") or shutil.which("redis-server")
    if named:
        return named.split(":")[0]
    link = os.path.join(root, "build", "tools", "redis-server")
    if os.path.exists(link):
        return link
    holder = shutil.which("redis-check-rdb")
    if holder is None:
        raise Failed("no redis-server to measure beside: install redis-tools, or set MOON_REFERENCE_BIN")
    os.makedirs(os.path.dirname(link), exist_ok=True)
    os.symlink(holder, link)
    return link


def version_of(binary):
    done = subprocess.run([binary, "--version"], capture_output=True, text=True, check=False)
    return (done.stdout or done.stderr).strip().split("\n")[0]

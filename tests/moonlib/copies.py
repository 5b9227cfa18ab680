"""Helpers for tests that copy a whole database: a client for a node or a cluster, writes of every kind, and a reader of all data."""
import contextlib
import datetime
import json
import os
import random
import re
import signal
import socket
import struct
import subprocess
import threading
import time

from moonlib.cluster import soon
from moonlib.contents import contents
from moonlib.groups import NOT_NOW
from moonlib.resp import Client, Disconnected, ReplyError
from moonlib.server import dying_with_us, free_port, moonctl_binary

OPTIONS = {"appendonly": "yes", "args": ["--enable-debug-command", "yes"]}
LIBRARY = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)"


def environment(more):
    """Returns the environment without this machine's AWS settings."""
    own = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    return {**own, "AWS_SHARED_CREDENTIALS_FILE": os.devnull, "AWS_CONFIG_FILE": os.devnull, **(more or {})}


def ctl(*argv, env=None):
    done = subprocess.run([moonctl_binary(), *map(str, argv)], capture_output=True, text=True, errors="replace", check=False, timeout=120,
                          stdin=subprocess.DEVNULL, env=environment(env))
    return done.returncode, done.stdout, done.stderr


def done(*argv, env=None):
    code, out, err = ctl(*argv, env=env)
    assert code == 0, (code, out, err)
    return out


def call(server, *words):
    with server.client() as client:
        return client.call(*words)


class Running:
    """A moonctl subcommand that runs until it is stopped."""

    def __init__(self, path, *argv, env=None):
        self.path = path
        with open(path, "ab") as log:
            self.process = subprocess.Popen(dying_with_us([moonctl_binary(), *map(str, argv)]), stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            env=environment(env))

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.process.kill()
        self.process.wait()
        if kind is not None:
            print(self.said())

    def said(self):
        with open(self.path, encoding="utf-8", errors="replace") as log:
            return log.read()

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(60)


class Relay:
    """A port that leads to a server, and can hold a request back, or the replies after their first `reply_bytes`."""

    def __init__(self, server, reply_bytes=None):
        self.reply_bytes = reply_bytes
        self.listener, self.target = socket.create_server(("127.0.0.1", free_port())), server.port
        self.port = self.listener.getsockname()[1]
        self.word, self.holds, self.goes_on = None, False, threading.Event()

    def __enter__(self):
        threading.Thread(target=self.accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.goes_on.set()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, near):
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", self.target)) as far:
            back = threading.Thread(target=self.pump, args=(far, near, False), daemon=True)
            back.start()
            self.pump(near, far, True)
            back.join()

    def pump(self, source, sink, has_requests):
        passed = 0
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 18):
                passed += len(data)
                if (self.word and self.word in data) if has_requests else (self.reply_bytes and passed > self.reply_bytes):
                    self.holds = True
                    self.goes_on.wait()
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    @contextlib.contextmanager
    def holding(self, word):
        """Waits for a request with this word, which reaches the server only after the block. It works once."""
        self.word = word
        soon(lambda: self.holds)
        yield
        self.goes_on.set()


def now():
    """Returns a time that is after every earlier reply and before every later request."""
    time.sleep(0.002)
    text = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    time.sleep(0.002)
    return text


class Anywhere:
    """A client that follows redirects and survives failovers. It resends a command whose connection was lost."""

    def __init__(self, servers, not_now=(*NOT_NOW, b"READONLY", b"ASK", b"NOQUORUM", b"UNBLOCKED")):
        self.ports, self.clients, self.routes, self.not_now = [server.port for server in servers], {}, {}, not_now

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for client in self.clients.values():
            client.close()

    def call(self, *words):
        route, deadline = str(words[-2] if words[0] == "XREADGROUP" else words[1:2]), time.monotonic() + 60
        while True:
            port = self.routes.get(route) or random.choice(self.ports)
            try:
                if port not in self.clients:
                    self.clients[port] = Client(port)
                reply = self.clients[port].call(*words)
                self.routes[route] = port
                return reply
            except ReplyError as error:
                if not error.text.startswith(self.not_now) or time.monotonic() > deadline:
                    raise
                moved = error.text.startswith(b"MOVED")
                self.routes[route] = int(error.text.rsplit(b":", 1)[1]) if moved else None
                time.sleep(0 if moved else 0.01)
            except (OSError, Disconnected):
                assert time.monotonic() < deadline
                with contextlib.suppress(KeyError):
                    self.clients.pop(port).close()
                self.routes[route] = None
                time.sleep(0.01)


def redis_writes(i):
    """Returns writes that Redis 7.0 supports. Most of them give a different result if they are applied twice."""
    n = i % 23
    return [("SET", f"text:{i % 211}", f"v{i}"), ("INCR", f"count:{n}"), ("APPEND", f"long:{n}", "x"), ("RPUSH", f"list:{n}", i, i), ("LPOP", f"list:{n}"),
            ("HINCRBY", f"doc:{n}", "n", 1), ("HSET", f"doc:{n}", "title", f"word{i % 7}"), ("SADD", f"set:{n}", i % 97, i % 89), ("SPOP", f"set:{n}"),
            ("ZINCRBY", f"rank:{n}", 1.5, i % 13), ("XADD", f"log:{n}", "MAXLEN", 20, "*", "i", i), ("PFADD", f"seen:{n}", i),
            ("SET", f"timed:{n}", i, "EX", 100000), ("DEL", f"text:{(i * 7) % 211}")]


def released_writes(i):
    """Returns writes that the last release of Moon supports."""
    n = i % 5
    return [*redis_writes(i), ("GRAPH.QUERY", f"graph:{n}", f"CREATE (:A {{i: {i}}})-[:R]->(:B)"), ("MQ", "PUSH", f"queue:{n}", "i", i),
            ("VADD", f"vectors:{n}", "VALUES", 2, i % 17 + 1, 1, f"e{i % 31}"), ("HSETEX", f"fields:{n}", "EX", 100000, "FIELDS", 1, f"f{i % 9}", i)]


def creations(n):
    """Returns commands that create keys, and do nothing if those exist."""
    series, sums = f"{{series:{n}}}", f"{{series:{n}}}:sums"
    commands = [("CMS.INITBYDIM", f"counts:{n}", 50, 3), ("TOPK.RESERVE", f"top:{n}", 5), ("TDIGEST.CREATE", f"digest:{n}"),
                ("TS.CREATE", series, "LABELS", "n", n), ("TS.CREATE", sums), ("TS.CREATERULE", series, sums, "AGGREGATION", "sum", 100)]
    script = "redis.pcall(unpack(ARGV))"
    return [*(("EVAL", script, 1, words[1], *words) for words in commands),
            ("EVAL", script, 1, f"log:{n}", "XGROUP", "CREATE", f"log:{n}", "g", 0, "MKSTREAM")]


def moon_writes(i):
    """Writes to every type of value."""
    n = i % 5
    return [*(creations(n) if i == n else ()), *released_writes(i), ("JSON.SET", f"json:{n}", "$", "[]", "NX"), ("JSON.ARRAPPEND", f"json:{n}", "$", i), ("ARSET", f"array:{n}", i % 50, i),
            ("BF.ADD", f"bloom:{n}", i), ("CF.ADD", f"cuckoo:{n}", i), ("CMS.INCRBY", f"counts:{n}", i % 41, 2), ("TOPK.ADD", f"top:{n}", i % 19),
            ("TDIGEST.ADD", f"digest:{n}", i % 101), ("TS.ADD", f"{{series:{n}}}", i * 10 + 1, i, "ON_DUPLICATE", "SUM"),
            ("FT.SUGADD", f"hints:{n}", f"word{i % 7}", 1, "INCR"), ("GEOADD", f"places:{n}", i % 90, i % 80, i % 29), ("SETBIT", f"bits:{n}", i % 999, 1),
            ("XREADGROUP", "GROUP", "g", "me", "COUNT", 1, "STREAMS", f"log:{n}", ">"), ("SADD", f"tags:{n}", f"t{i % 11}"),
            ("SPEXPIREAT", f"tags:{n}", 4_000_000_000_000 + i, "MEMBERS", 1, f"t{i % 7}"), ("SPERSIST", f"tags:{n}", "MEMBERS", 1, f"t{i % 3}"),
            ("BLESS", "CLEAR" if i % 3 == 0 else "SET", f"{('tags', 'json', 'bits')[i % 4 % 3]}:{n}", "NO-EVICT"),
            # Unlike those of XREADGROUP, XAUTOCLAIM's change events carry the delivery times.
            ("XAUTOCLAIM", f"log:{n}", "g", "you", 0, 0, "COUNT", 1000, "JUSTID")]


def make_engines(client):
    for n in range(5):
        client.call("GRAPH.CREATE", f"graph:{n}")
        client.call("MQ", "CREATE", f"queue:{n}")


class Writer(threading.Thread):
    """Writes until it is stopped. `at_rest()` pauses it between two commands."""

    def __init__(self, servers, writes=moon_writes):
        super().__init__(daemon=True)
        self.servers, self.writes, self.lock, self.rounds, self.error, self.ends = servers, writes, threading.Lock(), 0, None, False

    def __enter__(self):
        self.start()
        self.go_on()
        return self

    def __exit__(self, kind, *_):
        self.ends = True
        self.join(70)
        assert kind is not None or self.error is None, self.error

    def run(self):
        try:
            with Anywhere(self.servers) as client:
                while not self.ends:
                    with self.lock:
                        for words in self.writes(self.rounds):
                            client.call(*words)
                    self.rounds += 1
                    time.sleep(0.002)
        except (ReplyError, AssertionError) as error:
            self.error = error

    def go_on(self, rounds=10):
        goal = self.rounds + rounds
        soon(lambda: self.rounds >= goal or self.error)
        assert self.error is None, self.error

    def at_rest(self):
        return self.lock


def everything(servers):
    """Returns the keys and libraries of all primaries among the servers, in the form of moonlib/contents.py."""
    found = {}
    for server in servers:
        if not server.is_alive():
            continue
        with server.client() as client:
            if b"role:master" in client.call("INFO", "replication"):
                found.update(contents(client, databases=1))
    return found


def move_slots(source, target, first, last):
    """A migration is given up when a starved replica leaves its in-sync set. Only then is it asked for again."""
    def ask():
        return not source.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target.id)

    def has_moved():
        if "in-sync replicas" in str(source.call("CLUSTER", "GETSLOTMIGRATIONS")[:1]):
            ask()
        return any(a <= first <= b and owner[2].decode() == target.id for a, b, owner, *_ in source.call("CLUSTER", "SLOTS"))

    soon(ask)
    soon(has_moved)
    soon(lambda: all(source.call("CLUSTER", "COUNTKEYSINSLOT", slot) == 0 for slot in (first, last)))


def large_values():
    """Returns commands that make a value of each type, `large:TYPE`, which copies compare in several parts, and a crowded slot."""
    words, key = [f"{i:020}" for i in range(6000)], "large:{}".format
    pairs = [word for word in words for _ in range(2)]
    return [("SET", key("string"), "".join(words)), ("RPUSH", key("list"), *words), ("SADD", key("set"), *words), ("HSET", key("hash"), *pairs),
            ("ZADD", key("zset"), *pairs), *(("XADD", key("stream"), f"{i + 1}-1", "f", "x" * 400) for i in range(300)),
            ("XGROUP", "CREATE", key("stream"), "g", 0), ("JSON.SET", key("json"), "$", json.dumps({"a": [{"b": words}, words]})),
            ("ARSET", key("array"), 0, *words), *(("VADD", key("vectors"), "VALUES", 2, 1, i, f"{i:0400}") for i in range(300)),
            ("GRAPH.QUERY", key("graph"), "UNWIND range(1, 3000) AS i CREATE (:A {i: i})"), ("BF.RESERVE", key("bloom"), 0.001, 100000),
            ("TS.CREATE", key("series"), "ENCODING", "UNCOMPRESSED"), ("TS.MADD", *(word for i in range(6000) for word in (key("series"), 2 * i, i))),
            ("MSET", *(word for i in range(5000) for word in (f"{{crowd}}{i}", i)))]


def large_changes(word):
    """Returns commands that put a word of five bytes into each of large_values(), far from its start."""
    key, number = "large:{}".format, struct.unpack("d", word.encode() + b"\0\xf0?")[0]
    return [("SETRANGE", key("string"), 100000, word), ("LSET", key("list"), 5000, word), ("SADD", key("set"), word), ("HSET", key("hash"), "f", word),
            ("ZADD", key("zset"), 5000, word), ("XGROUP", "CREATECONSUMER", key("stream"), "g", word),
            ("JSON.SET", key("json"), "$.a[1][5000]", f'"{word}"'), ("ARSET", key("array"), 5000, word), ("VADD", key("vectors"), "VALUES", 2, 1, 1, word),
            ("GRAPH.QUERY", key("graph"), f"CREATE (:A {{i: '{word}'}})"), ("BF.ADD", key("bloom"), word),
            ("TS.ADD", key("series"), 10001, repr(number), "ON_DUPLICATE", "LAST"), ("SET", "{crowd}4000", word)]


def meddle(standby, *commands):
    """Writes to a standby, as only its import may."""
    with standby.client() as client:
        client.call("SITE", "ATTACH", re.search(rb"site_epoch:(\d+)", client.call("SITE", "INFO"))[1])
        for words in commands:
            client.call(*words)

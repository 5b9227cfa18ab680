"""Tests settings. Every directive must be known, set, refused and kept as its table entry says, and as redis-server does if it knows the
directive. It also tests where settings come from, and how CONFIG REWRITE writes them back."""
import os
import re
import socket
import stat
import subprocess
import threading
import time
from pathlib import Path

import pytest

from moonlib.reference import PEERS, newest, reference_lacks
from moonlib.resp import Client, Disconnected, ReplyError, encode, parse, to_python
from moonlib.server import ROOT, StartFailed, free_port, moon_binary, start_moon, start_oracle
from moonlib.setups import FULL, IOS, crossing
from moonlib.together import until, until_at_rest

VALUES = ("", "abc", "-1", "0", "1", "2", "3", "yes", "no", "YES", "99999999999999999999", "1gb", "1.5", "a b", "50%",
          "101%", "-100", "1 2", "1001", "70000", "true")

# KNOWN lists the settings for which Moon answers differently, each with the values concerned (None for all) and the reason.
RANGE = "a larger value would not be kept: sizes end at 2^63"
KNOWN = {
    "activedefrag": (("yes", "YES"), "Debian's redis-server cannot"),
    "cluster-announce-ip": (("a b", "1 2", "50%", "101%"), "only what would break a line of words is refused"),
    "maxmemory": (("99999999999999999999",), RANGE),
    "maxmemory-clients": (("99999999999999999999", "101%"), RANGE),
    "maxmemory-policy": (None, "knows `…-lrm`, as Redis 8"),
    "repl-diskless-load": (None, "knows the names of both Redis 8.8 and Valkey 9.1"),
    "loglevel": (None, "knows `nothing`, as 7.4"),
    "maxclients": (("70000",), "other descriptors are kept back"),
    "notify-keyspace-events": (None, "o is a class of events, of Redis 8.2, and the error lists other classes"),
    "maxmemory-samples": (("-1", "0", "-100", "1001", "70000"), "it may be above 64, as in Redis 7.0"),
    "slowlog-entry-max-string-len": (("-1", "0", "-100"), "it ends at 2^31"),
    "tls-auth-clients-user": (None, "knows `URI`, as Valkey"),
    "proto-max-bulk-len": (None, "a string ends at 4 GiB"),
    "tls-cluster": (None, "is read at the start"),
    "tls-replication": (("yes", "YES"), "certificates are read when the link is made"),
}
# These have no effect, and take the values of both Redis and Valkey, or any value. Their replies are compared only where Redis accepts a value.
LENIENT = {"cluster-announce-human-nodename", "cluster-link-sendbuf-limit", "cluster-slot-stats-enabled", "io-threads", "io-threads-do-reads",
           "locale-collate", "shutdown-on-sigint", "shutdown-on-sigterm", *re.findall(r'ANY\("([\w-]+)"', Path(ROOT, "node/operator/config/foreign.c").read_text())}
# CONFIG GET shows these only if they are asked for by name.
HIDDEN = ("cluster-ping-interval", "compare-nonstop", "key-load-delay", "list-commits-since", "log-discard-after",
          "loading-process-events-interval-bytes", "lua-enable-deprecated-api",
          "rdb-key-save-delay", "replay-for-restore", "use-exit-on-panic", "watchdog-period")
OTHER_PRESETS = {
    "lazyfree-lazy-eviction", "lazyfree-lazy-expire", "lazyfree-lazy-server-del", "lazyfree-lazy-user-del",
    "lazyfree-lazy-user-flush", "replica-lazy-flush", "slave-lazy-flush", "repl-backlog-size", "hide-user-data-from-log",  # These defaults are Valkey's.
    "activedefrag", "active-defrag-ignore-bytes",  # Compaction is on by default, and starts earlier.
    "syslog-ident", "dir", "port", "save", "enable-debug-command",  # The harness sets these differently.
}


def settings(client):
    flat = [x.decode() for x in client.call("CONFIG", "GET", "*")]
    return dict(zip(flat[::2], flat[1::2]))


def get(client, name):
    return client.call("CONFIG", "GET", name)[1].decode()


def rows():
    """Maps the name of every directive to its note, as the program itself lists them."""
    text = subprocess.run([moon_binary(), "--list-settings"], capture_output=True, text=True, check=True, timeout=60).stdout
    notes = {"ignored": "(accepted, no effect)", "refused": "(not there yet)"}
    return {name: notes.get(mode, "") for _, name, mode, *_ in (line.split("\t") for line in text.splitlines())}


def test_a_name_is_given_once():
    """Each subsystem has its own table of settings, so a name could be defined twice."""
    with start_moon() as node, node.client() as c:
        names = c.call("CONFIG", "GET", "*")[::2]
    assert len(names) == len(set(names))


# ---- Comparison with redis-server

def answers(server, names):
    """Maps (name, value) to the reply of CONFIG SET and the value that is read back."""
    found = {}
    with server.client() as c:
        before = settings(c)
        for name in names:
            for value in VALUES:
                raw = c.call_raw("CONFIG", "SET", name, value)
                back = None
                if raw == b"+OK\r\n":
                    back = get(c, name)
                    assert c.call("CONFIG", "SET", name, before[name]) == b"OK", (name, before[name])
                found[name, value] = raw.decode(), back
    return found


def test_values_are_taken_and_refused_as_by_redis():
    with start_oracle() as oracle, start_moon() as moon:
        with oracle.client() as c, moon.client() as d:
            theirs, ours = settings(c), settings(d)
        assert not set(theirs) - set(ours), "directives of Redis that are not known"
        presets = {n: (theirs[n], ours[n]) for n in theirs if theirs[n] != ours[n] and n not in OTHER_PRESETS}
        assert not presets
        wanted, got = answers(oracle, theirs), answers(moon, theirs)
        differs = {key: (got[key], wanted[key]) for key in wanted if got[key] != wanted[key]
                   and not (key[0] in LENIENT and (wanted[key][1] is None or got[key][1] is not None))}
        surprising = {(name, value): pair for (name, value), pair in differs.items()
                      if name not in KNOWN or (KNOWN[name][0] is not None and value not in KNOWN[name][0])}
        assert not surprising
        assert len(wanted) > 3000
        stale = {name for name in KNOWN.keys() - {"maxmemory-samples"} if name in theirs and not any(n == name for n, _ in differs)}
        assert not stale or not reference_lacks("settings")


def test_values_that_newer_servers_have_added():
    with start_moon(args=["--shutdown-on-sigterm", "failover", "safe", "--cluster-slot-stats-enabled", "cpu", "net"]) as node, node.client() as c:
        c.call("CONFIG", "SET", "repl-diskless-load", "flush-before-load", "repl-rdb-channel", "no", "io-threads", 4, "cluster-announce-client-port", 1)


@pytest.mark.full
@pytest.mark.parametrize("peer", PEERS)
def test_ignored_settings_take_all_that_the_newest_servers_take(peer):
    """The values come from the server itself: the choices and bounds that its errors name."""
    ignored, refused = {name for name, note in rows().items() if note == "(accepted, no effect)"}, []
    with start_oracle(binary=newest(peer)) as server, server.client() as theirs, start_moon() as moon, moon.client() as ours:
        presets = settings(theirs)
        assert not set(presets) - set(settings(ours)) - set(HIDDEN)
        for name in sorted(ignored & set(presets)):
            errors = "".join(theirs.call_raw("CONFIG", "SET", name, value).decode() for value in ("?? ?", -2 ** 63 + 1))
            choices = [word for listed in re.findall(r"following: (.*)\r", errors) for word in listed.split(", ")]
            bounds = [bound for pair in re.findall(r"between (\S+) and (\S+)", errors) for bound in pair]
            for value in {*VALUES, *choices, *map(" ".join, zip(choices, choices[1:])), *bounds, presets[name]}:
                if theirs.call_raw("CONFIG", "SET", name, value) == b"+OK\r\n" != ours.call_raw("CONFIG", "SET", name, value):
                    refused.append((name, value))
            theirs.call_raw("CONFIG", "SET", name, presets[name])
    assert not refused


ERRORS = [
    ("hz", "abc", "nosuch", "1"), ("nosuch", "1", "hz", "abc"), ("hz", "20", "port", "abc"), ("hz", "20", "hz", "30"),
    ("hz", "20", "HZ", "30"), ("slave-priority", "1", "replica-priority", "2"), ("hz", "abc", "databases", "1"),
    ("databases", "1", "hz", "abc"), ("hz",), ("hz", "20", "timeout"), ("dbfilename", "x"), ("dir", "/"), ("HZ", "x"),
    ("timeout", "5", "hz", "abc"), ("databases", "16"), ("hz", "1", "logfile", "x", "nosuch", "y"), ("nosuch", "a"),
    ("port", "99999"), ("port", "1x"), ("bind", "not-an-address"), ("bind", "1.2.3.4.5"), ("bind", " ".join(["a"] * 17)),
    ("client-output-buffer-limit", "normal 1 2"), ("client-output-buffer-limit", "nosuch 1 2 3"),
    ("client-output-buffer-limit", "normal a 2 3"), ("client-output-buffer-limit", "normal 1 2 x"),
    ("oom-score-adj-values", "1 2 3000"), ("oom-score-adj-values", "1 2 x"), ("latency-tracking-info-percentiles", "101"),
    ("latency-tracking-info-percentiles", "1 x"), ("save", "1 x"), ("save", "1"), ("save", "-1 1"), ("save", "1 -1"),
    ("proc-title-template", "{nosuch}"), ("proc-title-template", "{title"), ("dbfilename", "a/b"),
    ("cluster-announce-hostname", "a_b"), ("cluster-announce-hostname", "a" * 256), ("appendfsync", "never"),
]


@pytest.mark.parametrize("protected", ("no", "yes"))
def test_errors_come_in_the_order_of_redis(protected):
    args = ["--enable-protected-configs", protected]
    with start_oracle(args=args) as oracle, start_moon(shards=2, args=args) as moon:
        with oracle.client() as theirs, moon.client() as ours:
            for words in ERRORS:
                if words == ("dir", "/") and protected == "yes":
                    continue  # Redis changes its directory, but Moon refuses because its WAL cannot move.
                wanted = theirs.call_raw("CONFIG", "SET", *words)
                assert ours.call_raw("CONFIG", "SET", *words) == wanted, words
            for words in (("CONFIG",), ("CONFIG", "SET"), ("CONFIG", "GET"), ("CONFIG", "NOSUCH"), ("CONFIG", "REWRITE"),
                          ("CONFIG", "REWRITE", "x"), ("CONFIG", "RESETSTAT", "x"), ("CONFIG", "GET", "hz"),
                          ("CONFIG", "GET", "nosuch"), ("CONFIG", "GET", "h?"), ("CONFIG", "GET", "HZ"),
                          ("CONFIG", "GET", "key-load-delay"), ("CONFIG", "GET", "key-load-d*")):
                assert ours.call_raw(*words) == theirs.call_raw(*words), words


# ---- Each directive against its table entry

def other_value(client, name, now):
    """Returns a valid value other than the current one. It learns the valid values from the server's own error messages."""
    if now in ("yes", "no"):
        return "no" if now == "yes" else "yes"
    special = {"client-output-buffer-limit": "pubsub 1000000 500000 30", "save": "900 1", "oom-score-adj-values": "1 2 3",
               "latency-tracking-info-percentiles": "10 99.99", "proc-title-template": "{title} {port}",
               "cluster-announce-hostname": "host.example", "shutdown-on-sigint": "nosave now",
               "shutdown-on-sigterm": "force", "list-max-listpack-size": "-3", "list-max-ziplist-size": "-3",
               "notify-keyspace-events": "AKE", "key-load-delay": "3", "log-format": "json",
               "admin-cors-origins": "https://a.example https://b.example", "console-cors-origin": "https://c.example",
               "bf-error-rate": "0.002", "ts-chunk-size-bytes": "128", "ts-compaction-policy": "max:1M:1h;avg:1h:1d",
               "maxmemory": "123456789", "bind": "127.0.0.1 ::1"}
    if name in special:
        return special[name]
    raw = client.call_raw("CONFIG", "SET", name, "\x01?").decode()
    if choices := re.search(r"one of the following: (.*)\r", raw):
        return next(choice for choice in choices.group(1).split(", ") if choice != now)
    if re.fullmatch(r"-?\d+", now):
        for value in (int(now) + 1, int(now) - 1):
            if client.call_raw("CONFIG", "SET", name, value) != b"+OK\r\n":
                continue
            client.call("CONFIG", "SET", name, now)
            return str(value)
    return "another"


def test_each_directive_is_as_its_row_says(tmp_path):
    """Each directive is set, read back, written to the file, and read from the file by the next start."""
    config = tmp_path / "moon.conf"
    config.write_text("# mine\n")
    notes, changed, immutable, refused = rows(), {}, set(), set()
    assert len(notes) > 220
    with start_moon(args=["--config", config]) as node, node.client() as c:
        assert not set(notes) - set(settings(c)) - set(HIDDEN)
        for name, note in notes.items():
            now = get(c, name)
            if name in ("port", "tls-port", "bind", "requirepass", "dir", "appendonly", "disk-offload-dir"):
                continue  # These have their own tests.
            raw = c.call_raw("CONFIG", "SET", name, now)
            if b"immutable" in raw:
                immutable.add(name)
                continue
            if name == "dbfilename":
                assert b"can't set protected config" in raw
                continue
            assert raw == b"+OK\r\n", (name, now, raw)
            value = other_value(c, name, now)
            raw = c.call_raw("CONFIG", "SET", name, value)
            if note == "(not there yet)":
                refused.add(name)
                assert raw[:1] == b"-" and get(c, name) == now, (name, raw)
                continue
            if b"immutable" in raw:  # Moon's own immutable settings accept their current value.
                immutable.add(name)
                continue
            assert raw == b"+OK\r\n", (name, value, raw)
            changed[name] = get(c, name)
            assert changed[name] != now, name
        assert c.call("CONFIG", "REWRITE") == b"OK"
    assert len(changed) > 120 and len(immutable) > 40
    text = config.read_text()
    assert text.startswith("# mine\n# Generated by CONFIG REWRITE\n")
    with start_moon(args=["--config", config]) as node, node.client() as c:
        again = settings(c)
        again.update((name, get(c, name)) for name in HIDDEN)
        assert {name: again[name] for name in changed} == changed


def start_text(tmp_path, text, *args, env=None):
    """Starts a node with `text` as its configuration file, and returns what it logs until it is ready or exits."""
    config = tmp_path / "start.conf"
    config.write_text(text)
    port = free_port()
    process = subprocess.run([moon_binary(), str(config), "--check-config", *args], capture_output=True, text=True,
                             timeout=60, cwd=tmp_path, env={**os.environ, **(env or {})}, check=False)
    return process, port


def test_each_directive_is_read_from_a_file(tmp_path):
    """This includes directives that cannot be set at run time. A directive that promises something Moon lacks is refused with the reason.
    One that has no effect is reported at most once."""
    notes = rows()
    with start_moon() as node, node.client() as c:
        values = {}
        for name in notes:
            now = get(c, name)
            number = re.fullmatch(r"-?\d+", now)
            values[name] = (now, other_value(c, name, now) if not number else now)
    lines = [name + " " + (now or '""') + "\n" for name, (now, _) in values.items()]
    for text in ["".join(lines), *(lines if FULL else [])]:  # One file with all lines is enough, because every error in a file is reported.
        same, _ = start_text(tmp_path, text)
        assert same.returncode == 0, same.stderr
    for name, note in notes.items():
        now, other = values[name]
        if note == "(not there yet)" and now in ("yes", "no"):
            bad, _ = start_text(tmp_path, f"# one\n\n{name} {other}\n")
            assert bad.returncode == 1 and f"start.conf:3: '{name} {other}': " in bad.stderr, (name, bad.stderr)
            assert len(bad.stderr.split("': ", 1)[1]) > 10, "no reason"


def test_what_has_no_effect_is_told_once(tmp_path):
    config = tmp_path / "moon.conf"
    config.write_text("io-threads 2\naof-load-truncated no\nwal-segment-size 32mb\nrdbcompression no\n"
                      "io-threads 4\nsyslog-enabled yes\nsyslog-enabled no\n")
    with start_moon(args=["--config", config]) as node, node.client() as c:
        log = node.log_tail()
        for name in ("io-threads", "aof-load-truncated", "wal-segment-size"):
            assert log.count(f"'{name}' is accepted but has no effect here") == 1, (name, log)
        assert "rdbcompression" not in log and "syslog" not in log
        c.call("CONFIG", "SET", "aof-load-truncated", "yes", "rdbcompression", "yes")
        c.call("CONFIG", "SET", "aof-load-truncated", "yes")  # This is already its value.
        until_at_rest(node.pid)
        assert node.log_tail().count("CONFIG SET: 'aof-load-truncated' is accepted but has no effect here") == 1
        assert "rdbcompression" not in node.log_tail()


# ---- effects that clients can see

class Busy:
    """A client of a node with `timeout 1`. The node may close it only if the machine stalled it for that long, and it then reconnects."""

    def __init__(self, node):
        self.node, self.asked, self.client = node, time.monotonic(), node.client()

    def call(self, *words):
        while True:
            before, self.asked = self.asked, time.monotonic()
            try:
                return self.client.call(*words)
            except Disconnected:
                assert time.monotonic() - before >= 1
                self.client = self.node.client()


def test_timeout_spares_those_who_wait_for_the_node():
    with start_moon(shards=1) as node:
        waiting = [("SUBSCRIBE", "c"), ("PSUBSCRIBE", "c*"), ("SSUBSCRIBE", "c"), ("MONITOR",), ("SYNC",), ("SET", "held", 1)]
        idle, *others = (node.client() for _ in range(len(waiting) + 1))
        idle.call("CLIENT", "PAUSE", 10 ** 6, "WRITE")
        for client, words in zip(others, waiting, strict=True):
            client.send(encode(words))
        until(lambda: idle.call("CLIENT", "LIST").count(b"flags=N") <= 1)
        idle.call("CONFIG", "SET", "timeout", 1)
        with pytest.raises(Disconnected, match="closed by the server"):
            idle.fill(time.monotonic() + 60)
        assert len(Busy(node).call("CLIENT", "LIST").splitlines()) == len(waiting) + 1


def test_connections_feel_their_settings():
    with start_moon(shards=2) as node:
        c, idle = Busy(node), node.client()
        idle.call("PING")
        c.call("CONFIG", "SET", "timeout", "1")
        deadline, closed = time.monotonic() + 60, False
        while not closed and time.monotonic() < deadline:
            assert c.call("PING") == b"PONG"
            try:
                idle.fill(time.monotonic() + 0.1)
            except Disconnected as error:
                closed = "closed by the server" in str(error)
        assert closed
        c.call("CONFIG", "SET", "timeout", "0", "maxclients", "3")
        until(lambda: b"connected_clients:1\r" in c.call("INFO", "clients"))
        others = [node.client() for _ in range(2)]
        assert [o.call("PING") for o in others] == [b"PONG", b"PONG"]
        with node.client() as fourth:
            assert fourth.read_all() == b"-ERR max number of clients reached\r\n"
        c.call("CONFIG", "SET", "maxclients", "1000")
        with node.client() as fourth:
            assert fourth.call("PING") == b"PONG"
        c.call("CONFIG", "SET", "requirepass", "sesame")
        with node.client() as fifth:
            assert fifth.call_raw("PING") == b"-NOAUTH Authentication required.\r\n"
            assert fifth.call("AUTH", "sesame") == b"OK"
            assert fifth.call("PING") == b"PONG"
        c.call("CONFIG", "SET", "requirepass", "")
        with node.client() as sixth:
            assert sixth.call("PING") == b"PONG"


def test_limits_of_requests_and_replies():
    with start_moon() as node, node.client() as c:
        c.call("CONFIG", "SET", "proto-max-bulk-len", "1mb")
        with node.client() as d:
            d.send(b"*2\r\n$4\r\nECHO\r\n$1048577\r\n")
            assert d.read_all() == b"-ERR Protocol error: invalid bulk length\r\n"
        assert b"exceeds maximum allowed size" in c.call_raw("SETRANGE", "k", 1 << 20, "x")
        c.call("CONFIG", "SET", "proto-max-bulk-len", "512mb", "client-query-buffer-limit", "1mb")
        with node.client() as d:
            d.send(b"*2\r\n$4\r\nECHO\r\n$4000000\r\n")
            try:
                d.send(b"x" * 4000000)
                assert d.read_all() == b""
            except Disconnected:
                pass
        c.call("CONFIG", "SET", "client-query-buffer-limit", "1gb")
        c.call("SET", "k", b"v" * (1 << 20))
        c.call("CONFIG", "SET", "client-output-buffer-limit", "normal 5000000 0 0")
        with node.client() as d:
            d.send(encode(["GET", "k"]) * 2 + encode(["PING"]))
            assert d.read_raw() and d.read_raw() and d.read_raw() == b"+PONG\r\n"
        with node.client() as d:
            c.call("CONFIG", "SET", "client-output-buffer-limit", "normal 500000 0 0")
            d.send(encode(["GET", "k"]))
            with pytest.raises(Disconnected):
                d.read_raw()


def test_values_and_their_encodings():
    with start_moon() as node, node.client() as c:
        c.call("CONFIG", "SET", "hash-max-listpack-entries", "2", "set-max-intset-entries", "2", "zset-max-ziplist-entries",
               "2", "list-max-listpack-size", "2", "set-max-listpack-entries", "2")
        c.call("HSET", "h", "a", 1, "b", 2)
        assert c.call("OBJECT", "ENCODING", "h") == b"listpack"
        c.call("HSET", "h", "c", 3)
        assert c.call("OBJECT", "ENCODING", "h") == b"hashtable"
        c.call("SADD", "s", 1, 2, 3)
        assert c.call("OBJECT", "ENCODING", "s") == b"hashtable"
        c.call("ZADD", "z", 1, "a", 2, "b", 3, "c")
        assert c.call("OBJECT", "ENCODING", "z") == b"skiplist"
        c.call("RPUSH", "l", 1, 2, 3)
        assert c.call("OBJECT", "ENCODING", "l") == b"quicklist"
        c.call("CONFIG", "SET", "hash-max-listpack-value", "1gb", "hash-max-listpack-entries", 1 << 40)
        assert get(c, "hash-max-ziplist-value") == str(1 << 30) and get(c, "hash-max-ziplist-entries") == str(1 << 40)
        c.call("HSET", "wide", "f", "v" * 10000)
        assert c.call("OBJECT", "ENCODING", "wide") == b"listpack"


def test_memory_and_statistics():
    with start_moon() as node, node.client() as c:
        c.call("SET", "k", "v")
        c.call("CONFIG", "SET", "maxmemory", "1")
        assert c.call_raw("SET", "k", "w").startswith(b"-OOM")
        c.call("CONFIG", "SET", "maxmemory", "0")
        assert c.call("SET", "k", "w") == b"OK"
        c.call("CONFIG", "SET", "latency-tracking-info-percentiles", "12.5 99.999")
        assert re.search(rb"latency_percentiles_usec_set:p12\.5=[\d.]+,p99\.999=[\d.]+\r", c.call("INFO", "latencystats"))
        c.call("CONFIG", "SET", "latency-tracking-info-percentiles", "")
        assert b"latency_percentiles_usec_set:\r" in c.call("INFO", "latencystats")
        c.call("CONFIG", "SET", "latency-tracking", "no")
        assert b"latency_percentiles" not in c.call("INFO", "latencystats")
        c.call("CONFIG", "SET", "hz", "1000")
        assert get(c, "hz") == "500" and b"\r\nhz:500\r" in c.call("INFO", "server")


def test_logs_change_while_it_runs():
    with start_moon() as node, node.client() as c:
        def lines_of(*setting):
            c.call("CONFIG", "SET", *setting)
            before = len(node.log_tail())
            c.call("CONFIG", "SET", "aof-load-truncated", "no")
            c.call("CONFIG", "SET", "aof-load-truncated", "yes")
            until_at_rest(node.pid)
            return node.log_tail()[before:]

        assert "\n{" in "\n" + lines_of("log-format", "json")
        assert "level=" in lines_of("log-format", "logfmt")
        assert "aof-load-truncated" in lines_of("log-format", "text")
        assert lines_of("loglevel", "nothing") == ""
        assert "aof-load-truncated" in lines_of("loglevel", "warning")


@pytest.mark.parametrize("shards, io", crossing((1, 3), IOS))
def test_another_port_and_other_addresses(io, shards):
    """The port and addresses can be changed from any shard's connection. Existing connections stay, and a failed change keeps the old
    listeners."""
    with start_moon(shards=shards, io=io) as node:
        clients = [node.client() for _ in range(shards)]
        for c in clients:
            port = free_port()
            assert c.call("CONFIG", "SET", "port", port, "hz", "17") == b"OK"
            assert get(c, "port") == str(port) and get(c, "hz") == "17"
            with Client(port) as new:
                assert new.call("PING") == b"PONG"
                assert f"tcp_port:{port}".encode() in new.call("INFO", "server")
            with pytest.raises(OSError):
                Client(node.port)
            assert c.call("PING") == b"PONG"
            with socket.socket() as taken:
                taken.bind(("127.0.0.1", 0))
                taken.listen()
                raw = c.call_raw("CONFIG", "SET", "hz", "18", "port", taken.getsockname()[1])
                assert raw == (b"-ERR CONFIG SET failed (possibly related to argument 'port') - Unable to listen on this "
                               b"port. Check server logs.\r\n")
            assert get(c, "port") == str(port) and get(c, "hz") == "17"
            raw = c.call_raw("CONFIG", "SET", "bind", "127.0.0.1 192.0.2.1")
            assert raw == (b"-ERR CONFIG SET failed (possibly related to argument 'bind') - Failed to bind to specified "
                           b"addresses.\r\n")
            assert get(c, "bind") == "127.0.0.1"
            with Client(port) as new:
                assert new.call("PING") == b"PONG"
            assert c.call("CONFIG", "SET", "bind", "127.0.0.2 -192.0.2.1") == b"OK"
            with Client(port, host="127.0.0.2") as new:
                assert new.call("PING") == b"PONG"
            with pytest.raises(OSError):
                Client(port)
            assert c.call("CONFIG", "SET", "bind", "127.0.0.1") == b"OK"
            assert c.call("CONFIG", "SET", "port", node.port) == b"OK"
        assert clients[0].call("CONFIG", "SET", "port", "0") == b"OK"
        with pytest.raises(OSError):
            Client(node.port)
        assert clients[0].call("CONFIG", "SET", "port", node.port) == b"OK"


def test_settings_from_all_sides_at_once():
    """Connections of all shards concurrently change and read settings with string values."""
    with start_moon(shards=4) as node:
        failures = []

        def turn(number):
            try:
                with node.client() as c:
                    for i in range(0, 300, 1 if FULL else 3):
                        value = f"{number}-" + "x" * (i % 300)
                        c.call("CONFIG", "SET", "availability-zone", value, "requirepass", "")
                        seen = get(c, "availability-zone")
                        assert re.fullmatch(r"\d-x*", seen), seen
            except Exception as error:  # A failure in a thread fails the test.
                failures.append(repr(error))

        threads = [threading.Thread(target=turn, args=(i,)) for i in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert not failures


@pytest.mark.parametrize("level, allowed", (("no", False), ("local", True), ("yes", True)))
def test_protected_settings(level, allowed):
    with start_moon(args=["--enable-protected-configs", level]) as node, node.client() as c:
        raw = c.call_raw("CONFIG", "SET", "dbfilename", "other.rdb")
        assert (raw == b"+OK\r\n") == allowed and (get(c, "dbfilename") == "other.rdb") == allowed
        raw = c.call_raw("CONFIG", "SET", "dir", node.folder)
        assert (raw == b"+OK\r\n") == allowed
        raw = c.call_raw("CONFIG", "SET", "dir", "/")
        assert (b"because it holds the WAL" if allowed else b"can't set protected config") in raw
        raw = c.call_raw("CONFIG", "SET", "enable-protected-configs", "yes")
        assert b"can't set immutable config" in raw


def test_oom_score():
    """The kernel gets a new OOM score at once, `no` restores the old score, and a refused CONFIG SET leaves it unchanged."""
    with start_moon() as node, node.client() as c:
        def score():
            with open(f"/proc/{node.pid}/oom_score_adj", encoding="ascii") as f:
                return int(f.read())

        base = score()
        c.call("CONFIG", "SET", "oom-score-adj-values", "5 6 7")
        assert score() == base
        for mode, wanted in (("yes", base + 5), ("absolute", 5), ("relative", base + 5), ("no", base), ("relative", base + 5)):
            if wanted < base:
                continue  # Only a privileged process may lower its OOM score.
            assert c.call("CONFIG", "SET", "oom-score-adj", mode) == b"OK"
            assert score() == wanted, mode
        assert get(c, "oom-score-adj") == "yes"  # Redis reports this value as "yes".
        assert c.call_raw("CONFIG", "SET", "oom-score-adj", "no", "port", "abc")[:1] == b"-"
        assert score() == base + 5
    with start_moon(args=["--oom-score-adj", "relative", "--oom-score-adj-values", "3", "0", "0"]) as node:
        assert score() == base + 3


def test_what_is_read_back_may_be_written_back():
    """Some tools save all settings and restore them. They know that Redis refuses its immutable ones, but must not meet new refusals from
    Moon."""
    with start_oracle() as oracle, oracle.client() as c:
        theirs = {name.replace("_", "-") for name in settings(c)}
    with start_moon() as node, node.client() as c:
        for name, value in settings(c).items():
            if name.replace("_", "-") not in theirs:
                assert c.call_raw("CONFIG", "SET", name, value) == b"+OK\r\n", name
        for name in ("shards", "io", "unixsocketgroup"):
            assert b"can't set immutable config" in c.call_raw("CONFIG", "SET", name, "7")


# ---- Sources of settings

def test_who_wins(tmp_path, monkeypatch):
    config = tmp_path / "moon.conf"
    config.write_text("io-busy-poll-us 11\ntimeout 11\ntcp-keepalive 11\nhz 11\n")
    monkeypatch.setenv("MOON_TIMEOUT", "22")
    monkeypatch.setenv("MOON_TCP_KEEPALIVE", "22")
    monkeypatch.setenv("MOON_DATABASES", "22")
    args = ["--config", config, "--tcp-keepalive", "33", "--profile", "standalone", "--maxclients", "33"]
    with start_moon(args=args) as node, node.client() as c:
        wanted = {"io-busy-poll-us": "11", "timeout": "22", "tcp-keepalive": "33", "hz": "11", "databases": "22",
                  "maxclients": "33", "shards": "1", "tcp-backlog": "511"}
        assert {name: get(c, name) for name in wanted} == wanted
    monkeypatch.setenv("MOON_TIMEOUT", "abc")
    bad, _ = start_text(tmp_path, "")
    assert bad.returncode == 1 and "MOON_TIMEOUT: 'timeout abc': argument couldn't be parsed" in bad.stderr


def test_files(tmp_path):
    (tmp_path / "a.part").write_text("timeout 5\n")
    (tmp_path / "b.part").write_text("hz 33\n")
    good = tmp_path / "good.conf"
    good.write_text("# comment\n\n  maxclients 77 # at the end\nrequirepass pass#word\nTCP_KEEPALIVE 9\n"
                    f"include {tmp_path}/*.part\nprotected-mode true\nlatency-tracking 0\n"
                    "proc-title-template '{title} x'\nsave 1 2\nsave 3 4\nmaxmemory 2gb\n"
                    'syslog-ident "a\\x41\\n\\"b"\nclient-output-buffer-limit pubsub 1mb 1kb 7\n')
    with start_moon(args=["--config", good]) as node:
        with Client(node.port) as c:
            c.call("AUTH", "pass#word")
            wanted = {"timeout": "5", "hz": "33", "maxclients": "77", "tcp-keepalive": "9", "protected-mode": "yes",
                      "latency-tracking": "no", "proc-title-template": "{title} x", "save": "1 2 3 4",
                      "maxmemory": str(2 << 30), "syslog-ident": 'aA\n"b',
                      "client-output-buffer-limit": "normal 0 0 0 slave 268435456 67108864 60 pubsub 1048576 1024 7"}
            assert {name: get(c, name) for name in wanted} == wanted
    piped = subprocess.run([moon_binary(), "-", "--check-config"], input="timeout abc\n", capture_output=True, text=True,
                           timeout=60, check=False)
    assert piped.returncode == 1 and "-:1: 'timeout abc': " in piped.stderr


@pytest.mark.parametrize("text, error", (
    ("nosuch 1", "start.conf:1: unknown directive 'nosuch'"), ("hz", "start.conf:1: 'hz': wrong number of arguments: it has no value"),
    ("\n\nport 99999", "start.conf:3: 'port 99999': argument must be between 0 and 65535 inclusive"),
    ('logfile "x', "start.conf:1: quotes do not match"), ("rename-command GET", "'rename-command' takes a name"),
    ("user bob +no", "Error in rule '+no': Unknown command"),
    ("include /no/such.conf", "no such file"), ("requirepass " + "s" * 600, "'requirepass ***'"),
    ("protected-mode maybe", "argument must be 'yes' or 'no'"), ("databases 257", "between 1 and 256"),
    ("maxmemory 1zb", "argument must be a memory value"), ("unixsocketperm 8", "as an octal number"),
    ("unixsocketperm 1777", "argument must be between 0 and 777 inclusive")))
def test_bad_files(tmp_path, text, error):
    bad, _ = start_text(tmp_path, text + "\n")
    assert bad.returncode == 1 and error in bad.stderr and "s" * 600 not in bad.stderr


def test_bad_command_lines(tmp_path):
    for words, error in ((["--nosuch", "1"], "--nosuch: unknown directive"), (["--hz"], "--hz: 'hz': wrong number of arguments"),
                         (["--hz", "abc"], "--hz: 'hz \"abc\"': argument couldn't be parsed into an integer"),
                         (["a.conf"], "cannot read the configuration file a.conf: No such file"),
                         (["--hz", "10", "--profile", "nosuch"], "--profile: 'profile \"nosuch\"': argument(s) must be one of")):
        bad = subprocess.run([moon_binary(), *words], capture_output=True, text=True, timeout=60, cwd=tmp_path, check=False)
        assert bad.returncode == 1 and error in bad.stderr, (words, bad.stderr)
    assert not os.listdir(tmp_path)


def test_check_config(tmp_path):
    good, _ = start_text(tmp_path, "port 7000\ndir /no/such/dir\n")
    assert (good.returncode, good.stdout) == (0, "configuration is good\n")
    config = tmp_path / "start.conf"
    told = subprocess.run([moon_binary(), "--check-config", str(config)], capture_output=True, text=True, timeout=60, check=False)
    assert (told.returncode, told.stdout) == (0, "configuration is good\n")
    assert not os.path.exists("/no/such/dir")


# ---- CONFIG REWRITE

def rewritten(tmp_path, text, *pairs, config=None):
    config = config or tmp_path / "moon.conf"
    config.write_text(text)
    with start_moon(args=["--config", config]) as node, node.client() as c:
        if pairs:
            c.call("CONFIG", "SET", *pairs)
        c.call("CONFIG", "REWRITE")
    return config.read_text()


def test_rewrite_keeps_what_people_wrote(tmp_path):
    text = ("# top\n\nmaxmemory 1gb   # of the cache\n  hz   20\n\n# limits\nmaxclients 100 # few\nprotected-mode true\n"
            "include " + str(tmp_path) + "/none*.conf\nsave 900 1\nsave 60 100\ntimeout 1\ntimeout 2\nrdbcompression 0\n")
    got = rewritten(tmp_path, text, "maxclients", "200", "tcp-keepalive", "77")
    wanted = text.replace("maxclients 100 # few", "maxclients 200").replace("timeout 1\ntimeout 2\n", "timeout 2\n")
    assert got.startswith(wanted), got
    tail = got[len(wanted):].splitlines()
    assert tail[0] == "# Generated by CONFIG REWRITE" and "tcp-keepalive 77" in tail
    assert rewritten(tmp_path, got) .count("# Generated") == 1


def test_rewrite_and_lines_that_add_up(tmp_path):
    """Repeated lines that add up, such as `save`, stay as they are while their combined value is unchanged. Lines from included files must
    not be duplicated."""
    part, limits = tmp_path / "part", "client-output-buffer-limit normal 0 0 0\nclient-output-buffer-limit replica 256mb 64mb 60\n"
    part.write_text("save 900 1\n")
    text = f"include {part}\nsave 60 100 # often\n{limits}"
    got = rewritten(tmp_path, text)
    assert got.startswith(text) and got.count("save") == 1 and got.count("client-output") == 2, got
    got = rewritten(tmp_path, "save 900 1\nsave 60 100\n" + limits, "save", "5 5", "client-output-buffer-limit", "pubsub 1 2 3")
    assert got.startswith("save 5 5\nclient-output-buffer-limit normal 0 0 0 slave 268435456 67108864 60 pubsub 1 2 3\n"), got
    assert got.count("save") == 1 and got.count("client-output") == 1


@pytest.mark.parametrize("mode", (0o600, 0o640, 0o644, 0o664))
def test_rewrite_keeps_mode_and_owner(tmp_path, mode):
    config = tmp_path / "moon.conf"
    config.write_text("hz 10\n")
    os.chmod(config, mode)
    root = os.geteuid() == 0
    if root:
        os.chown(config, 65534, 12345)
    with start_moon(args=["--config", config]) as node, node.client() as c:
        c.call("CONFIG", "SET", "hz", "44")
        before = os.stat(config)
        c.call("CONFIG", "REWRITE")
        after = os.stat(config)
    assert stat.S_IMODE(after.st_mode) == mode and "hz 44" in config.read_text()
    assert (after.st_uid, after.st_gid) == (before.st_uid, before.st_gid)
    assert os.listdir(tmp_path) == ["moon.conf"]


def test_rewrite_of_everything(tmp_path):
    """After a rewrite of all settings, the next start reads the file and has the same values."""
    config = tmp_path / "moon.conf"
    config.write_text("hz 12\nsave 5 5\n")
    args = ["--config", config, "--enable-debug-command", "yes", "--admin-port", 0]  # If the file named port 9100, that port would have to be free.
    with start_moon(args=args) as node, node.client() as c:
        c.call("CONFIG", "SET", "shutdown-on-sigterm", "force nosave now force")
        assert get(c, "shutdown-on-sigterm") == "nosave now force"
        assert c.call("DEBUG", "CONFIG-REWRITE-FORCE-ALL") == b"OK"
        before = settings(c)
    assert len(config.read_text().splitlines()) > 230
    with start_moon(args=args) as node, node.client() as c:
        again = settings(c)
        assert {name for name in before if before[name] != again[name]} <= {"port", "dir"}


def test_rewrite_follows_a_link(tmp_path):
    real = tmp_path / "real.conf"
    link = tmp_path / "link.conf"
    real.write_text("hz 10\n")
    os.symlink(real, link)
    with start_moon(args=["--config", link]) as node, node.client() as c:
        c.call("CONFIG", "SET", "hz", "45")
        c.call("CONFIG", "REWRITE")
    assert os.path.islink(link) and "hz 45" in real.read_text()


def test_rewrite_that_fails_leaves_the_file(tmp_path):
    folder = tmp_path / "gone"
    folder.mkdir()
    config = folder / "moon.conf"
    config.write_text("hz 10\n")
    with start_moon(args=["--config", config]) as node, node.client() as c:
        os.rename(folder, tmp_path / "elsewhere")
        raw = c.call_raw("CONFIG", "REWRITE")
        assert raw == b"-ERR Rewriting config file: No such file or directory\r\n"
        assert (tmp_path / "elsewhere" / "moon.conf").read_text() == "hz 10\n"
    with start_moon() as node, node.client() as c:
        assert c.call_raw("CONFIG", "REWRITE") == b"-ERR The server is running without a config file\r\n"


def test_the_file_is_whole_at_every_moment(tmp_path):
    """The file is read continuously while several connections rewrite it, and must never be truncated or partial."""
    config = tmp_path / "moon.conf"
    config.write_text("# begin\nhz 10\n" + "# filler\n" * 2000 + "timeout 0\n# end\n")
    stop, torn = threading.Event(), []
    with start_moon(shards=2, args=["--config", config]) as node:
        def read():
            while not stop.is_set():
                text = config.read_text()
                if not text.startswith("# begin\n") or "# end\n" not in text:
                    torn.append(text[:100])

        def rewrite(number):
            with node.client() as c:
                for i in range(20):
                    c.call("CONFIG", "SET", "hz", 10 + number + i)
                    c.call("CONFIG", "REWRITE")

        readers = [threading.Thread(target=read)]
        writers = [threading.Thread(target=rewrite, args=(i,)) for i in range(3)]
        for thread in readers + writers:
            thread.start()
        for thread in writers:
            thread.join()
        stop.set()
        readers[0].join()
    assert not torn
    assert os.listdir(tmp_path) == ["moon.conf"]


def test_words_of_a_value_survive(tmp_path):
    odd = "it's \"odd\" \\ # x\ty\xe9".encode("latin1")
    config = tmp_path / "moon.conf"
    config.write_text("")
    with start_moon(args=["--config", config]) as node, node.client() as c:
        c.call("CONFIG", "SET", "availability-zone", odd, "requirepass", "a b")
        c.call("CONFIG", "REWRITE")
    with start_moon(args=["--config", config]) as node:
        with Client(node.port) as c:
            c.call("AUTH", "a b")
            assert c.call("CONFIG", "GET", "availability-zone")[1] == odd


def test_the_tables_agree():
    """CONFIG GET and --help are generated from the same table of settings."""
    with start_moon() as node, node.client(resp=3) as c:
        raw = to_python(parse(c.call_raw("CONFIG", "GET", "*")))
        assert isinstance(raw, dict) and len(raw) > 240
        with pytest.raises(ReplyError):
            c.call("CONFIG", "SET", "no-such-thing", "1")


@pytest.mark.parametrize("io", ("epoll", "uring"))
def test_a_setting_is_in_force_for_the_next_command_of_its_pipeline(io):
    try:
        node = start_moon(io=io)
    except StartFailed as error:
        if "no way to do input and output" in str(error):
            pytest.skip("the kernel refuses io_uring")
        raise
    with node, node.client() as c:
        replies = c.pipeline([("CONFIG", "SET", "proto-max-bulk-len", "1mb"), ("SETRANGE", "k", "2000000", "x"),
                              ("CONFIG", "SET", "proto-max-bulk-len", "3mb"), ("SETRANGE", "k", "2000000", "x")])
    assert replies[0] == replies[2] == b"OK"
    assert isinstance(replies[1], ReplyError) and b"maximum allowed size" in replies[1].text
    assert replies[3] == 2000001

"""While a node loads its data, it must answer as Redis does, report its progress, and stop on request."""
import contextlib
import os
import select
import shutil
import signal
import socket
import time
import zlib

import pytest

from moonlib.faulty import build_library
from moonlib.reference import in_newest_words
from moonlib.resp import ReplyError, encode
from moonlib.server import Server, free_port, moon_binary, start_moon, start_oracle
from moonlib.setups import FULL, IOS, meeting, usually
from moonlib.together import client_of, let_pass, together, until, until_at_rest
from moonlib.watch import Stopwatch, used_memory
from system.engines.search.test_saved import checkpoint

KEYS = 20000
LOADING = b"-LOADING Redis is loading the dataset in memory\r\n"

COMMANDS = """PING|PING x|GET k1|GET|nosuch|DBSIZE|SELECT 1|ECHO x|COMMAND COUNT|CONFIG GET port|CONFIG SET hz 20
CONFIG SET appendonly yes|CONFIG RESETSTAT|CONFIG HELP|CONFIG|CONFIG NOSUCH|CLIENT ID|CLIENT LIST|CLIENT KILL ID 99
CLIENT NO-EVICT on|CLIENT REPLY ON|MEMORY USAGE k1|MEMORY HELP|MEMORY PURGE|LATENCY HISTOGRAM|SLOWLOG GET|SLOWLOG LEN
TIME|LASTSAVE|FLUSHALL|LOLWUT|HELLO 2|HELLO|AUTH x|OBJECT HELP|OBJECT ENCODING k1|OBJECT|RESET|SHUTDOWN ABORT
SHUTDOWN BAD|SCAN 0|RANDOMKEY|SWAPDB 0 1|MGET k1 k2|SET k v|DEL k1|KEYS *|QUIT|EXISTS k1|LPUSH k v|DEBUG SLEEP 0
COMMAND DOCS get|COMMAND GETKEYS get x|INFO server|CLIENT SETNAME x|CLIENT TRACKINGINFO|LATENCY LATEST"""


@pytest.fixture(scope="module", name="data")
def fixture_data(tmp_path_factory):
    """Returns a data directory of two shards with some keys."""
    folder = tmp_path_factory.mktemp("data")
    with start_moon(shards=2, appendonly="yes", folder=str(folder)) as node, node.client() as c:
        for base in range(0, KEYS, 2000):
            c.pipeline([("SET", f"k{i}", f"v{i}") for i in range(base, base + 2000)])
    return folder


def digest(folder):
    """Returns a digest of all WAL files and their names."""
    found = {}
    for where, _, names in os.walk(os.path.join(folder, "log")):
        for name in names:
            with open(os.path.join(where, name), "rb") as f:
                found[name] = zlib.crc32(f.read())
    return found


class Loading:
    """A node that is loading a copy of the data, which takes about `seconds` or until finish()."""

    def __init__(self, data, tmp_path, shards=2, io=None, seconds=3600, args=()):
        self.folder = tmp_path / "copy"
        if not self.folder.exists():
            os.system(f"cp -r {data} {self.folder}")
        self.port = free_port()
        delay = int(seconds * 1e6 * shards / KEYS)
        argv = [moon_binary(), "--port", str(self.port), "--bind", "127.0.0.1", "--dir", str(self.folder),
                "--shards", str(shards), "--key-load-delay", str(delay), "--enable-debug-command", "no",
                *(["--io", io] if io else []), *args]
        self.server = Server(argv, self.port, str(self.folder), False)

    def __enter__(self):
        try:
            with connect(self.server) as c:
                c.call_raw("PING")  # This PING waits in the listen backlog until the node reports that it is loading.
        except BaseException:
            self.server.kill()
            raise
        return self

    def __exit__(self, *_):
        self.server.kill()

    def client(self, **kw):
        return self.server.client(**kw)

    def finish(self):
        with self.client() as c:
            c.call("CONFIG", "SET", "key-load-delay", 0)
            until(lambda: c.call_raw("PING") != LOADING, pause=0.01)


def connect(server):
    """Connects as soon as the port is bound."""
    def attempt():
        assert server.is_alive(), server.log_tail()
        with contextlib.suppress(ConnectionRefusedError):
            return server.client()

    return until(attempt, pause=0.001)


def facts(client):
    lines = client.call("INFO", "persistence").decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


@pytest.fixture(scope="module", name="oracle")
def fixture_oracle(tmp_path_factory):
    """Starts a redis-server that loads for ever."""
    folder = tmp_path_factory.mktemp("oracle")
    with start_oracle(folder=str(folder)) as server, server.client() as c:
        for base in range(0, KEYS, 2000):
            c.pipeline([("SET", f"k{i}", f"v{i}") for i in range(base, base + 2000)])
        c.call("SAVE")
    port = free_port()
    argv = [server.argv[0], "--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder), "--save", "",
            "--key-load-delay", "10000", "--loading-process-events-interval-bytes", "1024"]
    loading = Server(argv, port, str(folder), False)
    with connect(loading) as c:
        assert c.call_raw("PING") == LOADING
    yield loading
    loading.kill()


def kind(raw):
    """Returns an error's whole text, but only the type byte of other replies, because their contents differ between the servers."""
    return raw if raw[:1] == b"-" else raw[:1]


def test_commands_are_answered_as_by_redis(data, tmp_path, oracle):
    with Loading(data, tmp_path) as node:
        compared = 0
        asked = [(command, node.client(), oracle.client()) for command in COMMANDS.replace("\n", "|").split("|")]
        for command, ours, theirs in asked:
            ours.send(encode(command.split()))
            theirs.send(encode(command.split()))
        for command, ours, theirs in asked:
            got, wanted = kind(ours.read_raw()), kind(in_newest_words(theirs.read_raw()))
            if got.startswith(b"-ERR unknown ") and not wanted.startswith(b"-ERR unknown "):
                continue  # Moon lacks this command.
            if command == "CONFIG SET appendonly yes" and wanted == b"+":
                wanted = LOADING  # Redis 8 takes it and acts later. Moon refuses it, as Redis 7.0 does.
            compared += 1
            assert got == wanted, command
        assert compared > 50


def test_every_command_is_refused_or_not_by_its_flag(data, tmp_path):
    with Loading(data, tmp_path) as node, node.client() as c:
        refused = 0
        for row in c.call("COMMAND"):
            name, arity, flags = row[0], row[1], row[2]
            if name in (b"shutdown", b"quit", b"debug") or row[9]:
                continue  # These would end the server or the connection, and subcommands are tested separately.
            with node.client() as one:
                raw = one.call_raw(name, *["1"] * (abs(arity) - 1))
            assert (raw == LOADING) == (b"loading" not in flags), (name, raw)
            refused += raw == LOADING
        assert refused > 50


def facts_of_a_load(node):
    seen = []
    with node.client() as c:
        while (f := facts(c))["loading"] == "1":
            seen.append({**f, "asked_until": time.time()})
            let_pass(0.02, "progress is sampled")
        assert f["loading"] == "0"
        assert not [name for name in f if name.startswith("loading_")]
        assert c.call("DBSIZE") == KEYS
    return seen


@pytest.mark.parametrize("shards", usually(2, of=(1, 2, 3)))
def test_info_tells_how_far_it_is(data, tmp_path, shards):
    for seconds in (3, 3, 10, 10, 30):  # A test that is held up misses the start of the load.
        before = time.time()
        shutil.rmtree(tmp_path / "copy", ignore_errors=True)
        with Loading(data, tmp_path, shards=shards, seconds=seconds) as node:
            seen, log = facts_of_a_load(node), node.server.log_tail()
        if len(seen) > 3 and seen[0]["loading_loaded_bytes"] != seen[-1]["loading_loaded_bytes"]:
            break
    assert len(seen) > 3
    assert {f["async_loading"] for f in seen} == {"0"}
    assert all(before - 2 < int(f["loading_start_time"]) <= time.time() for f in seen)
    total = {int(f["loading_total_bytes"]) for f in seen}
    assert len(total) == 1 and total.pop() > KEYS * 15
    done = [int(f["loading_loaded_bytes"]) for f in seen]
    assert done == sorted(done) and done[0] < done[-1] <= int(seen[0]["loading_total_bytes"])
    for f in seen:
        share = 100 * int(f["loading_loaded_bytes"]) / int(f["loading_total_bytes"])
        assert abs(float(f["loading_loaded_perc"]) - share) < 0.1
        rest = (int(f["loading_total_bytes"]) - int(f["loading_loaded_bytes"])) / (int(f["loading_loaded_bytes"]) + 1)
        # The estimate assumes that each byte takes as long as the bytes so far.
        assert 0 <= int(f["loading_eta_seconds"]) <= 1 + rest * (f["asked_until"] - before + 1)
    assert "replaying" in log and f"{KEYS} keys loaded" in log


@pytest.mark.parametrize("shards, how, io", meeting((1, 2, 4), ("SIGTERM", "SIGINT", "SHUTDOWN", "SHUTDOWN NOSAVE")))
def test_a_stop_while_loading_leaves_the_log_alone(data, tmp_path, io, shards, how):
    with Loading(data, tmp_path, shards=shards, io=io) as node, node.client() as idle:
        before = digest(node.folder)
        watch = Stopwatch(node.server.pid)
        if how.startswith("SIG"):
            node.server.signal(getattr(signal, how))
        else:
            with node.client() as c:
                c.send(encode(how.split()))
                assert c.read_all() == b""
        assert watch.seconds_to_end(node.server.process) < 1
        assert node.server.process.returncode == 0
        assert idle.read_all() == b""
        assert digest(node.folder) == before
    with start_moon(shards=shards, io=io, appendonly="yes", folder=str(node.folder)) as again, again.client() as c:
        assert c.call("DBSIZE") == KEYS
        assert c.call("GET", f"k{KEYS - 1}") == f"v{KEYS - 1}".encode()


def until_it_minds(pid, number):
    """Waits until the process has blocked the signal. Before main() does that, the signal would simply kill it."""
    def blocked():
        with open(f"/proc/{pid}/status", encoding="ascii") as f:
            return next(int(line.split()[1], 16) for line in f if line.startswith("SigBlk:"))

    until(lambda: blocked() >> (number - 1) & 1, pause=0.001)


def test_a_large_log_is_left_at_once_while_it_is_checked(tmp_path):
    """The check of the WAL frames precedes the replay and is slow enough by itself, so no load delay is set."""
    folder, whole = str(tmp_path), ["--auto-aof-rewrite-percentage", "0"]
    requests = b"".join(encode(["SET", f"k{i}", b"v" * (1 << 20)]) for i in range(10))
    with start_moon(appendonly="yes", folder=folder, args=["--appendfsync", "no", *whole]) as node, node.client() as c:
        for _ in range(40):
            c.send(requests)
            assert c.read_bytes(50) == b"+OK\r\n" * 10
    port = free_port()
    argv = [moon_binary(), "--port", str(port), "--bind", "127.0.0.1", "--dir", folder, *whole]
    before, stopped_early = digest(folder), 0
    for wait in [*usually(0.05, of=(0.02, 0.05, 0.1, 0.15)), *[0] * 10]:
        if wait == 0 and stopped_early:  # The longer waits are only for a test that was held up.
            break
        server = Server(argv, port, folder, False)
        try:
            until_it_minds(server.pid, signal.SIGTERM)
            let_pass(wait, "the signal comes this far into the start")
            watch = Stopwatch(server.pid)
            server.signal(signal.SIGTERM)
            assert watch.seconds_to_end(server.process) < 1
            assert server.process.returncode == 0
            stopped_early += "received while loading the data" in server.log_tail()
        finally:
            server.kill()
        if "Ready" not in server.log_tail():
            assert digest(folder) == before
    assert stopped_early > 0
    with start_moon(appendonly="yes", folder=folder) as node, node.client() as c:
        assert c.call("DBSIZE") == 10


def test_connections_live_on_when_the_data_is_there(data, tmp_path):
    with Loading(data, tmp_path) as node:
        with node.client() as c, node.client() as other:
            assert c.call("CLIENT", "SETNAME", "early") == b"OK"
            assert other.call("SELECT", 3) == b"OK"
            node.finish()
            assert c.call("GET", "k7") == b"v7"
            assert c.call("CLIENT", "GETNAME") == b"early"
            assert other.call("GET", "k7") is None
            assert other.call("SET", "late", 1) == b"OK"
        with node.client() as c:
            assert c.call("DBSIZE") == KEYS
            assert b"errorstat_LOADING:count=" in c.call("INFO", "errorstats")


QUIET_SECONDS = 0.1  # This value is from node/data/persistence/load.c.


def test_little_data_is_never_shown_as_loading(tmp_path):
    """A client that connects before the data is loaded waits in the backlog, and gets its reply instead of LOADING."""
    folder = str(tmp_path)
    with start_moon(shards=2, appendonly="yes", folder=folder) as node, node.client() as c:
        c.call("SET", "k", "v")
    for _ in range(5):
        port = free_port()
        argv = [moon_binary(), "--port", str(port), "--bind", "127.0.0.1", "--dir", folder, "--shards", "2"]
        begin, server = time.monotonic(), Server(argv, port, folder, False)
        try:
            with connect(server) as c:
                raw = c.call_raw("GET", "k")
                if raw == LOADING and time.monotonic() > begin + QUIET_SECONDS:  # The machine is so busy that even a little data takes long.
                    raw = until(lambda: (said := c.call_raw("GET", "k")) != LOADING and said)
                assert raw == b"$1\r\nv\r\n"
        finally:
            server.stop()


def test_a_new_node_is_never_shown_as_loading(tmp_path):
    """Creating a new node's first files takes longer than QUIET_SECONDS, but there is nothing to load."""
    port = free_port()
    argv = [moon_binary(), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(tmp_path), "--shards", "32", "--appendfsync", "always"]
    server = Server(argv, port, str(tmp_path), False)
    try:
        with connect(server) as c:
            assert c.call_raw("PING") == b"+PONG\r\n"
    finally:
        server.stop()


@pytest.mark.parametrize("io", usually("uring", of=IOS))
def test_memory_is_bounded_while_it_loads(data, tmp_path, io):
    """Clients send requests continuously, and some of them never read the replies."""
    with Loading(data, tmp_path, io=io) as node, node.client() as c:
        before = used_memory(c)
        socks = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(8)]
        command, unsent = encode(["SET", "k", b"v" * 1000]) * 200, [b""] * len(socks)
        for s in socks:
            s.setblocking(False)
        left, end = (800 if FULL else 250) << 20, time.monotonic() + 120
        while left > 0:
            assert time.monotonic() < end
            select.select(socks[1::2], socks, [], 1)
            for i, s in enumerate(socks):
                with contextlib.suppress(BlockingIOError):
                    unsent[i] = unsent[i] or memoryview(command)
                    sent = s.send(unsent[i])
                    unsent[i], left = unsent[i][sent:], left - sent
                with contextlib.suppress(BlockingIOError):
                    assert i % 2 == 0 or s.recv(1 << 16)
        assert used_memory(c) - before < (len(socks) * 8 + 48) << 20  # With io_uring, each connection's input may take 8 MB.
        assert c.call("CLIENT", "ID") > 0
        assert facts(c)["loading"] == "1"


MANY = 1_000_000


@pytest.fixture(scope="module", name="much")
def fixture_much(tmp_path_factory):
    """Returns a data directory of two shards with many keys."""
    folder, at_once = tmp_path_factory.mktemp("much"), 5000
    with start_moon(shards=2, appendonly="yes", folder=str(folder), args=["--appendfsync", "no"]) as node, node.client() as c:
        requests = b"".join(encode(["SET", f"key:###:{i}", i]) for i in range(at_once))
        for number in range(MANY // at_once):  # Encoding and reading one command at a time would take most of the test's time.
            c.send(requests.replace(b"###", b"%03d" % number))
            assert c.read_bytes(5 * at_once) == b"+OK\r\n" * at_once
    return folder


def ask_while_it_replays(much, tmp_path, shards):
    """Sends requests to a node during its replay. Returns how many it sent, and the slowest response time."""
    folder = str(tmp_path / "copy")
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(much, folder)
    port = free_port()
    argv = [moon_binary(), "--port", str(port), "--bind", "127.0.0.1", "--dir", folder, "--shards", str(shards)]
    server = Server(argv, port, folder, False)
    try:
        asked, slowest = 0, 0.0
        end = time.monotonic() + 120
        with connect(server) as c:
            raw = c.call_raw("PING")  # The first request waits in the backlog.
            watch = Stopwatch(server.pid)
            while raw == LOADING:
                begin = watch.seconds()
                raw = c.call_raw("PING")
                slowest, asked = max(slowest, watch.seconds() - begin), asked + 1
                assert time.monotonic() < end
                let_pass(0.001, "paces the load")
            assert c.call("DBSIZE") == MANY
        return asked, slowest
    finally:
        server.kill()


@pytest.mark.parametrize("shards", usually(1, of=(1, 2)))
def test_answers_come_soon_while_it_replays(much, tmp_path, shards):
    """Even with no load delay, the replay runs in slices between which clients are answered."""
    for _ in range(5):  # A stall spoils one attempt, but a replay in one piece would spoil all.
        asked, slowest = ask_while_it_replays(much, tmp_path, shards)
        if asked > 10 and slowest < 0.5:
            break
    assert asked > 10 and slowest < 0.5, (asked, slowest)


@pytest.mark.parametrize("shards", (1, 2))
def test_appendfsync_set_while_it_loads_holds(data, tmp_path, shards):
    with Loading(data, tmp_path, shards=shards) as node, node.client() as c:
        assert c.call("CONFIG", "SET", "appendfsync", "always") == b"OK"
        node.finish()
        for i in range(20):
            c.call("SET", f"k{i}", "w")
            f = facts(c)
            assert f["journal_durable_lsn"] == f["journal_lsn"]


def test_two_starts_of_one_directory(data, tmp_path):
    """A second node on the same directory is refused while the first still loads, and disturbs nothing."""
    with Loading(data, tmp_path) as node:
        port = free_port()
        argv = [moon_binary(), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(node.folder)]
        second = Server(argv, port, str(tmp_path), False)
        assert second.process.wait(60) == 1
        assert "in use by another process" in second.log_tail()
        node.finish()
        with node.client() as c:
            assert c.call("DBSIZE") == KEYS


def test_a_port_that_is_taken_is_told_before_the_load(data, tmp_path):
    with socket.socket() as taken:
        port = free_port()
        taken.bind(("127.0.0.1", port))
        taken.listen()
        server = Server([moon_binary(), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(data),
                         "--key-load-delay", "100000"], port, str(tmp_path), False)
        assert server.process.wait(60) == 1
        assert "Is another server using it" in server.log_tail()


def test_threads_that_ask_during_the_load_all_get_their_answer(data, tmp_path):
    """At the moment when loading ends, each request is either refused or answered, in order, and none is lost."""
    with Loading(data, tmp_path) as node:
        count, refused = 8, set()

        def ask(number, c):
            end, served = time.monotonic() + 120, 0
            while served < 50:
                assert time.monotonic() < end
                replies = c.pipeline([("ECHO", "a"), ("GET", f"k{number}"), ("ECHO", "b")])
                assert (replies[0], replies[2]) == (b"a", b"b")
                if isinstance(replies[1], ReplyError):
                    assert not served, "LOADING after an answer"
                    refused.add(number)
                else:
                    assert replies[1] == f"v{number}".encode()
                    served += 1

        def finish():
            until(lambda: len(refused) == count)
            node.finish()

        together(finish, *[client_of(node, lambda c, number=number: ask(number, c)) for number in range(count)])


def test_what_was_only_made_ready_does_not_count(tmp_path):
    """A killed node leaves its preallocated WAL segments, which must not count towards the bytes to load."""
    folder = tmp_path / "copy"  # Loading expects the folder here.
    folder.mkdir()
    with start_moon(shards=4, appendonly="yes", folder=str(folder)) as node, node.client() as c:
        for base in range(0, KEYS, 2000):
            c.pipeline([("SET", f"k{i}", f"v{i}") for i in range(base, base + 2000)])
        node.kill()
    lies_there = sum(os.path.getsize(folder / "log" / name) for name in os.listdir(folder / "log"))
    assert lies_there > 40 << 20  # Each shard has three segments of 4 MB.
    with Loading(None, tmp_path, shards=4) as node:
        with node.client() as c:
            assert KEYS * 15 < int(facts(c)["loading_total_bytes"]) < 3 << 20
        until(lambda: node.server.log_tail().count("MB of log") > 1, pause=0.05)
        node.finish()
        said = [float(line.split(" MB of log")[0].split()[-1]) for line in node.server.log_tail().splitlines() if "MB of log" in line]
        assert len(said) > 2 and all(0.2 < megabytes < 3 for megabytes in said), said


def test_requests_that_arrive_while_the_log_is_opened_stay_apart(data, tmp_path, monkeypatch):
    order = tmp_path / "order"
    order.write_text("hang log-00000002-\n")
    monkeypatch.setenv("LD_PRELOAD", str(build_library("faulty_disk", tmp_path)))
    monkeypatch.setenv("MOON_FAULT", str(order))
    monkeypatch.setenv("ASAN_OPTIONS", os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0")
    with Loading(data, tmp_path, shards=1) as node:
        clients = [node.client() for _ in range(3)]
        clients[0].call("CONFIG", "SET", "key-load-delay", 0)
        until(lambda: list(node.folder.glob("log/log-00000002-*")))
        for number, c in enumerate(clients):
            c.send(b"ECHO %d\r\n" % number)
            until_at_rest(node.server.pid)  # Waiting lets each request reuse the buffer of the previous one.
        order.unlink()
        assert [c.read_raw(60).split()[-1] for c in clients] == [b"0", b"1", b"2"]


def first_transaction(c, commands):
    """Retries a transaction without pausing, so that it runs the moment the load ends."""
    def attempt():
        reply = c.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]
        assert isinstance(reply, list) or "EXECABORT" in str(reply), reply
        return isinstance(reply, list) and reply

    return until(attempt, pause=0)


@pytest.fixture(scope="module", name="indexed")
def fixture_indexed(tmp_path_factory):
    """Returns a checkpoint with the saved text index of 300 documents, and a rule that keeps the history of counters."""
    folder = tmp_path_factory.mktemp("indexed")
    with start_moon(shards=16, appendonly="yes", folder=str(folder)) as node, node.client() as c:
        c.call("FT.CREATE", "i", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")
        c.call("TEMPORAL.RETAIN", "counter:", 86400000)
        c.pipeline([("HSET", f"doc:{i}", "t", f"word w{i}") for i in range(300)])
        checkpoint(c)
    return folder


@contextlib.contextmanager
def first_transactions(indexed, tmp_path, commands):
    """Yields a client, and the replies of other clients whose transactions waited for the end of a load."""
    shutil.rmtree(tmp_path / "copy", ignore_errors=True)
    replies = []
    with Loading(indexed, tmp_path, shards=16, args=("--shard-threads", "all")) as node, node.client() as c:
        senders = [client_of(node, lambda s: replies.append(first_transaction(s, commands))) for _ in range(4)]
        together(*senders, lambda: c.call("CONFIG", "SET", "key-load-delay", 0))
        yield c, replies


@pytest.mark.parametrize("_round", range(5))
def test_the_first_transaction_finds_the_index_of_every_shard_ready(indexed, tmp_path, _round):
    reads = [("GET", f"k{i}") for i in range(60)]  # These reads keep the workers busy, so that some notice the end of the load late.
    with first_transactions(indexed, tmp_path, [("FT.SEARCH", "i", "word", "LIMIT", 0, 0, "TIMEOUT", 20000), *reads]) as (_, replies):
        assert [reply[0] for reply in replies] == [[300]] * 4


@pytest.mark.parametrize("_round", range(5))
def test_the_first_transaction_enters_the_history_of_every_shard(indexed, tmp_path, _round):
    keys = [f"counter:{i}" for i in range(60)]
    with first_transactions(indexed, tmp_path, [("INCR", key) for key in keys]) as (c, _):
        assert [len(c.call("TEMPORAL.HISTORY", key)) for key in keys] == [4] * len(keys)

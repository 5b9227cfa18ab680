"""Tests input that no well-behaved client sends: broken frames, announced data that never comes, floods, slow senders, clients that do not
read, and resets. The node must answer as Redis does and keep serving other clients. Afterwards it must hold no more memory or connections
than before."""
import contextlib
import random
import resource
import signal
import socket
import struct
import time

import pytest

from moonlib.reference import in_newest_words
from moonlib.resp import Client, Disconnected, encode
from moonlib.server import start_moon, start_oracle
from moonlib.setups import FULL, name_of, usually
from moonlib.together import let_pass, until, until_at_rest
from moonlib.watch import Watch

SETUPS = usually((1, "epoll"), (2, "uring"), of=[(1, "epoll"), (2, "uring"), (4, "epoll"), (1, "uring")])
REPLY_SECONDS_MAX = SETTLE_SECONDS_MAX = 60.0
SLACK_BYTES = 1 << 20  # used_memory may stay higher by this much for each shard, because of buffers that have grown.
MB = 1 << 20


def facts(c):
    lines = c.call("INFO").decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


class Calm:
    """A context manager around an abusive client. Another client pings throughout, and afterwards memory and connections must be as
    before."""

    def __init__(self, node, shards):
        self.node, self.shards = node, shards

    def __enter__(self):
        with self.node.client() as c:
            # A shard never frees what it allocates for its first keys and commands.
            c.pipeline([("SET", f"warm:{i}", "x" * 1000) for i in range(100)])
            c.call("FLUSHALL")
            self.before = int(facts(c)["used_memory"])
        self.watch = Watch(self.node, self.shards)
        self.watch.__enter__()
        return self

    def __exit__(self, kind, *_):
        self.watch.__exit__()
        if kind is not None:
            return
        assert self.node.is_alive(), self.node.log_tail()
        self.watch.check()
        self.settles()

    def settles(self):
        def grown():
            return int(facts(c)["used_memory"]) - self.before

        with self.node.client() as c:
            c.call("FLUSHALL")
            until(lambda: int(facts(c)["connected_clients"]) == 1 and grown() < SLACK_BYTES * (1 + self.shards), SETTLE_SECONDS_MAX,
                  tell=lambda: f"used_memory {grown():+}\n" + c.call("CLIENT", "LIST").decode())


@pytest.fixture(name="calm", params=SETUPS, ids=name_of)
def fixture_calm(request, nodes):
    """Provides a node wrapped in Calm, which checks at the end of the test that it took no harm."""
    with Calm(nodes.get(*request.param), request.param[0]) as calm:
        yield calm


@pytest.fixture(name="node")
def fixture_node(calm):
    return calm.node


@contextlib.contextmanager
def many(port, count, **options):
    clients = []
    try:
        for _ in range(count):
            clients.append(Client(port, **options))
        yield clients
    finally:
        for c in clients:
            c.close()


def rss_bytes(node):
    with open(f"/proc/{node.pid}/statm", encoding="ascii") as f:
        return int(f.read().split()[1]) * resource.getpagesize()


def forget_peak(node):
    with open(f"/proc/{node.pid}/clear_refs", "w", encoding="ascii") as f:
        f.write("5")


def peak_bytes(node):
    with open(f"/proc/{node.pid}/status", encoding="ascii") as f:
        return next(int(line.split()[1]) << 10 for line in f if line.startswith("VmHWM"))


# ---- Broken frames (tests/compat/test_protocol.py has thousands of random ones)

BROKEN = [
    b"*a\r\n", b"*1a\r\n", b"*\r\n", b"* 1\r\n", b"*1 \r\n", b"*01\r\n", b"*+1\r\n", b"*2147483648\r\n",
    b"*9223372036854775808\r\n", b"*99999999999999999999\r\n", b"*1\r\nPING\r\n", b"*1\r\n:4\r\nPING\r\n",
    b"*1\r\n$\r\n", b"*1\r\n$a\r\n", b"*1\r\n$-1\r\n", b"*1\r\n$-2\r\n", b"*1\r\n$536870913\r\n", b"*1\r\n$04\r\nPING\r\n",
    b"*1\r\n*1\r\n$4\r\nPING\r\n", b"*1\r\n+PING\r\n", b"*2\r\n$4\r\nECHO\r\n", b"*1\r\n$4\r\nPINGPING\r\n", b"*0\r\n",
    b"*-1\r\n", b"\r\n\r\n", b"  \r\n", b'"PING\r\n', b"'PING\r\n", b'"PING"x\r\n', b"$4\r\nPING\r\n", b"+PING\r\n",
    b"\x00\r\n", b"\xff\xfe\r\n", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n",
]
BEFORE = encode(["SET", "k", "v"]) + encode(["GET", "k"])
AFTER = encode(["GET", "k"])


def said_to(port, data):
    with Client(port, timeout=REPLY_SECONDS_MAX) as c:
        with contextlib.suppress(OSError, Disconnected):  # The server may answer and close before everything is sent.
            c.send(data)
            c.socket.shutdown(socket.SHUT_WR)
        return c.read_all()


@pytest.fixture(name="oracle", scope="module")
def fixture_oracle():
    with start_oracle() as oracle:
        yield oracle


def test_broken_frames_after_good_ones(node, oracle):
    for broken in BROKEN:
        data = BEFORE + broken + AFTER
        assert said_to(node.port, data) == in_newest_words(said_to(oracle.port, data)), broken


def test_errors_of_one_pass_do_not_mix(node):
    """Connections that break the protocol while their shard is busy are all refused in the same event-loop iteration."""
    letters = [bytes([letter]) for letter in range(ord("A"), ord("Z"))]
    with node.client() as sleeper, many(node.port, len(letters)) as clients:
        sleeper.send(encode(["DEBUG", "SLEEP", "0.1"]))
        for c, letter in zip(clients, letters):
            c.send(b"*1\r\n" + letter + b"\r\n")
        for c, letter in zip(clients, letters):
            assert c.read_raw() == b"-ERR Protocol error: expected '$', got '%s'\r\n" % letter
        sleeper.read_raw()


# ---- Arguments that ask for too much memory or time

LARGE = 2**63 - 1
EVIL = "*a" * 40 + "b"  # In this glob pattern, each star may end anywhere.
TOO_MUCH = [  # Each input is paired with the start of its reply.
    (["SETRANGE", "new", 536870912, "x"], b"-ERR string exceeds maximum"), (["SETRANGE", "new", LARGE, "x"], b"-ERR string exceeds maximum"),
    (["SETBIT", "new", 2**32, 1], b"-ERR bit offset"), (["BITFIELD", "new", "SET", "u8", f"#{LARGE}", 1], b"-ERR bit offset"),
    (["SRANDMEMBER", "set", -LARGE], b"-ERR value is out of range"), (["HRANDFIELD", "hash", -LARGE], b"-ERR value is out of range"),
    (["ZRANDMEMBER", "zset", -LARGE], b"-ERR value is out of range"), (["LPOP", "list", LARGE], b"*3"), (["SPOP", "set", LARGE], b"*3"),
    (["SCAN", 0, "COUNT", LARGE], b"*2"), (["XADD", "x", f"{2**64 - 1}-{2**64 - 1}", "a", "b"], b"$"), (["XADD", "x", "*", "a", "b"], b"-ERR The stream has"),
    (["XAUTOCLAIM", "x", "g", "c", 0, 0, "COUNT", LARGE], b"-ERR COUNT"), (["ZUNION", 2**32 + 1, "zset"], b"-ERR syntax error"),
    (["KEYS", EVIL], b"*0"), (["SCAN", 0, "MATCH", EVIL, "COUNT", 1000], b"*2"), (["CONFIG", "GET", EVIL], b"*0"), (["PUBSUB", "CHANNELS", EVIL], b"*0"),
    (["RESTORE", "r", 0, b"\xff" * 40], b"-ERR DUMP payload"), (["FUNCTION", "RESTORE", b"\xff" * 40], b"-ERR DUMP payload"),
    (["FUNCTION", "LOAD", b"\xff\xfe"], b"-ERR Missing library metadata"),
    (["CLIENT", "SETNAME", b"\xc3\xa9"], b"-ERR Client names"), (["ACL", "SETUSER", b"a\0b", "on"], b"-ERR Usernames"),
]
TOO_MUCH_IN_LUA = [
    ("string.rep('x', 2^40)", b"too large"), ("#string.rep('x', 2^29 + 1)", b"too large"), ("unpack({}, 1, 1e8)", b"too many results"),
    ("string.format('%999999999d', 1)", b"invalid format"), ("cjson.decode(string.rep('[', 1e5))", b"too many nested"),
    ("cmsgpack.unpack(string.char(0xdd, 255, 255, 255, 255))", b"Missing bytes"), ("struct.unpack('c9999999999', 'x')", b"overflow"),
    ("(function() local t = {} for i = 1, 1e5 do t = {t} end return cjson.encode(t) end)()", b"excessive nesting"),
    ("(function() local t = {} t.a = t local function f() cjson.encode(t) end assert(xpcall(f, f)) end)()", b"error in error handling"),
    ("(function() local function f() return f() + 1 end return f() end)()", b"stack overflow"), ("(" * 300 + "1" + ")" * 300, b"stack overflow"),
]


def test_words_that_ask_for_too_much(node):
    """Some of these requests crash Redis, or block it for minutes."""
    with node.client() as c:
        for words in (["RPUSH", "list", 1, 2, 3], ["SADD", "set", 1, 2, 3], ["HSET", "hash", 1, 2], ["ZADD", "zset", 1, 2], ["SET", "a" * 60, 1],
                      ["XGROUP", "CREATE", "x", "g", 0, "MKSTREAM"]):
            c.call(*words)
        for words, answer in TOO_MUCH:
            assert c.call_raw(*words).startswith(answer), words
        for expression, why in TOO_MUCH_IN_LUA:
            answer = c.call_raw("EVAL", "return " + expression, 0)
            assert answer.startswith(b"-") and why in answer, (expression, answer)
        assert c.call("EVAL", b"return '\xff\xfe\0'", 0) == b"\xff\xfe\0"


# ---- Announced data that never arrives

@pytest.mark.heavy
def test_announced_and_never_sent(node):
    """Requests announce half a gigabyte or a million arguments. No memory may be allocated for data that has not arrived."""
    rss = rss_bytes(node)
    half = [b"*2\r\n$3\r\nGET\r\n$536870912\r\n", b"*1000000\r\n", b"*2147483647\r\n", b"*1000000\r\n$3\r\nSET\r\n$1\r\nk\r\n$536870912\r\n",
            b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000000\r\n" + b"x" * 100000]
    with many(node.port, 100) as clients:
        for i, c in enumerate(clients):
            c.send(half[i % len(half)])
        until_at_rest(node.pid)
        assert rss_bytes(node) - rss < 32 * MB
        for c in clients:
            with pytest.raises(Disconnected, match="no answer"):
                c.read_raw(timeout=0.001)


def test_inline_without_end(node):
    with node.client() as c:
        with contextlib.suppress(Disconnected):  # The server may answer and close before everything is sent.
            c.send(b"x" * 70000)
        assert c.read_all() == b"-ERR Protocol error: too big inline request\r\n"


def test_garbage_in_large_amounts(node):
    """Megabytes of random bytes are refused early, and the rest is not buffered."""
    draw = random.Random(7)
    for _ in range(20):
        data = draw.randbytes(1 << 20)
        with node.client() as c, contextlib.suppress(Disconnected):
            c.send(data)
            c.read_all()


def test_deep_nesting_is_no_request(node):
    assert said_to(node.port, b"*1\r\n" * 100000) == b"-ERR Protocol error: expected '$', got '*'\r\n"


@pytest.mark.heavy
def test_a_million_arguments(node):
    with node.client() as c:
        c.send(b"*200001\r\n$3\r\nDEL\r\n" + b"$6\r\n%06d\r\n" * 200000 % tuple(range(200000)))
        assert c.read_raw() == b":0\r\n"
        c.send(b"*1000001\r\n$4\r\nECHO\r\n" + b"$1\r\nx\r\n" * 1000000)
        assert c.read_raw() == b"-ERR wrong number of arguments for 'echo' command\r\n"


# ---- Slow senders, many connections and resets

def test_slow_senders(node):
    """Many connections each send one byte at a time."""
    request = encode(["SET", "slow", "value"]) + encode(["GET", "slow"])
    with many(node.port, 200 if FULL else 50) as clients:
        for at in range(len(request)):
            for c in clients:
                c.send(request[at:at + 1])
        for c in clients:
            assert (c.read_raw(), c.read_raw()) == (b"+OK\r\n", b"$5\r\nvalue\r\n")


@pytest.fixture(name="file_limit")
def fixture_file_limit():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_thousands_of_connections(node, file_limit):
    """Connections are opened in batches and dropped: some without sending, some in the middle of a command, and some with a reset."""
    batch = min(1000, file_limit - 200)
    for number in range((10000 if FULL else 2000) // batch):
        sockets = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(batch)]
        for i, s in enumerate(sockets):
            if i % 3 == 1:
                s.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk")
            if i % 3 == 2 or number % 2:
                s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        for s in sockets:
            s.close()


def test_resets_in_the_middle_of_commands(node):
    draw = random.Random(11)
    request = b"".join(encode(["MSET"] + [f"key:{i}:{k}" for k in range(20)]) + encode(["MGET"] + [f"key:{k}" for k in range(20)])
                       + encode(["SET", "big", "x" * 50000]) + encode(["GET", "big"]) for i in range(20))
    for _ in range(300):
        s = socket.create_connection(("127.0.0.1", node.port))
        s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        s.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            s.send(request[:draw.randrange(len(request))])
        s.close()


@pytest.mark.parametrize("setup", SETUPS, ids=name_of)
def test_a_reset_that_arrives_together_with_much_input(nodes, setup):
    """io_uring's multishot receive misses such a reset. One client has a reply that fails, and the other has none."""
    node = nodes.get(*setup)
    unfinished = encode(["SET", "big", "x" * 700000])[:-10]
    with node.client() as admin, many(node.port, 2) as clients:
        for c in clients:
            c.pipeline([("SET", "big", "x" * 4 * MB)] * 8)  # The socket's receive buffer grows.
            c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            c.socket.setblocking(False)
        node.signal(signal.SIGSTOP)
        try:
            for c, request in zip(clients, [unfinished, encode(["PING"]) + unfinished], strict=True):
                c.socket.send(request)
                let_pass(0.02, "the input reaches the node's socket")
                c.close()
        finally:
            node.signal(signal.SIGCONT)
        until(lambda: facts(admin)["connected_clients"] == "1", tell=lambda: admin.call("CLIENT", "LIST").decode())
        admin.call("FLUSHALL")


def test_half_closed_with_silenced_replies(node):
    """The client closes its side when the node has nothing left to send. The node must still close the connection."""
    silent = encode(["CLIENT", "REPLY", "OFF"]) + b"".join(encode(["SET", f"silent:{i}", "v"]) for i in range(64))
    for _ in range(50):
        with node.client() as c:
            c.send(silent)
            c.socket.shutdown(socket.SHUT_WR)
            assert c.read_all() == b""
        with node.client() as c:
            c.send(silent + b"*a\r\n")
            assert c.read_all() == b""


# ---- pipelines and readers that do not read

def test_a_hundred_thousand_requests_before_the_first_reply_is_read(node):
    count = 100000
    data = memoryview(b"".join(encode(["SET", f"p:{i}", i]) for i in range(5000)) * (count // 5000))
    with node.client() as c:
        c.socket.setblocking(False)
        sent, received = 0, 0
        while sent < len(data):  # Send as much as the socket takes, and then read a little.
            try:
                sent += c.socket.send(data[sent:])
            except BlockingIOError:
                let_pass(0.02, "the socket is full or empty")
                with contextlib.suppress(BlockingIOError):
                    received += len(c.socket.recv(1 << 20))
        c.socket.setblocking(True)
        c.socket.settimeout(REPLY_SECONDS_MAX)
        while received < 5 * count:
            received += len(c.socket.recv(1 << 20))
        assert received == 5 * count


def read_bytes(c, count):
    """Reads and discards `count` bytes, and returns the last of them."""
    room = memoryview(bytearray(MB))
    while count > 0:
        got = c.socket.recv_into(room, min(count, MB))
        assert got > 0, f"closed with {count} bytes to come"
        count -= got
    return bytes(room[max(0, got - 10):got])


@pytest.mark.heavy
def test_big_replies_not_read(calm):
    """A client requests 300 MB of replies and does not read them. The node holds only one copy of them, and keeps serving other clients."""
    value, node, keys = b"x" * (10 * MB), calm.node, 1 if calm.shards == 1 else 8
    with node.client() as c, node.client() as greedy:
        for k in range(keys):
            c.call("SET", f"big:{k}", value)
        forget_peak(node)
        before = rss_bytes(node)
        greedy.send(b"".join(encode(["GET", f"big:{i % keys}"]) for i in range(30)))
        until_at_rest(node.pid)
        assert c.call("PING") == b"PONG"
        assert read_bytes(greedy, 30 * (len(value) + len(b"$10485760\r\n\r\n"))) == b"xxxxxxxx\r\n"
        assert greedy.call("PING") == b"PONG"
        assert peak_bytes(node) - before < 450 * MB


def test_input_goes_on_after_a_long_stop(node):
    """Unread replies make the node stop reading requests. Once the client reads, all requests must run, both those in the node's buffer and
    those still in the kernel."""
    value, rest = b"x" * (4 * MB), 40000
    with node.client() as c, node.client() as other:
        c.call("SET", "big", value)
        requests = encode(["GET", "big"]) + b"*3\r\n$3\r\nSET\r\n$8\r\nafter:%02d\r\n$5\r\n%05d\r\n" * rest % tuple(
            number for i in range(rest) for number in (i % 100, i))
        c.socket.setblocking(False)
        sent = c.socket.send(requests)
        deadline = time.monotonic() + 0.5
        while sent < len(requests) and time.monotonic() < deadline:
            try:
                sent += c.socket.send(requests[sent:])
            except BlockingIOError:
                let_pass(0.01, "the socket is full or empty")
        c.socket.setblocking(True)
        assert len(c.read_raw()) > len(value)
        c.send(requests[sent:])
        assert c.read_bytes(5 * rest).count(b"+OK\r\n") == rest
        assert other.call("GET", f"after:{(rest - 1) % 100}") == b"%d" % (rest - 1)


@pytest.mark.heavy
def test_a_stream_without_pause(node):
    """If requests arrive faster than they run, they must queue at the sender and not in the node's memory."""
    piece = b"".join(encode(["SET", f"stream:{i % 100}", "x" * 100]) for i in range(100))
    times = 4000
    forget_peak(node)
    before = rss_bytes(node)
    with node.client() as c:
        c.send(encode(["CLIENT", "REPLY", "OFF"]) + piece * times + encode(["CLIENT", "REPLY", "ON"]))
        assert c.read_raw() == b"+OK\r\n"
        assert c.call("GET", "stream:99") == b"x" * 100
    assert peak_bytes(node) - before < 32 * MB


@pytest.mark.heavy
def test_half_closed_before_reading(node):
    """The client sends its last request, closes its sending side, and only then reads all the replies."""
    value = b"x" * (3 * MB)
    with node.client() as c:
        c.call("SET", "big", value)
    for _ in range(3):
        with node.client() as c:
            c.send(encode(["GET", "big"]) * 3)
            c.socket.shutdown(socket.SHUT_WR)
            until_at_rest(node.pid)
            assert len(c.read_all()) == 3 * (len(value) + len(b"$3145728\r\n\r\n"))


# ---- Unauthenticated clients

STRANGE = [
    b"*11\r\n", b"*1\r\n$16385\r\n", b"*1000000\r\n", b"*2147483647\r\n", b"*1\r\n$536870912\r\n",
    b"*10\r\n" + b"$4\r\nPING\r\n" * 10, b"*2\r\n$4\r\nECHO\r\n$16384\r\n" + b"x" * 16384 + b"\r\n",
    b"PING\r\n", b"QUIT\r\n", b"AUTH wrong\r\n", b"AUTH default wrong\r\n", b"RESET\r\n", b"CLIENT ID\r\n",
    b"SET a b\r\n", b"SHUTDOWN NOSAVE\r\n", b"CONFIG GET *\r\n", b"NOSUCH\r\n", b"GET\r\n",
]


@pytest.mark.heavy
def test_strangers_get_little():
    """Before AUTH, a request is limited to ten arguments of 16,384 bytes, and almost no command is allowed."""
    args = ["--requirepass", "secret"]
    with start_oracle(args=args) as oracle, start_moon(shards=2, args=args) as moon:
        for data in STRANGE:
            assert said_to(moon.port, data) == in_newest_words(said_to(oracle.port, data)), data[:60]
        rss = rss_bytes(moon)
        with Watch(moon, 2, password="secret") as watch, many(moon.port, 500) as clients:
            for i, c in enumerate(clients):
                with contextlib.suppress(Disconnected):
                    c.send(STRANGE[i % 5])
                    c.send(b"x" * 60000)
            until_at_rest(moon.pid)
            assert rss_bytes(moon) - rss < 64 * MB
        watch.check()

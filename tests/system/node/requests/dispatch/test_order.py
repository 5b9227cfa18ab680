"""Tests ordering across shards. Replies follow the order of the requests, commands on one shard run in order, and connection commands run
after all earlier ones. It also checks what is left when a connection ends in the middle."""
import functools
import random
import socket
import struct
import time

import pytest

from moonlib.pair import DEBUG, Pair, has_reply, shard_of_conn
from moonlib.resp import encode
from moonlib.server import start_moon, start_process
from moonlib.setups import FULL, IOS, crossing, meeting, name_of
from moonlib.slots import key_on, shards_of
from moonlib.together import let_pass, together, until, until_at_rest

SETUPS = crossing((1, 2, 4), IOS)
SEEDS = range(4)
COMMANDS = 1500 if FULL else 600
BIG = 300_000  # With a few replies of this size in flight to a connection, a shard returns further requests to the sender instead of running them.


@pytest.fixture(name="node", params=SETUPS, ids=name_of)
def fixture_node(request, nodes):
    return nodes.get(*request.param)


# ---- Random pipelines, compared with a model

class Model:
    """Models the exact replies that one undisturbed client must get."""

    def __init__(self, databases):
        self.dbs = {db: {} for db in databases}
        self.db = databases[0]
        self.name = None

    @property
    def keys(self):
        return self.dbs[self.db]

    @staticmethod
    def bulk(value):
        return b"$-1\r\n" if value is None else b"$%d\r\n%s\r\n" % (len(value), value)

    def array(self, values):
        return b"*%d\r\n%s" % (len(values), b"".join(map(self.bulk, values)))

    def text_of(self, key):
        value = self.keys.get(key)
        return None if isinstance(value, list) else value

    def run(self, name, *args):
        return getattr(self, "do_" + name.lower().replace(" ", "_"))(*args)

    def do_set(self, key, value):
        self.keys[key] = value
        return b"+OK\r\n"

    def do_get(self, key):
        if isinstance(self.keys.get(key), list):
            return b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
        return self.bulk(self.keys.get(key))

    def do_getdel(self, key):
        reply = self.do_get(key)
        if not reply.startswith(b"-"):
            self.keys.pop(key, None)
        return reply

    def do_append(self, key, value):
        if isinstance(self.keys.get(key), list):
            return self.do_get(key)
        self.keys[key] = (self.keys.get(key) or b"") + value
        return b":%d\r\n" % len(self.keys[key])

    def do_rpush(self, key, *values):
        held = self.keys.setdefault(key, [])
        if not isinstance(held, list):
            return b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
        held.extend(values)
        return b":%d\r\n" % len(held)

    def do_lrange(self, key):
        held = self.keys.get(key, [])
        if not isinstance(held, list):
            return b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
        return self.array(held)

    def do_mget(self, *keys):
        return self.array([self.text_of(key) for key in keys])

    def do_mset(self, *pairs):
        self.keys.update(zip(pairs[::2], pairs[1::2]))
        return b"+OK\r\n"

    def do_del(self, *keys):
        return b":%d\r\n" % sum(self.keys.pop(key, None) is not None for key in keys)

    def do_exists(self, *keys):
        return b":%d\r\n" % sum(key in self.keys for key in keys)

    def do_dbsize(self):
        return b":%d\r\n" % len(self.keys)

    def do_select(self, db):
        self.db = int(db)
        return b"+OK\r\n"

    def do_client_setname(self, name):
        self.name = name
        return b"+OK\r\n"

    def do_client_getname(self):
        return self.bulk(self.name)

    def do_config_get(self, _):
        return self.array([b"databases", b"16"])

    def do_echo(self, text):
        return self.bulk(text)

    def do_nosuch(self):
        return b"-ERR unknown command 'NOSUCH'\r\n"

    def do_get_nothing(self):
        return b"-ERR wrong number of arguments for 'get' command\r\n"


REQUESTS = {"LRANGE": lambda key: ("LRANGE", key, "0", "-1"), "GET NOTHING": lambda: ("GET",),
            "CLIENT SETNAME": lambda name: ("CLIENT", "SETNAME", name), "CLIENT GETNAME": lambda: ("CLIENT", "GETNAME"),
            "CONFIG GET": lambda name: ("CONFIG", "GET", name)}


def draw(rng, databases):
    def key():
        return b"key:%d" % rng.randrange(40)

    def value():
        size = BIG if rng.random() < 0.02 else rng.choice((1, 8, 100, 300, 5000))
        return bytes([rng.randrange(97, 123)]) * size

    def small():
        return b"%d" % rng.randrange(1000)

    name = rng.choices(
        ("SET", "GET", "GETDEL", "APPEND", "RPUSH", "LRANGE", "MGET", "MSET", "DEL", "EXISTS", "DBSIZE", "SELECT",
         "CLIENT SETNAME", "CLIENT GETNAME", "CONFIG GET", "ECHO", "NOSUCH", "GET NOTHING"),
        (15, 30, 4, 4, 4, 4, 8, 5, 3, 4, 2, 3, 1, 1, 1, 3, 1, 1))[0]
    several = range(rng.randrange(1, 9))
    args = {"SET": lambda: (key(), value()), "APPEND": lambda: (key(), small()), "RPUSH": lambda: (key(), small()),
            "MGET": lambda: [key() for _ in several], "DEL": lambda: {key() for _ in several},
            "MSET": lambda: [word for _ in several for word in (key(), value())],
            "EXISTS": lambda: [key() for _ in several], "SELECT": lambda: [b"%d" % rng.choice(databases)],
            "CLIENT SETNAME": lambda: [small()], "CONFIG GET": lambda: ["databases"], "ECHO": lambda: [small()],
            "GET": lambda: [key()], "GETDEL": lambda: [key()], "LRANGE": lambda: [key()]}.get(name, lambda: ())()
    return name, tuple(args)


class Talker:
    """One connection with its databases, its pipeline and the replies that it expects."""

    def __init__(self, node, seed, databases):
        self.rng = random.Random(seed)
        model = Model(databases)
        requests, self.expected = [encode(["SELECT", databases[0]])], [b"+OK\r\n"]
        for _ in range(COMMANDS):
            name, args = draw(self.rng, databases)
            requests.append(encode(REQUESTS.get(name, lambda *words, name=name: (name, *words))(*args)))
            self.expected.append(model.run(name, *args))
        self.unsent = memoryview(b"".join(requests))
        self.wanted = b"".join(self.expected)
        self.seen = 0
        self.socket = socket.create_connection(("127.0.0.1", node.port))
        self.socket.setblocking(False)

    @property
    def is_done(self):
        return self.seen == len(self.wanted)

    def step(self, reads):
        """Sends and receives some bytes. Returns True if any were transferred."""
        moved = False
        try:
            if len(self.unsent) > 0:
                sent = self.socket.send(self.unsent[:self.rng.choice((1, 50, 3000, 1 << 20))])
                self.unsent = self.unsent[sent:]
                moved = True
            if reads:
                data = self.socket.recv(self.rng.choice((100, 10_000, 1 << 20)))
                assert data, "the node closed the connection"
                if not self.wanted.startswith(data, self.seen):
                    self.tell(data)
                self.seen += len(data)
                moved = True
        except BlockingIOError:
            pass
        return moved

    def tell(self, data):
        """Raises an error that names the reply at which the data differs."""
        at = 0
        for i, reply in enumerate(self.expected):
            if at + len(reply) > self.seen:
                window = data[max(0, at - self.seen):][:200]
                raise AssertionError(f"reply {i} of {len(self.expected)}: {window!r}, expected {reply[:200]!r}")
            at += len(reply)
        raise AssertionError(f"more than was asked: {data[:200]!r}")


@pytest.mark.parametrize("shards, seed, io", meeting((1, 2, 4), SEEDS))
@pytest.mark.heavy
def test_pipelines_are_answered_as_by_one_thread(nodes, shards, seed, io):
    """Five connections run concurrently, each in its own databases. Some read their replies late."""
    node, rng = nodes.get(shards, io), random.Random(seed)
    talkers = [Talker(node, seed * 100 + i, list(range(3 * i, 3 * i + 3))) for i in range(5)]
    end = time.monotonic() + 120
    while not all(t.is_done for t in talkers):
        assert time.monotonic() < end, [(t.seen, len(t.wanted)) for t in talkers]
        reads = rng.random() < 0.5
        if not any([t.step(reads or not t.unsent) for t in talkers if not t.is_done]):
            let_pass(0.001, "the socket is full or empty")
    for t in talkers:
        t.socket.close()


def test_requests_that_a_shard_gave_back_keep_their_order(node):
    """Each shard is asked for more data than it may have in flight, so it returns requests to the sender. Writes to the same keys come
    between the reads."""
    shards = shards_of(node)
    keys = [(key_on(s, shards, "big"), key_on(s, shards, "list")) for s in range(shards)]
    requests, expected = [], []
    for i in range(40 if FULL else 16):
        held = b"v" * (1 << 20) + b"x" * (i + 1)
        for big, numbers in keys:
            requests += [["APPEND", big, "x"], ["GET", big], ["RPUSH", numbers, str(i)], ["LRANGE", numbers, "-2", "-1"]]
            expected += [len(held), held, i + 1, [b"%d" % n for n in range(max(0, i - 1), i + 1)]]
        requests.append(["MGET", *[numbers for _, numbers in keys], *[big for big, _ in keys if i % 20 == 0]])
        expected.append([None] * shards + [held] * (shards if i % 20 == 0 else 0))
    with node.client() as c:
        c.pipeline([["SET", big, b"v" * (1 << 20)] for big, _ in keys])
        assert c.pipeline(requests) == expected


# ---- Requests that wait for earlier ones

def connections_by_shard(node):
    """Returns two connections on shard 0 and two on shard 1, relying on round-robin assignment."""
    conns = [node.client() for _ in range(4)]
    for c in conns:
        c.call("PING")  # The reply shows that the connection has arrived.
    return (conns[0::2], conns[1::2]) if shard_of_conn(conns[0], conns[1::2], 2) == 0 else (conns[1::2], conns[0::2])


@pytest.fixture(name="by_shard", params=IOS if FULL else IOS[1:])
def fixture_by_shard(request, nodes):
    groups = connections_by_shard(nodes.get(2, request.param))
    yield groups
    for c in [c for group in groups for c in group]:
        c.close()


WAITERS = {"SELECT": (["SELECT", "0"], b"+OK\r\n"), "CLIENT": (["CLIENT", "SETNAME", "n"], b"+OK\r\n"),
           "CONFIG": (["CONFIG", "SET", "maxclients", "9000"], b"+OK\r\n"), "PING": (["PING"], b"+PONG\r\n"),
           "nothing": None}


@pytest.mark.parametrize("order, name", [("strict", "nothing"), *(("relaxed", name) for name in WAITERS)])
def test_what_waits_for_all_earlier_ones(by_shard, order, name):
    """Shard 1 sleeps with a request from shard 0 pending. The next request, on shard 0 itself, runs at once only if pipeline-order allows
    that and no connection command is between the two."""
    (asker, observer), (sleeper, _) = by_shard
    observer.call("CONFIG", "SET", "pipeline-order", order)
    here, there = key_on(0, 2), key_on(1, 2)
    requests, replies = [["SET", there, "1"], ["SET", here, "1"]], [b"+OK\r\n"] * 2
    if WAITERS[name]:
        requests.insert(1, WAITERS[name][0])
        replies.insert(1, WAITERS[name][1])
    slept = False
    # This repeats if the machine was so busy that the observer looked too late. It would never end unless the observer is on shard 0.
    while not slept:
        sleeper.send(encode(["DEBUG", "SLEEP", "0.6"]))
        until_at_rest(sleeper.pid)
        asker.send(b"".join(map(encode, requests)))
        until_at_rest(sleeper.pid)
        observer.call("PING")  # A shard that was paused may read the observer's request before the asker's.
        ran = observer.call("EXISTS", here) == 1
        observer.call("PING")  # The shard may also answer the observer first.
        slept = not has_reply(sleeper) and not has_reply(asker)  # A client that already has its reply came before the sleep.
        assert [asker.read_raw() for _ in replies] == replies
        assert sleeper.read_raw() == b"+OK\r\n"
        assert asker.call("MGET", here, there) == [b"1", b"1"]
        assert asker.call("DEL", here, there) == 2
    observer.call("CONFIG", "SET", "pipeline-order", "strict")
    assert ran == (order == "relaxed" and name == "nothing")


# ---- ends of connections

def lists_of(node, prefix):
    shards = shards_of(node)
    return [key_on(s, shards, prefix) for s in range(shards)]


def push_numbers(keys, count):
    return b"".join(encode(["RPUSH", key, str(i)]) for i in range(count) for key in keys)


def wait_until_alone(c):
    until(lambda: len(c.call("CLIENT", "LIST").splitlines()) == 1, pause=0.005)


def test_the_end_of_input_still_answers_all_in_order(node):
    keys, count = lists_of(node, "list"), 3000
    with socket.create_connection(("127.0.0.1", node.port)) as s:
        s.settimeout(60)
        s.sendall(push_numbers(keys, count))
        s.shutdown(socket.SHUT_WR)
        data = b""
        while piece := s.recv(1 << 16):
            data += piece
    assert data == b"".join(b":%d\r\n" % (i + 1) for i in range(count) for _ in keys)
    with node.client() as c:
        for key in keys:
            assert c.call("LRANGE", key, 0, -1) == [b"%d" % i for i in range(count)]


@pytest.mark.parametrize("how", ("close", "reset"))
@pytest.mark.heavy
def test_a_connection_that_ends_in_the_middle_leaves_a_prefix_on_each_shard(node, how):
    """Nothing else may be left behind: no mailbox space, no connection and no stuck shard."""
    rng = random.Random(how)
    with node.client() as c:
        pushes = push_numbers([f"{{{tag}}}##" for tag in lists_of(node, "list")], 4000 // shards_of(node))
        for i in range(30 if FULL else 10):
            # Use new keys, because the shards may still run requests of the previous round.
            keys = [f"{{{tag}}}{i:02}" for tag in lists_of(node, "list")]
            s = socket.create_connection(("127.0.0.1", node.port))
            s.sendall(b"PING\r\n")
            assert s.recv(7) == b"+PONG\r\n"  # The connection is now in the list.
            s.sendall(pushes[:rng.randrange(100, 100_000)].replace(b"##", b"%02d" % i))
            if rng.random() < 0.5:
                s.recv(rng.randrange(1, 1000))
            if how == "reset":
                s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            s.close()
            wait_until_alone(c)
            for key in keys:
                held = c.call("LRANGE", key, 0, -1)
                assert held == [b"%d" % i for i in range(len(held))]
        lengths = b"".join(b":%d\r\n" % n for n in range(1, 5001))
        for key in keys:
            c.call("DEL", key)
            c.send(encode(["RPUSH", key, "x"]) * 5000)
            assert c.read_bytes(len(lengths)) == lengths


@pytest.mark.heavy
def test_connections_that_end_with_large_answers_under_way_leave_nothing(node):
    """The shards return requests to connections that no longer exist."""
    shards = shards_of(node)
    keys = [key_on(s, shards, "big") for s in range(shards)]
    with node.client() as c:
        for key in keys:
            c.call("SET", key, b"v" * BIG)
        for wait in (0, 0, 0.001, 0.01, 0.05) * (4 if FULL else 2):
            s = socket.create_connection(("127.0.0.1", node.port))
            s.sendall(b"".join(encode(["GET", key]) for _ in range(40) for key in keys))
            let_pass(wait, "the client leaves after this long")
            s.close()
        wait_until_alone(c)
        assert c.call("MGET", *keys) == [b"v" * BIG] * shards
        lengths = b":%d\r\n" % BIG * 2000 * shards
        for _ in range(3):
            c.send(b"".join(encode(["STRLEN", key]) for key in keys) * 2000)
            assert c.read_bytes(len(lengths)) == lengths


# ---- pipeline-order strict, the default

def pairs_of(node):
    """Returns pairs of keys on different shards, in both directions."""
    shards = shards_of(node)
    return [(key_on(a, shards, f"p{a}{b}{n}a"), key_on(b, shards, f"p{a}{b}{n}b"))
            for a in range(shards) for b in range(shards) if a != b for n in range(12 // shards)]


def beside_each_other(workers):
    together(*[functools.partial(work, *args) for work, args in workers])


def seen_ahead(node, duration):
    """Returns how often a reader saw the second of two pipelined writes without the first, by reading both at once or the second one
    first."""
    seen, stop = [], time.monotonic() + duration

    def write(pair, first):
        with node.client() as c:
            n = first
            while time.monotonic() < stop:
                c.pipeline([[["SET", key, i], ["INCR", key + "x"]][kind] for i in range(n, n + 20) for key in pair for kind in (1, 0)])
                n += 20

    def read(pair, ask):
        with node.client() as c:
            while time.monotonic() < stop:
                replies = c.pipeline(ask(pair) * 20)
                values = [int(v or 0) for reply in replies for v in (reply if isinstance(reply, list) else [reply])]
                seen.extend(both for both in zip(values[::2], values[1::2]) if both[0] > both[1])

    asks = [lambda pair: [["MGET", pair[1], pair[0]]], lambda pair: [["GET", pair[1]], ["GET", pair[0]]],
            lambda pair: [["GETRANGE", pair[1], 0, -1], ["GET", pair[0]]]]
    beside_each_other([(write, (pair, 1)) for pair in pairs_of(node)] + [(read, (pair, ask)) for pair in pairs_of(node) for ask in asks])
    return seen


@pytest.mark.parametrize("setup", crossing((2, 4), IOS), ids=name_of)
def test_nobody_sees_a_write_before_what_was_asked_earlier(nodes, setup):
    node = nodes.get(*setup)
    with node.client() as c:
        c.call("CONFIG", "SET", "shard-lending", "no")
        try:
            assert seen_ahead(node, 3 if FULL else 1) == []
            everything = [["SET", "s1", "1"], ["GET", "s1"], ["MSET", "s2", "2", "s3", "3"], ["RENAME", "s2", "s4"], ["MGET", "s3", "s4"], ["DEL", "s1", "s3"],
                          ["EXISTS", "s1", "s3", "s4"]]
            assert c.pipeline(everything) == [b"OK", b"1", b"OK", b"OK", [b"3", b"2"], 2, 1]
        finally:
            c.call("CONFIG", "SET", "shard-lending", "yes")


def drawn_write(rng, key, held):
    """Returns a random write of one key and its expected reply. `held` is the model of the keys' values."""
    old = held.get(key)
    kind = rng.choice(("SET", "INCR", "APPEND", "HSET", "EXPIRE", "SET EX"))
    if kind == "EXPIRE":
        return [kind, key, 1000], int(old is not None)
    if kind.startswith("SET"):
        held[key] = str(rng.randrange(1000)) + rng.choice(("", "x"))
        return ["SET", key, held[key], *(["EX", 1000] if kind == "SET EX" else [])], b"OK"
    if kind == "HSET":
        if isinstance(old, str):
            return [kind, key, "f", "v"], "WRONGTYPE"
        held[key] = 1
        return [kind, key, "f", "v"], int(old is None)
    if isinstance(old, int):
        return [kind, key, *(["1"] if kind == "APPEND" else [])], "WRONGTYPE"
    if kind == "APPEND":
        held[key] = (old or "") + "1"
        return [kind, key, "1"], len(held[key])
    if old is not None and old.endswith("x") or "x" in (old or ""):
        return [kind, key], "ERR"
    held[key] = str(int(old or 0) + 1)
    return [kind, key], int(held[key])


@pytest.mark.parametrize("setup", crossing((2, 4), IOS), ids=name_of)
@pytest.mark.heavy
def test_writes_of_one_pipeline_are_answered_one_by_one(nodes, setup):
    """Pipelined writes on several shards are run as one batch, but each gets its own reply or error."""
    rng, errors = random.Random(7), 0
    with nodes.get(*setup).client() as c:
        c.call("CONFIG", "SET", "shard-lending", "no")
        c.call("CONFIG", "RESETSTAT")
        held = {}
        for _ in range(60):
            words, wanted = zip(*[drawn_write(rng, f"w{rng.randrange(30)}", held) for _ in range(rng.randrange(2, 200))])
            replies = [str(r).split()[0] if isinstance(r, Exception) else r for r in c.pipeline(list(words))]
            assert replies == list(wanted)
            errors += sum(want in ("ERR", "WRONGTYPE") for want in wanted)
        assert f"total_error_replies:{errors}\r".encode() in c.call("INFO", "stats")
        c.call("CONFIG", "SET", "maxmemory", 1)
        try:
            kinds = [["SET", f"w{n}", "v"] if n % 2 else ["PERSIST", f"w{n}"] for n in range(30)]
            refused = [isinstance(r, Exception) and str(r).startswith("OOM") for r in c.pipeline(kinds)]
            assert refused == [n % 2 == 1 for n in range(30)]
        finally:
            c.call("CONFIG", "SET", "maxmemory", 0)
            c.call("CONFIG", "SET", "shard-lending", "yes")


def test_a_job_is_there_before_its_number(nodes):
    """Producers send a payload and its number in one pipeline, as many queues do. A consumer that takes the number must find the
    payload."""
    node, missing, jobs = nodes.get(4, "epoll"), [], 1500 if FULL else 400

    def produce(who):
        with node.client() as c:
            for n in range(0, jobs, 5):
                c.pipeline([words for i in range(n, n + 5) for words in (["SET", f"job:{who}:{i}", b"p" * 50000], ["LPUSH", f"jobs{who}", i])])

    def consume(who):
        with node.client() as c:
            for _ in range(jobs):
                number = c.call("BRPOP", f"jobs{who}", "0")[1].decode()
                if c.call("GETDEL", f"job:{who}:{number}") is None:
                    missing.append(number)

    beside_each_other([(work, (who,)) for who in range(4) for work in (produce, consume)])
    assert missing == []


def test_relaxed_order_is_for_those_who_ask(nodes):
    """Even in relaxed order, replies come in the order of the requests."""
    with nodes.get(4, "uring").client() as c:
        assert c.call("CONFIG", "GET", "pipeline-order") == [b"pipeline-order", b"strict"]
        c.call("CONFIG", "SET", "pipeline-order", "relaxed")
        try:
            assert c.pipeline([[word, f"r{i}", *more] for i in range(300) for word, more in (("SET", [i]), ("GET", []))]) == [
                reply for i in range(300) for reply in (b"OK", b"%d" % i)]
        finally:
            c.call("CONFIG", "SET", "pipeline-order", "strict")


def seconds_of(work):
    began = time.monotonic()
    work()
    return time.monotonic() - began


@pytest.mark.speed
def test_always_does_not_wait_for_the_disk_between_requests():
    """An earlier request must have run, but need not be on disk. Otherwise a pipeline would take as long as its requests one by one."""
    requests = [("SET", f"k{i}", "x") for i in range(400)]
    with start_moon(shards=8, appendonly="yes", args=["--appendfsync", "always"]) as node, node.client() as c:
        shares = []
        while not shares or (min(shares) > 0.3 and len(shares) < 20):  # Other programs may be using the disk.
            at_once = seconds_of(lambda: c.pipeline(requests))
            shares.append(at_once / seconds_of(lambda: [c.call(*request) for request in requests]))
        assert min(shares) <= 0.3, shares


def test_what_a_reset_connection_had_sent_runs_after_a_long_wait_for_a_shard():
    with start_process(shards=2, args=DEBUG) as node:
        pair = Pair(node)
        c, busy, key = pair.on(0), pair.on(1), pair.b
        busy.send(encode(["DEBUG", "SLEEP", 3]))
        let_pass(0.2, "the shard falls asleep")
        c.socket.settimeout(0.5)
        with pytest.raises(TimeoutError):  # The node stops reading.
            c.socket.sendall(encode(["EVAL", "return redis.call('RPUSH', KEYS[1], 1)", 1, key]) * 500_000)
        c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        c.close()
        assert busy.read_raw() == b"+OK\r\n"
        until(lambda: busy.call("LLEN", key) > 1000)

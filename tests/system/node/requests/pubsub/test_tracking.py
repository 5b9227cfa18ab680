"""Tests client-side caching: redis-py's own cache, readers on all shards while others write, limits, and disconnected clients."""
import random
import threading

import pytest
import redis
from redis.cache import CacheConfig

from moonlib.resp import encode, parse
from moonlib.server import start_moon
from moonlib.setups import FULL, crossing
from moonlib.together import let_pass, until

SETUPS = crossing((1, 4), ("epoll", "uring"))


@pytest.fixture(name="node", params=SETUPS, ids=str)
def fixture_node(request, nodes):
    node = nodes.get(*request.param)
    with node.client() as c:  # The invalidation of a flush follows its reply, and must not reach this test's clients.
        for _ in range(2):
            c.call("DBSIZE")
    return node


def info(client, name):
    return int(client.call("INFO").split(name.encode() + b":")[1].split(b"\r\n")[0])


def test_redis_py_keeps_copies(node):
    with redis.Redis(port=node.port, socket_timeout=60, protocol=3, cache_config=CacheConfig(), decode_responses=True) as reader, redis.Redis(port=node.port, socket_timeout=60) as writer:
        writer.set("k", "1")
        assert reader.get("k") == "1"
        calls = writer.info("commandstats")["cmdstat_get"]["calls"]
        assert reader.get("k") == "1"
        assert writer.info("commandstats")["cmdstat_get"]["calls"] == calls
        writer.set("k", "2")
        until(lambda: reader.get("k") == "2")


class Copies:
    """A client that caches what it reads until it gets an invalidation."""

    def __init__(self, node, *how):
        self.client, self.kept = node.client(resp=3), {}
        assert self.client.call("CLIENT", "TRACKING", "ON", *how) == b"OK"

    def read(self):
        """Returns the next reply, after applying the invalidations that precede it."""
        while True:
            reply = parse(self.client.read_raw())
            if reply.kind != ">":
                return reply
            for key in reply.held[1].held or list(self.kept):
                self.kept.pop(key.held if hasattr(key, "held") else key, None)

    def get(self, keys):
        wanted = [key for key in keys if key not in self.kept]
        for key in wanted:
            self.client.send(encode(["GET", key]))
        for key in wanted:
            self.kept[key] = self.read().held

    def mget(self, keys):
        self.client.send(encode(["MGET", *keys]))
        for key, value in zip(keys, self.read().held):
            self.kept[key] = value.held

    def settle(self):
        self.client.send(encode(["PING"]))
        self.read()
        return self.kept


@pytest.mark.parametrize("how", ((), ("BCAST",)), ids=("read", "bcast"))
def test_no_copy_stays_old(node, how):
    """However reads and writes overlap, once all is quiet every client's cache must equal the stored data."""
    keys = [b"k%d" % i for i in range(12)]
    stop = threading.Event()

    def write(seed):
        rng = random.Random(seed)
        with node.client() as c:
            for i in range(1500 if FULL else 400):
                c.call("SET", rng.choice(keys), f"{seed} {i}")
                if i % 100 == 0:
                    c.call("MSET", *[word for key in rng.sample(keys, 4) for word in (key, f"{seed} m{i}")])

    def read(copies, seed):
        rng = random.Random(seed)
        while not stop.is_set():
            (copies.get if rng.random() < 0.5 else copies.mget)(rng.sample(keys, 5))

    readers = [Copies(node, *how) for _ in range(3)]
    threads = [threading.Thread(target=write, args=(seed,)) for seed in range(2)]
    listening = [threading.Thread(target=read, args=(copies, seed)) for seed, copies in enumerate(readers)]
    for thread in threads + listening:
        thread.start()
    for thread in threads:
        thread.join()
    stop.set()
    for thread in listening:
        thread.join()
    with node.client() as c:
        stored = dict(zip(keys, c.call("MGET", *keys)))
    for copies in readers:
        until(lambda copies=copies: copies.settle().items() <= stored.items())
        copies.client.close()


def test_limit_of_the_table():
    with start_moon(shards=2, args=["--tracking-table-max-keys", "100"]) as node, node.client() as control:
        copies = Copies(node)
        copies.get([b"k%d" % i for i in range(1000)])
        until(lambda: len(copies.settle()) == info(control, "tracking_total_keys") <= 100)
        assert len(copies.kept) >= 90
        control.call("CONFIG", "SET", "tracking-table-max-keys", "10")
        until(lambda: info(control, "tracking_total_keys") <= 10)


def test_who_is_told_in_its_place_goes(node):
    with node.client(resp=3) as c, node.client() as other, node.client() as writer:
        number = other.call("CLIENT", "ID")
        other.call("SUBSCRIBE", "__redis__:invalidate")
        assert c.call("CLIENT", "TRACKING", "ON", "REDIRECT", number) == b"OK"
        assert c.call("CLIENT", "GETREDIR") == number
        c.call("GET", "k")
        writer.call("SET", "k", "1")
        assert parse(other.read_raw()).held[2].held[0].held == b"k"
        c.call("GET", "k")
        other.close()
        until(lambda: b"id=%d " % number not in writer.call("CLIENT", "LIST"))
        writer.call("SET", "k", "2")
        told = parse(c.read_raw())
        assert [part.held for part in told.held] == [b"tracking-redir-broken", number]
        assert b"broken_redirect" in c.call("CLIENT", "TRACKINGINFO")[b"flags"]


def test_keys_that_run_out_are_told(node):
    copies = Copies(node)
    assert copies.client.pipeline([["MULTI"], ["SET", "k", "v", "PX", "50"], ["GET", "k"], ["EXEC"]])[-1] == [b"OK", b"v"]
    assert parse(copies.client.read_raw()).held[1].held[0].held == b"k"


def test_scripts_track_what_they_read(node):
    """As since Redis 7.2, keys that are only declared are not tracked."""
    copies = Copies(node)
    with node.client() as c:
        for word in ("EVAL", "EVAL_RO"):
            copies.client.call(word, "return redis.call('GET', KEYS[2])", 3, "{t}1", "{t}2", "{t}3")
            c.call("MSET", "{t}1", "1", "{t}2", "1", "{t}3", "1")
            assert parse(copies.client.read_raw()).held[1].held[0].held == b"{t}2"
            copies.client.send(encode(["PING"]))
            assert copies.client.read_raw() == b"+PONG\r\n"


def test_all_is_gone(node):
    """The invalidation comes in the protocol of its receiver."""
    with node.client() as told, node.client(resp=3) as c:
        number = told.call("CLIENT", "ID")
        told.call("SUBSCRIBE", "__redis__:invalidate")
        c.call("CLIENT", "TRACKING", "ON")
        c.send(encode(["FLUSHALL"]))
        assert [c.read_raw() for _ in range(2)] == [b"+OK\r\n", b">2\r\n$10\r\ninvalidate\r\n_\r\n"]
        c.call("CLIENT", "TRACKING", "ON", "REDIRECT", number)
        c.call("FLUSHDB")
        assert told.read_raw() == b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*-1\r\n"


def test_told_behind_the_reply(node):
    """A key that a transaction has read is tracked from that read on. The change of a blocked command is reported once it has its reply."""
    with node.client(resp=3) as c, node.client() as other:
        c.call("CLIENT", "TRACKING", "ON")
        c.send(b"".join(map(encode, (["MULTI"], ["SET", "{t}a", "1"], ["GET", "{t}a"], ["EXEC"], ["PING"]))))
        assert [c.read_raw() for _ in range(5)][3:] == [b"*2\r\n+OK\r\n$1\r\n1\r\n", b"+PONG\r\n"]
        c.send(b"".join(map(encode, (["MULTI"], ["GET", "{t}a"], ["SET", "{t}a", "2"], ["EXEC"]))))
        assert [c.read_raw() for _ in range(4)][3] == b"*2\r\n$1\r\n1\r\n+OK\r\n"
        assert parse(c.read_raw()).held[1].held[0].held == b"{t}a"
        c.call("LRANGE", "{t}to", 0, -1)
        c.send(encode(["BLMOVE", "{t}from", "{t}to", "LEFT", "LEFT", "0"]))
        until(lambda: info(other, "blocked_clients") == 1)
        other.call("RPUSH", "{t}from", "x")
        assert c.read_raw() == b"$1\r\nx\r\n"
        assert parse(c.read_raw()).held[1].held[0].held == b"{t}to"


def invalidated(client):
    """Reads one invalidation, and returns its keys."""
    return [key.held for key in parse(client.read_raw()).held[1].held]


SPREAD = sorted(b"%s:%d" % (prefix, i) for prefix in (b"a", b"b") for i in range(200))
SET_ALL = "for _, key in ipairs(%s) do redis.call('SET', key, 1) end"
SPREAD_WRITES = {
    "MSET": [["MSET", *[word for key in SPREAD for word in (key, 1)]]],
    "DEL": [["DEL", *SPREAD]],
    "EXEC": [["MULTI"], *[["SET", key, 1] for key in SPREAD], ["EXEC"]],
    "script": [["EVAL", SET_ALL % "KEYS", len(SPREAD), *SPREAD]],
    "script with undeclared keys": [["EVAL", SET_ALL % "ARGV", 0, *SPREAD]],
    "TXN": [["TXN", "BEGIN"], *[["SET", key, 1] for key in SPREAD], ["TXN", "COMMIT"]],
}


@pytest.mark.parametrize("fsync", ("everysec", "always"))
def test_bcast_gets_one_invalidation_per_prefix_from_all_shards(fsync):
    with start_moon(shards=4, appendonly="yes", args=["--appendfsync", fsync, "--shard-threads", "all"]) as node:
        with node.client(resp=3) as told, node.client() as writer:
            told.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a", "PREFIX", "b")
            for name, commands in SPREAD_WRITES.items():
                writer.pipeline(commands)
                assert [invalidated(told), invalidated(told)] == [SPREAD[:200], SPREAD[200:]], name


def test_eviction_on_another_shard_is_told_before_the_next_reply():
    with start_moon(shards=4, args=["--maxmemory-policy", "volatile-random"]) as node, node.client(resp=3) as c, node.client() as control:
        keys = [b"k%d" % i for i in range(8)]
        c.call("CLIENT", "TRACKING", "ON")
        for key in keys:
            c.call("SETEX", key, 10000, "x")
            c.call("GET", key)
        control.call("CONFIG", "SET", "maxmemory", info(control, "used_memory") + (1 << 20))
        c.send(encode(["SETBIT", "big", 64 << 20, 0]))
        assert c.read_raw() == b":0\r\n"
        c.send(encode(["GETBIT", "big", 0]))
        assert sorted(key for _ in keys for key in invalidated(c)) == keys
        assert c.read_raw() == b":0\r\n"


@pytest.mark.parametrize("write, read", [([("SET", "k", 1, "PX", 20)], ("GET", "k")),
                                         ([("HSET", "k", "f", 1, "g", 1), ("HPEXPIRE", "k", 20, "FIELDS", 1, "f")], ("HGET", "k", "f"))])
def test_an_expiry_that_a_read_finds_is_not_the_readers_own_write(write, read):
    with start_moon(shards=2, args=["--enable-debug-command", "yes"]) as node:
        writer, reader = node.client(), node.client(resp=3)
        writer.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), *write])
        let_pass(0.05, "the value expires")
        reader.call("CLIENT", "TRACKING", "ON", "NOLOOP")
        reader.send(encode(read))
        heard = [reader.read_raw()]
        writer.call("SET", "k", 2)

        def is_invalidated():
            reader.send(encode(["PING"]))
            while (reply := reader.read_raw()) != b"+PONG\r\n":
                heard.append(reply)
            return any(b"invalidate" in reply for reply in heard)

        until(is_invalidated, seconds=10)

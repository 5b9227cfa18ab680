"""Tests borrowing, in which a thread runs its work on a sleeping shard without waking it. Order and writes must hold, and work that only
the shard's own thread can do must still be done soon."""
import itertools
import math
import random
import re
import threading
import time

import pytest

from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.server import start_moon
from moonlib.setups import FULL, IOS, crossing, name_of, usually
from moonlib.slots import key_on, shards_of
from moonlib.together import let_pass, until, until_at_rest

SETUPS = [*[(2, io) for io in IOS], (4, "epoll")]  # Each backend puts a shard to sleep in its own way.


def counters(client):
    """Sums over all shards."""
    text = client.call("INFO", "shards").decode()
    sums = {"lends": 0, "wakes": 0, "sleeps": 0}
    for line in text.splitlines():
        for pair in line.partition(":")[2].split(","):
            name, _, value = pair.partition("=")
            if name in sums:
                sums[name] += int(value)
    return sums


def spent(client, before):
    return {name: value - before[name] for name, value in counters(client).items()}


def read(client):
    return to_python(parse(client.read_raw()))


def freed_objects(client):
    return int(re.search(rb"lazyfreed_objects:(\d+)", client.call("INFO", "memory"))[1])


def assert_lent(client, work, lends, wakes=math.inf):
    """Asserts that in one of several tries, `work` borrows shards at least `lends` times and wakes them at most `wakes` times. Retries are
    needed because a shard that waits for a CPU is not asleep, and gets messages instead. The assertions of `work` must hold in every
    try."""
    seen = []
    for _ in range(20):
        until_at_rest(client.pid)
        before = counters(client)
        work()
        seen.append(told := spent(client, before))
        if told["lends"] >= lends and told["wakes"] <= wakes:
            return
    pytest.fail(f"never lends >= {lends} and wakes <= {wakes}: {seen}")


@pytest.fixture(name="node", params=SETUPS, ids=name_of)
def fixture_node(request, nodes):
    node = nodes.get(*request.param)
    with node.client() as c:
        c.call("CONFIG", "SET", "shard-lending", "yes")
    return node


# ---- The thread that runs a command

def test_one_client_wakes_nobody(node):
    shards = shards_of(node)

    def work():
        for i in range(300):
            key = key_on(i % shards, shards)
            assert c.call("SET", key, str(i)) == b"OK"
            assert c.call("GET", key) == str(i).encode()

    with node.client() as c:
        # Every command borrows, except those for the connection's own shard. The margin is for shards that are awake for their cron.
        assert_lent(c, work, lends=600 * (shards - 1) / shards * 0.9, wakes=60)


def test_the_switch(node):
    shards, numbers = shards_of(node), itertools.count()

    def work():
        for i in itertools.islice(numbers, 100):
            assert c.call("INCR", key_on(i % shards, shards)) == i // shards + 1

    with node.client() as c:
        c.call("CONFIG", "SET", "shard-lending", "no")
        until_at_rest(c.pid)
        before = counters(c)
        work()
        assert spent(c, before)["lends"] == 0
        c.call("CONFIG", "SET", "shard-lending", "yes")
        assert_lent(c, work, lends=1)


# ---- commands over several shards

MANY = 200  # This many keys for each shard make a command too large to run in place.


def over_all_shards(c, keys, i):
    """Runs every kind of command that is split by key across shards, and checks its reply."""
    new = key_on(0, len(keys), "new")
    some, value = [x for key in keys for x in (key, f"v{i}")], f"v{i}".encode()
    assert c.call("MSET", *some) == b"OK"
    assert c.call("MGET", *keys, keys[0]) == [value] * (len(keys) + 1)
    assert c.call("MSETNX", new, "x", *some[2:]) == 0
    assert c.call("EXISTS", new, *keys, keys[-1]) == len(keys) + 1
    assert c.call("TOUCH", *keys) == len(keys)
    assert c.call("DEL", *keys, "nothing") == len(keys)
    assert c.call("MSETNX", *some) == 1
    assert c.call("UNLINK", *keys) == len(keys)


def assert_they_wake_nobody(c, keys, rounds):
    done = 8 * rounds  # This is the number of commands.
    assert_lent(c, lambda: [over_all_shards(c, keys, i) for i in range(rounds)], lends=done * (len(keys) - 1) * 0.9, wakes=done / 10)


def test_commands_over_several_shards_wake_nobody(node):
    shards = shards_of(node)
    keys = [key_on(s, shards, "all") for s in range(shards)]
    with node.client() as c:
        assert_they_wake_nobody(c, keys, 40)


@pytest.mark.parametrize("io, fsync", crossing(IOS, ["everysec", "no"]))
def test_nor_do_they_with_a_log(io, fsync, tmp_path):
    """One thread writes all parts of a command before it replies, so every kill finds the command complete."""
    keys = [key_on(s, 3, "all") for s in range(3)]
    for round_ in range(3 if FULL else 2):
        node = start_moon(shards=3, io=io, appendonly="yes", folder=str(tmp_path), args=["--appendfsync", fsync])
        with node.client() as c:
            assert c.call("MGET", *keys) == [b"last%d" % (round_ - 1) if round_ > 0 else None] * 3
            assert_they_wake_nobody(c, keys, 20)
            assert c.call("MSET", *(x for key in keys for x in (key, f"last{round_}"))) == b"OK"
        node.kill()


def calls_of(client, name):
    found = re.search(rb"cmdstat_%s:calls=(\d+),usec=(\d+).*?rejected_calls=(\d+)" % name, client.call("INFO", "commandstats"))
    return [int(n) for n in found.groups()]


def test_they_are_counted_once(node):
    shards = shards_of(node)
    keys = [key_on(s, shards, "count") for s in range(shards)]
    with node.client() as c:
        until_at_rest(c.pid)
        c.call("CONFIG", "RESETSTAT")
        for _ in range(20):
            c.call("MSETNX", *(x for key in keys for x in (key, "v")))
            c.call("MGET", *keys)
        commands = int(re.search(rb"total_commands_processed:(\d+)", c.call("INFO", "stats"))[1])
        assert (calls_of(c, b"msetnx")[0], calls_of(c, b"mget")[0]) == (20, 20)
        assert 40 <= commands <= 45

        def slow_log_entries():
            c.call("SLOWLOG", "RESET")
            c.call("CONFIG", "SET", "slowlog-log-slower-than", "0")
            until_at_rest(c.pid)
            c.call("MGET", *keys)
            c.call("CONFIG", "SET", "slowlog-log-slower-than", "10000")
            entries = [e for e in c.call("SLOWLOG", "GET", "100") if e[3][0] == b"MGET"]
            assert len(entries) in (1, shards) and all(e[4] != b"" for e in entries)
            return len(entries)
        until(lambda: slow_log_entries() == 1)  # If another shard happens to be awake, each logs its own part.


def test_a_refusal_leaves_all_shards_as_they_are(node):
    shards = shards_of(node)
    keys = [key_on(s, shards, "room") for s in range(shards)]
    tries = 0

    def work():
        nonlocal tries
        for name in ("MSET", "MSETNX"):
            with pytest.raises(ReplyError, match="OOM command not allowed"):
                c.call(name, *(x for key in keys for x in (key, "v")))
        tries += 1

    with node.client() as c:
        c.call("CONFIG", "SET", "maxmemory", "1")
        c.call("CONFIG", "RESETSTAT")
        assert_lent(c, work, lends=shards - 1)
        assert calls_of(c, b"mset")[::2] == calls_of(c, b"msetnx")[::2] == [0, tries]
        assert c.call("EXISTS", *keys) == 0
        c.call("CONFIG", "SET", "maxmemory", "0")


def test_a_watched_key_is_seen_to_change(node):
    shards = shards_of(node)
    keys = [key_on(s, shards, "watched") for s in range(shards)]
    with node.client() as c, node.client() as other:
        for key in keys:
            for change in ("MSET", "UNLINK"):
                assert c.call("WATCH", key) == b"OK"
                until_at_rest(c.pid)
                assert other.call(change, *(keys if change == "UNLINK" else (x for k in keys for x in (k, "v")))) in (b"OK", shards)
                assert [c.call("MULTI"), c.call("PING"), c.call("EXEC")] == [b"OK", b"QUEUED", None]


def test_a_part_that_went_by_message_comes_first(node):
    """MGET and DEL of many keys go to several shards as messages. A later command on such a shard must not overtake them by borrowing
    it."""
    shards = shards_of(node)
    keys = [key_on(s, shards, "order") for s in range(shards)]
    with node.client() as c:
        for i in range(60 if FULL else 21):
            settle_every = i % 10 == 0
            if settle_every:
                until_at_rest(c.pid)
            wanted, batch = [], b""
            for s, key in enumerate(keys):
                batch += encode(("SET", key, f"{i}-{s}"))
                wanted.append(b"OK")
            batch += encode(("MGET", *keys * MANY)) + encode(("DEL", *keys * MANY))
            wanted += [[f"{i}-{s}".encode() for s in range(shards)] * MANY, shards]
            for key in keys:
                batch += encode(("APPEND", key, "x")) + encode(("GET", key))
                wanted += [1, b"x"]
            c.send(batch)
            assert [read(c) for _ in wanted] == wanted


# ---- Work for the shard's own thread

def test_time_is_brought_along(node):
    shards = shards_of(node)
    with node.client() as c:
        for s in range(shards):
            key = key_on(s, shards, "due")
            assert c.call("SET", key, "v", "PX", "30") == b"OK"
            let_pass(0.05, "the key expires")
            assert c.call("GET", key) is None
            began = time.monotonic()
            assert c.call("SET", key, "v", "PX", "60000") == b"OK"
            left = c.call("PTTL", key)
            assert 59000 - (time.monotonic() - began) * 1000 < left <= 60000


def unlinked(c, keys, often):
    """Unlinks keys. For the first `often` that were unlinked by borrowing a sleeping shard, returns whether its thread was woken."""
    woken = []
    for key in keys:
        until_at_rest(c.pid)
        until_at_rest(c.pid)
        before = counters(c)
        assert c.call("UNLINK", key) == 1
        told = spent(c, before)
        woken += [told["wakes"] > 0] * (told["lends"] > 0)
        if len(woken) == often:
            break
    return woken


def test_large_values_are_freed_soon(node):
    """A large value is freed in slices by the shard's own thread, which must be woken for it. Otherwise it would sleep until its next
    timer, 50 ms on average."""
    shards, often, seen = shards_of(node), 10, []
    with node.client() as c:
        for shard in range(shards):
            keys = [key_on(shard, shards, f"big{i}-") for i in range(25)]  # On a busy machine, not every command finds the shard asleep.
            c.call("SADD", keys[0], *(f"e{n}" for n in range(1000)))
            assert c.pipeline([("COPY", keys[0], key) for key in keys[1:]]) == [1] * len(keys[1:])
            freed = freed_objects(c)
            seen.append(unlinked(c, keys, often))
            freed += len(keys) - c.call("EXISTS", *keys)
            until(lambda freed=freed: freed_objects(c) >= freed)
    assert sum(not woken for woken in seen) == 1, seen  # Only the connection's own shard needs no wake.
    assert all(sum(woken) >= 0.8 * len(woken) for woken in seen), seen


def test_slow_commands_name_their_client(node):
    shards = shards_of(node)
    with node.client() as c:
        c.call("CLIENT", "SETNAME", "whoever")
        keys = [key_on(s, shards, "slow") for s in range(shards)]
        for key in keys:
            c.call("SET", key, "v")
        until_at_rest(c.pid)
        c.call("SLOWLOG", "RESET")
        c.call("CONFIG", "SET", "slowlog-log-slower-than", "0")
        until_at_rest(c.pid)
        for key in keys:
            c.call("GET", key)
        c.call("CONFIG", "SET", "slowlog-log-slower-than", "10000")
        entries = [e for e in c.call("SLOWLOG", "GET", "100") if e[3][0] == b"GET"]
        assert len(entries) == shards
        assert all(e[5] == b"whoever" for e in entries)


# ---- The WAL

@pytest.mark.parametrize("io", usually("uring", of=IOS))
def test_what_was_answered_survives_a_kill(io, tmp_path):
    """Without a commit wait, a reply leaves once the kernel has the write, whichever thread made it."""
    written = {}

    def work():
        for i in range(200):
            key, value = f"k{len(written)}", str(i).encode()
            assert c.call("SET", key, value) == b"OK"
            written[key] = value
            if i % 50 == 0:
                until_at_rest(c.pid)

    for _ in range(3 if FULL else 2):
        node = start_moon(shards=3, io=io, appendonly="yes", folder=str(tmp_path))
        with node.client() as c:
            for key, value in written.items():
                assert c.call("GET", key) == value, key
            assert_lent(c, work, lends=51)
            node.kill()
    node = start_moon(shards=2, io=io, appendonly="yes", folder=str(tmp_path))
    with node.client() as c:
        assert c.call("DBSIZE") == len(written)
    node.stop()


@pytest.mark.parametrize("io", IOS)
def test_gated_shards_are_not_lent(io, tmp_path):
    numbers = itertools.count()

    def work():
        for i in itertools.islice(numbers, 50):
            assert c.call("INCR", f"n{i}") == 1

    node = start_moon(shards=2, io=io, appendonly="yes", folder=str(tmp_path), args=["--appendfsync", "always"])
    with node.client() as c:
        until_at_rest(c.pid)
        before = counters(c)
        for i in range(50):
            assert c.call("SET", f"k{i}", str(i)) == b"OK"
            assert c.call("GET", f"k{i}") == str(i).encode()
            assert c.call("MSET", f"k{i}", "a", f"k{i + 1}", "b", f"k{i + 2}", "c") == b"OK"
            assert c.call("MGET", f"k{i}", f"k{i + 1}", f"k{i + 2}") == [b"a", b"b", b"c"]
        assert spent(c, before)["lends"] == 0
        c.call("CONFIG", "SET", "appendfsync", "everysec")
        assert_lent(c, work, lends=11)
    node.stop()


# ---- alternating sleep and work

class Talker(threading.Thread):
    """One connection with its own keys on all shards, so that it can predict every reply."""

    def __init__(self, node, number, shards, stop):
        super().__init__(daemon=True)
        self.client = node.client()
        self.rng = random.Random(number)
        self.stop = stop
        self.keys = [f"t{number}:{i}" for i in range(8 * shards)]
        self.values = {}
        self.done = 0
        self.error = None

    def draw(self):
        key = self.rng.choice(self.keys)
        kind = self.rng.randrange(6)
        old = self.values.get(key)
        if kind <= 1:
            return ("GET", key), old
        if kind == 2:
            self.values[key] = str(self.rng.randrange(10**6)).encode() * self.rng.choice((1, 1, 1, 40))
            return ("SET", key, self.values[key]), b"OK"
        if kind == 3:
            self.values[key] = (old or b"") + b"+"
            return ("APPEND", key, "+"), len(self.values[key])
        if kind == 4:
            self.values.pop(key, None)
            return ("UNLINK", key), int(old is not None)
        some = self.rng.sample(self.keys, 3)
        return ("MGET", *some), [self.values.get(k) for k in some]

    def run(self):
        try:
            while not self.stop.is_set():
                drawn = [self.draw() for _ in range(self.rng.choice((1, 1, 1, 2, 5, 40)))]
                self.client.send(b"".join(encode(request) for request, _ in drawn))
                for request, wanted in drawn:
                    got = read(self.client)
                    assert got == wanted, (request, got, wanted)
                self.done += len(drawn)
                if self.rng.randrange(3) == 0:
                    let_pass(self.rng.choice((0.0002, 0.001, 0.004, 0.02)), "paces the load")
        except Exception as error:  # The test reports this error.
            self.error = error


@pytest.mark.parametrize("shards, io", [*SETUPS, *([(8, "uring")] if FULL else [])])
def test_sleep_and_work_alternate(shards, io, tmp_path, request):
    """Shards fall asleep and are borrowed, woken, paused by CONFIG SET, queried by INFO and iterated by SCAN."""
    seconds = 60 if FULL else 1
    node = start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path))
    end, stop = time.monotonic() + seconds, threading.Event()
    talkers = [Talker(node, number, shards, stop) for number in range(6)]

    def is_enough():
        return spent(c, before)["lends"] > 100 and sum(t.done for t in talkers) > 100 * seconds

    with node.client() as c:
        request.addfinalizer(stop.set)
        before = counters(c)
        for t in talkers:
            t.start()
        rounds = 0
        while time.monotonic() < end or (not is_enough() and time.monotonic() < end + 60):
            rounds += 1
            assert c.call("CONFIG", "SET", "maxmemory", "0", "timeout", str(rounds % 2 * 1000)) == b"OK"
            if rounds % 7 == 0:
                assert c.call("CONFIG", "SET", "appendfsync", ("no", "everysec")[rounds % 2]) == b"OK"
            c.call("SCAN", "0")
            c.call("DBSIZE")
            let_pass(0.01, "paces the load")
        stop.set()
        for t in talkers:
            t.join(60)
            assert not t.is_alive()
            assert t.error is None, t.error
            t.client.close()
        assert spent(c, before)["lends"] > 100
        assert sum(t.done for t in talkers) > 100 * seconds
        total = sum(len(t.values) for t in talkers)
        assert c.call("DBSIZE") == total
    node.stop()

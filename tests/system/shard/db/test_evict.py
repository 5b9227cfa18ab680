"""Tests maxmemory: which keys are evicted, how close the node stays to the limit, and which clients are notified."""
import bisect
import itertools
import random
import shutil
import time

import pytest

from moonlib.pair import DEBUG
from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.server import start_moon, start_oracle
from moonlib.setups import usually
from moonlib.together import let_pass, until, until_at_rest
from moonlib.workspaces import MODES, Workspace

MIB = 1 << 20
SLACK = 1 << 16  # This allows for the reply that is being written.
POLICIES = ("allkeys-lru", "allkeys-lfu", "allkeys-random", "allkeys-lrm", "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl")


def info(client, section="everything"):
    lines = client.call("INFO", section).decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


def counted(client):
    """Returns the memory that counts against the limit."""
    now = info(client, "memory")
    return int(now["used_memory"]) - int(now["mem_not_counted_for_evict"])


def write(client, numbers, value="x" * 100, *options):
    head, tail = encode(["SET", "KEY", value, *options]).split(b"$3\r\nKEY\r\n")
    for some in chunks(numbers, 500):
        client.send(b"".join(b"%s$%d\r\n%s\r\n%s" % (head, len(key), key, tail) for key in (b"k%d" % i for i in some)))
        assert set(client.read_bytes(5 * len(some)).split(b"\r\n")) == {b"+OK", b""}


def chunks(numbers, size):
    numbers = iter(numbers)
    while some := list(itertools.islice(numbers, size)):
        yield some


def all_keys(client):
    cursor, keys = b"0", set()
    while True:
        lines = client.call_raw("SCAN", cursor, "COUNT", 1000).split(b"\r\n")  # No key contains a line break.
        cursor = lines[2]
        keys.update(lines[5::2])
        if cursor == b"0":
            return keys


@pytest.mark.parametrize("shards,policy", [(4, "allkeys-lru")] +
                         [(1, policy) for policy in usually("volatile-lfu", "allkeys-random", "allkeys-lrm", of=POLICIES)])
def test_writes_go_on_near_the_limit(shards, policy, tmp_path):
    """Evicted keys stay gone after a restart."""
    limit = (6 if shards == 1 else 8) * MIB  # Four shards and their tables take 5.5 MiB without any key.
    args = ["--maxmemory", limit, "--maxmemory-policy", policy]
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=args) as node, node.client() as c:
        write(c, range(50_000), "x" * 100, "EX", "10000")
        until(lambda: counted(c) < limit + MIB / 2, pause=0.01)
        assert counted(c) > limit - MIB
        c.call("CONFIG", "SET", "maxmemory", 0)  # The replies need memory too.
        now = info(c)
        assert now["maxmemory_policy"] == policy
        assert int(now["evicted_keys"]) == 50_000 - c.call("DBSIZE") > 5000
        kept = all_keys(c)
        assert len(kept) == c.call("DBSIZE")
        node.kill()
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert all_keys(c) == kept


def test_large_values_make_room_among_small_ones():
    """One time slice of eviction per write is not enough for large values: the node would grow to ten times its limit."""
    args = ["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]
    with start_moon(args=args) as node, node.client() as c:
        write(c, range(110_000))
        for some in chunks(range(400), 10):
            assert set(c.pipeline([("SET", f"large{i}", "x" * 60_000) for i in some])) == {b"OK"}
            assert counted(c) < 20 * MIB


def test_what_a_limit_would_count_is_told_before_there_is_one():
    """Operators and Redis's tests choose maxmemory from the counted memory, so it is reported even without a limit. Most working memory
    does not count."""
    with start_moon() as node, node.client() as c, node.client() as sender:
        sender.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$9000000\r\n" + bytes(8_000_000))
        until(lambda: int(info(c)["used_memory"]) > 8_000_000)
        before = counted(c)
        c.call("CONFIG", "SET", "maxmemory", "100mb")
        assert abs(counted(c) - before) < SLACK


def test_only_keys_with_an_expiry_go():
    with start_moon(args=["--maxmemory-policy", "volatile-lru"]) as node, node.client() as c:
        write(c, range(2000))
        write(c, range(2000, 4000), "x" * 100, "EX", "10000")
        c.call("CONFIG", "SET", "maxmemory", counted(c) + 50_000)
        write(c, range(4000, 5500))
        assert c.call("EXISTS", *(f"k{i}" for i in range(2000))) == 2000
        assert c.call("EXISTS", *(f"k{i}" for i in range(4000, 5500))) == 1500
        with pytest.raises(ReplyError, match="^OOM command not allowed when used memory > 'maxmemory'"):
            for i in range(10_000):
                c.call("SET", f"more{i}", "x" * 100)
        assert "expires=0" in info(c)["db0"]
        assert c.call("DEL", "k0") == 1  # A command that frees memory is never refused.
        c.call("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
        write(c, range(10_000, 20_000))


@pytest.mark.parametrize("policy", usually("volatile-lru", "volatile-ttl", "allkeys-random", of=POLICIES))
@pytest.mark.parametrize("limited", ["node", *MODES])
def test_keys_that_must_stay_are_spared_among_their_neighbours(limited, policy):
    """A victim is sampled from the node or from a workspace, or lies next to another one in memory. Each way must spare the same keys."""
    with start_moon(shards=1, args=[*DEBUG, "--maxmemory", "1gb", "--maxmemory-policy", policy]) as node, node.client() as admin:
        ws = None if limited == "node" else Workspace(node, limited, "KEYS", 4001)
        c, prefix = (ws.client(), ws.prefix) if ws else (node.client(), b"")
        blessed, locked, lasting = ([f"k{i}" for i in range(first, 4000, 40)] for first in (0, 1, 2))
        c.pipeline([("MQ", "CREATE", "queue"), ("EXPIRE", "queue", 10000)])
        write(c, range(4000), "x" * 100, "EX", "10000")
        c.pipeline([*(("BLESS", "SET", key, "NO-EVICT") for key in blessed), *(("PERSIST", key) for key in lasting)])
        admin.pipeline([("DEBUG", "LOCK-KEY", prefix + key.encode(), 1) for key in locked])
        if not ws:
            admin.call("CONFIG", "SET", "maxmemory", counted(admin))
        write(c, range(4000, 10000), "x" * 100, "EX", "10000")
        assert int(info(admin)["evicted_keys"]) > 3000
        admin.call("CONFIG", "SET", "maxmemory", 0)
        admin.pipeline([("DEBUG", "LOCK-KEY", prefix + key.encode(), 0) for key in locked])
        assert [c.call("EXISTS", *keys) for keys in (blessed, locked, ["queue"])] == [100, 100, 1]
        assert policy.startswith("allkeys") or c.call("EXISTS", *lasting) == 100


@pytest.mark.parametrize("lasting", [0, 20000])
def test_a_tagged_workspace_keeps_finding_keys_with_an_expiry(lasting):
    with start_moon(shards=1, args=["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"]) as node:
        c = Workspace(node, "TAGGED", "KEYS", lasting + 2000).client()
        write(c, range(lasting), "x")
        write(c, range(lasting, lasting + 20000), "x", "EX", "10000")


def test_nothing_is_evicted_during_a_pause_or_inside_a_transaction():
    with start_moon(shards=1, appendonly="yes", args=["--maxmemory-policy", "allkeys-random"]) as node, node.client() as c:
        write(c, range(1000))
        c.pipeline([("CLIENT", "PAUSE", 60000, "WRITE"), ("CONFIG", "SET", "maxmemory", 1)])
        until_at_rest(node.pid)
        assert c.pipeline([("DBSIZE",), ("CONFIG", "SET", "maxmemory", 0), ("CLIENT", "UNPAUSE")])[0] == 1000
        c.call("CONFIG", "SET", "maxmemory", counted(c))
        before, *_, after = c.pipeline([("MULTI",), ("DBSIZE",), *(("SET", i, "x" * 1000) for i in range(100)), ("DBSIZE",), ("EXEC",)])[-1]
        assert after == before + 100


def test_the_soonest_go_first():
    with start_moon(args=["--maxmemory-policy", "volatile-ttl", "--maxmemory-samples", "10"]) as node, node.client() as c:
        for some in chunks(range(20_000), 500):
            c.pipeline([("SET", f"k{i}", "x" * 100, "EX", 1000 + i) for i in some])
        limit = counted(c) - 1_000_000
        c.call("CONFIG", "SET", "maxmemory", limit)
        until(lambda: counted(c) <= limit + SLACK, pause=0.01)
        c.call("CONFIG", "SET", "maxmemory", 0)  # No more keys may be evicted while the rest are counted.
        left = [c.call("EXISTS", *(f"k{i}" for i in range(start, start + 5000))) for start in range(0, 20_000, 5000)]
        gone = [5000 - n for n in left]
        # About 6,500 keys are evicted. Random eviction would take a quarter of them from the first 5,000 keys, and half from the last
        # 10,000.
        assert gone[0] > sum(gone) / 2 > 1000 and sum(gone[2:]) < 50, gone


def test_a_lower_limit_is_reached_without_writes():
    with start_moon(shards=2, args=["--maxmemory-policy", "allkeys-lru"]) as node, node.client() as c:
        write(c, range(50_000))
        limit = counted(c) // 2
        c.call("CONFIG", "SET", "maxmemory", limit)
        until(lambda: counted(c) <= limit + SLACK, pause=0.01)
        assert counted(c) > 0.9 * limit


def test_more_than_the_limit_is_loaded_and_then_evicted(tmp_path):
    """The data is loaded from a Moon WAL, and from an append-only file of redis-server."""
    for folder in ("log", "aof"):
        (tmp_path / folder).mkdir()
    with start_moon(appendonly="yes", folder=str(tmp_path / "log")) as node, node.client() as c:
        write(c, range(50_000))
        limit = counted(c) // 2
    with start_oracle(folder=str(tmp_path / "aof"), args=["--appendonly", "yes"]) as oracle, oracle.client() as c:
        write(c, range(50_000))
    for folder in ("log", "aof"):
        for policy in ("allkeys-lru", "noeviction"):
            args = ["--maxmemory", str(limit), "--maxmemory-policy", policy]
            copy = shutil.copytree(tmp_path / folder, tmp_path / (folder + policy))
            with start_moon(appendonly="yes", folder=str(copy), args=args) as node, node.client() as c:
                if policy == "noeviction":
                    assert c.call("DBSIZE") == 50_000
                    with pytest.raises(ReplyError, match="^OOM"):
                        c.call("SET", "k", "v")
                    continue
                until(lambda: counted(c) <= limit + SLACK, pause=0.01)
                assert 10_000 < c.call("DBSIZE") < 40_000


def test_one_shard_has_all_that_can_go():
    """Shards with nothing to evict wake the shard that has the keys, instead of refusing writes."""
    with start_moon(shards=4, args=["--maxmemory-policy", "allkeys-lru"]) as node, node.client() as c:
        c.pipeline([("SET", "{a}%d" % i, "x" * 10_000) for i in range(1000)])
        c.call("CONFIG", "SET", "maxmemory", counted(c) - 100_000)
        for i in range(300):
            assert c.call("SET", "k%d" % i, "x" * 10_000) == b"OK"
        assert 100 < int(info(c)["evicted_keys"]) < 600


def test_those_who_listen_are_told():
    args = ["--maxmemory-policy", "allkeys-random", "--notify-keyspace-events", "Eeg"]
    with start_moon(args=args) as node, node.client() as c, node.client(resp=3) as tracks, node.client() as hears:
        write(c, range(1000))
        hears.call("SUBSCRIBE", "__keyevent@0__:evicted")
        tracks.call("CLIENT", "TRACKING", "ON")
        tracks.call("MGET", *(f"k{i}" for i in range(1000)))
        c.call("CONFIG", "SET", "maxmemory", counted(c) - 20_000)
        until(lambda: c.call("DBSIZE") < 950, pause=0.01)
        c.call("CONFIG", "SET", "maxmemory", 0)
        gone = {k for k in (b"k%d" % i for i in range(1000)) if not c.call("EXISTS", k)}
        assert len(gone) > 50
        assert {to_python(parse(hears.read_raw()))[2] for _ in gone} == gone
        forgotten = set()
        while len(forgotten) < len(gone):
            kind, keys = to_python(parse(tracks.read_raw()))
            assert kind == b"invalidate"
            forgotten.update(keys)
        assert forgotten == gone


def test_use_is_told():
    """LFU decay is turned off, because a minute boundary may fall between any two commands."""
    with start_moon(args=["--maxmemory-policy", "allkeys-lfu", "--lfu-decay-time", 0]) as node, node.client() as c:
        c.call("SET", "k", "v")
        assert c.call("OBJECT", "FREQ", "k") == 5
        c.pipeline([("GET", "k")] * 500)
        assert 8 < c.call("OBJECT", "FREQ", "k") < 60
        with pytest.raises(ReplyError, match="^ERR An LFU maxmemory policy is selected, idle time not tracked"):
            c.call("OBJECT", "IDLETIME", "k")
        c.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        began = time.monotonic()
        c.call("SET", "k", "v")
        let_pass(2.1, "the key is idle")
        assert 2 <= c.call("OBJECT", "IDLETIME", "k") <= time.monotonic() - began + 1
        c.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lrm")
        c.call("GET", "k")  # Under allkeys-lrm a read does not reset the idle time, because it does not modify the key.
        assert c.call("OBJECT", "IDLETIME", "k") >= 2
        c.call("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
        # The idle time is in whole seconds, and a second boundary may fall between the two commands, so retry.
        assert any(c.pipeline([("GET", "k"), ("OBJECT", "IDLETIME", "k")])[1] == 0 for _ in range(3))


# ---- MEMORY

def test_memory_tells_what_is_used():
    with start_moon(shards=2, args=["--maxmemory-policy", "allkeys-lru"]) as node, node.client(resp=3) as c:
        before = c.call("MEMORY", "STATS")
        assert before[b"keys.count"] == 0 and 0 < before[b"startup.allocated"] <= before[b"total.allocated"] * 2
        write(c, range(50_000))
        c.call("RPUSH", "l", *("x" * 50 for _ in range(10_000)))
        c.call("SELECT", 3)
        c.call("SET", "k", "v")
        now = c.call("MEMORY", "STATS")
        assert now[b"keys.count"] == 50_002 and 100 < now[b"keys.bytes-per-key"] < 200
        assert set(now) - set(before) == {b"db.0", b"db.3"}
        assert now[b"db.0"][b"overhead.hashtable.main"] > 50_000 * 8
        assert 6 * MIB < now[b"dataset.bytes"] < now[b"total.allocated"] <= now[b"peak.allocated"]
        c.call("SELECT", 0)
        assert 116 <= c.call("MEMORY", "USAGE", "k1") <= 144
        assert 500_000 < c.call("MEMORY", "USAGE", "l", "SAMPLES", 1) < 600_000
        assert c.call("MEMORY", "USAGE", "none") is None
        assert b"Nothing about it needs attention." in c.call("MEMORY", "DOCTOR")
        c.call("CONFIG", "SET", "maxmemory", counted(c) + 1000)
        assert b"evicts keys" in c.call("MEMORY", "DOCTOR")
        c.call("CONFIG", "SET", "maxmemory", 0)
        assert c.call("MEMORY", "PURGE") == b"OK"
        assert len(c.call("MEMORY", "MALLOC-STATS")) > 40


# ---- Comparison with redis-server

def zipf(count, keys, seed):
    rng = random.Random(seed)
    sums = list(itertools.accumulate(1 / i for i in range(1, keys + 1)))
    return [bisect.bisect(sums, rng.random() * sums[-1]) for _ in range(count)]


def count_hits(client, keys):
    """Uses the server as a cache, storing each key that is missing, and returns the number of hits."""
    found = client.pipeline([("GET", f"k{i}") for i in keys])
    missing = [i for i, value in zip(keys, found) if value is None]
    if missing:
        assert set(client.pipeline([("SET", f"k{i}", "x" * 200) for i in missing])) == {b"OK"}
    return len(keys) - len(missing)


@pytest.mark.full
@pytest.mark.parametrize("policy", ("allkeys-lru", "allkeys-lfu"))
def test_as_many_hits_as_redis(policy):
    """The tables of the 16,384 slots take about 1 MB however few keys they hold. So at a limit of 5 MB Moon holds an eighth
    fewer keys than Redis, and at this one a few more."""
    args = ["--maxmemory", "10mb", "--maxmemory-policy", policy]
    trace = zipf(260_000, 110_000, seed=7)
    with start_oracle(args=args) as oracle, oracle.client() as peer, start_moon(args=args) as node, node.client() as c:
        # Both servers age keys by the second, so the slower one would evict more accurately. They therefore run alternately.
        turns = [(count_hits(peer, some), count_hits(c, some)) for some in chunks(trace, 50)]
        theirs, ours = (sum(hits) / len(trace) for hits in zip(*turns))
        assert int(info(c)["evicted_keys"]) > 1000
        print(f"{policy}: {ours:.4f} with {c.call('DBSIZE')} keys, redis-server {theirs:.4f} with {peer.call('DBSIZE')}")
    assert ours > theirs - 0.005


@pytest.mark.parametrize("policy", ["allkeys-lfu", "volatile-ttl", "allkeys-lru"])
def test_the_least_useful_keys_of_the_node_go_whatever_their_shard(policy):
    with start_moon(shards=4, args=["--maxmemory", "16mb", "--maxmemory-policy", policy, "--lfu-log-factor", 0]) as node, node.client() as c:
        sessions = [f"session:{i}" for i in range(2000)]
        c.pipeline([("SET", f"{{pages}}:old:{i}", "p" * 2000, "EX", 1000) for i in range(4000)])
        if policy == "allkeys-lru":
            until(lambda: c.call("OBJECT", "IDLETIME", "{pages}:old:3999") >= 3, pause=0.1)
        c.pipeline([("SET", key, "s" * 500, "EX", 100000) for key in sessions])
        for start in range(0, 3500, 100):
            c.call("TOUCH", *sessions)
            c.pipeline([("SET", f"{{pages}}:{i}", "p" * 2000, "EX", 2000) for i in range(start, start + 100)])
        assert c.call("DBSIZE") < 9000 and c.call("EXISTS", *sessions) >= 1950

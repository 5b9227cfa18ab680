"""Memory comes back after deletes, and a cache keeps near its limit whatever sizes its values have.

MOON_DRIFT_SECONDS sets the length of the drifting cache: 3600 is the hour that the limit is stated for."""
import os
import random
import time

import pytest

from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.together import until

DEBUG = ["--enable-debug-command", "yes"]
EAGER = ["--active-defrag-ignore-bytes", 1, "--active-defrag-threshold-lower", 0, "--active-defrag-cycle-min", 50, "--active-defrag-cycle-max", 50]
# Each adds element i of `size` bytes, and removes it. A key has `each` elements.
KINDS = {
    "strings": ("'SET', key, text", "'DEL', key", 1, 300),
    "blobs": ("'SET', key, text", "'DEL', key", 1, 1500),
    "timed hashes": ("'HSETEX', key, 'EX', 9999, 'FIELDS', 1, i, text", "'HDEL', key, i", 10000, 200),
    "sets": ("'SADD', key, i .. text", "'SREM', key, i .. text", 10000, 200),
    "sorted sets": ("'ZADD', key, i % 7, i .. text", "'ZREM', key, i .. text", 10000, 200),
    "lists": ("'RPUSH', key, text, text, text, text, text", "'DEL', key", 1, 1700),
    "streams": ("'XADD', key, '*', 'f', text", "'DEL', key", 1, 1500),
}


def figure(client, name):
    return int(next(line for line in client.call("INFO", "everything").split() if line.startswith(name.encode() + b":")).split(b":")[1])


def measures_pages(client):
    return b"mem_allocator:jemalloc" in client.call("INFO", "memory")


@pytest.mark.parametrize("kind", KINDS)
def test_memory_comes_back_and_nothing_changes(kind):
    add, remove, each, size = KINDS[kind]
    count = 24_000_000 // (size * (5 if kind == "lists" else 1))
    loop = f"local text = string.rep('x', {size}) for i = 1, {count} do local key = 'k' .. math.floor(i / {each}) %s end"
    with start_moon(shards=2, args=[*DEBUG, *EAGER, "--activedefrag", "no", "--busy-reply-threshold", 0]) as node, node.client() as c:
        c.call("EVAL", loop.replace("%s", f"redis.call({add})"), 0)
        c.call("EVAL", loop.replace("%s", f"if i % 5 ~= 0 then redis.call({remove}) end"), 0)
        digest = c.call("DEBUG", "DIGEST")
        c.call("CONFIG", "SET", "activedefrag", "yes")
        until(lambda: figure(c, "active_defrag_cycles") >= 2 and figure(c, "active_defrag_hits") > 0, pause=0.05)
        if measures_pages(c):
            until(lambda: figure(c, "resident_fragmentation") < 7 << 20, pause=0.05)
        assert c.call("DEBUG", "DIGEST") == digest
        c.call("EVAL", loop.replace("%s", f"if i % 5 == 0 then assert(redis.call({remove}) == 1) end"), 0)
        assert c.call("DBSIZE") == 0


def test_small_hashes_with_field_times_are_packed():
    with start_moon() as node, node.client() as c:
        c.call("SET", "first", 1, "EX", 999)
        before = figure(c, "used_memory_dataset")
        c.pipeline([("HSETEX", f"session:{i}", "EX", 999, "FIELDS", 3, "user", i, "cart", "abcdefgh", 7, "0123456789abcdef") for i in range(1000)])
        assert figure(c, "used_memory_dataset") - before <= 120 * 1000
        assert c.call("OBJECT", "ENCODING", "session:1") == b"listpackex"
        assert c.call("HPERSIST", "session:1", "FIELDS", 3, "user", "cart", 7) == [1, 1, 1]
        assert c.call("OBJECT", "ENCODING", "session:1") == b"listpack"
        assert c.call("HGETALL", "session:1") == [b"user", b"1", b"cart", b"abcdefgh", b"7", b"0123456789abcdef"]


def test_a_cache_whose_sizes_drift_keeps_near_its_limit():
    limit, seconds = 128 << 20, float(os.environ.get("MOON_DRIFT_SECONDS", "60" if FULL else "4"))
    draw, most, turn = random.Random(1), 0, 0
    careless = [("FT.AGGREGATE", "i", "*", "LOAD", 1, "@tags", *"APPLY split(@tags) AS a APPLY @a AS b APPLY @a AS c GROUPBY 3 @a @b @c".split()),
                ("GRAPH.RO_QUERY", "g", "MATCH (a), (b), (c) RETURN a, b, c"), ("FT.SEARCH", "i", "@tags:{7}")]
    with start_moon(shards=2, args=["--maxmemory", limit, "--maxmemory-policy", "volatile-lru"]) as node, node.client() as c:
        if not measures_pages(c):
            pytest.skip("a sanitizer has its own allocator")
        c.call("FT.CREATE", "i", "PREFIX", 1, "doc:", "SCHEMA", "tags", "TAG")
        c.call("HSET", "doc:1", "tags", ",".join(map(str, range(200))))
        c.call("GRAPH.QUERY", "g", "UNWIND range(1, 1000) AS i CREATE (:N {i: i})")
        end = time.monotonic() + seconds
        while time.monotonic() < end or figure(c, "evicted_keys") == 0:
            if turn % 100 == 0:
                usual = draw.choice([60, 200, 450, 900, 1500, 3000, 6000])
            size, start = int(usual * draw.uniform(0.8, 1.2)), turn * 10000
            count, tail = min(5000, 1_000_000 // size), encode(["x" * size, "EX", 9999])[4:]
            c.send(b"".join(b"*5\r\n$3\r\nSET\r\n$12\r\nk%011d\r\n%s" % (start + i, tail) for i in range(count)))
            assert c.read_bytes(5 * count) == b"+OK\r\n" * count
            old = [f"k{draw.randrange(turn + 1) * 10000 + i:011}" for i in range(200)]
            c.pipeline([("DEL", *old[:50]), ("TOUCH", *old[50:])])
            if turn % 40 == 39:
                c.call_raw(*draw.choice(careless))
            most = max(most, figure(c, "used_memory_rss"))
            turn += 1
        print(f"{turn} turns, at most {most / limit:.3f} of maxmemory, {figure(c, 'active_defrag_cpu_milliseconds')} ms of compaction")
        assert most < 1.25 * limit

"""Commands cost what Redis documents for them. Each test compares the server's CPU time at two sizes, with a wide margin.
tests/bench/complexity.py does the same for all commands."""
import collections
import random

import pytest

from moonlib.psync import info
from moonlib.resp import encode, parse
from moonlib.server import start_moon, start_oracle
from moonlib.together import until
from moonlib.watch import cpu_seconds

SLACK_SECONDS = 0.03


@pytest.fixture(name="node")
def fixture_node():
    with start_moon() as node:
        yield node


def cost(c, work):
    before = cpu_seconds(c)
    work()
    return cpu_seconds(c) - before


def grow(c, call, count):
    c.call("EVAL", f"for i = 1, {count} do redis.call({call}) end", 0)


def skip_replies(client):
    """Sends a PING, and discards all replies up to its reply without parsing them."""
    client.send(encode(["PING", "the end"]))
    tail = b""
    while not tail.endswith(b"the end\r\n"):
        tail = tail[-20:] + client.socket.recv(1 << 20)


@pytest.mark.parametrize("add, draw", [("'sadd', KEY, 'e' .. i", "SRANDMEMBER"), ("'hset', KEY, i, i", "HRANDFIELD"), ("'zadd', KEY, i, i", "ZRANDMEMBER")])
def test_a_draw_costs_by_its_count(node, add, draw):
    with node.client() as c:
        grow(c, add.replace("KEY", "'small'"), 600)
        grow(c, add.replace("KEY", "'large'"), 60_000)
        small, large = (cost(c, lambda key=key: c.pipeline_raw([[draw, key, 10]] * 500)) for key in ("small", "large"))
        assert large < 4 * small + SLACK_SECONDS
        drawn = c.pipeline([[draw, "small", 60]] * 300)
    assert all(len(set(members)) == 60 for members in drawn)
    times = collections.Counter(member for members in drawn for member in members)
    assert len(times) == 600 and max(times.values()) < 75  # About 30 are expected.


def test_spop_logs_what_it_pops(tmp_path):
    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        grow(c, "'sadd', 's', i .. string.rep('x', 100)", 60_000)
        popped = [member for count in (2, 700, 30_000) for member in c.call("SPOP", "s", count)]
        assert len(set(popped)) == 30_702
    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        assert c.call("SCARD", "s") == 60_000 - 30_702 and not any(c.call("SMISMEMBER", "s", *popped))


@pytest.mark.parametrize("subscribe, leave", [("SUBSCRIBE", None), ("SUBSCRIBE", "UNSUBSCRIBE"), ("PSUBSCRIBE", "PUNSUBSCRIBE"),
                                              ("SSUBSCRIBE", "SUNSUBSCRIBE"), ("PSUBSCRIBE", "RESET")])
def test_ending_subscriptions_costs_no_more_than_making_them(node, subscribe, leave):
    with node.client() as c, node.client(resp=3) as subscriber:
        def send(*words):
            subscriber.send(encode(words))
            skip_replies(subscriber)

        def end():
            if leave:
                send(leave)
            else:
                subscriber.close()
            until(lambda: all(info(c, "stats")[f"pubsub{kind}"] == "0" for kind in ("_channels", "_patterns", "shard_channels")))

        made = cost(c, lambda: send(subscribe, *(f"user:{i}" for i in range(40_000))))
        assert cost(c, end) < 3 * made + SLACK_SECONDS


@pytest.mark.parametrize("pattern", ("user:%d:*", "*:user:%d", "events:*:%d"))
def test_publish_does_not_try_every_pattern(node, pattern):
    with node.client() as c, node.client(resp=3) as subscriber:
        def publish():
            return cost(c, lambda: c.pipeline_raw([["PUBLISH", "events:user:x:y", "m"]] * 2000))

        alone = publish()
        subscriber.send(encode(["PSUBSCRIBE", *(pattern % i for i in range(10_000))]))
        skip_replies(subscriber)
        assert publish() < 4 * alone + SLACK_SECONDS


def test_patterns_match_as_in_redis(node):
    rng = random.Random(1)
    patterns = sorted({"".join(rng.choices("aab*?[]\\^-", k=rng.randrange(6))) for _ in range(1500)})
    channels = ["".join(rng.choices("aaabb*]\\", k=rng.randrange(6))) for _ in range(300)]

    def heard(server):
        with server.client() as c, server.client(resp=3) as subscriber:
            subscriber.send(encode(["PSUBSCRIBE", *patterns]) + encode(["PUNSUBSCRIBE", *patterns[::3]]))
            skip_replies(subscriber)
            counts = c.pipeline([["PUBLISH", channel, "m"] for channel in channels])
            return counts, sorted(subscriber.read_raw() for _ in range(sum(counts)))

    with start_oracle() as redis:
        assert heard(node) == heard(redis)


@pytest.mark.heavy
def test_a_write_does_not_try_every_prefix(node):
    with node.client() as c, node.client(resp=3) as tracker:
        def write():
            return cost(c, lambda: c.pipeline_raw([["SET", f"other:{i}", 1] for i in range(5000)]))

        alone = write()
        tracker.call("CLIENT", "TRACKING", "ON", "BCAST", *(word for i in range(2000) for word in ("PREFIX", f"user:{i}:")))
        assert write() < 4 * alone + SLACK_SECONDS


def test_the_keys_of_an_mset_on_one_shard_come_in_one_invalidation():
    """The reader's thread is kept awake, so that it would find the first keys before the last are there."""
    keys = [f"{{t}}{i}" for i in range(500)]
    with start_moon(shards=2, args=["--shard-lending", "no"]) as node, node.client() as c:
        trackers = [node.client(resp=3) for _ in range(4)]
        for tracker in trackers:
            tracker.call("CLIENT", "TRACKING", "ON", "BCAST")
        for _ in range(20):
            c.send(encode(["MSET", *(word for key in keys for word in (key, 1))]))
            for tracker in trackers:
                tracker.send(b"PING\r\n" * 50)
            c.read_raw()
            for tracker in trackers:
                told = [raw for raw in (tracker.read_raw() for _ in range(51)) if raw.startswith(b">")]
                assert [len(parse(raw).held[1].held) for raw in told] == [len(keys)]


def test_blpop_is_linear_in_its_keys(node):
    with node.client() as c:
        keys = [f"key:{i}" for i in range(20_000)]
        looked = cost(c, lambda: c.call("EXISTS", *keys))
        assert cost(c, lambda: c.call("BLPOP", *keys, keys[0], 0.001)) < 10 * looked + SLACK_SECONDS


def test_a_push_runs_no_more_waiters_than_it_serves(node):
    with node.client() as c:
        c.pipeline([["MQ", "CREATE", "q"], ["MQ", "CREATE", "unwatched"]])
        waiters = [node.client() for _ in range(400)]
        for count, waiter in enumerate(waiters, 1):
            waiter.send(encode(["MQ", "POP", "q", "BLOCK", 0]))
            if count <= 3 or count == len(waiters):
                until(lambda count=count: info(c, "clients")["blocked_clients"] == str(count))
        # A delayed message is not deliverable yet, so pushing it must not cost anything for each blocked client.
        alone, watched = (cost(c, lambda key=key: c.pipeline_raw([["MQ", "PUSH", key, "f", "later", "DELAY", 3_600_000]] * 3000)) for key in ("unwatched", "q"))
        assert watched < 4 * alone + SLACK_SECONDS
        c.pipeline([["MQ", "PUSH", "q", "f", f"number {i}"] for i in range(3)])
        assert all(b"number %d" % i in waiters[i].read_raw() for i in range(3))


@pytest.mark.parametrize("write", (["LTRIM", "l", 0, 99], ["LMOVE", "l", "l", "LEFT", "LEFT"], ["RPOPLPUSH", "l", "l"], ["BLMOVE", "l", "l", "RIGHT", "LEFT", 1]))
def test_a_write_that_changes_nothing_is_told_as_in_redis(node, write):
    def told(server):
        with server.client(resp=3) as c, server.client() as other:
            c.pipeline([["RPUSH", "l", "a"], ["CLIENT", "TRACKING", "ON"], ["LLEN", "l"], ["WATCH", "l"]])
            other.call(*write)
            return c.read_raw(), c.pipeline_raw([["MULTI"], ["LLEN", "l"], ["EXEC"]])[-1]

    with start_oracle() as redis:
        assert told(node) == told(redis) == (b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nl\r\n", b"_\r\n")


@pytest.mark.parametrize("pending, trim", [(True, "MAXLEN ~ 49990"), (False, "MAXLEN 10")])
def test_trimming_acknowledged_entries_does_not_walk_the_stream(node, pending, trim):
    with node.client() as c:
        grow(c, "'xadd', 's', i, 'f', i", 50_000)
        c.call("XGROUP", "CREATE", "s", "g", 0)
        c.call("EVAL", "redis.call('xreadgroup', 'group', 'g', 'c', 'count', ARGV[1], 'streams', 's', '>')", 0, 50_000 if pending else 5)
        c.call("XACK", "s", "g", 2, 4)
        assert c.call("XTRIM", "s", *trim.split(), "ACKED") == 2
        assert cost(c, lambda: c.pipeline([["XTRIM", "s", *trim.split(), "ACKED"]] * 200)) < SLACK_SECONDS

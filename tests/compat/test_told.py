"""Compares pub/sub with redis-server. Several clients act in a scripted order, and each must get the same replies and messages."""
import pytest

from moonlib.setups import crossing
from moonlib.told import play

SHARDS = [1, 2, 4]

SCRIPTS = {
    "what CLIENT refuses": [
        *[("a", "CLIENT", *line.split()) for line in (
            "KILL ID x", "KILL ID 0", "KILL ID 999998 ID 999999", "KILL TYPE x", "KILL SKIPME x", "KILL USER x", "KILL x y", "KILL x", "KILL ID 1 x", "KILL ADDR x LADDR y",
            "KILL TYPE pubsub SKIPME no", "LIST TYPE x", "LIST TYPE master", "LIST TYPE pubsub", "LIST ID", "LIST ID x", "LIST ID 999999", "LIST x", "LIST TYPE",
            "PAUSE x", "PAUSE -1", "PAUSE 0", "PAUSE 0 x", "PAUSE 0 write x", "UNPAUSE x", "UNPAUSE", "UNBLOCK x", "UNBLOCK 999999 x", "UNBLOCK 999999 timeout",
            "NO-EVICT x", "NO-EVICT on", "REPLY x", "GETREDIR x", "TRACKINGINFO x", "SETNAME", "NOPE", "CACHING x", "PAUSE 50 all", "UNPAUSE")],
        ("a", ("MONITOR", "x"), ("MULTI",), ("MONITOR",), ("EXEC",), ("RESET", "x"))],
    "a channel": [
        ("a", "SUBSCRIBE", "news"), ("b", "SUBSCRIBE", "news", "other"), ("c", "PUBLISH", "news", "1"), ("c", "PUBLISH", "other", ""),
        ("c", "PUBLISH", "nobody", "x"), ("a", "UNSUBSCRIBE", "news"), ("c", "PUBLISH", "news", "2"), ("c", "PUBSUB", "CHANNELS", "n*"),
        ("c", "PUBSUB", "NUMSUB", "news", "nobody", "news")],
    "patterns": [
        ("a", "PSUBSCRIBE", "n*", "x*"), ("a", "SUBSCRIBE", "news", "xs"), ("b", "PSUBSCRIBE", "n?w[s-t]"), ("c", ("PUBLISH", "news", "1"), ("PUBLISH", "xs", "1")),
        ("c", "PUBSUB", "NUMPAT"), ("a", "PUNSUBSCRIBE", "n*"), ("c", "PUBLISH", "news", "2"), ("b", "PUNSUBSCRIBE"), ("c", "PUBLISH", "news", "3"),
        ("c", "PUBSUB", "NUMPAT")],
    "shard channels are apart": [
        ("a", "SSUBSCRIBE", "news"), ("a", "SUBSCRIBE", "news"), ("b", "PSUBSCRIBE", "*"), ("c", "SPUBLISH", "news", "1"), ("c", "PUBLISH", "news", "2"),
        ("c", "PUBSUB", "SHARDCHANNELS"), ("c", "PUBSUB", "SHARDNUMSUB", "news", "x"), ("a", "SUNSUBSCRIBE"), ("c", "SPUBLISH", "news", "3"),
        ("a", "SUNSUBSCRIBE"), ("a", "SUNSUBSCRIBE", "x")],
    "twice, and of none": [
        ("a", "SUBSCRIBE", "x", "x"), ("a", "SUBSCRIBE", "x"), ("c", "PUBLISH", "x", "1"), ("a", "UNSUBSCRIBE", "y"), ("a", "UNSUBSCRIBE", "x", "x"),
        ("a", "UNSUBSCRIBE"), ("a", "PUNSUBSCRIBE"), ("a", "GET", "k"), ("c", "PUBLISH", "x", "2"), ("c", "PUBSUB", "CHANNELS")],
    "many in order": [
        ("a", "SUBSCRIBE", "x", "y"), ("b", "SUBSCRIBE", "y"), ("c", *[("PUBLISH", "xy"[i % 2], str(i)) for i in range(200)])],
    "bytes": [("a", "SUBSCRIBE", b"\x00\r\n\xff", ""), ("c", "PUBLISH", b"\x00\r\n\xff", b"\r\n\x00" * 30000), ("c", "PUBLISH", "", "")],
    "what subscribers may send": [
        ("a", "SUBSCRIBE", "x"), ("a", ("GET", "k"), ("PING",), ("PING", "text"), ("PING", "a", "b"), ("ECHO", "x"), ("MULTI",), ("EXEC",), ("NOPE", "x")),
        ("a", ("PUBLISH", "x", "1"), ("CLIENT", "GETNAME"), ("UNSUBSCRIBE", "x"), ("PING",), ("GET", "k"))],
    "RESET ends it": [("a", "SUBSCRIBE", "x"), ("a", "PSUBSCRIBE", "*"), ("a", "SSUBSCRIBE", "x"), ("a", "RESET"), ("c", "PUBLISH", "x", "1"), ("c", "SPUBLISH", "x", "1"), ("a", "GET", "k")],
    "in MULTI": [
        ("b", "SUBSCRIBE", "x"), ("a", ("MULTI",), ("SUBSCRIBE", "x"), ("SET", "k", "v"), ("PSUBSCRIBE", "y*"), ("EXEC",)), ("c", ("MULTI",), ("PUBLISH", "x", "1"), ("SET", "k", "2"), ("PUBLISH", "y", "2"), ("EXEC",)),
        ("c", ("MULTI",), ("PUBLISH", "x", "1"), ("DISCARD",)), ("a", "UNSUBSCRIBE"), ("a", "PUNSUBSCRIBE"), ("a", ("MULTI",), ("UNSUBSCRIBE",), ("GET", "k"), ("EXEC",))],
    "of scripts": [
        ("a", "SUBSCRIBE", "x"), ("b", "PSUBSCRIBE", "*"), ("c", "EVAL", "redis.call('SET', KEYS[1], 'v') return redis.call('PUBLISH', 'x', redis.call('GET', KEYS[1]))", 1, "k"),
        ("c", "EVAL", "for i = 1, 3 do redis.call('PUBLISH', ARGV[1], i) end return redis.call('SPUBLISH', 'x', '1')", 0, "x"), ("c", "EVAL", "return redis.pcall('SUBSCRIBE', 'x')", 0)],
    "without replies": [
        ("a", ("CLIENT", "REPLY", "OFF"), ("SUBSCRIBE", "x"), ("PSUBSCRIBE", "y"), ("UNSUBSCRIBE",), ("PUNSUBSCRIBE",), ("PING",), ("CLIENT", "REPLY", "ON")), ("c", "PUBLISH", "x", "1"),
        ("b", ("CLIENT", "REPLY", "SKIP"), ("SUBSCRIBE", "x", "y"), ("PING",)), ("c", "PUBLISH", "y", "2")],
    "errors": [
        ("c", "SUBSCRIBE"), ("c", "PUBLISH", "x"), ("c", "PUBSUB"), ("c", "PUBSUB", "NOPE"), ("c", "PUBSUB", "CHANNELS", "a", "b"), ("c", "PUBSUB", "NUMPAT", "x"), ("c", "PUBSUB", "NUMSUB"),
        ("c", "PUBSUB", "SHARDCHANNELS", "a", "b"), ("c", "SPUBLISH", "x"), ("c", "SSUBSCRIBE")],
}

# Each case has settings and a script. A tracking client uses RESP3, or redirects its invalidations to another client.
EVENTS = {
    "by key and by name": ("KEA", [
        ("a", "PSUBSCRIBE", "__key*"), ("c", "SET", "k", "v"), ("c", "SET", "k", "v", "EX", "100"), ("c", "EXPIRE", "k", "0"), ("c", "RPUSH", "l", "1", "2"),
        ("c", ("LPOP", "l"), ("LPOP", "l")), ("c", "GET", "none"), ("c", ("MULTI",), ("INCR", "n"), ("SELECT", "3"), ("INCR", "n"), ("EXEC",), ("SELECT", "0"))]),
    "one class by name": ("Eg$", [
        ("a", "SUBSCRIBE", "__keyevent@0__:set", "__keyevent@0__:del", "__keyevent@0__:rpush", "__keyspace@0__:k"), ("c", ("SET", "k", "v"), ("DEL", "k"), ("RPUSH", "l", "1"))]),
    "of scripts": ("KEA", [("a", "PSUBSCRIBE", "__key*"), ("c", "EVAL", "for i = 1, 3 do redis.call('INCR', KEYS[1]) end redis.call('DEL', KEYS[1])", 1, "k")]),
    "without a channel none": ("A", [("a", "PSUBSCRIBE", "*"), ("c", "SET", "k", "v")]),
}
TRACKING = {
    "what was read": [
        ("c", "MSET", "{t}1", "1", "{t}2", "2"), ("a", "CLIENT", "TRACKING", "ON"), ("a", ("GET", "{t}1"), ("MGET", "{t}2", "{t}none")), ("c", "SET", "{t}1", "x"), ("c", "SET", "{t}1", "x"),
        ("c", ("DEL", "{t}2"), ("SET", "{t}none", "1")), ("a", "GET", "{t}1"), ("a", "SET", "{t}1", "own"), ("a", "GET", "{t}1"), ("c", "FLUSHALL"), ("c", "SET", "{t}1", "x"), ("a", "CLIENT", "TRACKINGINFO"),
        ("a", "GET", "{t}1"), ("a", "CLIENT", "TRACKING", "OFF"), ("c", "SET", "{t}1", "x"), ("a", "CLIENT", "TRACKINGINFO")],
    "not its own": [
        ("a", "CLIENT", "TRACKING", "ON", "NOLOOP"), ("a", ("GET", "k"), ("SET", "k", "1")), ("c", "SET", "k", "2"), ("a", "GET", "k"), ("c", "SET", "k", "3"),
        ("a", ("GET", "k"), ("EVAL", "return redis.call('SET', KEYS[1], 'x')", 1, "k")), ("c", "SET", "k", "4")],
    "prefixes": [
        ("a", "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "x", "PREFIX", "y"), ("c", ("MULTI",), ("MSET", "x2", "1", "x1", "1", "z", "1"), ("SET", "y", "1"), ("SET", "x2", "2"), ("EXEC",)),
        ("a", "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "xx"), ("a", "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "v", "PREFIX", "va"), ("a", "CLIENT", "TRACKING", "ON"),
        ("a", "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "z"), ("c", "SET", "z", "1"), ("a", "CLIENT", "TRACKINGINFO"), ("c", "FLUSHDB"), ("a", "CLIENT", "TRACKING", "OFF"), ("c", "SET", "x", "1")],
    "all keys, but not its own": [("a", "CLIENT", "TRACKING", "ON", "BCAST", "NOLOOP"), ("a", "SET", "k", "1"), ("c", "SET", "k", "1"), ("c", "DEL", "k", "none")],
    "if asked": [
        ("a", "CLIENT", "CACHING", "YES"), ("a", "CLIENT", "TRACKING", "ON", "OPTIN"), ("a", "GET", "1"), ("a", ("CLIENT", "CACHING", "YES"), ("GET", "2"), ("GET", "3")), ("a", ("CLIENT", "CACHING", "YES"), ("CLIENT", "TRACKINGINFO"), ("GET", "4")),
        ("a", ("CLIENT", "CACHING", "YES"), ("MULTI",), ("GET", "5"), ("GET", "6"), ("EXEC",), ("GET", "7")), ("a", "CLIENT", "CACHING", "NO"), ("a", ("CLIENT", "CACHING", "YES"), ("EVAL", "return redis.call('GET', KEYS[1])", 1, "8")),
        ("a", "EVAL", "return redis.call('GET', KEYS[1])", 1, "9"), *[("c", "SET", str(i), "x") for i in range(1, 10)], ("a", "CLIENT", "TRACKING", "ON", "OPTOUT")],
    "unless asked": [
        ("a", "CLIENT", "TRACKING", "ON", "OPTOUT"), ("a", ("GET", "1"), ("CLIENT", "CACHING", "NO"), ("GET", "2"), ("GET", "3")), ("a", "CLIENT", "CACHING", "YES"), *[("c", "SET", str(i), "x") for i in range(1, 4)]],
    "somebody else is told": [
        ("b", "SUBSCRIBE", "__redis__:invalidate"), ("a", "CLIENT", "TRACKING", "ON", "REDIRECT", "@b"), ("a", "GET", "k"), ("c", "SET", "k", "1"), ("a", "CLIENT", "TRACKING", "ON", "REDIRECT", "999999"),
        ("a", "GET", "k"), ("c", "SET", "k", "1")],
    "errors": [
        ("a", "CLIENT", "TRACKING"), ("a", "CLIENT", "TRACKING", "x"), ("a", "CLIENT", "TRACKING", "ON", "x"), ("a", "CLIENT", "TRACKING", "ON", "PREFIX"), ("a", "CLIENT", "TRACKING", "ON", "PREFIX", "x"), ("a", "CLIENT", "TRACKING", "ON", "REDIRECT", "x"),
        ("a", "CLIENT", "TRACKING", "ON", "REDIRECT", "@a", "REDIRECT", "@b"), ("a", "CLIENT", "TRACKING", "ON", "OPTIN", "OPTOUT"), ("a", "CLIENT", "TRACKING", "ON", "OPTIN", "BCAST"), ("a", "CLIENT", "TRACKING", "OFF", "x"), ("a", "CLIENT", "CACHING", "x"),
        ("a", "CLIENT", "CACHING"), ("a", "CLIENT", "GETREDIR"), ("a", "CLIENT", "TRACKINGINFO"), ("a", "CLIENT", "TRACKING", "ON"), ("a", "CLIENT", "CACHING", "YES"), ("a", "CLIENT", "CACHING", "x"), ("a", "CLIENT", "TRACKING", "ON", "OPTIN"), ("a", "CLIENT", "TRACKINGINFO")],
}


def compare(script, clients, oracle, moon, setup=()):
    for number, (ours, theirs) in enumerate(zip(*(play(server, clients, script, setup) for server in (moon, oracle)))):
        assert ours == theirs, f"step {number}: {script[number]}"


@pytest.mark.parametrize("shards", SHARDS)
@pytest.mark.parametrize("name", EVENTS)
def test_events(name, shards, oracle, moons):
    classes, script = EVENTS[name]
    compare(script, {"a": 3, "c": 2}, oracle, moons.get(shards), [("CONFIG", "SET", "notify-keyspace-events", classes)])


@pytest.mark.parametrize("shards", SHARDS)
@pytest.mark.parametrize("name", TRACKING)
def test_tracking(name, shards, oracle, moons):
    compare(TRACKING[name], {"a": 3, "b": 2, "c": 2}, oracle, moons.get(shards))


@pytest.mark.parametrize("shards, resp", crossing(SHARDS, (2, 3)))
@pytest.mark.parametrize("name", SCRIPTS)
def test_as_redis(name, shards, resp, oracle, moons):
    compare(SCRIPTS[name], {"a": resp, "b": 5 - resp, "c": resp}, oracle, moons.get(shards))

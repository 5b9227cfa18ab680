"""Commands that reach beyond the keys that they name, or beyond their database, are whole across nodes: SORT with patterns, MOVE, COPY with
DB, and RANDOMKEY (docs/operating/proxy.md)."""
import random

import pytest

from moonlib.across import PROXY, apart, is_idle
from moonlib.cluster import soon, start_cluster
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.together import client_of, together, until

A, B, C = apart()
CALLS = "redis.call('INCR', KEYS[1]) return redis.pcall(unpack(ARGV))"


@pytest.fixture(scope="module", name="three")
def fixture_three():
    with start_cluster(primaries=3, shards=2, args=PROXY) as cluster:
        cluster.wait_ok()
        yield cluster.nodes


@pytest.fixture(name="nodes")
def fixture_nodes(three):
    three[0].call("FLUSHALL")
    yield three
    soon(lambda: is_idle(three))


def any_command(rng):
    a, b = (rng.choice(["k", "k", "{t}"]) + str(rng.randrange(6)) for _ in range(2))
    n, db = rng.randrange(6), rng.choice([0, 1, 1, 0, 99, "x"])
    patterns = ["k*", "k*->f", "{t}*", "#", "none"]
    options = [("BY", rng.choice(patterns)), ("BY", "k*"), ("GET", rng.choice(patterns)), ("GET", rng.choice(patterns)), ("ALPHA",), ("DESC",),
               ("LIMIT", n - 1, rng.randrange(-1, 4)), ("STORE", b), rng.choice([("ASC",)] * 5 + [("LIMIT", "x", 1), ("WHAT",)])]
    sort = (rng.choice(["SORT", "SORT", "SORT_RO"]), a, *(word for option in rng.sample(options, rng.randrange(5)) for word in option))
    return rng.choice([
        *[sort] * 6, ("SET", a, rng.choice([n, n, "", "text"])), ("HSET", a, "f", n), ("RPUSH", a, n, 3, 1), ("SADD", a, n, 4, 2), ("ZADD", a, 7, n, 1, 5),
        ("DEL", a), ("MOVE", a, db), ("COPY", a, b, "DB", db), ("COPY", a, a, "REPLACE", "DB", db), ("PEXPIREAT", a, 2 ** 42), ("PEXPIRETIME", a),
        ("SELECT", n % 2), ("LRANGE", a, 0, -1), ("TYPE", a)])


def any_request(rng):
    multi = [("MULTI",), ("INCR", A), *(any_command(rng) for _ in range(4)), ("INCR", C), ("EXEC",)]
    return rng.choice([[any_command(rng)], multi, [("EVAL", CALLS, 1, rng.choice([B, "{t}n"]), *any_command(rng))]])


def test_three_groups_answer_as_one_node_does(nodes):
    rng = random.Random(1)
    with start_moon() as single, single.client(resp=3) as reference, nodes[1].client(resp=3) as client:
        for _ in range(20_000 if FULL else 600):
            request = any_request(rng)
            assert client.pipeline_raw(request) == reference.pipeline_raw(request), request


def test_sort_sees_the_weights_of_one_moment(nodes):
    def swap(client):
        for i in range(100):
            client.call("MSET", A, i, B, i, C, i)

    def sort(client):
        for _ in range(50):
            assert len(set(client.call("SORT_RO", "names", "BY", "*", "GET", "*"))) == 1
            assert client.call("SORT", "names", "ALPHA", "GET", "*", "STORE", "out") == 3
            assert len(set(client.call("LRANGE", "out", 0, -1))) == 1

    nodes[0].call("RPUSH", "names", A, B, C)
    together(client_of(nodes[0], swap), client_of(nodes[1], sort))


def test_a_long_sort_is_whole_or_refused(nodes):
    count = 5000
    with nodes[0].client() as client:
        client.call("MSET", *(word for i in range(count) for word in (f"w{i}", -i)))
        client.call("RPUSH", "list", *range(count))
        assert client.call("SORT", "list", "BY", "w*", "GET", "w*", "STORE", "out") == count
        assert client.call("LRANGE", "out", 0, -1) == [b"%d" % -i for i in reversed(range(count))]
        assert b"too large" in client.call_raw("SORT", "list", "BY", "w*", *["GET", "#"] * 5000, "STORE", "out")
        assert client.call("LLEN", "out") == count


def test_the_events_are_those_of_one_node(nodes):
    for node in nodes:
        node.call("CONFIG", "SET", "notify-keyspace-events", "EA")
    with nodes[0].client() as listener, nodes[1].client() as client:
        client.pipeline([("RPUSH", A, 1), ("SET", "w1", 5)])
        listener.call("PSUBSCRIBE", "__keyevent@*:sortstore", "__keyevent@*:move_*", "__keyevent@*:copy_to")
        [listener.read_raw() for _ in range(2)]
        assert client.pipeline([("MULTI",), ("SORT", A, "GET", "w*", "STORE", B), ("COPY", B, C, "DB", 2), ("MOVE", A, 1), ("EXEC",)])[-1] == [1, 1, 1]
        heard = sorted(tuple(listener.read_raw().decode().split()[6::2]) for _ in range(4))
    assert heard == [("__keyevent@0__:move_from", A), ("__keyevent@0__:sortstore", B), ("__keyevent@1__:move_to", A), ("__keyevent@2__:copy_to", C)]
    for node in nodes:
        node.call("CONFIG", "SET", "notify-keyspace-events", "")


def test_a_script_gets_a_large_set_in_order(nodes):
    members = sorted(f"member{i}".encode() for i in range(2000))
    for key in (A, "{t}set"):
        nodes[0].call("SADD", key, *members)
        assert nodes[0].call("EVAL", "return redis.call('SORT', KEYS[1], 'BY', 'none')", 1, key) == members


def test_randomkey_sees_the_writes_of_its_transaction(nodes):
    drains = "local n = 0 while true do local k = redis.call('RANDOMKEY') if not k then return n end n = n + redis.call('DEL', k) end"
    with nodes[0].client() as client:
        assert client.pipeline([("MULTI",), ("RANDOMKEY",), ("SET", C, 1), ("RANDOMKEY",), ("DEL", C), ("RANDOMKEY",), ("EXEC",)])[-1] == [
            None, b"OK", C.encode(), 1, None]
        client.call("MSET", A, 1, B, 1, C, 1)
        assert set(client.pipeline([("MULTI",), *[("RANDOMKEY",)] * 100, ("EXEC",)])[-1]) == {A.encode(), B.encode(), C.encode()}
        assert client.pipeline([("TXN", "BEGIN"), ("RANDOMKEY",), ("TXN", "COMMIT")])[1].decode() in (A, B, C)
        assert client.pipeline([("MULTI",), ("FLUSHDB",), ("RANDOMKEY",), ("EXEC",)])[-1] == [b"OK", None]
        client.call("MSET", *(word for i in range(200) for word in (f"k{i}", i)))
        assert client.call("EVAL", drains, 0) == 200 and client.call("DBSIZE") == 0


def test_a_refused_multi_is_not_called_a_script(nodes):
    with nodes[0].client() as client:
        client.call("WS", "AUTH", client.call("WS", "CREATE", "tenant"))
        reply = client.pipeline_raw([("MULTI",), ("SET", "k", 1), ("SCAN", 0), ("RANDOMKEY",), ("EXEC",)])[-1]
        assert reply.startswith(b"-ERR") and b"part of a transaction or script" in reply
        assert client.call("EXISTS", "k") == 0


def test_a_txn_refuses_patterns_of_its_own_slot_too():
    with start_moon() as single, single.client() as client:
        client.pipeline([("RPUSH", "{t}list", 1), ("SET", "{t}1", "value")])
        assert client.pipeline_raw([("TXN", "BEGIN"), ("SORT", "{t}list", "GET", "{t}*")])[1].startswith(b"-ERR")


def test_a_script_across_nodes_meets_maxmemory_as_on_one_node(nodes):
    writes = "for _, key in ipairs(ARGV) do redis.call('SET', key, 1) end return 1"
    nodes[2].call("CONFIG", "SET", "maxmemory", 1)
    try:
        assert nodes[0].error("EVAL", writes, 1, A, A, C).startswith("OOM") and nodes[0].call("EXISTS", A, C) == 0
        assert nodes[0].call("EVAL", "return redis.pcall('SET', ARGV[1], 1).err", 1, A, C).startswith(b"OOM")
        assert nodes[0].call("EVAL", "#!lua flags=allow-oom\n" + writes, 1, A, A, C) == 1 and nodes[0].call("EXISTS", A, C) == 2
    finally:
        nodes[2].call("CONFIG", "SET", "maxmemory", 0)


def test_a_subscriber_that_tracks_keys_keeps_its_cache(nodes):
    with nodes[0].client(resp=3) as client, nodes[1].client() as other:
        client.call_raw("SUBSCRIBE", "news")
        assert client.pipeline([("CLIENT", "TRACKING", "ON")]) == [b"OK"]
        client.call_raw("SUBSCRIBE", "more")
        # The node renews a subscriber's channels every second, which must invalidate nothing. Only that renewal tells the other nodes
        # of the tracking, since the client has sent them no read.
        until(lambda: all("\ntracking_clients:1\r" in node.text("INFO", "clients") for node in nodes[1:]))
        assert client.call("GET", B) is None
        other.call("SET", B, 1)
        assert B.encode() in client.read_raw()


@pytest.mark.parametrize("makes, reads", [
    (("RPUSH", *range(5000)), ("LRANGE", 0, -1)), (("JSON.SET", "$", '{"a":[1]}'), ("JSON.GET",)), (("XADD", "1-1", "f", "v"), ("XRANGE", "-", "+")),
    (("HSETEX", "PXAT", 2 ** 42, "FIELDS", 1, "f", "v"), ("HPEXPIRETIME", "FIELDS", 1, "f")), (("TS.ADD", 5, 7), ("TS.GET",)),
    (("VADD", "VALUES", 2, 1, 0, "e"), ("VCARD",)), (("BF.ADD", "e"), ("BF.EXISTS", "e"))], ids=lambda words: words[0])
def test_values_of_any_type_change_their_database(nodes, makes, reads):
    with nodes[0].client() as client:
        client.call(makes[0], B, *makes[1:])
        value = client.call(reads[0], B, *reads[1:])
        assert client.pipeline([("MULTI",), ("COPY", B, C, "DB", 2), ("MOVE", B, 1), ("EXISTS", B, C), ("EXEC",)])[-1] == [1, 1, 0]
        assert client.pipeline([("SELECT", 1), (reads[0], B, *reads[1:]), ("SELECT", 2), (reads[0], C, *reads[1:])])[1::2] == [value, value]

"""Tests proxy mode and searches over all primaries (docs/operating/proxy.md). The reference is one node with all keys."""
import random
import resource
import signal
import struct

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import soon, start_cluster
from moonlib.group_replication import STEADY
from moonlib.groups import hand_over, in_sync
from moonlib.resp import encode
from moonlib.server import start_moon

PROXY = ["--cluster-mode", "proxy"]
KEYS = ["{b}", "{c}", "{a}"]  # These tags belong to the first, second and third primary.
NEAR, FAR = KEYS[0], KEYS[2]
CREATE = ["FT.CREATE", "ix", "PREFIX", 1, "doc:", "SCHEMA", "text", "TEXT", "n", "NUMERIC", "SORTABLE", "tag", "TAG",
          "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2"]
COUNT = ["FT.SEARCH", "ix", "*", "LIMIT", 0, 0]


@pytest.fixture(scope="module")
def shared():
    with start_cluster(primaries=3, shards=2, args=PROXY) as cluster, start_moon() as alone:
        cluster.wait_ok()
        yield cluster, alone


@pytest.fixture
def nodes(shared):
    shared[0].nodes[0].call("FLUSHALL")
    return shared[0].nodes


@pytest.fixture
def alone(shared):
    shared[1].client().call("FLUSHALL")
    return shared[1]


def connect(node, **options):
    return node.client(**options)


def same(client, reference, commands):
    for command, got, wanted in zip(commands, client.pipeline_raw(commands), reference.pipeline_raw(commands), strict=True):
        assert got == wanted, command


def random_commands(rng):
    key, *more = (f"k{rng.randrange(30)}" for _ in range(5))
    n = rng.randrange(100)
    return rng.choice([
        [("SET", key, n)], [("GET", key)], [("INCR", key)], [("APPEND", key, n)], [("HSET", key, "f", n)], [("HGETALL", key)],
        [("MGET", key, *more)], [("MSET", key, n, more[0], 1, more[1], 2)], [("MSET", key, n, more[0])], [("DEL", key, *more)],
        [("EXISTS", key, *more)], [("DBSIZE",)], [("PING",)], [("RPUSH", key, n), ("BLPOP", key, 0)],
        [("EVAL", "redis.pcall('INCR', KEYS[1]) return redis.error_reply('TRYAGAIN later')", 1, key)],
        [("MULTI",), ("INCR", key), ("PING",), ("GET", key), ("EXEC",)], [("MULTI",), ("INCR", key), ("GET",), ("EXEC",)],
        [("WATCH", key), ("SET", rng.choice([key, *more]), n), ("MULTI",), ("INCR", key), ("EXEC",)],
        [("WATCH", key), ("SET", key, n), ("UNWATCH",)], [("WATCH", key), ("MULTI",), ("DEL", key), ("DISCARD",)]])


def documents(count):
    return [("HSET", f"doc:{i}", "text", "moon " * (i % 7) + "sun " * i, "n", i, "tag", f"t{i % 4}", "v", struct.pack("2f", i, 1))
            for i in range(count)]


def scan_all(node, *options):
    cursor, keys = node.call("SCAN", 0, *options)
    while cursor != b"0":
        cursor, more = node.call("SCAN", cursor, *options)
        keys += more
    return sorted(keys)


@pytest.mark.parametrize(("resp", "order"), [(2, "relaxed"), (3, "strict")])
def test_a_pipeline_is_answered_as_by_one_node(nodes, alone, resp, order):
    rng = random.Random(resp)
    nodes[1].call("CONFIG", "SET", "pipeline-order", order)
    same(connect(nodes[1], resp=resp), connect(alone, resp=resp), [c for _ in range(500) for c in random_commands(rng)])


def test_a_strict_pipeline_sends_nothing_past_a_node_that_has_not_answered(nodes):
    front, middle, far = nodes
    far.signal(signal.SIGSTOP)
    try:
        client = connect(front)
        client.send(b"".join(encode(["INCR", key]) for key in [KEYS[1], FAR, FAR, KEYS[1], NEAR, FAR]))
        assert client.read_raw() == b":1\r\n"
        assert front.call("MGET", KEYS[1], NEAR) == [b"1", None] and middle.call("GET", KEYS[1]) == b"1"
    finally:
        far.signal(signal.SIGCONT)
    assert [client.read_raw() for _ in range(5)] == [b":%d\r\n" % n for n in (1, 2, 2, 1, 3)]


def test_long_requests_and_replies(nodes, alone):
    keys = [f"k{i}" for i in range(2000)]
    same(connect(nodes[0]), connect(alone), [("SET", FAR, "x" * 3_000_000), ("GET", FAR), ("RPUSH", FAR + "l", *range(20_000)),
                                             ("LRANGE", FAR + "l", 0, -1), ("MSET", *keys), ("MGET", *keys)])


def test_any_line_that_a_script_returns_is_passed_on(nodes, alone):
    lines = ["{ok=string.rep('x', 70000)}", "{err=string.rep('x', 70000)}", "{big_number='no digits'}", "{double=1/0}", "{ok='a\\nb'}"]
    same(connect(nodes[0], resp=3), connect(alone, resp=3), [("EVAL", f"return {{1, {line}}}", 1, FAR) for line in lines])


def test_commands_about_all_keys(nodes):
    keys = sorted([b"k%d" % i for i in range(200)] + [b"{a}%d" % i for i in range(100)])
    nodes[0].connection.pipeline([("SET", key, 1) for key in keys])
    for node in nodes:
        assert scan_all(node) == scan_all(node, "COUNT", 1000) == sorted(node.call("KEYS", "*")) == keys
        assert node.call("RANDOMKEY") in keys
    own = [connect(node).pipeline([("CLIENT", "CAPA", "node"), ("DBSIZE",)])[1] for node in nodes]
    assert min(own) > 0 and sum(own) == nodes[2].call("DBSIZE") == len(keys)
    nodes[1].call("FLUSHDB")
    assert nodes[0].call("RANDOMKEY") is None


def test_sflush_replies_the_ranges_of_all_primaries(nodes):
    nodes[0].call("MSET", *(word for key in KEYS for word in (key, 1)))
    assert nodes[1].call("SFLUSH", 16383, 16383, 1, 2, 5000, 12000) == [[1, 2], [5000, 12000], [16383, 16383]]
    assert nodes[0].call("MGET", *KEYS) == [b"1", None, b"1"]


def test_scripts_and_functions_are_loaded_everywhere(nodes):
    sha = nodes[0].call("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])")
    nodes[0].call("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function(k) return redis.call('INCR', k[1]) end)")
    assert nodes[1].call("SCRIPT", "EXISTS", "0" * 40, sha) == [0, 1]
    for key in KEYS:
        assert nodes[1].connection.pipeline([("EVALSHA", sha, 1, key), ("FCALL", "f", 1, key)]) == [1, 2]


def test_what_cannot_be_right_is_refused(nodes):
    client = connect(nodes[0])
    for commands, error in [([("MULTI",), ("INCR", NEAR), ("INCR", FAR), ("FT.SEARCH", "ix", "*"), ("EXEC",)], b"cannot hold searches"),
                            ([("MULTI",), ("SCRIPT", "FLUSH"), ("EXEC",)], b"EXECABORT"),
                            ([("@RESUME",)], b"unknown command"),
                            ([("CLIENT", "DURABILITY", "sync-fsync"), ("INCR", FAR)], b"NOREPLICAS")]:
        assert error in client.pipeline_raw([("DEL", FAR), *commands])[-1]
        assert nodes[0].call("DBSIZE") == 0


def test_a_client_has_its_own_rights(nodes):
    user = ["ACL", "SETUSER", "app", "reset", "on", ">secret", "~{a}mine", "+@all"]
    nodes[0].call(*user)
    client = connect(nodes[0])
    client.call("AUTH", "app", "secret")
    assert client.call("INCR", "{a}mine") == 1
    assert client.call_raw("MGET", "{a}mine", NEAR).startswith(b"-NOPERM")
    script = ["EVAL", "return redis.call('INCR', ARGV[1])", 1, "{a}mine"]
    assert b"No permissions to access a key" in client.call_raw(*script, FAR)
    assert client.call(*script, "{a}mine") == 2
    client.call_raw(*script, FAR)
    client.pipeline_raw([("MULTI",), (*script, FAR), ("EXEC",)])
    assert nodes[0].call("EXISTS", FAR) == 0


@pytest.mark.parametrize("owner", [0, 2])
def test_a_blocked_client_is_served_unless_it_has_left(nodes, owner):
    def blocked(count):
        soon(lambda: f"\nblocked_clients:{count}\r" in nodes[owner].text("INFO", "clients"))

    key, leaves, stays = KEYS[owner], connect(nodes[0]), connect(nodes[0])
    for count, client in enumerate((leaves, stays), 1):
        client.send(encode(["BLPOP", key, 0]) + encode(["LLEN", key]))
        blocked(count)
    leaves.close()
    blocked(1)
    nodes[1].call("RPUSH", key, "first", "second")
    assert b"first" in stays.read_raw() and stays.read_raw() == b":1\r\n"


def test_a_watch_whose_connection_is_lost_counts_as_changed(nodes):
    client = connect(nodes[0])
    client.call("WATCH", FAR)
    own = connect(nodes[2])
    own.call("CLIENT", "CAPA", "node")
    for line in own.call("CLIENT", "LIST").decode().splitlines():
        if " cmd=watch " in line:  # Kill only the connection that ran WATCH, because later tests use the others.
            own.call("CLIENT", "KILL", "ID", line.split()[0].removeprefix("id="))
    soon(lambda: client.call_raw("GET", FAR) == b"$-1\r\n")
    assert client.pipeline([("MULTI",), ("INCR", FAR), ("EXEC",)])[-1] is None


@pytest.mark.parametrize("mode", ["redirect", "proxy"])
def test_a_search_covers_all_primaries(nodes, alone, mode):
    nodes[1].call("CONFIG", "SET", "cluster-mode", mode)
    client, reference = connect(nodes[1]), connect(alone)
    same(client, reference, [COUNT, CREATE, CREATE, ("FT.ALIASADD", "other", "ix")])
    same(connect(nodes[0]), reference, documents(60))
    same(client, reference, [
        COUNT, ("FT.SEARCH", "other", "moon", "WITHSCORES", "SORTBY", "n", "LIMIT", 5, 20), ("FT.SEARCH", "ix", "@nothing:[1 2]"),
        ("FT.SEARCH", "ix", "@tag:{t1}=>[KNN 5 @v $q AS d]", "PARAMS", 2, "q", struct.pack("2f", 30.1, 0), "SORTBY", "d", "DIALECT", 2),
        ("FT.AGGREGATE", "ix", "su*", "GROUPBY", 1, "@tag", "REDUCE", "AVG", 1, "@n", "AS", "mean", "SORTBY", 1, "@tag"),
        ("FT.TAGVALS", "ix", "tag"), ("FT.SPELLCHECK", "ix", "mool"),
        ("MULTI",), COUNT, ("FT.SEARCH", "ix", "moon", "SORTBY", "n"), ("EXEC",)])
    pages = [nodes[i % 3].call("FT.SEARCH", "ix", "*", "NOCONTENT", "LIMIT", 10 * i, 10)[1:] for i in range(6)]
    assert len({key for page in pages for key in page}) == 60
    same(client, reference, [("FT.DROPINDEX", "ix", "DD"), ("FT.DROPINDEX", "ix"), COUNT])
    assert nodes[0].call("DBSIZE") == 0


def test_a_key_on_two_nodes_counts_once(shared, nodes):
    front, old, new = nodes
    key, slot = b"doc:{c}", front.call("CLUSTER", "KEYSLOT", "c")
    front.connection.pipeline([CREATE, ("HSET", key, "n", 1, "v", bytes(8))])
    for giver, taker, n in ((old, new, b"2"), (new, old, b"3")):
        giver.call("CLUSTER", "DELSLOTS", slot)
        shared[0].settle()
        taker.call("CLUSTER", "ADDSLOTS", slot)
        shared[0].settle()
        front.call("HSET", key, "n", n, "v", bytes(8))
        assert giver.call("CLUSTER", "COUNTKEYSINSLOT", slot) == front.call("DBSIZE") == 1
        assert scan_all(front) == front.call("KEYS", "*") == [key]
        for query in ("*", "*=>[KNN 2 @v $q]"):
            assert front.call("FT.SEARCH", "ix", query, "RETURN", 1, "n", "PARAMS", 2, "q", bytes(8)) == [1, key, [b"n", n]]
        assert front.call("FT.AGGREGATE", "ix", "*", "LOAD", 1, "n") == [1, [b"n", n]]
    front.call("FT.DROPINDEX", "ix")


def test_a_forwarded_command_waits_for_a_long_script():
    with start_cluster(primaries=2, shards=1, args=[*PROXY, "--busy-reply-threshold", 1]) as cluster:
        front, far = cluster.primaries
        cluster.wait_ok()
        client, runner = connect(front), connect(far)
        client.call("SET", FAR, 1)
        runner.send(encode(["EVAL", "redis.log(redis.LOG_WARNING, 'it has begun') while true do end", 0]))
        soon(lambda: "it has begun" in far.log())
        client.send(encode(["WATCH", FAR]) + encode(["INCR", FAR]))
        killer = connect(far)
        for _ in range(3):  # These round trips give the forwarded request time to arrive.
            front.call("PING")
            assert killer.call_raw("GET", FAR).startswith(b"-BUSY")
        killer.call("SCRIPT", "KILL")
        assert [client.read_raw(), client.read_raw()] == [b"+OK\r\n", b":2\r\n"]


def test_a_missing_node_is_an_error_on_a_tls_bus(tmp_path):
    certs = Certificates(tmp_path)
    with start_cluster(primaries=2, args=[*PROXY, *STEADY, "--tls-cluster-name", "node", *certs.args(certs.make("node", "DNS:node"))]) as cluster:
        front, far = cluster.primaries
        cluster.wait_ok()
        front.connection.pipeline([CREATE, *(("HSET", f"doc:{i}", "n", i) for i in range(20))])
        assert front.call(*COUNT) == [20]
        waiter = connect(front)
        waiter.send(encode(["BLPOP", FAR, 0]) + encode(["BLPOP", NEAR, 0]))
        soon(lambda: "\nblocked_clients:1\r" in far.text("INFO", "clients"))
        far.kill()
        assert waiter.read_raw().startswith(b"-IOERR")
        assert front.error(*COUNT).startswith("CLUSTERDOWN")
        assert front.stop() == 0


@pytest.mark.full
def test_a_failover_keeps_the_order_of_a_pipeline():
    with start_cluster(primaries=2, args=[*PROXY, *STEADY]) as cluster:
        front, far = cluster.primaries
        group = [far, cluster.add(far)]
        cluster.settle()
        cluster.wait_ok()
        in_sync(group)
        front.connection.pipeline([CREATE, *documents(20)])
        waiter, writer = connect(front), connect(group[1])
        waiter.send(encode(["BLPOP", FAR + "list", 0]))
        soon(lambda: "\nblocked_clients:1\r" in far.text("INFO", "clients"))
        writer.send(encode(["INCR", FAR]) * 3000)
        hand_over(in_sync(group)[1])
        assert [writer.read_raw() for _ in range(3000)] == [b":%d\r\n" % (i + 1) for i in range(3000)]
        front.call("RPUSH", FAR + "list", "moved")
        assert b"moved" in waiter.read_raw()
        assert [node.call(*COUNT) for node in cluster.nodes] == [[20]] * 3


@pytest.mark.full
def test_a_node_that_refuses_new_links_is_given_up():
    with start_cluster(primaries=2, args=PROXY) as cluster:
        front, far = cluster.primaries
        cluster.wait_ok()
        resource.prlimit(far.server.pid, resource.RLIMIT_NOFILE, (3, 3))  # The node can open no new descriptors, but its existing links stay.
        soon(lambda: connect(front).call_raw("GET", FAR).startswith(b"-CLUSTERDOWN"))

"""Requests over the keys of several primaries behave as on one node (docs/operating/proxy.md). test_faults.py has the failures."""
import json
import random
import struct

import pytest

from moonlib.across import PROXY, apart, counter, is_idle, slot_of
from moonlib.admin import start_with_admin
from moonlib.cluster import soon, start_cluster
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.together import let_pass, together, until

A, B, C = apart()
ROAMS = "local to = redis.call('LPOP', KEYS[1]) if to then return {to, redis.pcall('INCR', 'k' .. to), redis.call('EXISTS', 'k1', 'k2', 'k3')} end"
FAILS = "redis.call('SET', KEYS[1], 'first') redis.call('RPUSH', ARGV[1], 1) return redis.call('INCR', KEYS[2])"
LIBRARY = "#!lua name=lib\nredis.register_function('swap', function(k) return redis.call('GETSET', k[1], redis.call('GET', k[2]) or 0) end)"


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
    a, b, c = (f"k{rng.randrange(9)}" for _ in range(3))
    n = rng.randrange(9)
    return rng.choice([
        ("SET", a, n), ("RPUSH", a, n, 3), ("SADD", a, n, 3), ("ZADD", a, n, n, 1, "m"), ("HSET", a, n, n), ("PFADD", a, n),
        ("DEL", a, b, c), ("UNLINK", a), ("EXISTS", a, b, a), ("TOUCH", a, b), ("MGET", a, b, c), ("MSET", a, n, b, 1), ("MSET", a, n, b),
        ("MSETNX", a, n, b, n), ("RENAME", a, b), ("RENAMENX", a, b), ("COPY", a, b), ("COPY", a, b, "REPLACE"), ("PEXPIREAT", a, 2 ** 42),
        ("PEXPIRETIME", a), ("LMOVE", a, b, "LEFT", "RIGHT"), ("LMOVE", a, b, "UP", "RIGHT"), ("RPOPLPUSH", a, b), ("SMOVE", a, b, 3),
        ("SUNIONSTORE", a, b, c), ("SINTERCARD", 2, a, b), ("SDIFFSTORE", a, a, b), ("ZUNIONSTORE", a, 2, b, c, "WEIGHTS", 2, 3),
        ("ZINTER", 2, a, b, "WITHSCORES"), ("ZRANGESTORE", a, b, 0, -1), ("ZUNIONSTORE", a, 9, b), ("BITOP", "XOR", a, b, c), ("LCS", a, b),
        ("PFMERGE", a, b), ("SORT", a, "ALPHA", "STORE", b), ("LMPOP", 3, a, b, c, "LEFT", "COUNT", 2), ("ZMPOP", 2, a, b, "MAX"),
        ("LRANGE", a, 0, -1), ("ZRANGE", a, 0, -1, "WITHSCORES"), ("SCARD", a), ("TYPE", a), ("SELECT", n % 2), ("ECHO", n), ("CLIENT", "GETNAME"),
        ("XADD", a, "7-*", "f", n), ("XGROUP", "CREATE", a, "g", 0), ("XREAD", "COUNT", 2, "STREAMS", a, b, 0, 0),
        ("XREADGROUP", "GROUP", "g", "me", "STREAMS", a, b, ">", ">"), ("EVAL", ROAMS, 1, a), ("EVAL", FAILS, 2, a, b, c),
        ("FCALL", "swap", 2, a, b), ("JSON.SET", a, "$", n), ("JSON.MGET", a, b, "$"), ("JSON.MSET", a, "$", n, b, "$", n),
        ("DBSIZE",), ("KEYS", a), rng.choice([("FLUSHDB",), ("FLUSHALL",), ("FLUSHDB", "NOW"), *[("EVAL", FAILS, 2, "{k1}", "{k1}2", c)] * 9])])


def any_request(rng):
    keys = [f"k{rng.randrange(9)}" for _ in range(3)]
    pop = rng.choice([("BLPOP", *keys, 0.001), ("BZPOPMIN", *keys, 0.001), ("BLMOVE", *keys[:2], "LEFT", "LEFT", 0.001), ("BRPOP", *keys, -1)])
    multi = [("MULTI",), *(any_command(rng) for _ in range(rng.randrange(5))), pop, ("EXEC",)]
    return rng.choice([[any_command(rng)]] * 8 + [[pop], [("SWAPDB", 0, rng.choice([0, 1, 99]))], multi, multi, [("WATCH", *keys[:2]), ("WATCH", keys[2]), ("SET", f"k{rng.randrange(9)}", 1), *multi]])


@pytest.mark.parametrize("resp", [2, 3])
def test_three_groups_answer_as_one_node_does(nodes, resp):
    rng = random.Random(resp)
    with start_moon() as single, single.client(resp=resp) as reference, nodes[resp - 1].client(resp=resp) as client:
        for c in (client, reference):
            c.call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
        for _ in range(30_000 if FULL else 1200):
            request = any_request(rng)
            assert client.pipeline_raw(request) == reference.pipeline_raw(request), request
        assert client.call("DBSIZE") == reference.call("DBSIZE")


def test_nobody_sees_half_a_transfer(nodes):
    nodes[0].call("MSET", A, 0, B, 0, C, 0)

    def work(node, seed):
        rng = random.Random(seed)
        with node.client() as client:
            for _ in range(100):
                source, target = rng.sample([A, B, C], 2)
                client.pipeline([("MULTI",), ("DECR", source), ("INCR", target), ("EXEC",)])
                client.call("EVAL", "redis.call('DECR', KEYS[1]) redis.call('INCR', ARGV[1])", 1, target, source)
                client.call("EVAL", "redis.call('DECR', KEYS[1]) redis.call('INCR', KEYS[2])", 2, source, target)
                assert sum(map(int, client.call("MGET", A, B, C))) == 0

    together(*(lambda i=i: work(nodes[i % 3], i) for i in range(6)))


@pytest.mark.parametrize("changed", [A, B, C, None])
def test_watch_covers_the_keys_of_all_nodes(nodes, changed):
    with nodes[0].client() as client:
        for watches in ([("WATCH", A, B, C)], [("WATCH", A), ("WATCH", B), ("WATCH", C)], [("WATCH", C), ("WATCH", B, A)]):
            client.pipeline(watches)
            if changed:
                nodes[1].call("INCR", changed)
            assert client.pipeline([("MULTI",), ("SET", A, 5), ("EXEC",)])[-1] == (None if changed else [b"OK"])


def test_a_blocked_client_is_served_from_any_node_and_only_once(nodes):
    workers = [nodes[i % 3].client() for i in range(4)]
    for worker in workers:
        worker.send(encode(["BRPOP", A, B, C, 0]))
    until(lambda: all(int(node.text("INFO", "clients").split("blocked_clients:")[1].split()[0]) == 4 for node in nodes))
    assert nodes[0].call("CLIENT", "LIST").count(b"flags=b") == 4
    workers.pop().close()
    until(lambda: nodes[0].call("CLIENT", "LIST").count(b"flags=b") == 3)
    nodes[0].call("LPUSH", C, "1", "2")
    nodes[0].call("LPUSH", B, "3", "4")
    assert len({worker.read_raw() for worker in workers}) == 3
    assert nodes[0].call("LLEN", B) + nodes[0].call("LLEN", C) == 1


def test_waits_for_streams_moves_and_unblocking(nodes):
    with nodes[0].client() as client:
        me = client.call("CLIENT", "ID")
        nodes[0].call("XADD", B, "1-1", "old", 1)
        for wait, wake, reply in [
                (("XREAD", "BLOCK", 0, "STREAMS", A, B, "$", "$"), ("XADD", B, "2-1", "f", 1), b"2-1"),
                (("BLMOVE", A, C, "LEFT", "LEFT", 0), ("RPUSH", A, "job"), b"job"),
                (("BZPOPMIN", A, "other", 0), ("CLIENT", "UNBLOCK", me), b"*-1"),
                (("BLPOP", A, "other", 0), ("CLIENT", "UNBLOCK", me, "ERROR"), b"-UNBLOCKED")]:
            client.send(encode(wait))
            until(lambda: "blocked_clients:0" not in nodes[0].text("INFO", "clients"))
            nodes[1].call(*wake)
            assert reply in client.read_raw()
            until(lambda: "blocked_clients:0" in nodes[0].text("INFO", "clients"))
        assert client.call("LRANGE", C, 0, -1) == [b"job"]


def test_limits_refuse_a_transaction_whole(nodes):
    nodes[0].call("RPUSH", B, *["x" * 100] * 3000)
    nodes[1].call("CONFIG", "SET", "txn-max-bytes", 100_000)
    try:
        client = nodes[0].connection
        assert b"too large" in client.pipeline_raw([("MULTI",), ("SET", A, 1), ("COPY", B, f"{{{B}}}"), ("EXEC",)])[-1]
        assert "too large" in nodes[0].error("RENAME", B, A)
        assert "too large" in nodes[0].error("EVAL", "redis.call('SET', KEYS[1], 1) redis.pcall('SORT', ARGV[1], 'ALPHA', 'STORE', ARGV[1])", 1, A, B)
        assert "across nodes" in nodes[0].error("EVAL", "redis.call('SET', KEYS[1], 1) redis.pcall('SWAPDB', ARGV[1], 1)", 1, A, 0)
        assert nodes[0].call("EXISTS", A) == 0
        # The ends of a long list travel without the list.
        assert nodes[0].call("LMOVE", B, A, "LEFT", "LEFT") and nodes[0].call("BRPOP", C, B, 0) and nodes[0].call("LLEN", B) == 2998
    finally:
        nodes[1].call("CONFIG", "SET", "txn-max-bytes", 64 << 20)


def test_messages_leave_once_and_after_the_commit(nodes):
    with nodes[2].client() as listener:
        listener.call("SUBSCRIBE", "news")
        assert nodes[0].connection.pipeline([("MULTI",), ("SET", A, 1), ("PUBLISH", "news", 1), ("SET", B, 1), ("EXEC",)])[-1] == [b"OK", 1, b"OK"]
        assert nodes[0].error("EVAL", "redis.call('PUBLISH', 'news', 'never') redis.call('SWAPDB', 0, 1) return redis.call('GET', ARGV[1])", 0, B)
        nodes[0].call("EVAL", "redis.call('PUBLISH', 'news', 2) redis.call('SET', ARGV[1], 1)", 0, B)
        assert [listener.read_raw()[-3:-2] for _ in range(2)] == [b"1", b"2"]


def test_rights_are_checked_for_the_calls_of_a_script(nodes):
    nodes[0].call("ACL", "SETUSER", "ann", "on", "nopass", "+@all", f"~{A}", f"~{B}")
    with nodes[0].client() as client:
        client.call("AUTH", "ann", "any")
        assert client.call_raw("EVAL", "return redis.call('INCR', ARGV[1])", 1, A, B) == b":1\r\n"
        assert client.call_raw("EVAL", "return redis.call('INCR', ARGV[1])", 1, A, C).startswith(b"-")
    assert nodes[0].call("EXISTS", C) == 0


def test_requests_wait_for_a_commit_and_never_see_its_record(nodes):
    front, _, part = nodes
    front.call("DEBUG", "HOLD-COMMITS", "DECIDE")
    with front.client() as writer, front.client() as reader, front.client() as flusher:
        writer.send(encode(["MSET", A, 1, B, 1, C, 1]))
        until(lambda: sum(counter(node, "undecided") for node in nodes) == 2)
        for node in nodes:
            with node.client() as own:
                assert own.pipeline([("CLIENT", "CAPA", "node"), ("SCAN", 0), ("RANDOMKEY",)])[1:] == [[b"0", []], None]
        assert b"claimed-keys" in part.call("CLUSTER", "TRANSACTIONS")[0]
        reader.send(encode(["GET", C]))
        front.call("DEBUG", "HOLD-COMMITS", "END")
        assert reader.read_raw() == b"$1\r\n1\r\n"
        flusher.send(encode(["FLUSHALL"]))
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        assert writer.read_raw() == flusher.read_raw() == b"+OK\r\n"


@pytest.mark.full
def test_the_parts_of_a_large_request_outlast_a_slow_step(nodes):
    retries = counter(nodes[0], "retries")
    nodes[0].call("DEBUG", "HOLD-COMMITS", "DECIDE")
    with nodes[0].client() as writer:
        writer.send(encode(["MSET", A, "x" * (12 << 20), B, "x" * (12 << 20), C, 1]))
        until(lambda: sum(counter(node, "undecided") for node in nodes) == 2)
        let_pass(7, "the parts of a small request are given up after six seconds")
        nodes[0].call("DEBUG", "HOLD-COMMITS", "NONE")
        assert writer.read_raw() == b"+OK\r\n" and counter(nodes[0], "retries") == retries


def test_splitting_is_a_setting(nodes):
    commits = counter(nodes[0], "commits")
    nodes[0].call("CONFIG", "SET", "cluster-proxy-split-keys", "yes")
    assert [nodes[0].call("MSET", A, 1, B, 2), nodes[0].call("MGET", B, A)] == [b"OK", [b"2", b"1"]]
    nodes[0].call("CONFIG", "SET", "cluster-proxy-split-keys", "no")
    assert counter(nodes[0], "commits") == commits


BEGIN, COMMIT = ("TXN", "BEGIN"), ("TXN", "COMMIT")


@pytest.mark.parametrize("front", range(3))
def test_a_txn_over_a_document_a_graph_and_a_queue(nodes, front):
    nodes[0].call("MQ", "CREATE", C)
    work = [BEGIN, ("PUBLISH", "done", 1), ("JSON.SET", A, "$", "{}"), ("GRAPH.QUERY", B, "CREATE (:Order)"), ("MQ", "PUBLISH", C, "job", 1), ("JSON.GET", A)]
    with nodes[front].client() as client, nodes[0].client() as listener:
        listener.call("SUBSCRIBE", "done")
        assert client.pipeline(work)[-1] == b"{}" and nodes[0].call("DBSIZE") == 1
        assert client.pipeline([("TXN", "ABORT"), *work, COMMIT])[-1] == b"OK" and b"done" in listener.read_raw()
        assert client.call("GRAPH.QUERY", B, "MATCH (n) RETURN count(n)")[1] == [[1]] and client.call("MQ", "LEN", C) == 1
        for key in (A, B, C):
            client.pipeline([("DEL", A, B, C), BEGIN, ("GET", key), *(("SET", other, 1) for other in (A, B, C) if other != key)])
            nodes[1].call("SET", key, "changed")
            assert client.call_raw(*COMMIT).startswith(b"-TXNCONFLICT") and client.call("EXISTS", A, B, C) == 1
            replies = client.pipeline_raw([BEGIN, *(("INCR", other) for other in (A, B, C)), COMMIT, ("EXISTS", A, B, C)])
            assert replies[-2].startswith(b"-EXECABORT") and replies[-1] == b":1\r\n"
        assert all("txn_open:0" in node.text("INFO", "txn") for node in nodes)


def test_txns_allow_no_write_skew(nodes):
    """Each doctor may leave only while the other is on call."""
    def leave(node, own, other):
        with node.client() as client:
            for _ in range(100):
                _, mine, theirs = client.pipeline([BEGIN, ("GET", own), ("GET", other)])
                if client.pipeline([("SET", own, int(mine == b"0" or theirs == b"0")), COMMIT])[-1] == b"OK":
                    assert b"1" in (mine, theirs)

    nodes[0].call("MSET", A, 1, B, 1)
    together(lambda: leave(nodes[0], A, B), lambda: leave(nodes[2], B, A))


def test_the_metrics_have_the_counters():
    with start_with_admin() as node:
        text = node.admin.ask("/metrics").body.decode()
    assert all(f"moon_txn_across_{name} 0" in text for name in ("undecided", "retries_total", "waits_total"))


# ---- Scripts that leave their hash tag

TAGGED = [f"{{{key}}}" for key in (A, B, C)]
# ARGV[1] is a command for KEYS[1], and the script increments ARGV[2] after that.
LEAVES = """local words = {} for word in string.gmatch(ARGV[1], '%S+') do table.insert(words, word) end
table.insert(words, 2, KEYS[1]) redis.call(unpack(words)) redis.call('INCR', KEYS[1] .. 'count') redis.call('PUBLISH', 'news', 1)
return {redis.call('INCR', ARGV[2]), redis.call('GET', KEYS[1] .. 'count')}"""


@pytest.mark.parametrize("size, events", [(0, ""), (0, "KEA"), (3, ""), (3, "KEA"), (20_000, "KEA"), pytest.param(20_000, "", marks=pytest.mark.full)])
def test_a_tagged_script_that_names_a_foreign_key_runs_whole_and_once(nodes, size, events):
    key, members = TAGGED[1], list(range(size))
    values = [(("SET", key, "x" * size), ["APPEND y", "SETBIT 9 1", "DEL", "PEXPIREAT 4398046511104"], ("GET", key)),
              (("RPUSH", key, *members), ["RPUSH y", "LPOP", "LREM 1 2", "LTRIM 1 1", "SET y"], ("SORT", key, "ALPHA")),
              (("ZADD", key, *(n for member in members for n in (member, member))), ["ZINCRBY 2 1", "ZPOPMIN", "ZREMRANGEBYSCORE 0 1"],
               ("ZRANGE", key, 0, -1, "WITHSCORES"))]
    undos = counter(nodes[1], "undos")
    with start_moon() as single, single.client() as reference, nodes[2].client() as listener:
        nodes[1].call("CONFIG", "SET", "notify-keyspace-events", events)
        listener.pipeline([("SUBSCRIBE", "news"), ("SUBSCRIBE", f"__keyspace@0__:{key}count")])
        for turn, (fill, command, read) in enumerate((fill, command, read) for fill, commands, read in values for command in commands):
            request = [("DEL", key), fill, ("EVAL", LEAVES, 1, key, command, C), read, ("PEXPIRETIME", key), ("EVAL", LEAVES, 1, key, command, key + "own"), read]
            assert nodes[turn % 2].connection.pipeline_raw(request) == reference.pipeline_raw(request), command
        nodes[1].call("CONFIG", "SET", "notify-keyspace-events", "")
        nodes[1].call("PUBLISH", "news", "end")
        heard = list(iter(lambda: listener.read_raw().split(b"\r\n")[-2], b"end"))
    assert heard.count(b"1") == 24 and heard.count(b"incrby") == (24 if events else 0) and counter(nodes[1], "undos") == undos + 12


def test_an_undone_script_leaves_all_shards_and_the_wal_as_they_were():
    script = "for i = 1, 40 do redis.call('INCR', ARGV[1] .. i) redis.call('HSET', KEYS[1], i, ARGV[1]) end return redis.call('INCR', ARGV[2])"
    with start_cluster(primaries=2, shards=3, appendonly="yes", args=PROXY) as cluster:
        cluster.wait_ok()
        own, _ = cluster.nodes
        names = [f"{{{key}}}" for key in (f"k{n}" for n in range(20)) if slot_of(key) < 8192]
        for name in names:
            assert own.call("EVAL", script, 1, names[0], name, C)
        digest = own.call("DEBUG", "DIGEST")
        own.kill()
        own.start()
        cluster.wait_ok()
        assert own.call("DEBUG", "DIGEST") == digest and own.call("GET", C) == b"%d" % len(names)
        assert set(own.call("MGET", *(f"{name}{i + 1}" for name in names for i in range(40)))) == {b"1"}


def test_a_tagged_script_beyond_the_limits_runs_whole_or_not_at_all(nodes):
    script = """redis.call('INCR', KEYS[1] .. 'count') redis.call('LREM', KEYS[1], 1, 'y')
    redis.call('COPY', KEYS[1], KEYS[1] .. 'copy', 'REPLACE') return redis.call('INCR', ARGV[1])"""
    key = TAGGED[1]
    nodes[1].call("RPUSH", key, *["x" * 100] * 3000, "y", "y")
    nodes[1].call("CONFIG", "SET", "txn-max-bytes", 100_000)
    try:
        for _ in range(2):
            before = nodes[1].call("MGET", key + "count", C), nodes[1].call("LLEN", key)
            assert "too large" in nodes[1].error("EVAL", script, 1, key, C)
            assert (nodes[1].call("MGET", key + "count", C), nodes[1].call("LLEN", key)) == before
            assert nodes[1].call("EVAL", script, 1, key, key + "own") and nodes[1].call("LLEN", key) == before[1] - 1
    finally:
        nodes[1].call("CONFIG", "SET", "txn-max-bytes", 64 << 20)


def change_of_large_value(rng, lists, zsets):
    one, other, zset = rng.choice(lists), rng.choice(lists), rng.choice(zsets)
    n, end = rng.choice([0, 1, 2, 70, 5000]), lambda: rng.choice(["LEFT", "RIGHT"])
    return rng.choice([
        ["LPUSH", one, n, "x"], ["RPUSH", one, n], ["LPUSHX", one, n], ["RPUSHX", one, ""], ["LPOP", one], ["RPOP", one, n], ["RPOPLPUSH", one, other],
        ["LMOVE", one, other, end(), end()], ["LTRIM", one, n, -2], ["LSET", one, -n, "set"], ["LRANGE", one, 0, 3], ["LREM", one, 1, n],
        ["ZADD", zset, 0.1, n, "-inf", "new"], ["ZADD", zset, "GT", "CH", 50, n], ["ZINCRBY", zset, 1e-9, n], ["ZREM", zset, n, "new"],
        ["ZPOPMIN", zset, n], ["ZPOPMAX", zset], ["ZREMRANGEBYRANK", zset, 0, n], ["ZREMRANGEBYSCORE", zset, "-inf", n], ["ZRANGE", zset, 0, 3],
        ["ZADD", one, 1, "x"], ["PERSIST", rng.choice([one, zset])]])


@pytest.mark.parametrize("seed", range(20 if FULL else 1))
def test_an_undone_script_leaves_large_lists_and_sorted_sets_as_they_were(nodes, seed):
    script = """local replies = {} for i, words in ipairs(cjson.decode(ARGV[1])) do replies[i] = redis.pcall(unpack(words)) end
    redis.call('INCR', ARGV[2]) return replies"""
    rng, tag = random.Random(seed), TAGGED[1]
    lists, zsets = [tag + "large", tag + "expiring", tag + "small"], [tag + "scores", tag + "absent"]
    fill = [("DEL", *lists, *zsets), ("RPUSH", lists[0], *range(4000)), ("RPUSH", lists[1], *range(4000)), ("RPUSH", lists[2], 1),
            ("ZADD", zsets[0], *(word for n in range(400) for word in (n / 3, n))), *(("PEXPIREAT", key, 1 << 42) for key in (lists[1], zsets[0]))]
    reads = [*(("LRANGE", key, 0, -1) for key in lists), *(("ZRANGE", key, 0, -1, "WITHSCORES") for key in zsets + lists),
             *(("PEXPIRETIME", key) for key in lists + zsets)]
    with start_moon() as single, single.client() as reference:
        for turn in range(10):
            commands = json.dumps([list(map(str, change_of_large_value(rng, lists, zsets))) for _ in range(rng.randrange(1, 25))])
            request = [*fill, ("EVAL", script, 1, tag, commands, C if turn else tag + "own"), *reads]
            assert nodes[1].connection.pipeline_raw(request)[1:] == reference.pipeline_raw(request)[1:], commands


def test_a_tagged_script_copies_no_large_sorted_set(nodes):
    """A copy would not fit into the work budget, and the script would then be refused."""
    script = "redis.call('ZADD', ARGV[1], -1, 'new') redis.call('ZREMRANGEBYSCORE', ARGV[1], 0, 1) return redis.call('ZRANGE', ARGV[1], 0, 1)"
    nodes[1].connection.pipeline([("ZADD", TAGGED[1], *(word for n in range(at, at + 1000) for word in (n, f"{n:0200}"))) for at in range(0, 30_000, 1000)])
    nodes[1].call("CONFIG", "SET", "maxmemory-work", "4mb")
    try:
        assert nodes[1].call("EVAL", script, 1, TAGGED[1], TAGGED[1]) == [b"new", b"%0200d" % 2]
    finally:
        nodes[1].call("CONFIG", "SET", "maxmemory-work", 0)


def test_a_tagged_script_waits_for_a_claimed_key_and_an_exec_stays_whole(nodes):
    front, owner, _ = nodes
    other = next(key for key in (f"{{other{n}}}" for n in range(99)) if slot_of(key[1:-1]) * 3 // 16384 == 1)
    front.call("DEBUG", "HOLD-COMMITS", "APPLY")
    with front.client() as writer, owner.client() as client:
        writer.send(encode(["MSET", A, 1, other, 7, C, 1]))
        until(lambda: counter(owner, "parts") == 1 and sum(counter(node, "undecided") for node in nodes) == 2)
        client.send(encode(["EVAL", LEAVES, 1, TAGGED[1], "INCR", other]))
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        assert client.read_raw() == b"*2\r\n:8\r\n$1\r\n1\r\n" and writer.read_raw() == b"+OK\r\n"
        assert client.pipeline([("MULTI",), ("INCR", TAGGED[1]), ("EVAL", LEAVES, 1, TAGGED[1], "INCR", A), ("EXEC",)])[-1] == [2, [2, b"2"]]


def test_no_key_expires_within_a_script_across_nodes(nodes):
    script = """redis.call('SET', ARGV[1], 1, 'PX', 1) local began = os.clock() while os.clock() < began + 0.02 do end
    return redis.call('EXISTS', ARGV[1])"""
    assert nodes[0].call("EVAL", script, 1, A, B) == 1


def test_a_script_across_nodes_that_computes_blocks_nobody(nodes):
    with nodes[0].client() as client, nodes[0].client() as first, nodes[0].client() as second:
        me = client.call("CLIENT", "ID")
        client.send(encode(["EVAL", "redis.call('SET', ARGV[1], 1) while true do end", 0, B]))
        until(lambda: counter(nodes[1], "parts") == 1)
        assert [first.call("INCR", A), second.call("INCR", A)] == [1, 2] and counter(nodes[1], "parts") == 1
        nodes[0].call("CLIENT", "KILL", "ID", me)
    assert nodes[0].call("EXISTS", B) == 0


# ---- Commands about all keys


def test_flushes_and_counts_see_every_transaction_whole(nodes):
    def write(node, name):
        with node.client() as client:
            for n in range(60):
                client.call("MSET", *(word for key in apart(f"{name}{n}:") for word in (key, 1)))

    def read(node):
        with node.client() as client:
            for n in range(30):
                assert client.call("DBSIZE") % 3 == 0 and len(client.call("KEYS", "*")) % 3 == 0
                if n % 5 == 0:
                    client.call("FLUSHALL" if n % 2 else "FLUSHDB")

    together(*(lambda i=i: write(nodes[i], i) for i in range(3)), lambda: read(nodes[0]), lambda: read(nodes[2]))


def test_a_flush_and_a_deletion_work_at_maxmemory(nodes):
    nodes[0].call("MSET", A, 1, B, 1, C, 1)
    for node in nodes:
        node.call("CONFIG", "SET", "maxmemory", 1)
    replies = nodes[0].connection.pipeline_raw([("DBSIZE",), ("DEL", A, B), ("FLUSHALL",), ("DBSIZE",), ("MSET", A, 1, B, 1)])
    for node in nodes:
        node.call("CONFIG", "SET", "maxmemory", 0)
    assert [reply[:4] for reply in replies] == [b":3\r\n", b":2\r\n", b"+OK\r", b":0\r\n", b"-OOM"]


def test_a_flush_drops_the_indexes(nodes):
    nodes[0].call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    assert "by itself" in nodes[0].error("EVAL", "redis.call('FLUSHALL')", 0)
    assert nodes[0].call("FLUSHALL") == b"OK" and nodes[1].call("FT._LIST") == []


# ---- Batches


def test_requests_on_a_hot_key_commit_together_and_fail_alone(nodes):
    front = nodes[0]
    front.call("SET", C, "x" * 200_000)
    batched = counter(front, "batched")
    clients = [front.client() for _ in range(16)]

    def queue_up(*last):
        """The first request of each worker waits in its commit, and the others join it."""
        front.call("DEBUG", "HOLD-COMMITS", "VOTE")
        for client in clients:
            client.pipeline([("MULTI",), ("INCR", A), ("INCR", B), *(last if client is clients[-1] else [])])
        for client in clients:
            client.send(encode(["EXEC"]))
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        return [client.read_raw() for client in clients]

    replies = []
    while counter(front, "batched") == batched:
        replies += queue_up()
    assert sorted(replies) == sorted(b"*2\r\n:%d\r\n:%d\r\n" % (n + 1, n + 1) for n in range(len(replies)))
    nodes[2].call("CONFIG", "SET", "txn-max-bytes", 100_000)
    *others, refused = queue_up(("GETSET", C, "y"))
    nodes[2].call("CONFIG", "SET", "txn-max-bytes", 64 << 20)
    assert b"too large" in refused and all(reply.startswith(b"*2") for reply in others)
    assert front.call("MGET", A, B) == [b"%d" % (len(replies) + len(others))] * 2


def test_requests_that_leave_a_slow_line_run_once(nodes):
    """A request waits in a line for 100 ms, and the commits here take about that long."""
    def write():
        with nodes[0].client() as client:
            for _ in range(4):
                client.pipeline([("MULTI",), ("INCR", A), ("INCR", B), ("EXEC",)])

    def delay():
        for pause in range(96, 104, 2):
            nodes[0].call("DEBUG", "HOLD-COMMITS", "APPLY")
            let_pass(pause / 1000, "the commit is held for this long")
            nodes[0].call("DEBUG", "HOLD-COMMITS", "NONE")

    together(delay, *[write] * 12)
    assert nodes[0].call("MGET", A, B) == [b"48", b"48"]


# ---- Commands and searches inside a TXN


def test_a_txn_on_three_groups_answers_as_on_one_node(nodes):
    rng = random.Random(5)
    with start_moon() as single, single.client() as reference:
        reference.call("FUNCTION", "LOAD", LIBRARY)
        nodes[0].call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
        for turn in range(5000 if FULL else 300):
            commands = [any_command(rng) for _ in range(rng.randrange(1, 5))]
            # One node refuses the undeclared keys of a script.
            request = [BEGIN, *(c for c in commands if c[0] not in ("EVAL", "SELECT", "FLUSHDB", "FLUSHALL")), COMMIT, ("DBSIZE",)]
            got, expected = nodes[turn % 3].connection.pipeline_raw(request), reference.pipeline_raw(request)
            assert got[:-2] == expected[:-2] and got[-2][:10] == expected[-2][:10] and got[-1] == expected[-1], request


@pytest.mark.parametrize("begin", [BEGIN, (*BEGIN, "READCOMMITTED")])
def test_searches_of_a_txn_see_its_writes_on_all_nodes(nodes, begin):
    def vector(n):
        return struct.pack("2f", n, 1)

    def document(key, n):
        return "HSET", key, "n", n, "t", f"word w{n}", "g", f"g{n % 2}", "v", vector(n)

    keys = [f"doc:{n}" for n in range(12)]
    queries = [("FT.SEARCH", "i", "@n:[2 200]", "SORTBY", "n", "RETURN", 1, "t"), ("FT.SEARCH", "i", "w101"),
               ("FT.SEARCH", "i", "*=>[KNN 3 @v $v]", "PARAMS", 2, "v", vector(99), "SORTBY", "__v_score", "DIALECT", 2),
               ("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@g", "REDUCE", "SUM", 1, "@n", "AS", "sum", "SORTBY", 2, "@g", "ASC"),
               ("FT.AGGREGATE", "i", "word", "LOAD", 1, "@t", "SORTBY", 2, "@n", "DESC", "MAX", 20)]
    work = [("FT.CREATE", "i", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC", "t", "TEXT", "g", "TAG", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2,
             "DISTANCE_METRIC", "L2"), *(document(key, n) for n, key in enumerate(keys[:8])),
            begin, *queries, ("DEL", *keys[:3]), *(document(key, 100 + n) for n, key in enumerate(keys[6:])), ("RENAME", keys[4], "doc:moved"), *queries, COMMIT, *queries]
    with start_moon() as single, single.client() as reference:
        assert nodes[1].connection.pipeline(work) == reference.pipeline(work)


@pytest.mark.parametrize("read", [("FT.SEARCH", "i", "@n:[1 1]", "LIMIT", 0, 0), ("KEYS", "doc:*"), ("DBSIZE",)])
def test_searches_and_listings_of_txns_allow_no_phantoms(nodes, read):
    """A document is added only while there is none."""
    def add(node, key):
        with node.client() as client:
            for _ in range(40):
                found = client.pipeline([BEGIN, read])[1]
                is_first = found in (0, [], [0])
                if client.pipeline([("HSET", key, "n", 1) if is_first else ("DEL", *keys), COMMIT])[-1] == b"OK":
                    assert client.call("EXISTS", *keys) <= 1

    keys = apart("doc:")
    nodes[0].call("FT.CREATE", "i", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC")
    for key in keys:
        nodes[0].connection.pipeline([BEGIN, read, ("SET", "other", 1)])
        nodes[1].call("HSET", key, "n", 1)
        assert nodes[0].error(*COMMIT).startswith("TXNCONFLICT") and nodes[0].call("DEL", key, "other") == 1
    together(*(lambda i=i: add(nodes[i], keys[i]) for i in range(3)))


def test_writers_of_unrelated_graph_nodes_on_three_groups_do_not_conflict(nodes):
    for graph in (A, B, C):
        nodes[0].call("GRAPH.QUERY", graph, "UNWIND range(0, 15) AS i CREATE (:N {id: i, n: 0})")
        # The label exists beforehand, because only one transaction may be answered "Labels added: 1".
        nodes[0].call("GRAPH.QUERY", graph, "CREATE (:Step)-[:DID]->(:Step)")
    attempts = []

    def write(i):
        with nodes[i % 3].client() as client:
            for turn in range(10):
                work = [("GRAPH.QUERY", graph, f"MATCH (x:N {{id: {i}}}) SET x.n = x.n + 1 CREATE (x)-[:DID]->(:Step)") for graph in (A, B, C) if graph != (A, B, C)[turn % 3]]
                while attempts.append(i) or client.pipeline([BEGIN, *work, COMMIT])[-1] != b"OK":
                    pass

    together(*(lambda i=i: write(i) for i in range(16)))
    assert sum(nodes[0].call("GRAPH.QUERY", graph, "MATCH (x:N)-->(:Step) RETURN count(*)")[1][0][0] for graph in (A, B, C)) == 320
    assert len(attempts) == 160


@pytest.mark.full
def test_a_slow_script_keeps_its_parts_under_a_long_lease():
    with start_cluster(primaries=2, args=["--cluster-mode", "proxy", "--cluster-lease-time", 60000]) as cluster:
        cluster.nodes[0].client().send(encode(["EVAL", "redis.call('INCR', 'a') redis.call('INCR', 'b') while true do end", 2, "a", "b"]))
        soon(lambda: [counter(node, "parts") for node in cluster.nodes] == [1, 1])
        let_pass(7, "a silent part is dropped after six seconds, and the script ends after ten")
        assert [counter(node, "parts") for node in cluster.nodes] == [1, 1]

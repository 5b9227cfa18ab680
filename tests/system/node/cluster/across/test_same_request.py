"""What is not in the reply of a request across nodes is as on one node too: events, statistics, limits, history and rights."""
import itertools
import select
import time
from pathlib import Path

import pytest

from moonlib.across import PROXY, apart, counter, is_idle
from moonlib.cluster import soon, start_cluster
from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.server import start_moon
from moonlib.together import let_pass, together, until

A, B, C = apart()
STRINGS, LISTS, SETS = ([(*words[:1], key, *words[1:]) for key in (A, B)] for words in (("SET", "abc"), ("RPUSH", 2, 1), ("SADD", "x", "y")))
ZSETS = [("ZADD", key, 1, "x") for key in (A, B)]
# Each entry prepares the keys, and has a command that no one node can run.
TAKEN_APART = [
    (STRINGS, ("RENAME", A, B)), (STRINGS, ("RENAME", A, C)), (LISTS, ("RENAMENX", B, C)), (STRINGS, ("COPY", A, C)), (STRINGS, ("LCS", A, B)),
    (STRINGS, ("BITOP", "OR", C, A, B)), ([], ("MSETNX", A, 1, B, 2)), ([], ("MSETEX", 2, A, 1, B, 2, "EX", 1000)),
    ([], ("JSON.MSET", A, "$", 1, B, "$", 2)), (LISTS, ("LMOVE", A, C, "LEFT", "LEFT")), (LISTS, ("RPOPLPUSH", A, B)),
    (LISTS, ("SORT", A, "STORE", B)), (LISTS, ("SORT", A, "LIMIT", 9, 9, "STORE", B)), (SETS, ("SMOVE", A, C, "x")), (SETS, ("SINTERCARD", 2, A, B)),
    (SETS, ("SDIFF", A, B)), (SETS, ("SUNIONSTORE", C, A, B)), (ZSETS, ("ZUNION", 2, A, B)), (ZSETS, ("ZRANGESTORE", C, A, 0, -1)),
    ([("PFADD", A, 1), ("PFADD", B, 2)], ("PFCOUNT", A, B)), ([("GEOADD", A, 1, 1, "x")], ("GEORADIUS", A, 1, 1, 9, "km", "STORE", B))]


@pytest.fixture(scope="module", name="three")
def fixture_three():
    with start_cluster(primaries=3, shards=2, args=PROXY) as cluster:
        cluster.wait_ok()
        yield cluster.nodes


@pytest.fixture(name="nodes")
def fixture_nodes(three):
    three[0].call("FLUSHALL")
    yield three
    configure(three, "maxmemory", 0, "maxmemory-policy", "noeviction", "notify-keyspace-events", "", "busy-reply-threshold", 5000)
    soon(lambda: is_idle(three))


def configure(nodes, *words):
    for node in nodes:
        with node.client() as c:
            c.call("CONFIG", "SET", *words)


def calls_of(nodes):
    lines = [line for node in nodes for line in node.client().pipeline([("CLIENT", "CAPA", "node"), ("INFO", "commandstats")])[1].decode().split()]
    return sorted(name for line in lines if line.startswith("cmdstat_") and "|" not in (name := line[8:].split(":")[0]) and name not in ("info", "ping", "hello")
                  for _ in range(int(line.split("calls=")[1].split(",")[0])))


def observe(nodes, prepare, command):
    """Returns the command's reply, the events of each key and the commands that were counted, and then its reply at maxmemory."""
    configure(nodes, "maxmemory", 0, "notify-keyspace-events", "KAnoc")
    with nodes[0].client() as c, nodes[0].client() as listener:
        c.pipeline([("FLUSHALL",), *prepare])
        listener.call("PSUBSCRIBE", "__keyspace@0__:*")

        def events():
            """Each node's events keep their order, so the last is that of a key which is persisted for this purpose."""
            heard, ends = [], [f"{{{key}}}end" for key in (A, B, C)]
            c.pipeline([words for key in ends for words in (("SET", key, 1, "EX", 99), ("PERSIST", key))])
            while sum(name == b"persist" for _, name in heard) < 3:
                heard.append(to_python(parse(listener.read_raw()))[2:])
            return sorted((each for each in heard if not each[0].endswith(b"end")), key=lambda each: each[0])

        events()
        for node in nodes:
            node.client().call("CONFIG", "RESETSTAT")
        seen = [c.pipeline_raw([command]), calls_of(nodes), events()]
        c.pipeline([("FLUSHALL",), *prepare])
        configure(nodes, "maxmemory", 1)
        return [*seen, c.pipeline_raw([command])[0][:4]]


def test_a_command_that_is_taken_apart_keeps_its_name_events_and_flags(nodes):
    with start_moon() as single:
        for prepare, command in TAKEN_APART:
            assert observe(nodes, prepare, command) == observe([single], prepare, command), command


def test_a_command_with_nothing_to_write_is_refused_at_maxmemory_as_on_one_node(nodes):
    with start_moon() as single:
        for prepare, command in [([], ("LMOVE", A, B, "LEFT", "LEFT")), ([], ("RPOPLPUSH", A, B)), ([], ("BLMOVE", A, B, "LEFT", "LEFT", 0.01)),
                                 (STRINGS, ("MSETNX", A, 1, C, 2)), ([], ("SMOVE", A, B, "x"))]:
            assert observe(nodes, prepare, command)[-1] == observe([single], prepare, command)[-1], command


def test_an_element_can_leave_a_full_node(nodes):
    nodes[0].call("RPUSH", A, "x")
    with nodes[0].client() as c:
        c.pipeline([("CLIENT", "CAPA", "node"), ("CONFIG", "SET", "maxmemory", 1)])
    soon(lambda: nodes[0].error("SET", f"{{{A}}}more", 1).startswith("OOM"))
    assert nodes[0].call("LMOVE", A, B, "LEFT", "LEFT") == b"x"


@pytest.mark.parametrize("verb", ["RENAME", "COPY"])
def test_a_queue_that_travels_keeps_its_trigger_as_on_one_node(nodes, verb):
    nodes[0].call("ACL", "SETUSER", "clerk", "on", ">pw", "~key*", "+@all")
    for user, keeps in (("default", True), ("clerk", verb == "RENAME")):
        with nodes[0].client() as c:
            c.pipeline([("DEL", A, B), ("MQ", "CREATE", A), ("MQ", "TRIGGER", A, "wake-up"), ("AUTH", user, "pw")])
            c.call(verb, A, B)
            assert (c.call("MQ", "INFO", B)[-1] != b"none") == keeps


PUSH_IN_SCRIPT = ("EVAL", "redis.call('INCR', KEYS[2]) return redis.call('MQ', 'PUSH', KEYS[1], 'f', 'v')", 2)


@pytest.mark.parametrize("push", [lambda key: ("MQ", "PUSH", key, "f", "v"), lambda key: (*PUSH_IN_SCRIPT, key, C)], ids=["command", "script"])
def test_a_loop_of_triggers_over_two_nodes_is_cut(nodes, push):
    def count_cuts():
        return sum(Path(node.server.log_path).read_bytes().count(b"8 triggers in a row") for node in nodes)

    cuts = count_cuts()
    for key, other in (A, B), (B, A):
        nodes[0].call("MQ", "CREATE", key)
        nodes[0].call("MQ", "TRIGGER", key, "CMD", len(push(other)), *push(other), "DEBOUNCE", 0)
    nodes[0].call("MQ", "PUSH", A, "f", "v")
    soon(lambda: count_cuts() > cuts)
    soon(lambda: [nodes[0].call("MQ", "LEN", key) for key in (A, B)] == [5, 4])


def test_exec_runs_although_others_make_it_try_again(nodes):
    counters, over = apart("counter"), []

    def others(node):
        with node.client() as c:
            while not over:
                c.pipeline([("MULTI",), *(("INCR", key) for key in counters), ("EXEC",)])

    def watcher():
        script = ("EVAL", "for _, name in ipairs(ARGV) do redis.call('INCR', name) end", 0)
        retries = counter(nodes[0], "retries")
        try:
            with nodes[0].client() as c:
                for order in itertools.cycle(itertools.permutations(counters)):
                    assert c.pipeline([("WATCH", A, B), ("MULTI",), ("SET", A, 1), (*script, *order), ("EXEC",)])[-1] is not None
                    if counter(nodes[0], "retries") > retries + 5:
                        break
        finally:
            over.append(True)

    together(watcher, lambda: others(nodes[1]), lambda: others(nodes[2]))


def test_a_transaction_has_one_time_in_history(nodes):
    keys = apart("kept")
    nodes[0].call("TEMPORAL.RETAIN", "kept", 600000)
    writes = [[("MSET", *(word for key in keys for word in (key, 1)))], [("MULTI",), *(("INCR", key) for key in keys), ("EXEC",)],
              [("EVAL", "for _, key in ipairs(ARGV) do redis.call('INCR', key) end", 0, *keys)],
              [("TXN", "BEGIN"), *(("INCR", key) for key in keys), ("TXN", "COMMIT")], [("DEL", *keys)]]
    with nodes[0].client() as c:
        for request in writes * 5:
            c.pipeline(request)
        times = [[change[0] for change in c.call("TEMPORAL.HISTORY", key)] for key in keys]
        assert times[0] == times[1] == times[2] and len(times[0]) == 25
        c.call("TEMPORAL.RETAIN", "kept", 0)


@pytest.mark.parametrize("kind", ["SCRIPT", "FUNCTION"])
@pytest.mark.parametrize("loop", ["while true do end", "while true do redis.pcall('GET', keys[2]) end", "while true do pcall(function() while true do end end) end"])
def test_a_script_can_be_killed_and_then_has_changed_nothing(nodes, kind, loop):
    configure(nodes, "busy-reply-threshold", 50, "slowlog-log-slower-than", 10000)
    body = f"redis.call('SET', keys[1], 1) {loop}"
    nodes[0].call("FUNCTION", "LOAD", "REPLACE", f"#!lua name=lib\nredis.register_function('spin', function(keys) {body} end)")
    request = ["EVAL", f"local keys = KEYS {body}", 2, B, C] if kind == "SCRIPT" else ["FCALL", "spin", 2, B, C]
    with nodes[0].client() as c:
        c.send(encode(request))
        soon(lambda: nodes[0].call("SET", A, 1) and not nodes[0].error(kind, "KILL"))
        assert f"killed by user with {kind} KILL".encode() in c.read_raw()
    assert nodes[0].call("EXISTS", B) == 0 and nodes[0].error(kind, "KILL").startswith("NOTBUSY")
    assert any(entry[3][:2] == [word.encode() for word in request[:2]] for entry in nodes[0].call("SLOWLOG", "GET", 100))


@pytest.mark.parametrize("declared", [(2, B, C), (1, f"{{{B}}}")])
def test_any_member_kills_a_script_across_nodes(nodes, declared):
    """With one declared key, the script begins on that key's node, which then coordinates it."""
    configure(nodes, "busy-reply-threshold", 50)
    with nodes[0].client() as c:
        c.send(encode(["EVAL", f"redis.call('SET', '{C}', 1) while true do end", *declared]))
        soon(lambda: not nodes[2].error("SCRIPT", "KILL"))
        assert b"killed by user" in c.read_raw()
    assert nodes[2].error("FUNCTION", "KILL").startswith("NOTBUSY")


@pytest.mark.parametrize("words", [("EVAL", "return redis.call('INCR', KEYS[1])", 1, f"{{{B}}}"), ("TS.INCRBY", f"{{{B}}}", 1)])
def test_a_request_that_needs_a_whole_slot_gets_its_turn_between_the_claims_of_other_keys(nodes, words):
    """Two coordinators take turns, and each releases its claim only when the other has one, or has been refused."""
    def hold(i):
        node = nodes[i % 2 * 2]
        node.call("DEBUG", "HOLD-COMMITS", "VOTE")
        client, retries = node.client(), counter(node, "retries")
        client.send(encode(["MSET", f"{{{B}}}{i}", 1, f"{{{C}}}{i}", 1]))
        until(lambda: counter(nodes[1], "parts") > min(i, 1) or counter(node, "retries") > retries)
        return node, client

    node, client = hold(0)
    with nodes[1].client() as waiter:
        waiter.send(encode(words))
        for i in range(1, 6):
            let_pass(0.1, "the waiter's patience ends")
            following = hold(i)
            node.call("DEBUG", "HOLD-COMMITS", "NONE")
            assert client.read_raw() == b"+OK\r\n"
            until(lambda: counter(nodes[1], "parts") <= 1)
            node, client = following
        is_served = select.select([waiter.socket], [], [], 0)[0]
        node.call("DEBUG", "HOLD-COMMITS", "NONE")
        assert client.read_raw() == b"+OK\r\n" and is_served and waiter.read_raw().startswith(b":")


def test_a_slot_takes_claims_again_after_a_request_has_waited_behind_one_of_all_keys(nodes):
    script = "redis.call('SET', KEYS[1], 1) for i = 1, 1e7 do end return redis.call('DBSIZE')"
    with nodes[0].client() as c:
        c.send(encode(["EVAL", script, 2, f"{{{B}}}1", C]))
        until(lambda: counter(nodes[1], "parts") == 1 or select.select([c.socket], [], [], 0)[0])
        assert nodes[1].call("EVAL", "return redis.call('INCR', KEYS[1])", 1, f"{{{B}}}2") == 1
        assert c.read_raw().startswith(b":")
        let_pass(0.1, "the waiter's patience would have ended")
        assert c.call("MSET", B, 1, C, 1) == b"OK"


def tenant(node, name, *options):
    node.call("ACL", "SETUSER", name, "on", ">pw", "~*", "&*", "+@all", f"workspace={node.call('WS', 'CREATE', name, 'SPREAD', *options).decode()}")
    client = node.client()
    client.call("AUTH", name, "pw")
    return client


def test_the_script_of_a_tenant_has_its_own_time_and_no_more(nodes):
    configure(nodes, "busy-reply-threshold", 500)
    with tenant(nodes[0], "ann") as ann:
        for loop in ("", "redis.call('GET', 'k' .. math.random(99))"):
            with pytest.raises(ReplyError, match="busy-reply-threshold. Nothing was changed"):
                ann.call("EVAL", f"redis.call('SET', ARGV[1], 1) while true do {loop} end", 0, "k")
        assert ann.call("EXISTS", "k") == 0
        for node in nodes[1:]:
            node.client().pipeline([("CLIENT", "CAPA", "node"), ("CLIENT", "PAUSE", 800, "ALL")])
        assert ann.call("EVAL", "for i = 1, 9 do redis.call('INCR', 'n' .. i) end return 1", 0) == 1


def test_a_tenant_at_its_quota_evicts_or_is_refused_whole(nodes):
    with tenant(nodes[0], "bob", "KEYS", 64) as bob:
        bob.pipeline([("SET", f"old{i}", 1) for i in range(400)])
        keys = [f"new{i}" for i in range(4)]
        requests = [[("MSET", *(word for key in keys for word in (key, 1)))], [("MULTI",), *(("RPUSH", key + "l", 1) for key in keys), ("EXEC",)],
                    [("EVAL", "for _, key in ipairs(ARGV) do redis.call('INCR', key .. 's') end return 1", 0, *keys)]]
        full = bob.call("DBSIZE")
        assert all("quota" in str(bob.pipeline(request)[-1]) for request in requests) and bob.call("DBSIZE") == full
        configure(nodes, "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
        assert not any(isinstance(bob.pipeline(request)[-1], ReplyError) for request in requests) and bob.call("DBSIZE") == full


@pytest.mark.parametrize("before, after", [("~*", "resetkeys"), ("-incr", "+incr"), ("~*", "-incr")])
def test_a_script_has_the_rights_of_one_moment(nodes, before, after):
    nodes[0].call("ACL", "SETUSER", "app", "reset", "on", ">pw", "~*", "+@all", *[before] * (before != "~*"))
    script = "redis.pcall('INCR', ARGV[1]) redis.pcall('GET', ARGV[2]) redis.pcall('INCR', ARGV[2])"
    with nodes[0].client() as c, nodes[2].client() as holder:
        c.call("AUTH", "app", "pw")
        nodes[2].call("DEBUG", "HOLD-COMMITS", "VOTE")
        holder.send(encode(["MSET", C, 0, A, 0]))
        until(lambda: counter(nodes[2], "parts") == 1)
        trips = sum(counter(node, name) for node in nodes for name in ("waits", "retries"))
        c.send(encode(["EVAL", script, 0, B, C]))
        until(lambda: sum(counter(node, name) for node in nodes for name in ("waits", "retries")) > trips)
        nodes[0].call("ACL", "SETUSER", "app", after)
        nodes[2].call("DEBUG", "HOLD-COMMITS", "NONE")
        c.read_raw(), holder.read_raw()
    assert len({int(value or 0) for value in nodes[0].call("MGET", B, C)}) == 1


def test_a_long_script_keeps_its_claims_although_others_wait(nodes):
    """It computes for longer than a lease."""
    script = "redis.call('INCR', KEYS[1]) for i = 1, ARGV[1] do end return redis.call('INCR', KEYS[2])"
    with nodes[0].client() as c, nodes[1].client() as waiter:
        began, turns = time.monotonic(), 5_000_000
        c.call("EVAL", script, 2, B, C, turns)
        turns = int(turns * 2 / (time.monotonic() - began))
        until(lambda: is_idle(nodes))  # The parts of that call end after its reply.
        retries = counter(nodes[0], "retries")
        c.send(encode(["EVAL", script, 2, B, C, turns]))
        until(lambda: counter(nodes[1], "parts") == 1 or select.select([c.socket], [], [], 0)[0])
        assert waiter.call("GET", B) == b"2" and c.read_raw() == b":2\r\n" and counter(nodes[0], "retries") == retries


@pytest.mark.parametrize("size", [1, 3000])
@pytest.mark.parametrize("call", ["'MOVE', KEYS[1], 1", "'COPY', KEYS[1], KEYS[1], 'DB', 1", "'RPUSH', KEYS[1], 'x'", "'LPOP', KEYS[1]", "'DEL', KEYS[1]",
                                  "'RENAME', KEYS[1], KEYS[1] .. 2", "'PEXPIREAT', KEYS[1], 2 ^ 42"])
def test_a_script_that_is_undone_leaves_no_trace_in_other_databases_or_in_history(nodes, call, size):
    key = f"{{{A}}}{call}{size}"

    def observe_on(node, retention):
        with node.client() as c:
            c.pipeline([("FLUSHALL",), ("TEMPORAL.RETAIN", "{", retention), ("RPUSH", key, *range(size))])
            reply = c.call("EVAL", f"local reply = redis.call({call}) redis.call('GET', ARGV[1]) return reply", 1, key, C)
            changes = [change[1] for change in c.call("TEMPORAL.HISTORY", key)] if retention else []
            return reply, changes, c.pipeline([("TEMPORAL.RETAIN", "{", 0), ("LLEN", key), ("DBSIZE",), ("SELECT", 1), ("LLEN", key)])[1:]

    with start_moon() as single:
        for retention in (0, 600000):
            assert observe_on(nodes[0], retention) == observe_on(single, retention)

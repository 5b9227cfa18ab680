"""Scripts and functions go to the node of their declared keys, and run there for as long as they can (docs/operating/proxy.md)."""
import signal

import pytest

from moonlib.across import PROXY, apart, counter, is_idle
from moonlib.cdc import commands_since
from moonlib.cluster import soon, start_cluster
from moonlib.groups import groups_of, in_sync
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.together import let_pass
from moonlib.watch import cpu_seconds
from moonlib.workspaces import Workspace

A, B, C = apart()
NEAR_B = apart("near")[1]
BOTH = "redis.call('INCR', keys[1]) return redis.call('INCR', args[1])"


@pytest.fixture(scope="module", name="three")
def fixture_three():
    with start_cluster(primaries=3, shards=2, args=PROXY) as cluster:
        yield cluster.nodes


@pytest.fixture(name="nodes")
def fixture_nodes(three):
    three[0].call("FLUSHALL")
    soon(lambda: is_idle(three))
    yield three
    for node in three:
        node.call("CONFIG", "SET", "busy-reply-threshold", 5000, "txn-max-bytes", 64 << 20)
    soon(lambda: is_idle(three))


def total(nodes, name):
    return sum(counter(node, name) for node in nodes)


def running_function(node):
    """Returns None, too, while some node is too busy to hear."""
    try:
        return node.call("FUNCTION", "STATS")[1]
    except ReplyError as error:
        assert error.text.startswith(b"BUSY Node")
        return None


def define(node, kind, name, body):
    """Returns the first words of a call. A node remembers scripts that have left, so each test has its own `name`."""
    script = f"local keys, args = KEYS, ARGV {body} -- {name}"
    if kind != "FCALL":
        return kind, script if kind == "EVAL" else node.call("SCRIPT", "LOAD", script)
    node.call("FUNCTION", "LOAD", "REPLACE", f"#!lua name={name}\nredis.register_function('{name}', function(keys, args) {body} end)")
    return kind, name


@pytest.mark.parametrize("kind", ["EVAL", "EVALSHA", "FCALL"])
def test_a_script_whose_keys_are_on_one_node_is_no_transaction_across_nodes(nodes, kind):
    call, commits = define(nodes[0], kind, "stays", BOTH), total(nodes, "commits")
    assert [node.call(*call, 1, B, NEAR_B) for node in nodes] == [1, 2, 3]
    assert nodes[0].connection.pipeline([(*call, 2, B, NEAR_B, NEAR_B), ("GET", B)] * 2) == [4, b"4", 5, b"5"]
    assert total(nodes, "commits") == commits


@pytest.mark.parametrize("kind", ["EVAL", "EVALSHA", "FCALL"])
def test_a_script_that_has_left_is_not_undone_again_until_it_has_stayed(nodes, kind):
    call, undos, commits = define(nodes[0], kind, "leaves", BOTH), total(nodes, "undos"), total(nodes, "commits")
    assert [nodes[0].connection.pipeline([(*call, 1, B, C), ("GET", B)]) for _ in range(3)] == [[1, b"1"], [2, b"2"], [3, b"3"]]
    assert (total(nodes, "undos"), total(nodes, "commits")) == (undos + 1, commits + 3)
    for count in 1, 2, 3:
        soon(lambda: is_idle(nodes))  # A script also leaves if it meets a claim.
        assert nodes[0].call(*call, 1, B, NEAR_B) == count
    assert (total(nodes, "undos"), total(nodes, "commits"), nodes[0].call("GET", B)) == (undos + 1, commits + 4, b"6")


def test_the_owner_runs_the_library_that_was_just_loaded(nodes):
    for version in range(12):
        node = nodes[version % 3]
        call = define(node, "FCALL", "version", f"return {version} + redis.call('EXISTS', args[1])")
        assert [node.call(*call, 1, key, key) for key in (A, B, C)] == [version] * 3


def test_a_tenants_script_stays_in_its_workspace_and_runs_once(nodes):
    script = f"local keys, args = KEYS, ARGV {BOTH} -- tenant"
    with Workspace(nodes[0], "SPREAD").client() as client:
        assert [client.call("EVAL", script, 1, f"own{n % 4}", f"other{n}") for n in range(24)] == [1] * 24
        assert client.call("MGET", *(f"own{n}" for n in range(4))) == [b"6"] * 4
    assert nodes[0].call("EXISTS", "own0", "other0") == 0


@pytest.mark.parametrize("kind, killer", [("EVAL", "SCRIPT"), ("FCALL", "FUNCTION")])
def test_an_endless_script_that_has_written_can_be_killed_from_any_member(nodes, kind, killer):
    call, undos = define(nodes[0], kind, "endless", "redis.call('SET', keys[1], args[1]) while true do end"), total(nodes, "undos")
    nodes[1].call("CONFIG", "SET", "busy-reply-threshold", 50)
    with nodes[0].client() as client:
        client.send(encode([*call, 1, B, 1]))
        soon(lambda: total(nodes, "undos") == undos + 1)
        assert kind == "EVAL" or soon(lambda: running_function(nodes[2]))[:2] == [b"name", b"endless"]
        soon(lambda: not nodes[2].error(killer, "KILL"))
        assert b"killed by user" in client.read_raw()
    assert nodes[0].call("EXISTS", B) == 0


def test_a_script_that_runs_again_is_as_late_as_before(nodes):
    """It is undone when it is late. Across nodes, its first round trip brings the reply of its call, and the second keeps its claim."""
    call, trips = define(nodes[1], "EVAL", "late", "redis.call('SET', keys[1], args[1]) while true do end"), counter(nodes[1], "trips")
    nodes[1].call("CONFIG", "SET", "busy-reply-threshold", 1000)
    with nodes[1].client() as client:
        client.send(encode([*call, 1, B, 1]))
        soon(lambda: counter(nodes[1], "trips") >= trips + 2)
        assert nodes[1].call("SCRIPT", "KILL") == b"OK" and b"killed by user" in client.read_raw()


@pytest.mark.full
@pytest.mark.parametrize("kind, killer", [("EVAL", "SCRIPT"), ("FCALL", "FUNCTION")])
def test_function_stats_names_a_node_that_is_too_busy_to_hear(kind, killer):
    with start_cluster(primaries=2, shards=1, args=[*PROXY, "--busy-reply-threshold", "1"]) as cluster:
        near, far = cluster.primaries
        call = define(far, kind, "endless", "while true do end")
        with far.client() as client:
            client.call("CLIENT", "CAPA", "node")
            client.send(encode([*call, 0]))
            soon(lambda: far.error("PING").startswith("BUSY"))
            for _ in ("new channel", "again"):
                assert near.error("FUNCTION", "STATS").startswith(f"BUSY Node {far.id} does not answer")
            assert far.call(killer, "KILL") == b"OK" and b"killed by user" in client.read_raw()
        soon(lambda: not near.error("FUNCTION", "STATS"))


def test_a_kill_is_not_lost_when_the_attempt_fails():
    with start_cluster(primaries=2, args=[*PROXY, "--busy-reply-threshold", "1"]) as cluster:
        near, far = cluster.primaries
        near.call("CLIENT", "CAPA", "node")
        near.call("FUNCTION", "LOAD", "#!lua name=f\nredis.register_function('f', function(k) redis.call('MGET', unpack(k)) while true do end end)")
        with near.client() as client:
            client.send(encode(["FCALL", "f", 2, A, C]))
            soon(lambda: near.call("FUNCTION", "STATS")[1] and counter(far, "parts") == 1)
            far.signal(signal.SIGSTOP)
            let_pass(0.6, "the function must come to wait for that node, whose claims it renews")
            refusal = near.error("FUNCTION", "KILL")  # On a slow machine the attempt may have failed by now.
            far.kill()
            assert refusal.startswith("NOTBUSY") or b"killed by user" in client.read_raw()


def test_a_large_value_that_an_undone_script_emptied_stays_blessed(nodes):
    undos = total(nodes, "undos")
    nodes[0].connection.pipeline([("RPUSH", A, *range(9000)), ("BLESS", "SET", A, "NO-EVICT")])
    nodes[2].call("CONFIG", "SET", "txn-max-bytes", 100_000)
    call = define(nodes[0], "EVAL", "empties", "redis.call('LTRIM', keys[1], 1, 0) redis.call('SET', args[1], string.rep('x', 200000))")
    assert "too large" in nodes[0].error(*call, 1, A, C) and total(nodes, "undos") == undos + 1
    assert (nodes[0].call("LLEN", A), nodes[0].call("BLESS", "GET", A)) == (9000, [b"NO-EVICT"])


def test_no_reader_of_changes_sees_a_script_that_was_undone():
    script = """redis.call('SET', KEYS[1], 'undone') redis.call('RPUSH', KEYS[2], 'undone') redis.call('DEL', KEYS[3])
    redis.call('GET', KEYS[4]) redis.call('PFCOUNT', KEYS[5]) redis.call('GET', ARGV[1])"""
    keys = [apart(name)[0] for name in ("small", "large", "gone", "expired", "counted")]
    with start_cluster(primaries=2, shards=2, appendonly="yes", args=PROXY) as cluster:
        owner = cluster.primaries[0]
        members = [owner, cluster.add(owner, shards=3)]
        in_sync(groups_of(cluster)[0])
        owner.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        owner.connection.pipeline([("RPUSH", keys[1], *range(9000)), ("SET", keys[2], 1), ("SET", keys[3], 1, "PX", 1), ("PFADD", keys[4], 1)])
        let_pass(0.002, "the key must expire")
        owner.call("EVAL", script, 5, *keys, C)
        assert counter(owner, "undos") == 1
        owner.call("MSET", *(word for key in keys for word in (key, "last")))
        for node in members:
            node.call("CLIENT", "CAPA", "node")
            commands = commands_since(node, 0, [b"SET", keys[0].encode(), b"last"])
            assert sorted(command[0] for command in commands if command[-1] == b"undone") == [b"RPUSH", b"SET"]
            assert sum(command[:2] == [b"DEL", keys[2].encode()] for command in commands) == 1


@pytest.mark.parametrize("size", [1, 20_000])
@pytest.mark.parametrize("words, after", [("'NACK', keys[1], id", [1, 2]), ("'DLQ', 'REPLAY', keys[1]", [3, 0]), ("'DROP', keys[1], 'FORCE'", [0, 0])])
def test_a_script_keeps_a_queue_and_its_dead_letters_together(nodes, words, after, size):
    node = nodes[0]
    node.connection.pipeline([("MQ", "CREATE", B, "MAXDELIVERY", 1), *[("MQ", "PUSH", B, "job", "x" * size)] * 3])
    node.call("MQ", "NACK", B, node.call("MQ", "POP", B)[0][0])
    soon(lambda: is_idle(nodes))
    body = f"local id = redis.call('MQ', 'POP', keys[1])[1][1] redis.call('MQ', {words}) redis.call('GET', args[1])"
    assert "non local key" in node.error(*define(node, "EVAL", f"dead{size}", body), 1, B, C)
    assert node.connection.pipeline([("MQ", "LEN", B), ("MQ", "DLQLEN", B)]) == after


@pytest.mark.parametrize("fields", [1, 300])
def test_a_hash_whose_fields_have_all_expired_is_absent_across_nodes(nodes, fields):
    nodes[1].call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    try:
        for target in (apart(f"to{n}:")[1] for n in range(8)):  # Some are on another shard.
            nodes[1].call("HSETEX", B, "PX", 1, "FIELDS", fields, *range(2 * fields))
            let_pass(0.003, "the fields must expire")
            replies = nodes[0].connection.pipeline([("MULTI",), ("SET", A, 1), ("RENAME", B, target), ("MSETNX", B, 1), ("DEL", B), ("EXEC",)])[-1]
            assert "no such key" in str(replies[1]) and replies[2:] == [1, 1]
    finally:
        nodes[1].call("DEBUG", "SET-ACTIVE-EXPIRE", 1)


@pytest.mark.parametrize("ready", [NEAR_B, C])
def test_a_due_job_leaves_a_schedule_that_is_too_large_to_copy(nodes, ready):
    script = """local due = redis.call('ZRANGEBYSCORE', KEYS[1], 0, 5) redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #due - 1)
    redis.call('RPUSH', KEYS[2], unpack(due)) return redis.call('ZRANGE', KEYS[1], 0, 0)"""
    nodes[0].call("ZADD", B, 1, "due", *(word for n in range(3000) for word in (10 + n, f"{n:0100}")))
    nodes[1].call("CONFIG", "SET", "txn-max-bytes", 100_000)
    assert nodes[0].call("EVAL", script, 2, B, ready) == [b"0" * 100]
    assert nodes[0].connection.pipeline([("LRANGE", ready, 0, -1), ("ZCARD", B)]) == [[b"due"], 3000]


def test_a_node_that_has_yet_to_join_refuses_a_script_like_a_command():
    with start_moon(args=["--cluster-enabled", "yes", *PROXY]) as node:
        c = node.client()
        for command in ["GET", "k"], ["EVAL", "return redis.call('GET', 'k')", 0]:
            assert c.call_raw(*command).startswith(b"-CLUSTERDOWN Hash slot not served")


def test_an_undo_does_not_repeat_a_long_key_for_each_element(nodes):
    key, fields = f"{{{B}}}" + "k" * 200_000, [f"field{i}" for i in range(2000)]
    owner = nodes[1].connection
    owner.call("HSET", key, *(word for field in fields for word in (field, "old")))
    script = "for i = 1, 2000 do ARGV[2 * i], ARGV[2 * i + 1] = 'field' .. (i - 1), 'new' end " \
             "redis.call('HSET', KEYS[1], unpack(ARGV, 2)) return redis.call('INCR', ARGV[1])"
    undos, before = total(nodes, "undos"), cpu_seconds(owner)
    assert owner.call("EVAL", script, 1, key, C) == 1
    assert cpu_seconds(owner) - before < 0.2 and total(nodes, "undos") == undos + 1
    assert set(owner.call("HVALS", key)) == {b"new"}

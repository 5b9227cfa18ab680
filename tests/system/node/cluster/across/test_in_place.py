"""Scripts and functions go to the node of their declared keys, and run there for as long as they can (docs/operating/proxy.md#scripts)."""
import pytest

from moonlib.across import PROXY, apart, counter, is_idle
from moonlib.cluster import soon, start_cluster
from moonlib.resp import encode
from moonlib.server import start_moon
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
    assert nodes[0].connection.pipeline([(*call, 1, B, C), ("GET", B)] * 3) == [1, b"1", 2, b"2", 3, b"3"]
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
        assert kind == "EVAL" or soon(lambda: nodes[2].call("FUNCTION", "STATS")[1])[:2] == [b"name", b"endless"]
        soon(lambda: not nodes[2].error(killer, "KILL"))
        assert b"killed by user" in client.read_raw()
    assert nodes[0].call("EXISTS", B) == 0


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

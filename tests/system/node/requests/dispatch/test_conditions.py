"""The conditions of EXEC, as Valkey 9.2 documents them."""
import contextlib

import pytest

from moonlib.server import start_moon
from moonlib.together import together
from moonlib.workspaces import Workspace


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3) as node:
        yield node


@pytest.fixture(name="connect", params=["plain", "SPREAD", "TAGGED"])
def fixture_connect(node, request):
    with contextlib.ExitStack() as clients:
        node.client().call("FLUSHALL")
        owner = node if request.param == "plain" else Workspace(node, request.param)
        yield lambda **options: clients.enter_context(owner.client(**options))


def run(c, commands, *conditions):
    return c.pipeline([("MULTI",), *commands, ("EXEC", *conditions)])[-1]


@pytest.mark.parametrize("tag", ["", "{one}"])
def test_the_commands_run_only_if_all_conditions_hold(connect, tag):
    c, (a, b, empty, none, done) = connect(), (name + tag for name in ("a", "b", "empty", "none", "done"))
    c.pipeline([("SET", a, 1), ("RPUSH", b, 1), ("SET", empty, "")])
    true = [("IFEQ", a, 1), ("ifne", a, 2), ("IFNE", none, ""), ("IFEQ", empty, ""), ("NX", none), ("XX", b)]
    for condition in [("IFEQ", a, "01"), ("IFNE", a, 1), ("IFEQ", none, ""), ("NX", b), ("XX", none)]:
        assert run(c, [("INCR", done), ("PING",)], *true[0], *condition, *true[-1]) is run(c, [], *condition) is None
    for count, condition in enumerate([*true, sum(true, ())]):
        assert run(c, [("INCR", done), ("ECHO", "x"), ("GET", a)], *condition) == [count + 1, b"x", b"1"]
    assert run(c, [], "XX", a) == [] and run(c, [("DEL", a)], "XX", a) == [1]


@pytest.mark.parametrize("conditions, error", [(("IFEQ", "list", 1), "WRONGTYPE"), (("IFEQ", "k"), "arguments"), (("NX", "k", "SOON"), "arguments")])
def test_a_condition_that_cannot_be_judged_discards_the_transaction(connect, conditions, error):
    c = connect()
    c.call("RPUSH", "list", 1)
    reply = str(run(c, [("SET", "k", 1)], *conditions))
    assert reply.startswith("EXECABORT") and error in reply and c.call("GET", "k") is None


def test_a_condition_needs_the_right_to_read_its_key(node):
    node.client().call("ACL", "SETUSER", "narrow", "on", "nopass", "~mine*", "+@all")
    c = node.client()
    c.call("AUTH", "narrow", "x")
    assert "NOPERM" in str(run(c, [("SET", "mine", 1)], "NX", "secret")) and c.call("EXISTS", "mine") == 0
    assert run(c, [("SET", "mine", 1)], "NX", "mine too") == [b"OK"]


def test_compare_and_set_loses_no_update(connect):
    def count():
        c = connect()
        for _ in range(30):
            while run(c, [("SET", "version", (seen := int(c.call("GET", "version"))) + 1), ("INCR", "other")], "IFEQ", "version", seen) is None:
                pass

    connect().call("SET", "version", 0)
    together(*[count] * 4)
    assert connect().call("MGET", "version", "other") == [b"120"] * 2

"""A locked key makes the requests that name it wait, wherever they run, and hinders no other key."""
import pytest

from moonlib.pair import DEBUG, Pair, has_reply
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.together import until, until_at_rest


@pytest.fixture(name="two", params=("yes", "no"), ids=("borrowed", "by-message"), scope="module")
def fixture_two(request):
    with start_moon(shards=2, args=[*DEBUG, "--shard-lending", request.param]) as node:
        pair = Pair(node)
        yield pair
        pair.close()


def requests_for(key, other):
    """Returns pipelines that name the key, each with its last reply if the key is a list of one element."""
    return [([["LLEN", key]], b":1\r\n"),
            ([["LLEN", other], ["LLEN", key], ["LLEN", other], ["LLEN", key]], b":1\r\n"),
            ([["EXISTS", other, key]], b":1\r\n"),
            ([["MULTI"], ["LLEN", key], ["EXEC"]], b"*1\r\n:1\r\n"),
            ([["TXN", "BEGIN"], ["LLEN", key], ["TXN", "COMMIT"]], b"+OK\r\n"),
            ([["EVAL", "return redis.call('LLEN', KEYS[1])", 1, key]], b":1\r\n"),
            ([["BLMOVE", key, key, "LEFT", "LEFT", 0]], b"$1\r\nx\r\n"),
            ([["DBSIZE"]], b":1\r\n")]


@pytest.mark.parametrize("home", (0, 1))
def test_requests_wait_for_their_key_and_for_no_other(two, home):
    control = two.on(home)
    control.call("FLUSHALL")
    control.call("RPUSH", two.a, "x")
    control.call("DEBUG", "LOCK-KEY", two.a, 1)
    waiting = [(two.on(home), commands, last) for commands, last in requests_for(two.a, two.b)]
    for c, commands, _ in waiting:
        c.send(b"".join(map(encode, commands)))
    until_at_rest(two.node.pid)  # Waiting takes no CPU.
    for c, commands, _ in waiting:
        answered = 0
        while has_reply(c):
            answered += bool(c.read_raw())
        assert answered < len(commands), commands
        del commands[:answered]
    control.call("RPUSH", two.a2, "x")
    for commands, last in requests_for(two.a2, two.b)[:-1]:
        assert control.pipeline_raw(commands)[-1] == last
    control.call("DEL", two.a2)
    control.call("DEBUG", "LOCK-KEY", two.a, 0)
    for c, commands, last in waiting:
        assert [c.read_raw() for _ in commands][-1] == last


def test_a_commit_waits_for_a_key_that_was_locked_after_its_write(two):
    control, c = two.on(0), two.on(1)
    c.pipeline([["TXN", "BEGIN"], ["SET", two.a, "new"]])
    control.call("DEBUG", "LOCK-KEY", two.a, 1)
    c.send(encode(["TXN", "COMMIT"]))
    until_at_rest(two.node.pid)
    assert not has_reply(c)
    control.call("DEBUG", "LOCK-KEY", two.a, 0)
    assert c.read_raw() == b"+OK\r\n" and control.call("GET", two.a) == b"new"


def test_a_blocked_move_waits_for_its_locked_destination(two):
    control, c = two.on(0), two.on(1)
    control.call("FLUSHALL")
    c.send(encode(["BLMOVE", two.a, two.b, "LEFT", "LEFT", 0]))
    until(lambda: b"blocked_clients:1\r" in control.call("INFO", "clients"))
    control.call("DEBUG", "LOCK-KEY", two.b, 1)
    assert control.call("RPUSH", two.a, "x") == 1
    until_at_rest(two.node.pid)
    assert not has_reply(c)
    control.call("DEBUG", "LOCK-KEY", two.b, 0)
    assert c.read_raw() == b"$1\r\nx\r\n" and control.call("LRANGE", two.b, 0, -1) == [b"x"]

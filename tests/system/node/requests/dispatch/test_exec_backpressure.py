"""Tests EXEC with connection commands that ask all shards (SLOWLOG, CLIENT LIST, CONFIG). However many there are, and whatever else is in
flight, they wait for capacity and give their usual replies."""
import pytest

from moonlib.pair import DEBUG, Pair
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.setups import IOS, crossing
from moonlib.slots import key_on
from moonlib.together import until, until_at_rest

MANY = 3000  # This is more than a mailbox between two shards holds.
ASKING = [("SLOWLOG", "LEN"), ("CONFIG", "RESETSTAT"), ("INFO", "server"), ("CLIENT", "SETNAME", "name"), ("CLIENT", "NO-TOUCH", "off")]


def send_exec(conn, *commands):
    conn.send(b"".join(encode(c) for c in [("MULTI",), *commands, ("EXEC",)]))


def read_exec(conn, count):
    assert conn.read_raw() == b"+OK\r\n"
    assert {conn.read_raw() for _ in range(count)} == {b"+QUEUED\r\n"}
    raw = conn.read_raw()
    head, rest = raw.split(b"\r\n", 1)
    assert head == b"*%d" % count, raw[:200]
    return rest


def check_asked(rest, times):
    assert b"-" != rest[:1] and b"\r\n-" not in rest, rest[:200]
    assert rest.count(b"# Server\r\n") == times and rest.count(b"+OK\r\n") == 3 * times


@pytest.mark.parametrize("io, where", crossing(IOS, ["none", "0", "1", "both"]))
def test_more_than_there_is_room_for(io, where):
    """The data is on the connection's shard, on another shard, or on both."""
    with start_moon(shards=2, io=io) as node:
        keys = {"none": [], "0": [key_on(0, 2)], "1": [key_on(1, 2)], "both": [key_on(0, 2), key_on(1, 2)]}[where]
        conns = [node.client() for _ in range(2)]  # One of these connections is on the key's shard.
        for c in conns:
            data = [("INCR", key) for key in keys]
            send_exec(c, *data, *ASKING * (MANY // len(ASKING)), *data)
        began = []
        for c in conns:
            rest = read_exec(c, MANY + 2 * len(keys))
            check_asked(rest, MANY // len(ASKING))
            began.append(rest[:4 * len(keys)])
        assert sorted(began) == [b":1\r\n" * len(keys), b":3\r\n" * len(keys)]  # The transactions ran one after the other.
        for key in keys:
            assert conns[0].call("GET", key) == b"4"


@pytest.fixture(name="pair")
def fixture_pair():
    with start_moon(shards=2, args=(*DEBUG, "--slowlog-log-slower-than", "-1")) as node:
        pair = Pair(node)
        yield pair
        pair.close()


def test_what_comes_behind_runs_behind(pair):
    c, other = pair.on(0), pair.on(0)
    assert c.call("SET", pair.a, "0") == b"OK"
    nap = pair.stop(1)
    send_exec(c, *[("SLOWLOG", "LEN")] * MANY, ("SELECT", "1"))
    c.send(encode(["SET", pair.a, "1"]) + encode(["CLIENT", "SETNAME", "n"]) + encode(["MULTI"]) + encode(["GET", pair.a]) + encode(["EXEC"]))
    until_at_rest(pair.node.pid)
    assert other.call("GET", pair.a) == b"0"
    assert read_exec(c, MANY + 1).endswith(b":0\r\n+OK\r\n")
    assert [c.read_raw() for _ in range(5)] == [b"+OK\r\n", b"+OK\r\n", b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n$1\r\n1\r\n"]
    assert other.call("GET", pair.a) == b"0"  # That write went to database 1.
    assert nap.read_raw() == b"+OK\r\n"


def ids_of(asker):
    return {int(line.split()[0].split(b"=")[1]) for line in asker.call("CLIENT", "LIST").splitlines()}


def wait_until_gone(asker, ids):
    until(lambda: not ids & ids_of(asker), pause=0.05)


@pytest.mark.parametrize("how", ["close", "kill"])
def test_who_leaves_while_it_waits_for_room(pair, how):
    leaving, staying, killer = [pair.on(0) for _ in range(3)], pair.on(0), pair.on(0)
    ids = [c.call("CLIENT", "ID") for c in leaving]
    nap = pair.stop(1)
    for c in (*leaving, staying):
        send_exec(c, *[("SLOWLOG", "LEN")] * MANY)
    until_at_rest(pair.node.pid)
    for i in (1, 0, 2):
        if how == "close":
            leaving[i].close()
        else:
            killer.send(encode(["CLIENT", "KILL", "ID", str(ids[i])]))
    assert read_exec(staying, MANY) == b":0\r\n" * MANY
    assert nap.read_raw() == b"+OK\r\n"
    wait_until_gone(pair.on(1), set(ids))


def test_kills_from_within(pair):
    """An EXEC kills another connection that is waiting for capacity, and also its own connection."""
    victim, c = pair.on(0), pair.on(0)
    ids = [x.call("CLIENT", "ID") for x in (victim, c)]
    nap = pair.stop(1)
    half = [("SLOWLOG", "LEN")] * (MANY // 2)
    send_exec(c, *half, *[x for i in ids for x in [("CLIENT", "KILL", "ID", str(i), "SKIPME", "no"), *half]])
    send_exec(victim, *half * 4)
    assert nap.read_raw() == b"+OK\r\n"
    wait_until_gone(pair.on(1), set(ids))
    assert pair.on(0).call("PING") == b"PONG"

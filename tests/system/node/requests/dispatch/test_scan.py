"""SCAN goes from shard to shard, but a client sees one keyspace and gets COUNT keys per call."""
import pytest

from moonlib.setups import alternating, name_of

ALL = 10_000_000


@pytest.fixture(name="c", params=[(setup, lending) for setup in alternating(1, 2, 4) for lending in ("yes", "no")],
                ids=lambda param: f"{name_of(param[0])}-{param[1]}")
def fixture_client(request, nodes):
    """Provides a client with borrowing on or off. With it off, every shard is asked by message."""
    setup, lending = request.param
    with nodes.get(*setup).client() as c:
        c.call("CONFIG", "SET", "shard-lending", lending)
        c.call("FLUSHALL")
        yield c
        c.call("CONFIG", "SET", "shard-lending", "yes")


def fill(c, count):
    names = {b"key:%d" % i for i in range(count)}
    c.pipeline([["SET", name, "v"] for name in names])
    return names


@pytest.mark.parametrize("count", (0, 1, 3, 700))
def test_count_over_the_number_of_keys_gives_all(c, count):
    names = fill(c, count)
    whole = [b"0", names]

    def told(reply):
        return [reply[0], set(reply[1])] if len(reply[1]) == count else reply

    ask = ["SCAN", 0, "COUNT", ALL]
    assert told(c.call(*ask)) == whole
    assert told(c.call("SCAN", 0, "COUNT", 1, "COUNT", ALL)) == whole
    assert told(c.call(*ask, "MATCH", "key:*")) == whole
    assert told(c.call(*ask, "TYPE", "string")) == whole
    assert c.call(*ask, "TYPE", "list") == [b"0", []]
    assert told(c.call("EVAL", "return redis.call('scan', 0, 'count', ARGV[1])", 0, ALL)) == whole
    *_, (first, second) = c.pipeline([["MULTI"], ask, ask, ["EXEC"]])
    assert told(first) == told(second) == whole


@pytest.mark.parametrize("step", (1, 7, 100, 699))
def test_each_reply_has_count_keys_until_the_end(c, step):
    names, seen, cursor = fill(c, 700), [], None
    while cursor != b"0":
        cursor, keys = c.call("SCAN", cursor or 0, "COUNT", step)
        assert len(keys) >= step or cursor == b"0"
        seen += keys
    assert set(seen) == names and len(seen) == len(names)


def test_whole_walks_in_one_pipeline(c):
    names = fill(c, 300)
    for cursor, keys in c.pipeline([["SCAN", 0, "COUNT", ALL]] * 50):
        assert cursor == b"0" and set(keys) == names


def test_what_is_no_number_is_refused(c):
    fill(c, 3)
    for words in (["x"], ["0", "COUNT"], ["0", "COUNT", "x"], ["0", "COUNT", "0"], ["0", "COUNT", ALL, "NOSUCH"], ["0", "COUNT", ALL, "COUNT", "-1"]):
        [reply] = c.pipeline([["SCAN", *words]])
        assert str(reply).startswith("ERR "), words


def walk(c, *command, count):
    """Returns everything that a scan gives a client which keeps the cursor in a 32-bit int, as redis-cli does."""
    seen, cursor = [], None
    while cursor != b"0":
        cursor, found = c.call(*command, cursor or 0, "COUNT", count)
        assert int(cursor) < 2**31
        seen += found
    return seen


def test_cursors_fit_an_int(c):
    names = fill(c, 700) | {b"{one}:%d" % i for i in range(700)}
    c.pipeline([["SET", name, "v"] for name in names])
    assert sorted(walk(c, "SCAN", count=20)) == sorted(names)
    c.pipeline([words for name in names for words in (["SADD", "s", name], ["HSET", "h", name, 1], ["ZADD", "z", 1, name])])
    assert sorted(walk(c, "SSCAN", "s", count=20)) == sorted(names)
    assert sorted(walk(c, "HSCAN", "h", count=20)[::2]) == sorted(walk(c, "ZSCAN", "z", count=20)[::2]) == sorted(names)


def test_cursors_fit_an_int_with_a_million_keys_in_one_slot(nodes):
    with nodes.get(*alternating(1)[0]).client() as c:
        c.call("FLUSHALL")
        c.call("DEBUG", "POPULATE", 1_000_000, "{one}")
        script = """local cursor, keys, largest = '0', 0, 0
            repeat
                local reply = redis.call('scan', cursor, 'count', 200)
                cursor, keys, largest = reply[1], keys + #reply[2], math.max(largest, tonumber(reply[1]))
            until cursor == '0'
            return {keys, largest}"""
        keys, largest = c.call("EVAL", script, 0)
        c.call("FLUSHALL")
    assert keys == 1_000_000 and 2**30 < largest < 2**31

"""All commands of one event-loop iteration share one time, but a key must still get its full TTL, whatever ran before it."""
import threading
import time

import pytest

from moonlib.resp import encode, parse, to_python
from moonlib.setups import FULL, alternating, name_of
from moonlib.slots import key_on, shards_of
from moonlib.together import let_pass, until, until_at_rest


def read(client):
    return to_python(parse(client.read_raw()))


@pytest.fixture(name="node", params=alternating(1, 2, 4), ids=name_of)
def fixture_node(request, nodes):
    return nodes.get(*request.param)


LIFE = 100000  # This TTL is in milliseconds.
TRIES = 5  # A thread that is held up after reading the clock lags too, but not on every try.


def lags(conn, key, *before):
    """Returns how many milliseconds a SET's time lags behind that of the preceding TIME, which reads the clock directly."""
    *_, now, ok, due = conn.pipeline([*before, ["TIME"], ["SET", key, "v", "PX", LIFE], ["PEXPIRETIME", key]])
    assert ok == b"OK"
    return int(now[0]) * 1000 + int(now[1]) // 1000 - (due - LIFE)


def test_what_comes_behind_a_slow_command_has_its_whole_time(node):
    with node.client() as c:
        for shard in range(shards_of(node)):
            key = key_on(shard, shards_of(node), "due")
            assert any(lags(c, key, ["DEBUG", "SLEEP", "0.4"]) < 300 for _ in range(TRIES))


def test_what_waited_while_all_shards_stood_has_its_whole_time(pair):
    """Some of the writes run in an iteration that began before all shards were paused, but they must still get their full TTL."""
    script = "redis.call('get', KEYS[2]) for i = 1, tonumber(ARGV[1]) do end"
    c, writers = pair.on(0), [pair.on(1) for _ in range(3)]
    done, late = threading.Event(), []

    def stand(steps):
        begin = time.monotonic()
        c.call("EVAL", script, 2, pair.a, pair.b, steps)
        return time.monotonic() - begin

    def write(number, conn):
        while not done.is_set():
            late.append(lags(conn, key_on(1, 2, f"writer{number}-")))

    c.call("CONFIG", "SET", "busy-reply-threshold", 0)
    steps = int(2e6 * (0.6 if FULL else 0.45) / min(stand(2000000) for _ in range(3)))  # This many steps take about half a second.
    for _ in range(TRIES):
        done.clear()
        late.clear()
        threads = [threading.Thread(target=write, args=w) for w in enumerate(writers)]
        for t in threads:
            t.start()
        for _ in range(5 if FULL else 3):
            enough = len(late) + 30
            until(lambda enough=enough: len(late) > enough)
            stand(steps)
        done.set()
        for t in threads:
            t.join()
        if max(late) < 300:
            break
    assert max(late) < 300, max(late)


def test_time_does_not_go_back(pair):
    """After a long iteration, a worker borrows a shard that has run commands since. It must not use a time earlier than that shard's."""
    late, writer = pair.on(0), pair.on(1)
    shown = 0
    for _ in range(20):
        until_at_rest(pair.node.pid)  # The shards fall asleep.
        late.send(encode(["DEBUG", "SLEEP", "0.3"]) + encode(["GET", pair.b2]) + encode(["PTTL", pair.b]))
        let_pass(0.15, "the sleeper's time falls behind")
        assert writer.pipeline([["SET", pair.b, "v", "PX", LIFE], ["SET", pair.b2, "seen"]]) == [b"OK"] * 2
        ok, seen, left = (read(late) for _ in range(3))
        assert ok == b"OK" and seen in (b"seen", None) and left <= LIFE
        if seen:  # If the GET saw nothing, the writer came too late for this round to count.
            assert left > LIFE / 2
            shown += 1
        assert writer.call("DEL", pair.b, pair.b2) == 2
        if shown == 3:
            break
    assert shown == 3, "the writer is not seen"

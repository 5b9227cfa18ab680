"""Tests HOTKEYS: its replies match Redis 8.8's, and it finds the hot keys on any shard."""
import pytest

from moonlib.resp import ReplyError
from moonlib.server import start_moon


@pytest.fixture(name="node", scope="module", params=[1, 3], ids=["shards1", "shards3"])
def fixture_node(request):
    with start_moon(shards=request.param) as node:
        yield node


def found(client):
    (facts,) = client.call("HOTKEYS", "GET")
    return dict(zip(facts[::2], facts[1::2]))


def test_heavy_keys_come_first(node):
    with node.client() as c:
        assert c.call("HOTKEYS", "GET") is None
        assert c.call("HOTKEYS", "START", "METRICS", "2", "CPU", "NET", "COUNT", "3") == b"OK"
        with pytest.raises(ReplyError, match="already in progress"):
            c.call("HOTKEYS", "START", "METRICS", "1", "CPU")
        with pytest.raises(ReplyError, match="in progress, stop tracking first"):
            c.call("HOTKEYS", "RESET")
        for i in range(3000):
            c.send(b"GET cold:%d\r\n" % i)
        for _ in range(3000):
            c.read_raw()
        for size, key in ((100, "c"), (1000, "b"), (10000, "a")):
            for _ in range(50):
                c.call("SET", key, "x" * size)
        facts = found(c)
        names = facts[b"by-net-bytes"][::2]
        assert names == [b"a", b"b", b"c"] and len(facts[b"by-cpu-time-us"]) == 6
        assert 50 * 10000 < facts[b"by-net-bytes"][1] < 51 * 10000 < facts[b"total-net-bytes"]
        assert (facts[b"tracking-active"], facts[b"selected-slots"]) == (1, [[0, 16383]])
        assert c.call("HOTKEYS", "STOP") == b"OK" and c.call("HOTKEYS", "STOP") is None
        c.call("SET", "late", "x" * 1000000)
        facts = found(c)
        assert facts[b"tracking-active"] == 0 and b"late" not in facts[b"by-net-bytes"]
        assert c.call("HOTKEYS", "RESET") == b"OK" and c.call("HOTKEYS", "GET") is None


@pytest.mark.parametrize("words, error", [
    ("", "METRICS parameter is required"), ("METRICS 3 CPU", "count must be > 0 and <= 2"), ("METRICS 1 X", "no valid metrics"),
    ("METRICS 2 CPU", "does not match"), ("METRICS 1 CPU COUNT 65", "between 1 and 64"), ("METRICS 1 CPU SAMPLE 0", "must be positive"),
    ("METRICS 1 CPU DURATION -1", "between 1 and 1000000"), ("METRICS 1 CPU SLOTS 1 5", "non-cluster"), ("METRICS 1 CPU CPU", "syntax"),
])
def test_errors(node, words, error):
    with node.client() as c, pytest.raises(ReplyError, match=error):
        c.call("HOTKEYS", "START", *words.split())

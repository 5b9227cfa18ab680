"""Tests filters and sketches: Redis's replies and dumps, their error bounds, and every way of persisting or copying them."""
import base64
import bisect
import collections
import random
import shutil
import struct
from pathlib import Path

import pytest

from moonlib import offload
from moonlib.cdc import commands_since
from moonlib.psync import assert_equal, follow
from moonlib.recorded import assert_as_recorded
from moonlib.resp import ReplyError
from moonlib.server import ROOT, start_moon
from moonlib.workspaces import Workspace, refusal

DEBUG = ["--enable-debug-command", "yes"]
FIXTURES = Path(ROOT, "tests/fixtures")
KEYS = ("b", "c", "m", "t", "d", "m2", "d2")


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3, appendonly="yes", args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(resp=3) as client:
        client.call("FLUSHALL")
        yield client


def test_recorded_replies_of_redis(c):
    assert_as_recorded(c, "sketches-redis-8.8/sketches-before.txt")
    for key in c.call("KEYS", "*"):
        c.call("RESTORE", key, 0, c.call("DUMP", key), "REPLACE")
    assert_as_recorded(c, "sketches-redis-8.8/sketches-after.txt")


@pytest.mark.parametrize("fixture", ["sketches-redis-8.8", "sketches-v1"])
def test_stored_data_goes_on_as_in_redis(tmp_path, fixture):
    shutil.copytree(FIXTURES / fixture, tmp_path / "data")
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path / "data")) as node, node.client(resp=3) as c:
        assert_as_recorded(c, "sketches-redis-8.8/sketches-after.txt")
        assert_as_recorded(c, "sketches-redis-8.8/series-after.txt")


def test_filters_forget_nothing_and_keep_their_error_rate(c):
    added, others = [f"in{i}" for i in range(20000)], [f"out{i}" for i in range(20000)]
    c.pipeline([("BF.RESERVE", "b", 0.01, 500), ("BF.MADD", "b", *added), ("CF.RESERVE", "c", 8000), ("CF.INSERT", "c", "ITEMS", *added)])
    assert all(c.call("BF.MEXISTS", "b", *added)) and sum(c.call("BF.MEXISTS", "b", *others)) < 260
    assert all(c.pipeline([("CF.DEL", "c", item) for item in added[2000:]]))
    before = c.call("CF.INFO", "c")[b"Number of filters"]
    c.call("CF.COMPACT", "c")
    assert c.call("CF.INFO", "c")[b"Number of filters"] < before and all(c.call("CF.MEXISTS", "c", *added[:2000]))


def test_sketches_are_near_the_truth(c):
    rng = random.Random(1)
    items = [str(int(rng.paretovariate(1))) for _ in range(50000)]
    values = [rng.lognormvariate(0, 2) for _ in range(50000)]
    truth, ordered, shares = collections.Counter(items), sorted(values), (0.001, 0.01, 0.25, 0.5, 0.9, 0.99, 0.999)
    c.pipeline([("TOPK.RESERVE", "t", 5, 50, 4, 0.9), ("TOPK.ADD", "t", *items), ("CMS.INITBYPROB", "m", 0.002, 0.001),
                ("CMS.INCRBY", "m", *(word for item in items for word in (item, 1))), ("TDIGEST.CREATE", "d"), ("TDIGEST.CREATE", "e"),
                ("TDIGEST.ADD", "d", *values[:30000]), ("TDIGEST.ADD", "e", *values[30000:]), ("TDIGEST.MERGE", "d", 1, "e")])
    assert c.call("TOPK.LIST", "t") == [item.encode() for item, _ in truth.most_common(5)]
    assert all(0 <= found - count <= 100 for found, count in zip(c.call("CMS.QUERY", "m", *truth), truth.values(), strict=True))
    for share, value in zip(shares, c.call("TDIGEST.QUANTILE", "d", *shares), strict=True):
        assert bisect.bisect(ordered, value) / len(values) == pytest.approx(share, abs=0.04 * share * (1 - share) + 0.0002)
        assert c.call("TDIGEST.CDF", "d", value) == pytest.approx([share])


def make(c):
    c.pipeline([("BF.RESERVE", "b", 0.001, 200000), ("CF.RESERVE", "c", 64, "EXPANSION", 2), ("CMS.INITBYDIM", "m", 9000, 3),
                ("CMS.INITBYDIM", "m2", 9000, 3), ("TOPK.RESERVE", "t", 5, 4, 2, 0.9), ("TDIGEST.CREATE", "d", "COMPRESSION", 20)])


def change(c, rng):
    items = [rng.randrange(3000) for _ in range(40)]
    replies = c.pipeline([("BF.MADD", "b", *items), ("CF.INSERT", "c", "ITEMS", *items), ("CF.DEL", "c", items[0]), ("CF.COMPACT", "c"),
                          ("CMS.INCRBY", "m", *items), ("CMS.MERGE", "m2", 2, "m", "m2"), ("TOPK.INCRBY", "t", *items),
                          ("TDIGEST.ADD", "d", *items), ("TDIGEST.MERGE", "d2", 1, "d")])
    assert not [reply for reply in replies if isinstance(reply, ReplyError)]


def test_every_copy_is_equal(tmp_path):
    rng = random.Random(2)
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node, start_moon(shards=3, args=DEBUG) as second:
        c, replica = node.client(), second.client()
        make(c)
        for turn in range(30):
            if turn == 10:
                follow(replica, node.port)
            if turn % 5 == 0:
                c.pipeline([("BGREWRITEAOF",)])
            c.pipeline([("TXN", "BEGIN")] * (turn % 7 == 0))
            change(c, rng)
            c.pipeline([("TXN", "COMMIT")] * (turn % 7 == 0))
        assert_equal(c, replica)
        digests = c.call("DEBUG", "DIGEST-VALUE", *KEYS)
        node.kill()
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        assert node.client().call("DEBUG", "DIGEST-VALUE", *KEYS) == digests


def test_captured_changes_make_the_same_values(node):
    c = node.client()
    c.call("FLUSHALL")
    cursor = c.call("CDC.READ", "*", "$")[0]
    make(c)
    change(c, random.Random(3))
    c.pipeline([("COPY", "b", "b2"), ("SET", "end", 1)])
    commands = commands_since(c, cursor, [b"SET", b"end", b"1"])
    assert {command[1] for command in commands if command[0] == b"CDC.APPLY"} == {b"m2", b"d2"}
    digest = c.call("DEBUG", "DIGEST")
    c.pipeline([("FLUSHALL",), *commands])
    assert c.call("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("family", ["BF", "CF"])
def test_a_large_filter_is_copied_in_chunks(c, family):
    c.pipeline([(f"{family}.INSERT", "k", "CAPACITY", 2_000_000, "ITEMS", *range(1000))])
    position, chunks = 0, 0
    while (chunk := c.call(f"{family}.SCANDUMP", "k", position))[0]:
        position, chunks = chunk[0], chunks + 1
        c.call(f"{family}.LOADCHUNK", "copy", *chunk)
    assert chunks > 2 and len(set(c.call("DEBUG", "DIGEST-VALUE", "k", "copy"))) == 1


def crc64(data):
    crc = 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return crc


def test_a_short_request_cannot_take_all_memory():
    with start_moon(args=["--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru"]) as node, node.client() as c:
        c.call("SET", "stays", 1)
        for command in (("BF.RESERVE", "k", 0.01, 10**9), ("CF.RESERVE", "k", 10**9), ("CMS.INITBYDIM", "k", 10**8, 2), ("TOPK.RESERVE", "k", 1, 10**8, 2, 1)):
            assert "no room" in refusal(c, *command)
        assert "16 GiB" in refusal(c, "BF.RESERVE", "k", 1e-9, 10**12)
        assert "no room" in refusal(Workspace(node, "BYTES", 100000).client(), "BF.RESERVE", "k", 0.01, 10**6)
        head = struct.pack("<BIQQQ", 1, 24, 10**8, 1, 0)
        module = int.from_bytes(base64.urlsafe_b64decode("moon-cms-AAA"), "big") >> 18 << 10
        payload = b"\x07\x81" + module.to_bytes(8, "big") + bytes([5, len(head)]) + head + b"\x00\x0b\x00"
        assert "no room" in refusal(c, "RESTORE", "k", 0, payload + crc64(payload).to_bytes(8, "little"))
        assert c.call("KEYS", "*") == [b"stays"]


def test_sketches_are_offloaded():
    with start_moon(shards=2, args=[*offload.ALL_COLD, *DEBUG]) as node, start_moon(args=DEBUG) as plain:
        clients = node.client(), plain.client()
        for c in clients:
            c.pipeline([("BF.INSERT", "b", "CAPACITY", 5000, "ITEMS", *range(900)), ("TDIGEST.CREATE", "d"), ("TDIGEST.ADD", "d", *range(900))])
        offload.until_cold(clients[0], "b", "d")
        asked = [("TYPE", "b"), ("BF.MADD", "b", 1, "new"), ("TDIGEST.QUANTILE", "d", 0.3), ("DEBUG", "DIGEST")]
        assert clients[0].pipeline(asked) == clients[1].pipeline(asked)


def test_settings_shape_new_filters_and_replay_does_not_need_them(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path), args=[*DEBUG, "--bf-error-rate", "0.001", "--cf-max-expansions", "40"]) as node:
        c = node.client(resp=3)
        c.call("CONFIG", "SET", "bf-initial-size", 500, "bf-expansion-factor", 0, "cf-initial-size", 2, "cf-bucket-size", 4, "cf-max-iterations", 7)
        assert c.call("CONFIG", "GET", "bf-error-rate") == {b"bf-error-rate": b"0.001"} and "between 0 and 1" in refusal(c, "CONFIG", "SET", "bf-error-rate", 1)
        c.pipeline([("BF.ADD", "b", "a"), ("BF.RESERVE", "twin", 0.001, 500, "NONSCALING"), ("BF.ADD", "twin", "a"), ("CF.INSERT", "c", "ITEMS", *range(1000))])
        assert c.call("DUMP", "b") == c.call("DUMP", "twin")
        facts = c.call("CF.INFO", "c")
        assert [facts[name] for name in (b"Number of filters", b"Bucket size", b"Max iterations", b"Number of buckets")] == [40, 4, 7, 2]
        digest = c.call("DEBUG", "DIGEST")
    with start_moon(appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest

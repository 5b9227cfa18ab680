"""Tests arguments that Redis 7.0 and 8.8 judge differently. A client gets the answer of 8.8, and an older server's log still loads."""
import struct

import pytest

from moonlib.reference import reference_lacks
from moonlib.resp import encode
from moonlib.server import start_moon

LOWEST = -2 ** 63
OLDER = [("RPUSH", "k", 2, "a", " 1", ""), ("LREM", "k", LOWEST, "a"), ("SORT", "k", "STORE", "sorted")]
CASES = [*(("sort-numbers", [("RPUSH", "k", text, 2), ("SORT", "k")], b"-ERR One or more scores") for text in ("", " 1", "1\0x", "1e999")),
         ("lrem-count", [("LREM", "k", LOWEST, "a")], b"-ERR value is out of range"),
         ("zero-checksum", [("RESTORE", "k", 0, b"\0\1a" + struct.pack("<HQ", 10, 0))], b"+OK")]


@pytest.mark.parametrize("change, commands, reply", CASES)
def test_a_client_gets_the_answer_of_the_newest_redis(oracle, moons, change, commands, reply):
    for server in [moons.get(2)] + [oracle] * (not reference_lacks(change)):
        with server.client() as client:
            assert client.pipeline_raw([("FLUSHALL",), *commands])[-1].startswith(reply)


def test_the_log_of_an_older_redis_loads(tmp_path):
    (tmp_path / "appendonly.aof").write_bytes(b"".join(map(encode, OLDER)))
    for _ in "imported", "restarted":
        with start_moon(shards=2, appendonly="yes", folder=str(tmp_path)) as node, node.client() as client:
            assert client.pipeline([("LLEN", "k"), ("LRANGE", "sorted", 0, -1)]) == [3, [b"", b" 1", b"2"]]


def test_an_import_passes_on_what_an_older_redis_did():
    with start_moon(shards=2, args=["--import-mode", "yes"]) as node, node.client() as client:
        assert client.pipeline([("CLIENT", "IMPORT-SOURCE", "ON"), *OLDER]) == [b"OK", 4, 1, 3]

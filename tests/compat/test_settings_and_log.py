"""A WAL must replay the same under any settings, because whatever was allowed when it was written is now data. It uses the random commands
of the comparisons with redis-server."""
import pytest

import families
from generators import draw_sequence
from moonlib.server import start_moon
from moonlib.setups import usually

MIB = 1 << 20
NARROW = ("databases", 1, "proto-max-bulk-len", "1mb", "maxmemory", "1mb", "client-query-buffer-limit", "1mb", "maxclients", 5,
          "hash-max-listpack-entries", 0, "hash-max-listpack-value", 0, "list-max-listpack-size", 1, "list-compress-depth", 1,
          "set-max-intset-entries", 0, "set-max-listpack-entries", 0, "set-max-listpack-value", 0, "zset-max-listpack-entries", 0,
          "zset-max-listpack-value", 0, "enable-debug-command", "yes", "notify-keyspace-events", "")
WIDE = ("databases", 256, "proto-max-bulk-len", "2gb", "hash-max-listpack-entries", 9999, "list-max-listpack-size", -5,
        "set-max-intset-entries", 9999, "set-max-listpack-entries", 9999, "zset-max-listpack-entries", 9999,
        "enable-debug-command", "yes")
FAR_MS = 9999999999999


def start(folder, settings, shards):
    words = [f"--{word}" if i % 2 == 0 else word for i, word in enumerate(settings)]
    return start_moon(args=words, folder=str(folder), shards=shards, appendonly="yes")


def fill(client, seed):
    for words in draw_sequence(seed, 400, exclude={*families.listing("BLOCKING"), "FLUSHALL", "FLUSHDB"}):
        client.call_raw(*words)
    for key in client.call("KEYS", "*"):  # No key may expire meanwhile.
        if client.call("PEXPIRETIME", key) >= 0:
            client.call("PEXPIREAT", key, FAR_MS)


def values(client, databases):
    """Returns the digest, expiry time and type of every key, but not its encoding."""
    found = {}
    for db in databases:
        client.call("SELECT", db)
        for key in client.call("KEYS", "*"):
            found[db, key] = client.call("DEBUG", "DIGEST-VALUE", key), client.call("PEXPIRETIME", key), client.call("TYPE", key)
    return found


@pytest.mark.parametrize("seed", usually(0, of=range(3)))
def test_any_settings_read_what_others_wrote(tmp_path, seed):
    with start(tmp_path, WIDE, 2) as node, node.client() as c:
        for db in (0, 1, 17, 255):
            c.call("SELECT", db)
            fill(c, f"{seed} {db}")
            c.call("SET", "long", "x" * MIB)
            c.call("APPEND", "long", "x" * MIB)
            c.call("SETRANGE", "far", 3 * MIB, "x")
            c.call("COPY", "long", "there", "DB", 200)
        c.call("SELECT", 255)
        c.call("SWAPDB", 17, 99)
        c.call("MOVE", "far", 98)
        wrote = values(c, range(256))
        assert len(wrote) > 40
    with start(tmp_path, NARROW, 3) as node, node.client() as c:
        first = {place: value for place, value in wrote.items() if place[0] == 0}
        assert values(c, (0,)) == first
        assert f"{len(wrote) - len(first)} keys in databases up to 255 are kept" in node.log_tail()
        assert c.call_raw("SELECT", 1).startswith(b"-ERR")
    with start(tmp_path, WIDE, 1) as node, node.client() as c:
        assert values(c, range(256)) == wrote
    with start(tmp_path, NARROW, 2) as node, node.client() as c:
        c.call("FLUSHALL")
    with start(tmp_path, WIDE, 2) as node, node.client() as c:
        assert values(c, range(256)) == {}

"""Tests DUMP and RESTORE for what redis-server 7.0.15 lacks. tests/compat compares the rest with it."""
import subprocess

import pytest

from moonlib.contents import contents
from moonlib.server import free_port, moonctl_binary, start_moon, start_oracle
from system.node.data.persistence.test_import import LIBRARY, fill

MOONCTL = moonctl_binary()
# How other servers dump the hash {a: 1, b: 2, c: 3}, in which a and c have a TTL.
TIMED = {
    "Redis 8.8, hashtable": b"\x18\x00 J\xa9\xd1\x01\x00\x00\x03\x00\x01b\xc0\x02A\xf5\x01c\xc0\x03\x01\x01a\xc0\x01"
    b"\x0e\x00v(\xb5Kv\xfb\xf1\xb0",
    "Redis 8.8, listpack": b"\x19\x00 J\xa9\xd1\x01\x00\x00,,\x00\x00\x00\t\x00\x81a\x02\x01\x01\xf4\x00 J\xa9\xd1\x01\x00\x00\t\x81c"
    b"\x02\x03\x01\xf4\xf4!J\xa9\xd1\x01\x00\x00\t\x81b\x02\x02\x01\x00\x01\xff\x0e\x00\x0c\x84:\xb4\xda\xf8O\xad",
    "Valkey 9.1": b"\x16\x03\x01a\xc0\x01\x00 J\xa9\xd1\x01\x00\x00\x01b\xc0\x02\xff\xff\xff\xff\xff\xff\xff\xff\x01c\xc0\x03"
    b"\xf4!J\xa9\xd1\x01\x00\x00P\x00\xfd\x1a\xe9/$\xf6\x8dk",
}


@pytest.mark.parametrize("payload", TIMED.values(), ids=TIMED)
def test_fields_keep_their_times(nodes, payload):
    with nodes.get(2, "epoll").client() as c:
        assert c.call("RESTORE", "h", 0, payload) == b"OK"
        assert c.call("RESTORE", "again", 0, c.call("DUMP", "h")) == b"OK"
        for key in ("h", "again"):
            assert c.call("HMGET", key, "a", "b", "c") == [b"1", b"2", b"3"]
            assert c.call("HPEXPIRETIME", key, "FIELDS", 3, "a", "b", "c") == [2000000000000, -1, 2000000000500]


@pytest.mark.parametrize("shards", (1, 3))
def test_reload(nodes, shards):
    """After DEBUG RELOAD the encodings follow from the settings, as after a start, and everything else is unchanged."""
    with nodes.get(shards, "epoll").client() as c:
        fill(c)
        held = contents(c)
        assert c.call("DEBUG", "RELOAD") == b"OK"
        assert contents(c) == held
        c.call("DEL", "list 700", "hash 700")
        c.call("SADD", "shrunk", *range(600))
        c.call("SREM", "shrunk", *range(5, 600))
        assert c.call("OBJECT", "ENCODING", "shrunk") == b"hashtable"
        assert c.call("DEBUG", "RELOAD") == b"OK"
        assert c.call("OBJECT", "ENCODING", "shrunk") == b"intset"
        assert c.call("DBSIZE") == sum(key.startswith("0/") for key in held) - 1


def test_redis_server_loads_what_is_saved(tmp_path):
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        fill(c)
        c.call("FUNCTION", "LOAD", LIBRARY)
        assert c.call("SAVE") == b"OK"
        held = contents(c)
    with start_oracle(folder=str(tmp_path)) as server, server.client() as c:
        assert contents(c) == held
        assert c.call("FCALL", "double", 0, 4) == 8


def test_moonctl_exports(tmp_path):
    target = tmp_path / "out" / "dump.rdb"
    target.parent.mkdir()
    with start_moon(shards=2) as node, node.client() as c:
        fill(c)
        held = contents(c)
        done = subprocess.run([MOONCTL, "export", "rdb", target, "-p", str(node.port)], capture_output=True, text=True, check=False, timeout=60)
        assert (done.returncode, done.stderr) == (0, "")
    assert [path.name for path in target.parent.iterdir()] == ["dump.rdb"]
    with start_oracle(folder=str(target.parent)) as server, server.client() as c:
        assert contents(c) == held
    done = subprocess.run([MOONCTL, "export", "rdb", target, "-p", str(free_port())], capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 1 and "cannot connect" in done.stderr

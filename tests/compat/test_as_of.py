"""After random commands of all families, an AS_OF read must equal both the value at that time and a replay of the WAL up to that time. This
is checked on the primary, on a replica, and after kill -9, a checkpoint and a dump with other numbers of shards."""
import datetime
import functools
import random
import subprocess

import pytest

from moonlib.offload import ALL_COLD
from moonlib.psync import catch_up, follow, info
from moonlib.resp import parse, to_python
from moonlib.server import moonctl_binary, start_moon
from moonlib.setups import FULL
from moonlib.together import until
from test_replicated import write

MOONCTL = moonctl_binary()
DATABASES = (0, 1, 3)
READS = {b"string": ("GET",), b"list": ("LRANGE", 0, -1), b"set": ("SMEMBERS",), b"hash": ("HGETALL",),
         b"zset": ("ZRANGE", 0, -1, "WITHSCORES"), b"stream": ("XRANGE", "-", "+")}


@functools.lru_cache(maxsize=4096)  # Most values are the same at most moments.
def comparable(reply):
    """Normalizes a RESP3 reply. It ignores the order of a set or a map, the cached count of a HyperLogLog, and the sign of a zero score,
    which a small sorted set does not keep."""
    if reply[:1] in b"~%":
        return unordered(parse(reply))
    head, mark, rest = reply.replace(b",-0\r", b",0\r").partition(b"\r\nHYLL")
    return head + mark + rest[12:]


def unordered(node):
    value = to_python(node)
    return value if isinstance(value, dict) else set(value)


def present(c):
    found = {}
    for db in DATABASES:
        c.call("SELECT", db)
        keys = c.call("KEYS", "*")
        reads = [READS[kind] for kind in c.pipeline([("TYPE", key) for key in keys])]
        replies = c.pipeline_raw([(read[0], key, *read[1:]) for key, read in zip(keys, reads)])
        found |= {(db, key): comparable(reply) for key, reply in zip(keys, replies)}
    return found


def assert_history(node, moments):
    names = sorted({name for held in moments.values() for name in held})
    with node.client(resp=3) as c:
        for ms, held in moments.items():
            found = {}
            for db in DATABASES:
                own = [name for name in names if name[0] == db]
                replies = c.pipeline_raw([("SELECT", db), *(("TEMPORAL.GET", key, "AS_OF", ms) for _, key in own)])
                found |= {name: comparable(reply) for name, reply in zip(own, replies[1:]) if reply != b"_\r\n"}
            assert found == held


class Witness:
    """A client for write() that pauses now and then to record the time and all values."""

    def __init__(self, client, reader, seed):
        self.client, self.reader, self.rng, self.moments = client, reader, random.Random(seed), {}

    def pipeline_raw(self, commands):
        while commands:
            count = self.rng.randint(1, 150)
            self.client.pipeline_raw(commands[:count])
            commands = commands[count:]
            self.note()

    def note(self):
        ms = self.reader.call("TEMPORAL.SNAPSHOT_AT")
        self.moments[ms] = present(self.reader)


def replayed(node, ms, folder):
    moment = datetime.datetime.fromtimestamp(ms // 1000, datetime.timezone.utc).strftime(f"%Y-%m-%dT%H:%M:%S.{ms % 1000:03}999Z")
    subprocess.run([MOONCTL, "pitr", "restore", moment, folder, "-p", str(node.port)], check=True, capture_output=True, timeout=60)
    with start_moon(folder=folder, appendonly="yes") as then:
        return present(then.client(resp=3))


@pytest.mark.parametrize("seed", range(0, 200 if FULL else 1, 10))
def test_as_of_equals_the_past(seed, tmp_path):
    folder, args = str(tmp_path), ALL_COLD if seed % 20 else []
    with start_moon(shards=3 - seed % 3, folder=folder, appendonly="yes", args=args) as node, start_moon(shards=2, args=args) as replica:
        c, r = node.client(), replica.client()
        witness = Witness(c, node.client(resp=3), seed)
        write(c, seed + 9)
        c.pipeline([("SELECT", 1), ("RPUSH", "undone", *range(1000))])
        for db in DATABASES:
            c.pipeline([("SELECT", db), ("TEMPORAL.RETAIN", "", 86400000)])
        witness.note()
        c.pipeline([("SELECT", 1), ("LPOP", "undone")])
        write(witness, seed)
        for ms in list(witness.moments)[3::1 if FULL else 99]:
            assert replayed(node, ms, str(tmp_path / str(ms))) == witness.moments[ms]
        follow(r, node.port)
        witness.pipeline_raw([("SWAPDB", 0, 3), ("BGREWRITEAOF",)])
        write(witness, seed + 1)
        until(lambda: int(info(c, "persistence")["aof_rewrites"]) > 0)
        witness.pipeline_raw([("FLUSHALL",)])
        write(witness, seed + 2)
        catch_up(c, r)
        assert_history(node, witness.moments)
        assert_history(replica, witness.moments)
        node.kill()
    assert len({repr(held) for held in witness.moments.values()}) > 15
    with start_moon(shards=2, folder=folder, appendonly="yes", args=args) as node:
        assert_history(node, witness.moments)
        node.client().call("SAVE")
    (tmp_path / "dumped").mkdir()
    (tmp_path / "dump.rdb").rename(tmp_path / "dumped/dump.rdb")
    with start_moon(shards=3, folder=str(tmp_path / "dumped")) as node:
        assert_history(node, witness.moments)

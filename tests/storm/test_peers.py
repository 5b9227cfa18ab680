"""Runs the storm's commands on real Redis and Valkey servers. The data must arrive unchanged in Moon by every import method, and be
exported back unchanged.

A second server of the same peer copies the data by the same methods. A key that differs there too shows a bug of the peer, and is left
out."""
import contextlib
import itertools
import os
import re
import shutil
import subprocess
import time

import pytest

from digest import SHORT_TIMES_SECONDS, differences
from grammar import Draw, Table, text_of
from moonlib.psync import catch_up, follow, info
from moonlib.resp import Disconnected, ReplyError
from moonlib.server import StartFailed, dying_with_us, moonctl_binary, start_moon
from moonlib.together import until
from peers import start_peer, values

FIRST_SEED, SEEDS = int(os.environ.get("MOON_STORM_SEED", "1")), int(os.environ.get("MOON_STORMS", "200"))
COMMANDS = 400  # This many commands are sent before the snapshots, and as many after.
MOON = {"shards": 2, "args": ["--enable-debug-command", "yes"]}
LEFT_OUT = {
    "bf.loadchunk": "a chunk of another filter ends Redis", "cf.loadchunk": "a chunk of another filter ends Redis",
    "zremrangebylex": "it is undefined for members with several scores",
    "ts.del": "Moon corrects other buckets of a rule than Redis does, if they are older than the rule or time-weighted",
}


def names_of_writes(table, peer):
    rows = peer.call("COMMAND", "INFO", *table.names)
    return [name for name, row in zip(table.names, rows) if row and (b"write" in row[2] or name in ("eval", "fcall", "function|load"))
            and name not in LEFT_OUT and text_of(table.docs[name], b"group") != "search"]


def commands(draw):
    for command in (draw.command() for _ in range(COMMANDS)):
        is_untimed = command[0] in ("TS.INCRBY", "TS.DECRBY") and "TIMESTAMP" not in command  # Without TIMESTAMP, each copy would use its own clock.
        if is_untimed:
            command[3:3] = ["TIMESTAMP", draw.word("timeseries timestamp")]
        if "ENTRIESREAD" in command:  # Valkey would accept an ENTRIESREAD that exceeds the number of entries ever added.
            command[command.index("ENTRIESREAD") + 1] = 0
        if "BYLEX" in command or (command[0] == "SORT" and "BY" in command):  # Members of equal weight have no order.
            continue
        may_block = command[0].startswith(("BL", "BR", "BZ", "XREAD"))  # Valkey can leave the rest of a pipeline unread after a timeout.
        yield from [("MULTI",), command, ("EXEC",)] if may_block else [command]


def restored(source, target):
    target.call("FLUSHALL")
    for db in (1, 0):
        source.call("SELECT", db)
        target.call("SELECT", db)
        for key in source.call("KEYS", "*"):
            target.pipeline([("RESTORE", key, max(source.call("PEXPIRETIME", key), 0), source.call("DUMP", key), "ABSTTL")])
    return values(target)


class Ways:
    def __init__(self, stack, peer, folder):
        self.peer, self.folder = peer, folder
        self.source, self.twin = stack.enter_context(start_peer(peer, "--appendonly", "yes", "--appendfsync", "no")), stack.enter_context(start_peer(peer))
        self.replica, self.target = (stack.enter_context(start_moon(**MOON)) for _ in range(2))
        self.s, self.t, self.r, self.m = (server.client() for server in (self.source, self.twin, self.replica, self.target))
        self.table = Table(self.target.client(resp=3))
        names = names_of_writes(self.table, self.s)
        self.table.names, self.table.weights = names, [self.table.weights[self.table.names.index(name)] for name in names]

    def crash_of_peer(self):
        for server in (self.source, self.twin):
            with open(server.log_path, encoding="utf-8", errors="replace") as file:
                if not server.is_alive() and (log := file.read()):
                    server.process.kill()
                    os.truncate(server.log_path, 0)  # Empty the peer's log, because its crash report would be mistaken for a sanitizer's.
                    return " ".join(re.findall(r"panicked.*\n.*|==> .*|argv\[[0-2]\]: .{,40}", log)[:5]) or "no cause is named"
        return None

    def is_saved(self):
        facts = info(self.s, "persistence")
        return facts["aof_rewrite_in_progress"] == facts["aof_rewrite_scheduled"] == facts["rdb_bgsave_in_progress"] == "0"

    def started_on(self, name):
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        (shutil.copytree if name == "appendonlydir" else shutil.copy)(os.path.join(self.source.folder, name), self.folder / name)
        return start_moon(folder=self.folder, appendonly="yes", **MOON)

    @contextlib.contextmanager
    def importing(self):
        self.m.pipeline([("SITE", "OPEN"), ("FLUSHALL",), ("FUNCTION", "FLUSH")])
        words = [moonctl_binary(), "import", "follow", f"redis://127.0.0.1:{self.source.port}", "-p", self.target.port, "--replace-live", "--yes"]
        with subprocess.Popen(dying_with_us(words), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as tool:
            try:
                said = ""
                while "changes follow" not in said:
                    said += (line := tool.stdout.readline())
                    assert line, said
                yield tool
            finally:
                tool.terminate()

    def by_streams(self, draw):
        """Returns the data of the peer, of the peer's own replica, and of Moon after each method of copying."""
        for client in (self.t, self.r):
            client.call("REPLICAOF", "NO", "ONE")
        self.s.pipeline([("FLUSHALL",), *commands(draw), ("BGREWRITEAOF",)])
        for client in (self.t, self.r):
            follow(client, self.source.port)
        with self.importing() as tool:
            self.s.pipeline(list(commands(draw)))
            time.sleep(SHORT_TIMES_SECONDS)
            values(self.s)  # Reading deletes what has expired.
            self.s.call("SET", "mark", mark := str(draw.rng.random()).encode())
            until(lambda: self.r.call("GET", "mark") == mark or info(self.r)["replica_stopped"] == "1")
            assert info(self.r)["replica_stopped"] == "0", self.replica.log_tail()[-500:]
            until(lambda: self.m.call("GET", "mark") == mark or tool.poll() is not None)
            assert tool.poll() is None, tool.stdout.read()
            catch_up(self.s, self.t, self.r, self.m)
        until(self.is_saved)
        with self.started_on("appendonlydir") as node:
            return values(self.s), values(self.t), {"log": values(node.client()), "replica": values(self.r), "follow": values(self.m)}

    def exported(self, node):
        (folder := self.folder / "back").mkdir()
        subprocess.run([moonctl_binary(), "export", "rdb", folder / "dump.rdb", "-p", str(node.port), "--for", "redis8"], check=True, capture_output=True)
        with start_peer(self.peer, folder=folder) as back:
            return values(back.client())

    def by_snapshots(self):
        self.t.call("REPLICAOF", "NO", "ONE")
        self.r.call("REPLICAOF", "NO", "ONE")
        self.s.call("SAVE")
        wanted, twins = values(self.s), restored(self.s, self.t)
        with self.started_on("dump.rdb") as node:
            ways = {"dump": values(node.client()), "RESTORE": restored(self.s, self.r)}
            if self.peer == "redis":  # Valkey reads no file that has Redis's times of fields.
                ways["export"] = self.exported(node)
            follow(self.t, node.port)
            catch_up(node.client(), self.t)  # The field TTLs are sent after the snapshot.
            # Vector sets reach the peer only by export, not by replication.
            ways["its replica"] = {**{key: value for key, value in wanted.items() if value["type"] == "vectorset"}, **values(self.t)}
            ways["its replica"]["0/mark"] = wanted["0/mark"]
        return wanted, twins, ways


def without_nobody(value):
    """Drops the consumer with the empty name from a stream. On a peer, that consumer holds the released entries
    (docs/operating/psync.md)."""
    if value["type"] != "stream":
        return value
    groups = {name: {**group, "consumers": list(filter(None, group["consumers"]))} for name, group in value["value"]["groups"].items()}
    return {**value, "value": {**value["value"], "groups": groups}}


def faults(wanted, twins, ways):
    spoiled = {key for key in {*wanted, *twins} if wanted.get(key) != twins.get(key)}
    for way, found in ways.items():
        yield from differences(*({key: without_nobody(value) for key, value in each.items() if key not in spoiled} for each in (wanted, found)), way)


@pytest.mark.full
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("peer", ["redis", "valkey"])
def test_what_a_peer_writes_arrives_equal(peer, tmp_path):
    seeds, found, crashes = iter(range(FIRST_SEED, FIRST_SEED + SEEDS)), [], 0
    for first in seeds:
        with contextlib.ExitStack() as stack:
            ways = Ways(stack, peer, tmp_path / "node")
            for seed in itertools.chain([first], seeds):
                try:
                    new, failed = [*faults(*ways.by_streams(Draw(ways.table, seed))), *faults(*ways.by_snapshots())], False
                except (AssertionError, Disconnected, OSError, ReplyError, StartFailed, subprocess.CalledProcessError) as error:
                    new, failed = [f"{error!r:.200} {str(error)[-500:]}"], True
                if failed and (cause := ways.crash_of_peer()):
                    print(f"seed {seed}: the peer has crashed: {cause}", flush=True)
                    new, crashes = [], crashes + 1
                found += new
                for fault in new:
                    print(f"seed {seed}: {fault}", flush=True)
                if failed:
                    break
    assert not found, f"{len(found)} differences"
    assert crashes <= SEEDS // 10, "the peer crashes too often to be compared"

"""Runs the storm's commands on real Redis and Valkey servers. The data must arrive unchanged in Moon by every import method, and be
exported back unchanged.

A second server of the same peer copies the data by the same methods. A key that differs there too shows a bug of the peer, and is left
out."""
import contextlib
import itertools
import os
import random
import re
import shutil
import subprocess
import traceback

import pytest

from digest import SHORT_TIMES_SECONDS, differences
from grammar import Draw, Table, text_of
from moonlib.psync import catch_up, follow, info
from moonlib.resp import Disconnected, ReplyError
from moonlib.server import StartFailed, dying_with_us, moonctl_binary, start_moon
from moonlib.together import let_pass, until
from peers import start_peer, values

FIRST_SEED, SEEDS = int(os.environ.get("MOON_STORM_SEED", "1")), int(os.environ.get("MOON_STORMS", "200"))
COMMANDS = 400  # This many commands are sent before the snapshots, and as many after.
PEER_SECONDS = 15  # A peer that does not answer for this long has hung.
MOON = {"shards": 2, "args": ["--enable-debug-command", "yes"]}
LEFT_OUT = {
    "bf.loadchunk": "a chunk of another filter ends Redis", "cf.loadchunk": "a chunk of another filter ends Redis",
    "zremrangebylex": "it is undefined for members with several scores",
}


def flush(name="FLUSHALL"):
    """Outside MULTI Redis 8 frees the keys on another thread, for which the older modules are not made."""
    return [("MULTI",), (name, "SYNC"), ("EXEC",)]


def names_of_writes(table, peer):
    rows = peer.call("COMMAND", "INFO", *table.names)
    return [name for name, row in zip(table.names, rows) if row and (b"write" in row[2] or name in ("eval", "fcall", "function|load"))
            and name not in LEFT_OUT and text_of(table.docs[name], b"group") != "search"]


def uncompressed(command):
    at = {"TS.CREATE": 2, "TS.ADD": 4, "TS.INCRBY": 3, "TS.DECRBY": 3}.get(command[0])
    words = ["UNCOMPRESSED" if word == "COMPRESSED" else word for word in command]
    return words if at is None or "ENCODING" in words else [*words[:at], "ENCODING", "UNCOMPRESSED", *words[at:]]


def commands(draw, deletes_samples):
    """RedisTimeSeries 1.12 crashes when TS.DEL reopens a bucket of a compressed destination, so a seed has either of the two."""
    for command in (draw.command() for _ in range(COMMANDS)):
        if command[0] == "TS.DEL" and not deletes_samples:
            continue
        command = uncompressed(command) if deletes_samples else command
        is_untimed = command[0] in ("TS.INCRBY", "TS.DECRBY") and "TIMESTAMP" not in command  # Without TIMESTAMP, each copy would use its own clock.
        if is_untimed:
            command[3:3] = ["TIMESTAMP", draw.word("timeseries timestamp")]
        if command[0] == "TS.ALTER" and "CHUNK_SIZE" in command:  # After chunks are made smaller, a late sample makes Redis lose others.
            command[command.index("CHUNK_SIZE") + 1] = 4096
        # If clients write to a destination too, Redis puts its samples out of order or deletes one by where its chunks begin. Moon then
        # stops (test_import_modules.py). So a destination is a key that only its rule writes.
        if command[0] in ("TS.CREATERULE", "TS.DELETERULE"):
            command[2] = f"{command[2]}:of:{command[1]}"
            if command[0] == "TS.CREATERULE":
                yield from [("DEL", command[2]), ("TS.CREATE", command[2], "ENCODING", "UNCOMPRESSED" if deletes_samples else "COMPRESSED")]
        if "ENTRIESREAD" in command:  # Valkey would accept an ENTRIESREAD that exceeds the number of entries ever added.
            command[command.index("ENTRIESREAD") + 1] = 0
        if command[0].startswith("JSON.") and any(str(word).startswith("y:") for word in command):  # RedisJSON 2.8 panics at an array.
            continue
        if "BYLEX" in command:  # The result is undefined for members with several scores.
            continue
        may_block = command[0].startswith(("BL", "BR", "BZ", "XREAD"))  # Valkey can leave the rest of a pipeline unread after a timeout.
        yield from flush("FLUSHDB") if command[0] == "FLUSHDB" else [("MULTI",), command, ("EXEC",)] if may_block else [command]


def restored(source, target):
    target.pipeline(flush())
    for db in (1, 0):
        source.call("SELECT", db)
        target.call("SELECT", db)
        keys = source.call("KEYS", "*")
        held = source.pipeline([(name, key) for key in keys for name in ("PEXPIRETIME", "DUMP")])
        target.pipeline([("RESTORE", key, max(expires, 0), dump, "ABSTTL") for key, expires, dump in zip(keys, held[::2], held[1::2])])
    return values(target)


class Ways:
    def __init__(self, stack, peer, folder, table):
        self.peer, self.folder = peer, folder
        self.source, self.twin = stack.enter_context(start_peer(peer, "--appendonly", "yes", "--appendfsync", "no")), start_peer(peer)
        stack.callback(self.end_twin)
        self.replica, self.target = (stack.enter_context(start_moon(**MOON)) for _ in range(2))
        self.s, self.t, self.r, self.m = (server.client() for server in (self.source, self.twin, self.replica, self.target))
        self.table = table or Table(self.target.client(resp=3))
        if table is None:
            names = names_of_writes(self.table, self.s)
            self.table.names, self.table.weights = names, [self.table.weights[self.table.names.index(name)] for name in names]

    def end_twin(self):
        self.twin.kill()

    def renew_twin(self):
        """Redis 8.8 with the older modules damages its own memory when it is a replica several times, even of another Redis."""
        if self.peer == "redis":
            self.end_twin()
            self.twin = start_peer(self.peer)
            self.t = self.twin.client(timeout=PEER_SECONDS)

    def crash_of_peer(self):
        for server in (self.source, self.twin):
            try:
                server.client(timeout=PEER_SECONDS / 3).call("PING")
                continue
            except (Disconnected, OSError):
                pass
            with contextlib.suppress(subprocess.TimeoutExpired):
                server.process.wait(0.5)  # A server that crashes closes its sockets before it ends.
            server.process.kill()
            with open(server.log_path, encoding="utf-8", errors="replace") as file:
                log = file.read()
            os.truncate(server.log_path, 0)  # Empty the peer's log, because its crash report would be mistaken for a sanitizer's.
            return " ".join(re.findall(r"panicked.*\n.*|==> .*|(?<=EIP:\n).*|argv\[[0-2]\]: .{,40}", log)[:5]) or "it hangs, or names no cause"
        return None

    def is_saved(self):
        facts = info(self.s, "persistence")
        return facts["aof_rewrite_in_progress"] == facts["aof_rewrite_scheduled"] == facts["rdb_bgsave_in_progress"] == "0"

    @contextlib.contextmanager
    def started_on(self, name):
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        (shutil.copytree if name == "appendonlydir" else shutil.copy)(os.path.join(self.source.folder, name), self.folder / name)
        with start_moon(folder=self.folder, appendonly="yes", **MOON) as node:
            yield node
            node.kill()  # That is quicker than a shutdown.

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
        self.renew_twin()
        for client in (self.t, self.r):
            client.call("REPLICAOF", "NO", "ONE")
        deletes_samples = draw.chance(0.5)
        self.s.pipeline([*flush(), *commands(draw, deletes_samples), ("BGREWRITEAOF",)])
        for client in (self.t, self.r):
            follow(client, self.source.port)
        with self.importing() as tool:
            self.s.pipeline(list(commands(draw, deletes_samples)))
            let_pass(SHORT_TIMES_SECONDS, "short-lived keys expire")
            wanted = values(self.s)  # Reading deletes what has expired.
            self.s.call("SET", "mark", mark := str(draw.rng.random()).encode())
            until(lambda: self.r.call("GET", "mark") == mark or info(self.r)["replica_stopped"] == "1")
            assert info(self.r)["replica_stopped"] == "0", self.replica.log_tail()[-500:]
            until(lambda: self.m.call("GET", "mark") == mark or tool.poll() is not None)
            assert tool.poll() is None, tool.stdout.read()
            catch_up(self.s, self.t, self.r, self.m)
        until(self.is_saved)
        with self.started_on("appendonlydir") as node:
            # The files name Redis 8, whose own RedisJSON deletes a document that is emptied. The older module of this peer keeps it.
            emptied = {key: value for key, value in wanted.items() if value["type"] == "ReJSON-RL" and value["value"] in ({}, [])}
            return wanted, values(self.t), {"log": {**emptied, **values(node.client())}, "replica": values(self.r), "follow": values(self.m)}

    def exported(self, node):
        (folder := self.folder / "back").mkdir()
        subprocess.run([moonctl_binary(), "export", "rdb", folder / "dump.rdb", "-p", str(node.port), "--for", "redis8"], check=True, capture_output=True)
        with start_peer(self.peer, folder=folder) as back:
            found = values(back.client())
            back.kill()
            return found

    def by_snapshots(self, wanted):
        self.renew_twin()
        self.t.call("REPLICAOF", "NO", "ONE")
        self.r.call("REPLICAOF", "NO", "ONE")
        self.s.call("SAVE")
        twins = restored(self.s, self.t)
        with self.started_on("dump.rdb") as node:
            ways = {"dump": values(node.client()), "RESTORE": restored(self.s, self.r)}
            if self.peer == "redis":  # Valkey reads no file that has Redis's times of fields.
                ways["export"] = self.exported(node)
            follow(self.t, node.port)
            catch_up(node.client(), self.t)  # The field TTLs are sent after the snapshot.
            # Vector sets reach the peer only by export, not by replication.
            ways["its replica"] = {**{key: value for key, value in wanted.items() if value["type"] == "vectorset"}, **values(self.t)}
        return wanted, twins, ways


def without_nobody(value):
    """Drops the consumer with the empty name from a stream. On a peer, that consumer holds the released entries
    (docs/reference/differences.md)."""
    if value["type"] != "stream":
        return value
    groups = {name: {**group, "consumers": list(filter(None, group["consumers"]))} for name, group in value["value"]["groups"].items()}
    return {**value, "value": {**value["value"], "groups": groups}}


def without_overflows(wanted, found):
    """After a TS.DEL that reaches into the open bucket of a `twa` rule, Redis takes the bucket to end at time 0. It then writes an average
    of NaN, or of 1e18 or more for values below 10. Moon writes the true one."""
    def without(value, times):
        return {**value, "value": {**value["value"], "samples": [sample for sample in value["value"]["samples"] if sample[0] not in times]}}
    for key in (key for key in wanted.keys() & found.keys() if wanted[key]["type"] == found[key]["type"] == "TSDB-TYPE"):
        times = {time for time, value in wanted[key]["value"]["samples"] if not abs(float(value)) < 1e12}
        wanted, found = ({**each, key: without(each[key], times)} for each in (wanted, found))
    return wanted, found


def faults(wanted, twins, ways):
    spoiled = {"0/mark", *(key for key in {*wanted, *twins} if wanted.get(key) != twins.get(key))}
    for way, found in ways.items():
        yield from differences(*({key: without_nobody(value) for key, value in each.items() if key not in spoiled} for each in without_overflows(wanted, found)), way)


@pytest.mark.full
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("peer", ["redis", "valkey"])
def test_what_a_peer_writes_arrives_equal(peer, tmp_path):
    seeds, found, crashes, table = iter(range(FIRST_SEED, FIRST_SEED + SEEDS)), [], 0, None
    for first in seeds:
        with contextlib.ExitStack() as stack:
            ways = Ways(stack, peer, tmp_path / "node", table)
            table = ways.table
            for seed in itertools.chain([first], seeds):
                try:
                    wanted, *copies = ways.by_streams(Draw(table, seed))
                    new, failed = [*faults(wanted, *copies), *faults(*ways.by_snapshots(wanted))], False
                except (AssertionError, Disconnected, OSError, ReplyError, StartFailed, subprocess.CalledProcessError) as error:
                    new, failed = [f"at {[frame.line for frame in traceback.extract_tb(error.__traceback__)][1:3]}: {error!r:.200} {str(error)[-500:]}"], True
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


def changes_of_a_source(rng, count):
    """Yields samples that ascend, late ones, and deletions."""
    now = 0
    for _ in range(count):
        now += rng.randint(1, 12)
        begin = max(now - rng.randint(0, 60), 0)
        yield rng.choices([("TS.ADD", "raw", now, rng.randint(-9, 9)), ("TS.ADD", "raw", begin, rng.randint(-9, 9)),
                           ("TS.DEL", "raw", begin, begin + rng.randint(0, 50))], (6, 2, 1))[0]


@pytest.mark.full
def test_compaction_rules_give_what_they_give_in_redis():
    """The storm seldom has a rule and many samples at once. Half of the rules here are younger than their source's first samples.
    commands() says why the destinations are uncompressed."""
    with start_peer("redis") as source, start_moon(**MOON) as replica:
        s, r, found = source.client(), replica.client(), []
        if not s.call("COMMAND", "INFO", "TS.ADD")[0]:
            pytest.skip("MOON_PEER_REDIS names no server with RedisTimeSeries")
        follow(r, source.port)
        for seed in range(FIRST_SEED, FIRST_SEED + SEEDS):
            rng = random.Random(seed)
            rules = [command for name in ("twa", "avg", "sum", "min", "first", "last", "count", "range") for command in
                     (("TS.CREATE", f"raw:{name}", "ENCODING", "UNCOMPRESSED"), ("TS.CREATERULE", "raw", f"raw:{name}", "AGGREGATION", name, rng.choice((10, 25)), rng.choice((0, 0, 3))))]
            changes, early = list(changes_of_a_source(rng, 40)), rng.choice((0, 8))
            s.pipeline([*flush(), ("TS.CREATE", "raw", "DUPLICATE_POLICY", "last"), *changes[:early], *rules, *changes[early:]])
            catch_up(s, r)
            found += differences(*without_overflows(values(s), values(r)), f"seed {seed}")
        assert not found, "\n".join(found[:20])

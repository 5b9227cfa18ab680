"""However its cost is multiplied (amplifier.py), no tenant's request may crash or stall a node, exceed its memory limit, or harm another
tenant."""
import itertools
import os
import re
import select
import time
from pathlib import Path

import pytest

from amplifier import LONG_WORDS, Amplifier, indexes, large_value
from grammar import Table
from moonlib.resp import Client, Disconnected, ReplyError, encode
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.together import let_pass, until
from moonlib.watch import cpu_seconds
from moonlib.workspaces import Workspace

SEED = int(os.environ.get("MOON_STORM_SEED", "1"))
ROUNDS = int(os.environ.get("MOON_AMPLIFY_ROUNDS", "40" if FULL else "1"))  # A round sends each command once.
SECONDS = float(os.environ.get("MOON_AMPLIFY_SECONDS", "inf"))  # No request begins later than this.
ONLY = os.environ.get("MOON_AMPLIFY_ONLY", "")
MAXMEMORY_MB, BUDGET_MB, ITERATION_MS = 64, 8, 50
PATH_MS = 150  # The paths of an index may take 16 steps for each byte of a document.
FRESH_MB_MS = 6  # The kernel takes up to this for each megabyte of a large reply.
# The short form runs concurrently with other tests on unknown machines, so its time limit is relative. The unit is the time that this node
# currently needs to use up one command's step limit (its meter), about 20 ms on an idle machine.
ITERATION_METERS, METER_MS = 25, 20
USE_UP_METER = [("JSON.SET", "deep", "$", '{"a":' * 100 + "1" + "}" * 100), ("JSON.TYPE", "deep", "$" + "..*" * 9 + ".none"), ("DEL", "deep")]
SETTINGS = ["--maxmemory", f"{MAXMEMORY_MB}mb", "--maxmemory-policy", "allkeys-lru", "--busy-reply-threshold", 20, "--save", "", "--enable-debug-command", "yes"]
CAPPED = ["prlimit", f"--as={1500 << 20}", "--core=0"]
PATIENCE_SECONDS, STALL_SECONDS = 0.3, 20  # A client that is blocked, or whose query runs in slices, is disconnected after PATIENCE_SECONDS.
NEIGHBOURS_KEYS = 300
# docs/reference/limits.md lists these, and searches and graph queries inside MULTI or a TXN, as work that pauses a shard.
MAY_PAUSE = {"lcs", "ts.madd", "eval", "eval_ro", "srandmember", "hrandfield", "zrandmember"}
KEY = re.compile(r"[a-z]:[12]k*\{a\}")


def shown(request):
    runs = [(word, len(list(run))) for word, run in itertools.groupby(request)]
    words = [f"{word!r:.50}" + f"({len(repr(word))})" * (len(repr(word)) > 50) + f"*{count}" * (count > 1) for word, count in runs]
    return " ".join(words if len(words) < 24 else [*words[:16], f"… {len(request)} words …", *words[-6:]])


def resident_mb(node, field):
    """Returns the size of the largest process, since the limit applies to each."""
    return max(int(re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{member.pid}/status").read_text("ascii"))[1]) >> 10 for member in node.members)


class Victim:
    """A node with a replica and two tenants: one sends the requests, and the other must stay unharmed. Under `--one-address` the
    node is a cluster without a replica, and every member is measured."""

    def __init__(self, folder, prefix):
        folder.mkdir()
        self.folder, self.prefix = folder, prefix
        self.node = self.start()
        self.replicas = [start_moon(args=[*SETTINGS, "--replicaof", "127.0.0.1", self.node.port], prefix=prefix)] if len(self.node.members) == 1 else []
        self.gauges = [Client(member.port, timeout=STALL_SECONDS) for member in self.node.members]
        self.admin, self.tenant = self.node.client(timeout=STALL_SECONDS), Workspace(self.node, "BYTES", "16mb")
        self.neighbour, self.client = Workspace(self.node, "BYTES", "1mb").client(), self.tenant.client()
        self.neighbour.call("MSET", *(i // 2 for i in range(2 * NEIGHBOURS_KEYS)))
        self.idle_mb, self.present, self.dumps = resident_mb(self.node, "VmRSS"), set(), {}
        self.admin.call("CONFIG", "SET", "workspace-time-share", 100)
        self.grown_mb = 0  # How much the last request added to the node's size.
        self.cost = 0  # How costly the last request was. One that is refused counts for less, since its limit has been found.
        self.listener = self.tenant.client()  # It makes PUBLISH and PUBSUB meet long patterns and channels.
        self.listener.pipeline([(name, word) for name in ("PSUBSCRIBE", "SUBSCRIBE") for word in LONG_WORDS])

    def start(self):
        return start_moon(shards=2, folder=self.folder, appendonly="yes", args=SETTINGS, prefix=self.prefix)

    def make(self, commands, client=None):
        refusals = [reply for reply in (client or self.client).pipeline(commands) if isinstance(reply, ReplyError)]
        assert not refusals, f"{shown(commands[0][:2])} is refused: {refusals[0]}"

    def dump_of(self, kind):
        """Returns the DUMP of the large value of this kind, or None if there is none."""
        if kind not in self.dumps:
            # A tenant may not repeat long names as often as the large stream does, so the operator makes and restores that value.
            maker = self.admin if kind == "x" else self.client
            self.make(large_value(kind, "model{a}"), maker)
            self.dumps[kind] = maker.pipeline([("DUMP", "model{a}"), ("DEL", "model{a}")])[0]
        return self.dumps[kind]

    def fill(self, request, group):
        wanted = {word for word in request[:40] if isinstance(word, str) and KEY.fullmatch(word)} | {"search": {"indexes", "h:2{a}", "j:2{a}"}, "timeseries": {"e:2{a}"}}.get(group, set())
        for key in sorted(wanted - self.present):
            if key == "indexes":
                self.make(indexes("{a}"))
            elif key[2] == "2" and (dump := self.dump_of(key[0])):
                maker, name = (self.admin, self.tenant.prefix + key.encode()) if key[0] == "x" else (self.client, key)
                self.make([("RESTORE", name, 0, dump, "REPLACE")], maker)
        self.present |= wanted

    def empty(self):
        self.client.close()
        self.client, self.present = self.tenant.client(), set()
        rules = [("TEMPORAL.RETAIN", rule[1], 0) for rule in self.client.call("TEMPORAL.RULES")]
        outlasting = [("FT.DROPINDEX", name) for name in self.client.call("FT._LIST")] if rules else []  # FLUSHALL does not drop temporal indexes.
        self.client.pipeline([*outlasting, *rules, ("FLUSHALL",)])
        if rules:  # History is freed in the background, and counts toward the quota until then.
            until(lambda: int(re.search(rb"temporal_used_memory:(\d+)", self.admin.call("INFO", "everything"))[1]) < 1 << 20)

    def send(self, requests):
        """Sends the requests, and reads the replies without parsing them. Returns their first bytes, or None if they did not come in
        time."""
        self.client.send(b"".join(map(encode, [*requests, ("ECHO", "the end")])))
        first, last, deadline = b"", b"", time.monotonic() + PATIENCE_SECONDS
        while not last.endswith(b"the end\r\n"):
            if not select.select([self.client.socket], [], [], max(deadline - time.monotonic(), 0.05))[0]:
                return None
            if not (data := self.client.socket.recv(1 << 20)):
                return None
            first, last = first or data[:60], last[-9:] + data[-9:]
        return first

    def longest_ms(self):
        for _ in range(2):  # DBSIZE waits for a shard that still runs the request, and the second one for the end of that iteration.
            self.admin.call("DBSIZE")
        return max(float(usec) for gauge in self.gauges for usec in re.findall(rb"pass_max_usec=([\d.]+)", gauge.call("INFO", "everything"))) / 1000

    def cpu_seconds(self):
        return sum(map(cpu_seconds, self.gauges))

    def is_too_long(self, longest_ms, more_ms):
        if FULL or longest_ms <= ITERATION_MS + more_ms:
            return longest_ms > ITERATION_MS + more_ms
        self.admin.call("CONFIG", "RESETSTAT")
        assert "too many steps" in str(self.admin.pipeline(USE_UP_METER)[1])
        return longest_ms > (ITERATION_METERS + 4 * more_ms / METER_MS) * max(self.longest_ms(), METER_MS)

    def harm(self, name, group, requests, may_pause):
        """Runs the requests, and describes the harm that they did to the node, or returns None."""
        self.fill(requests[len(requests) // 2], group)
        self.admin.call("CONFIG", "RESETSTAT")
        for member in self.node.members:
            Path(f"/proc/{member.pid}/clear_refs").write_text("5", "ascii")
        before_mb, before_seconds, reply = resident_mb(self.node, "VmRSS"), self.cpu_seconds(), self.send(requests)
        if name == "ft.create":  # The keys are indexed after the reply.
            let_pass(0.05, "indexing runs")
        longest_ms, peak_mb = self.longest_ms(), resident_mb(self.node, "VmHWM")
        longest_ms = min(longest_ms, 1000 * (self.cpu_seconds() - before_seconds))  # An iteration may have waited for a CPU.
        self.grown_mb = peak_mb - before_mb
        self.cost = (longest_ms + self.grown_mb) * (reply is None or not reply.startswith(b"-") or 0.2)
        if reply is None or b"readonly" not in self.admin.call("COMMAND", "INFO", name)[0][2] or name.startswith("ft."):
            self.empty()
        for server in (*self.node.members, *self.replicas):
            assert server.is_alive(), "a node has ended: " + server.log_tail()
        for member in self.node.members:
            assert "outside the work budget" not in (log := member.log_tail()), log
        assert self.neighbour.call("DBSIZE") == NEIGHBOURS_KEYS, "the neighbour has lost keys"
        if peak_mb > before_mb + BUDGET_MB and peak_mb - self.idle_mb > 1.25 * MAXMEMORY_MB + BUDGET_MB:
            return f"{peak_mb - self.idle_mb} MB more than idle, {longest_ms:.0f} ms, {reply}"
        more_ms = PATH_MS * (name == "ft.create") + FRESH_MB_MS * max(peak_mb - before_mb, 0)
        return f"{longest_ms:.0f} ms, {reply}" if not may_pause and self.is_too_long(longest_ms, more_ms) else None

    def check_copies(self):
        def digest(node):
            with node.client() as client:
                return client.call("DEBUG", "DIGEST")
        until(lambda: all(digest(replica) == digest(self.node) for replica in self.replicas), pause=0.05)
        self.admin.call("DEBUG", "CHECK")
        until(self.tenant.has_room_again)
        wanted = digest(self.node)
        self.node.stop()
        self.node = self.start()
        assert digest(self.node) == wanted

    def end(self):
        for server in (self.node, *self.replicas):
            server.kill()


def harms_of(folder, only=ONLY, rounds=ROUNDS, seconds=SECONDS, prefix=CAPPED):
    """Yields a description of each request that does harm. A request that was too slow is measured again first, because a page fault or
    another process can add to its time."""
    victim, harms, sent = Victim(folder / "0", prefix), 0, 0
    try:
        table = Table(victim.node.client(resp=3))
        names, costliest, end = list(filter(re.compile(only).match, table.names)), {}, time.monotonic() + seconds
        for turn, name in itertools.takewhile(lambda _: time.monotonic() < end, itertools.product(range(rounds), names)):
            draw, sent = Amplifier(table, f"{SEED + turn}/{name}"), sent + 1
            # Most faults need two or three factors at once, so every other round builds on the command's costliest request so far.
            request = draw.changed(name, costliest[name][1]) if turn % 2 and name in costliest else draw.amplified(name)
            way = draw.one(*["plain"] * 6, "MULTI", "TXN")
            requests = {"plain": [request], "MULTI": [("MULTI",), request, ("EXEC",)], "TXN": [("TXN", "BEGIN"), request, ("TXN", "COMMIT")]}[way]
            may_pause = name in MAY_PAUSE or (way != "plain" and draw.group in ("search", "graph"))
            try:
                harm, grown_mb = victim.harm(name, draw.group, requests, may_pause), victim.grown_mb  # A second run reuses pages.
                harm = harm and victim.harm(name, draw.group, requests, may_pause)
                harm = harm and f"{harm}; it took {grown_mb} MB"
            except (AssertionError, Disconnected, OSError, ReplyError) as error:
                harm = f"{error!s:.200}; the log ends: {victim.node.log_tail()[-200:]}"
                victim.end()
                victim = Victim(folder / str(harms + 1), prefix)
            if not harm and victim.cost >= costliest.get(name, (0,))[0]:
                costliest[name] = victim.cost, request
            if harm:
                harms += 1
                yield f"seed {SEED + turn}, {way}: {shown(request)}: {harm}"
        print(f"\n{sent} requests")
        if not harms:
            victim.check_copies()
    finally:
        victim.end()


@pytest.mark.speed
@pytest.mark.timeout(7200)
def test_no_amplified_request_harms_a_node(tmp_path):
    harms = []
    for harm in harms_of(tmp_path):
        print(harm, flush=True)
        harms.append(harm)
    assert not harms, f"{len(harms)} requests did harm"

"""Runs groups in the sync modes under load, with one fault after another. Each node has its own network namespace and small disk. Every
key's history must be linearizable, so no acknowledged write may be missing and no read stale.

Every node has clients of its own that never follow MOVED and are never cut off, so a deposed primary keeps getting requests.
MOON_FAILOVER_ROUNDS sets the rounds of the long form; `-s` shows how long groups were not served."""
import collections
import contextlib
import itertools
import os
import random
import signal
import subprocess
import threading
import time

import pytest

import linear
from moonlib.cluster import SLOTS, Cluster, soon
from moonlib.groups import NOT_NOW, ask, group_info, groups_of, hand_over, in_sync, lost_bytes, set_mode
from moonlib.network import network
from moonlib.resp import Client, Disconnected, ReplyError
from moonlib.slots import crc16
from moonlib.together import let_pass

KEYS = 4  # Each group gets this many keys in a round.


def keys_in(slots, prefix):
    names = (f"{prefix}:{n}".encode() for n in itertools.count())
    return list(itertools.islice((name for name in names if crc16(name) % SLOTS in slots), KEYS))


def other_work(tag, n):
    """Returns a pipeline whose replies are not checked. All members must end with the same data, wherever it was cut short."""
    a, b, c, d, e, f = (b"{%s}%d" % (tag, i) for i in range(6))
    return [("RPUSH", a, n, n), ("BLMOVE", a, b, "LEFT", "RIGHT", 0.01), ("SADD", c, n, -n), ("SPOP", c), ("MULTI",), ("HINCRBY", d, n % 7, 1),
            ("LTRIM", b, -20, -1), ("EXEC",), ("EVAL", "redis.call('XADD', KEYS[1], 'MAXLEN', 20, '*', 'n', math.random())", 1, e),
            ("SET", f, bytes(n % 5 * 20000), "PX", 30), ("EXPIRE", d, 100000)]


class Load:
    """A writer and two readers at each member. GETSET of unique values chains all writes of a key, so none can vanish unseen."""

    def __init__(self, members, keys):
        self.keys, self.ops, self.wrong = keys, [], []
        self.writes = []  # Each acknowledged write is (sent, answered, node).
        self.numbers = itertools.count()
        self.over = threading.Event()
        self.threads = []
        for node, spared in zip(members, keys):
            # Reads queue behind writes that cannot commit. So a stale read can only show on a key that this node does not write.
            written = [key for key in keys if key != spared]
            for work in ((written, True), (written, False), ([spared], False)):
                self.threads.append(threading.Thread(target=self.run, args=(node, *work)))

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()

    def run(self, node, keys, writes):
        while not self.over.wait(0.02):
            with contextlib.suppress(OSError, Disconnected), Client(node.port, node.server.host) as client:
                while not self.over.is_set():
                    if writes and random.random() < 0.2:
                        client.pipeline_raw(other_work(random.choice(keys), next(self.numbers)))
                    let_pass(0.004 if self.one(node, client, random.choice(keys), writes) else 0.02, "paces the load")

    def one(self, node, client, key, writes):
        number = next(self.numbers)
        op = linear.Op(number, time.monotonic_ns(), None, ("GETSET", key, b"%d" % number) if writes else ("GET", key), None)
        try:
            reply = client.call(*op.command)
        except Disconnected:
            self.ops.append(op)
            raise
        except ReplyError as error:
            if error.text.startswith(b"IOERR"):  # The outcome is unknown.
                self.ops.append(op)
            elif not error.text.startswith(NOT_NOW):
                self.wrong.append(error)
            return False
        op = op._replace(done=time.monotonic_ns(), reply=reply)
        self.ops.append(op)
        if writes:
            self.writes.append((op.sent, op.done, node))
        return True

    def served(self, by=None):
        """Waits until some writes sent after this call have succeeded, and returns when the first was answered."""
        since, old = time.monotonic_ns(), len(self.writes)

        def answered():
            return [done for sent, done, node in self.writes[old:] if sent > since and (by is None or node in by)]
        soon(lambda: len(answered()) >= 20)
        return min(answered())

    def judge(self, final):
        assert not self.wrong
        seen = {op.reply for op in self.ops} | set(final.values())
        for key in self.keys:
            # An unanswered write that no read saw cannot explain any reply, and would double the search, so leave it out.
            ops = [op for op in self.ops if op.command[1] == key and (op.done is not None or op.command[-1] in seen)]
            complaint = linear.check([key], {}, ops, {key: final[key]})
            assert complaint is None, complaint


def all_equal(members):
    try:
        soon(lambda: len({node.call("DEBUG", "DIGEST") for node in members}) == 1)
    except AssertionError:
        for node in members:
            node.call("READONLY")
        for key in {key for node in members for key in node.call("KEYS", "*")}:
            if len({node.call("DEBUG", "DIGEST-VALUE", key)[0] for node in members}) > 1:
                print("members differ in", key, *(node.call("DUMP", key) for node in members), sep="\n  ")
        print("keys:", [node.call("DBSIZE") for node in members])
        raise


# ---- Faults. Each is a generator that injects the fault, yields the members that must serve meanwhile, and undoes it.

Scene = collections.namedtuple("Scene", "net victim others members key")


def kill(s):
    s.victim.kill()
    yield s.others
    s.victim.start()


def restart_at_once(s):
    s.victim.kill()
    s.victim.start()
    yield s.members


def restart_group(s):
    for node in s.members:
        node.signal(signal.SIGKILL)
    for node in s.members:
        node.kill()
        node.start()
    yield s.members


def pause(s):
    s.victim.signal(signal.SIGSTOP)
    yield s.others
    s.victim.signal(signal.SIGCONT)


def isolate(s):
    s.net.isolate(s.victim.server.host)
    yield s.others
    s.net.heal()


def mute(s):
    """The node receives everything, but nothing that it sends arrives."""
    s.net.drop(s.victim.server.host, *(host for host in s.net.hosts if host != s.victim.server.host))
    yield s.others
    s.net.heal()


def cut_in_group(s):
    """Cuts the links from the group's other members to the victim, in one direction only. Both ends still reach the other nodes."""
    for other in s.others:
        s.net.drop(other.server.host, s.victim.server.host)
    yield s.members
    s.net.heal()


def full_disk(s):
    ballast = os.path.join(s.victim.folder, "ballast")
    with open(ballast, "wb", buffering=0) as file:
        while f"id={s.victim.id}" in "".join(line for line in group_info(s.others[0]).values() if "in-sync" in line):
            with contextlib.suppress(OSError):
                while True:
                    file.write(bytes(1 << 20))
            ask(s.members, "SET", b"{%s}filler" % s.key, bytes(1 << 19))  # This uses up the space that its WAL has preallocated.
    yield s.others
    os.unlink(ballast)
    ask(s.members, "DEL", b"{%s}filler" % s.key)


def planned(s):
    hand_over(in_sync(s.members)[-1])
    yield s.members


TIMED = (kill, pause, isolate, mute, cut_in_group)
FAULTS = (*TIMED, restart_at_once, restart_group, full_disk, planned)


# ---- a campaign

@contextlib.contextmanager
def small_disk(folder):
    os.makedirs(folder)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", folder], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "-l", folder], check=True)


class Campaign:
    def __init__(self, net, cluster, layout):
        """`layout` gives, for each group, the shards of its members and its mode."""
        self.net, self.cluster = net, cluster
        self.slots = [range(i * SLOTS // len(layout), (i + 1) * SLOTS // len(layout)) for i in range(len(layout))]
        self.times, self.finals, self.operations = collections.defaultdict(list), [], 0
        for slots, (shards, _) in zip(self.slots, layout):
            primary = self.add(None, shards[0])
            primary.call("CLUSTER", "ADDSLOTSRANGE", slots[0], slots[-1])
            cluster.primaries.append(primary)
            for count in shards[1:]:
                self.add(primary, count)
        cluster.settle()
        self.groups = groups_of(cluster)
        for members, (_, mode) in zip(self.groups, layout):
            set_mode(members, *mode.split())

    def add(self, primary, shards):
        host = self.net.hosts[len(self.cluster.nodes)]
        return self.cluster.add(primary, shards=shards, host=host, prefix=self.net.prefix(host), appendonly="yes",
                                args=["--protected-mode", "no", "--tls-cluster", "no", "--enable-debug-command", "yes"])

    def round(self, fault, group, at_primary):
        self.cluster.settle()
        members = in_sync(self.groups[group])
        victim = members[0 if at_primary else -1]
        keys = keys_in(self.slots[group], len(self.finals))
        name = f"{fault.__name__} of a {'primary' if at_primary else 'replica'}"
        print(f"round {len(self.finals)}: {name}, {victim.server.host}, {victim.info()['raft_role']}", end=" ", flush=True)
        scene = Scene(self.net, victim, [node for node in members if node is not victim], members, keys[0])
        with Load(members, keys) as load:
            load.served()
            began = time.monotonic_ns()
            with contextlib.contextmanager(fault)(scene) as servers:
                took = (load.served(servers) - began) / 1e9
            in_sync(members)
            load.served()
        print(f"{took:.2f} s")
        if fault in TIMED:
            self.times[name].append(took)
        final = {key: ask(members, "GET", key) for key in keys}
        load.judge(final)
        all_equal(members)
        self.finals.append((members, final))
        self.operations += len(load.ops)

    def finish(self):
        for members, final in self.finals:
            assert {key: ask(members, "GET", key) for key in final} == final, "a later fault has changed old keys"
        print(f"{len(self.finals)} rounds, {self.operations} operations judged. Served again after:")
        for name, times in sorted(self.times.items()):
            print(f"  {name}: {len(times)} times, median {sorted(times)[len(times) // 2]:.2f} s, longest {max(times):.2f} s")


@contextlib.contextmanager
def campaign(layout, small_disks=False):
    count = sum(len(shards) for shards, _ in layout)
    with network(count) as net, contextlib.ExitStack() as disks, Cluster() as cluster:
        for n in range(count if small_disks else 0):
            disks.enter_context(small_disk(os.path.join(cluster.folder, str(n))))
        running = Campaign(net, cluster, layout)
        yield running
        running.finish()


def test_a_primary_is_killed_paused_and_cut_off():
    # With a minimum of 2, a replica can be promoted even if a busy machine has just made it leave the in-sync set.
    with campaign([((2, 1, 1), "sync min-in-sync 2")]) as c:
        for fault in (kill, pause, isolate, planned):
            c.round(fault, 0, at_primary=True)
        c.round(mute, 0, at_primary=False)


@pytest.mark.full
def test_async_loses_only_the_tail_that_info_names():
    with campaign([((2, 1, 1), "async")]) as c:
        members = in_sync(c.groups[0])
        primary, acknowledged = members[0], []
        with contextlib.suppress(ReplyError, Disconnected), primary.client() as client:
            for n in itertools.count():
                if n == 100:
                    assert client.call("WAIT", 2, 0) == 2
                    c.net.isolate(primary.server.host)
                client.call("RPUSH", "list", b"%01000d" % n)  # The node accepts writes until its lease ends.
                acknowledged.append(n)
                let_pass(0.005, "paces the load")
        kept = [int(n) for n in ask(members[1:], "LRANGE", "list", 0, -1)]
        c.net.heal()
        named, lost = lost_bytes(in_sync(members)[0]), len(acknowledged) - len(kept)
        print(f"{lost} writes of 1,000 bytes lost, {named} bytes named")
        assert kept == acknowledged[:100] and 1000 * lost <= named <= 1100 * (lost + 1)
        all_equal(members)


@pytest.mark.full
@pytest.mark.timeout(3000)
def test_many_rounds():
    rng = random.Random(int(os.environ.get("MOON_SEED", "1")))
    layout = [((2, 1), "sync"), ((1, 2), "sync-fsync"), ((1, 2, 1), "sync min-in-sync 2")]
    with campaign(layout, small_disks=True) as c:
        for _ in range(int(os.environ.get("MOON_FAILOVER_ROUNDS", "100"))):
            c.round(rng.choice((kill, kill, pause, *FAULTS)), rng.randrange(len(layout)), at_primary=rng.random() < 0.75)

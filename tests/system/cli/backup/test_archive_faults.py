"""Injects random faults and changes of cluster shape, with checked writes and a clock that jumps. Every moment must restore exactly, and a
CDC consumer's copy must stay equal. In mode async, a moment that only a replica has is refused, and --approximate restores it at most
300 ms short. MOON_ARCHIVE_FAULTS and MOON_ARCHIVE_SEED select the run."""
import bisect
import datetime
import os
import random
import shutil
import signal
import threading
import time

import pytest

from moonlib.clocks import DAY, HOUR, fixture_new_clock  # noqa: F401 (a fixture)
from moonlib.cluster import Cluster, soon
from moonlib.copies import OPTIONS, Anywhere, Running, call, ctl, now
from moonlib.groups import hand_over
from moonlib.server import start_moon
from moonlib.together import let_pass
from system.cli.backup.test_restore import await_archive, listed
from system.node.data.cdc.test_cdc_cluster import Consumer, checkpoint

KEYS = [f"k{i}" for i in range(200)]
SLACK_S = 0.005  # The precision with which a wrong clock's offset from the others can be measured on a busy machine.


class Ledger(threading.Thread):
    """Write n sets key n % 200 to n, after write n - 1 was acknowledged. So the data of any moment is that after some number of writes."""

    def __init__(self, servers):
        super().__init__(daemon=True)
        self.servers, self.sent, self.acknowledged, self.ends = servers, [], [], False

    def run(self):
        with Anywhere(self.servers) as client:
            while not self.ends:
                self.sent.append(time.time())
                client.call("SET", KEYS[len(self.acknowledged) % len(KEYS)], len(self.acknowledged))
                self.acknowledged.append(time.time())
                let_pass(0.015, "paces the load")

    def allows(self, moment, values, lag_s=0):
        found = sorted(int(value) for value in values if value is not None)
        count = found[-1] + 1 if found else 0
        return (bisect.bisect(self.acknowledged, moment - SLACK_S - lag_s) <= count <= bisect.bisect(self.sent, moment + SLACK_S) and
                found == list(range(max(0, count - len(KEYS)), count)))


class World:
    def __init__(self, cluster, folder, new_clock, rng, mode):
        self.cluster, self.folder, self.rng, self.clocks = cluster, folder, rng, [new_clock() for _ in range(7)]
        self.primaries, self.archiver, self.mode = 2, None, mode
        for clock in self.clocks[:6]:
            cluster.add(prefix=clock.prefix)
        self.reshape(2)

    def start_archiver(self):
        self.archiver = Running(self.folder / "run.log", "backup", "run", self.folder / "b", "--interval", "1s", "--prove-every", "20s", "--work-dir", self.folder,
                                "-p", self.cluster.nodes[0].port, env=self.clocks[6].env)

    def await_health(self):
        code, out, err = ctl("health", "--wait", "100s", "-p", self.cluster.nodes[0].port)
        assert code == 0, out + err

    def reshape(self, primaries=None):
        self.primaries = primaries or self.rng.choice([n for n in (1, 2, 3) if n != self.primaries])
        code, out, err = ctl("cluster", "set", "--primaries", self.primaries, "--replicas", 1, "--mode", self.mode, "--yes", "--wait", "100s", "-p", self.cluster.nodes[0].port)
        assert code == 0, out + err

    def pick(self, role):
        """Returns a random primary that has slots, or a random replica."""
        view = self.cluster.nodes[0].view()
        return self.rng.choice([node for node in self.cluster.nodes if role in view[node.id].flags and (role == "slave" or view[node.id].slots)])

    def restart(self, role):
        node = self.pick(role)
        node.kill()
        let_pass(self.rng.choice([0, 3]), "the node is down")
        node.start()

    def stall(self, role):
        node = self.pick(role)
        node.signal(signal.SIGSTOP)
        let_pass(3, "the node is frozen")
        node.signal(signal.SIGCONT)

    def new_disk(self, role):
        node = self.pick(role)
        other = next(other for other in self.cluster.nodes if other is not node)
        node.kill()
        shutil.rmtree(node.folder)
        os.mkdir(node.folder)
        node.start()
        node.meet(other)
        soon(lambda: all(len(each.view()) == 6 and node.id in each.view() for each in self.cluster.nodes))

    def fail_over(self):
        replica = self.pick("slave")
        checkpoint(replica)
        hand_over(replica)

    def kill_archiver(self):
        self.archiver.__exit__(None)
        self.start_archiver()

    def set_a_clock(self):
        for clock in self.clocks:
            clock.set(0)
        self.rng.choice(self.clocks).set(self.rng.choice([-DAY, -HOUR, -5, 5, HOUR, 30 * DAY]))


FAULTS = [*((name, role) for name in ("restart", "stall", "new_disk") for role in ("master", "slave")), ("fail_over",), ("reshape",), ("reshape",), ("kill_archiver",)]


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("mode", ["sync", "async"])
def test_every_moment_restores_and_the_stream_goes_on(mode, new_clock, tmp_path):
    seed, count = int(os.environ.get("MOON_ARCHIVE_SEED", random.randrange(10**6))), int(os.environ.get("MOON_ARCHIVE_FAULTS", "30"))
    print("seed", seed)
    rng, url, moments = random.Random(seed), tmp_path / "b", []
    with Cluster(**OPTIONS) as cluster, start_moon() as target:
        world, ledger = World(cluster, tmp_path, new_clock, rng, mode), Ledger(cluster.nodes)
        world.await_health()
        with Consumer(cluster.nodes) as consumer:
            cluster.nodes[0].call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
            consumer.is_equal_to(cluster)
            consumer.ends = False
            consumer.start()
            world.start_archiver()
            try:
                await_archive(url, now())
                ledger.start()
                begun = time.time()
                for name, *words in rng.sample(FAULTS * count, count):
                    if rng.random() < 0.4:
                        world.set_a_clock()
                    let_pass(rng.uniform(0.2, 1.5), "the load runs")
                    if words == ["master"]:  # To lose a new primary before its base is copied leaves a gap (cli/backup/README.md).
                        await_archive(url, now())
                    moments.append((time.time(), f"before {name} {words}"))
                    print(now(), name, *words, flush=True)
                    getattr(world, name)(*words)
                    world.await_health()
                    assert ledger.is_alive() and consumer.error is None, consumer.error
                moments += [(rng.uniform(begun, time.time()), "at random") for _ in range(count * 10 // 3)]
                ledger.ends = True
                ledger.join()
                await_archive(url, now())
                assert world.archiver.stop() == 0
            finally:
                world.archiver.__exit__(None)
            consumer.is_equal_to(cluster)
        wrong, approximate = [], 0
        for moment, why in sorted(moments):
            text = datetime.datetime.fromtimestamp(moment, datetime.timezone.utc).isoformat()
            code, _, err = ctl("restore", url, "--at", text, "--replace", "--yes", "-p", target.port)
            lags = mode == "async" and "--approximate" in err
            if lags:
                approximate += 1
                code, _, err = ctl("restore", url, "--at", text, "--approximate", "--replace", "--yes", "-p", target.port)
            if code != 0 or not ledger.allows(moment, call(target, "MGET", *KEYS), 0.3 * lags):
                wrong.append(f"{text} {why}: {err.splitlines()[0] if code != 0 else 'WRONG DATA'}")
        said = world.archiver.said()
        print(f"{len(moments) - len(wrong)} of {len(moments)} moments, {approximate} of them approximate; {len(listed(url))} backups; {said.count('proven:')} proofs")
        assert not wrong and "GAP" not in said and "FAILED" not in said and "UNPROVEN" not in said, "\n".join([*wrong, said])

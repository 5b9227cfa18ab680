"""A storm in the simulator on two sites: the first has declared backups, and the second is its declared standby. Each writer adds 1 to
keys on all primaries in one transaction, so a state is whole if the keys of each writer are equal."""
import contextlib
import os
import random
import signal

from moonlib import groups, simulator
from moonlib.apart import Apart, moonctl
from moonlib.cluster import SLOTS, soon
from moonlib.copies import ctl, now
from moonlib.jobs import info, job_pids, runs, url
from moonlib.network import network
from moonlib.resp import Client, Disconnected, ReplyError
from moonlib.server import start_moon
from moonlib.slots import crc16
from moonlib.together import let_pass, together, until
from seeded import CALM, RECOVERY_SECONDS, Plan, Storm, ask, role

FAULTS = ("kill", "stop", "power", "pause", "isolate", "part_sites", "kill_job", "failover", "move", "checkpoint")
WRITERS = [[f"w{writer}:{i}" for i in range(5)] for writer in range(3)]
KEYS = [key for keys in WRITERS for key in keys]


def draw_plan():
    pick = random.choice
    weather = {"delay_us": pick([50, 500, 5000]), "loss_ppm": pick([0, 0, 2000]), "preempt_percent": pick([2, 10, 40]),
               "stall_ppm": pick([0, 2000]), "stall_us": pick([5000, 100_000]), "sync_us": pick([200, 2000])}
    faults = random.sample(FAULTS, pick([2, 3, 5]))
    return Plan(faults, [], weather, mode="sync-fsync" if "power" in faults else "sync", shards=pick([1, 2]), seconds=6, think_seconds=0.1,
                gap_seconds=pick([0.3, 1]))


class TwoSites(Storm):
    def __init__(self, plan, first, second, folder):
        super().__init__(plan, first, folder)
        self.first, self.second, self.nodes = first.nodes, second.nodes, first.nodes + second.nodes
        self.begun, self.acknowledged = [0] * len(WRITERS), [0] * len(WRITERS)
        self.loses_first_site = random.random() < 0.5
        self.moments = []  # Each is a time, and the least and the most that each writer's keys may have had then.

    def write(self, writer):
        while not self.is_over:
            node = random.choice(self.first)
            with contextlib.suppress(OSError, Disconnected, ReplyError), Client(node.port, node.server.host, timeout=3) as client:
                while not self.is_over:
                    self.begun[writer] += 1
                    reply = client.pipeline([("MULTI",), *(("INCR", key) for key in WRITERS[writer]), ("EXEC",)])[-1]
                    if isinstance(reply, list):
                        self.acknowledged[writer] = reply[0]
                    let_pass(random.uniform(0, 2 * self.plan.think_seconds), "paces the load")
            let_pass(0.1, "paces the reconnections")

    def note_moments(self):
        while not self.is_over:
            least = list(self.acknowledged)
            self.moments.append((now(), least, list(self.begun)))
            let_pass(0.1, "spaces the moments")

    # ---- Further faults

    def part_sites(self, _, seconds):
        self.sever([pair for a in self.first for b in self.second for pair in ((a, b), (b, a))], seconds)

    def kill_job(self, victims, _):
        for node in self.first if victims[0] in self.first else self.second:
            for pid in job_pids(node):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def move(self, victims, _):
        """A standby's place and receipts are in the slots of the first hash tags."""
        slot = crc16(random.choice([*KEYS, "0", "1", "2"]).encode()) % SLOTS
        return slot, ask(victims[0], ["CLIENT", "CAPA", "node"], ["CLUSTER", "MIGRATION", "IMPORT", slot, slot])

    # ---- The run

    def command(self, nodes, *words):
        done = moonctl(nodes[0], *words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def declare(self):
        self.command(self.first, "cluster", "set", "--backup", str(self.folder), "--interval", "1s", "--prove-every", "0", "--wait", "60s")
        self.command(self.second, "cluster", "set", "--follow", url(random.choice(self.first)), "--wait", "60s")

    def calm(self, nodes):
        simulator.set_weather(**CALM)
        until(lambda: all(reply[0] == b"master" or reply[3:4] == [b"connected"] for reply in map(role, nodes)), RECOVERY_SECONDS, pause=0.1)

    def strike(self):
        try:
            together(self.run_faults, self.run_faults)
            if self.loses_first_site:
                self.lose_first_site()
        finally:
            self.is_over = True

    def lose_first_site(self):
        """The nodes die one after the other, and the standby's job may die in between."""
        for node in random.sample(self.first, len(self.first)):
            node.kill()
            let_pass(random.choice([0, 0.01, 0.2]), "the others go on")
            if random.random() < 0.3:
                self.kill_job(self.second, 0)

    def run(self):
        self.declare()
        simulator.set_weather(**self.plan.weather)
        together(self.strike, self.note_moments, *(lambda writer=writer: self.write(writer) for writer in range(len(WRITERS))))
        self.calm(self.second if self.loses_first_site else self.nodes)

    # ---- The checks

    @staticmethod
    def counts(node):
        values = until(lambda: isinstance(reply := ask(node, ["MGET", *KEYS]), list) and reply, RECOVERY_SECONDS, pause=0.1)
        counts = [{int(value or 0) for key, value in zip(KEYS, values) if key in keys} for keys in WRITERS]
        assert all(len(count) == 1 for count in counts), f"a transaction is in part: {values}"
        return [count.pop() for count in counts]

    def promote(self, *how):
        said = []

        def passes():
            done = moonctl(random.choice(self.second), "import", "cutover", *how)
            said.append(done.stdout + done.stderr)
            assert done.returncode != 10 and "WARNING" not in said[-1], said[-1]
            return done.returncode == 0
        until(passes, RECOVERY_SECONDS, pause=1, tell=lambda: said[-1])
        return self.counts(self.second[0])

    def check_standby(self):
        if self.loses_first_site:
            assert all(count <= most for count, most in zip(self.promote("--force"), self.begun))
        else:
            counts = self.promote("--compare-all")
            assert counts == self.counts(self.first[0]) and all(count >= least for count, least in zip(counts, self.acknowledged))
        assert not [node for node in self.second if "copied again" in node.log()], "the standby has not resumed"

    def restore(self, target, moment):
        """Returns False until the archive has got that far. The job may still be waiting for a node that was cut off."""
        said = ctl("restore", self.folder, "--at", moment, "--replace", "--no-size-check", "--yes", "-p", target.port)
        return "the newest moment is" not in said[2] and said

    def check_backups(self):
        until(lambda: runs(self.first, "backup"), RECOVERY_SECONDS, pause=0.5)
        let_pass(2.5, "the archive gets the last moments")
        with start_moon() as target:
            for moment, least, most in random.sample(self.moments, 2):
                code, _, err = until(lambda moment=moment: self.restore(target, moment), RECOVERY_SECONDS, pause=1)
                if code != 0:
                    # The job waits ten seconds for a former primary before it reports a gap.
                    until(lambda: any(info(node)["backup_archive_gap_age_seconds"] != "-1" for node in self.first), 15, pause=1,
                          tell=lambda moment=moment, err=err: f"{moment}: {err}")
                    print(f"refused with a listed gap: {moment}: {err}")
                    continue
                counts = self.counts(target)
                assert all(low <= count <= high for low, count, high in zip(least, counts, most)), (moment, least, counts, most)


def form(cluster, primaries, replicas, plan):
    cluster.options.update(shards=plan.shards, appendonly="yes")
    cluster.form(primaries, replicas, spares=0)
    for members in cluster.groups:
        if replicas:
            groups.set_mode(members, plan.mode)
            soon(lambda members=members: all(groups.group_info(node)["mode"] == plan.mode for node in members))


@contextlib.contextmanager
def two_sites(folder):
    plan = draw_plan()
    shapes = random.choice([(2, 1), (2, 1), (1, 2), (3, 0)]), random.choice([(2, 1), (3, 0), (1, 0), (1, 2)])
    args = ["--cluster-mode", "proxy", "--cluster-node-timeout", "1000", *["--appendfsync", "always"] * ("power" in plan.faults)]
    print(plan, shapes)
    with network(8) as net, Apart(net, args) as first, Apart(net, args, first_host=4) as second:
        simulator.set_weather(**CALM, keeps_undo="power" in plan.faults)
        together(lambda: form(first, *shapes[0], plan), lambda: form(second, *shapes[1], plan))
        running = TwoSites(plan, first, second, folder / "backups")
        running.run()
        yield running

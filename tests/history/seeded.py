"""A storm in the simulator: six nodes on six hosts, clients at their one address (appends.py), and two faults at a time. The simulator's
seed decides everything, because Python's `random` follows it."""
import contextlib
import dataclasses
import random
import signal
import time

from appends import KINDS, PREFIXES, RING, SETUP, History
from moonlib import groups, simulator
from moonlib.apart import Apart, moonctl
from moonlib.cluster import SLOTS, soon
from moonlib.copies import done
from moonlib.network import network
from moonlib.resp import Client, Disconnected, ReplyError
from moonlib.server import start_moon
from moonlib.slots import crc16
from moonlib.together import let_pass, together, until

NODES = 6
FAULTS = ("kill", "stop", "power", "pause", "isolate", "split", "cut", "skew", "failover", "move", "rule", "reshape", "checkpoint", "backup")
CALM = {"delay_us": 100, "loss_ppm": 0, "stall_ppm": 0, "sync_us": 1000}
RECOVERY_SECONDS = 180  # After a long cut, TCP may wait two minutes before it sends again.


@dataclasses.dataclass
class Plan:
    faults: list
    kinds: list
    weather: dict
    mode: str = "sync"
    replicas: int = 1
    shards: int = 2
    lists: int = 12
    seconds: float = 15
    # Clients and faults pause for up to twice these times.
    think_seconds: float = 0.04
    gap_seconds: float = 1.5
    longest_fault_seconds: float = 3
    timeouts: tuple = (0.3, 1, 12)
    # Some clients stay at one node and are never forwarded. So they go on when it is cut off, and would notice a stale primary.
    has_local_clients: bool = True


def draw_storm():
    pick = random.choice
    weather = {"delay_us": pick([50, 500, 5000]), "loss_ppm": pick([0, 0, 2000]), "preempt_percent": pick([2, 10, 40]),
               "stall_ppm": pick([0, 2000, 20000]), "stall_us": pick([5000, 100_000]), "sync_us": pick([200, 2000, 20000])}
    plan = Plan(random.sample(FAULTS, pick([2, 3, 5])), ["push", *random.sample(KINDS, 4)], weather, replicas=pick([1, 1, 2]), shards=pick([1, 2, 2]),
                lists=pick([4, 12]), gap_seconds=pick([0.3, 1.5]))
    plan.mode = "sync-fsync" if "power" in plan.faults else pick(["sync", "sync", "sync-fsync"])
    if random.random() < 0.4:  # These faults outlast the node's long timeouts. Few requests make that cheap.
        plan.longest_fault_seconds, plan.think_seconds = pick([12, 20, 40]), 0.2
    return plan


def draw_planned_changes():
    kinds = random.choice([list(KINDS), ["pipeline"], ["pipeline", *random.sample(KINDS, 2)]])
    return Plan(["move", "move", "failover"], kinds, {**CALM, "delay_us": random.choice([100, 1000, 4000])}, seconds=4, think_seconds=0.01,
                gap_seconds=0.2, timeouts=(30,), has_local_clients=False)


def ask(node, *commands, seconds=3):
    """Returns the reply to the last command, or the error."""
    try:
        with Client(node.port, getattr(node, "server", node).host, timeout=seconds) as client:
            return client.pipeline(commands)[-1]
    except (OSError, Disconnected) as error:
        return error


def role(node):
    reply = ask(node, ["CLIENT", "CAPA", "node"], ["ROLE"])
    return reply if isinstance(reply, list) else [None]


class Storm:
    def __init__(self, plan, cluster, folder):
        self.plan, self.cluster, self.nodes, self.folder = plan, cluster, cluster.nodes, folder
        self.history, self.is_over, self.struck = History(plan.lists), False, []
        self.backups = []  # Each is the time at which it began, and its folder.

    # ---- Clients

    def run_client(self, home=None):
        while not self.is_over:
            node = home or random.choice(self.nodes)
            with contextlib.suppress(OSError, Disconnected, ReplyError), Client(node.port, node.server.host, timeout=random.choice(self.plan.timeouts)) as client:
                if home:
                    client.call("CLIENT", "CAPA", "node")
                while not self.is_over and random.random() > 0.01:
                    self.history.run(client, node.server.host, random.choice(["push", "read"] if home else self.plan.kinds))
                    let_pass(random.uniform(0, 2 * self.plan.think_seconds), "paces the load")
            let_pass(0.05, "paces the reconnections")

    # ---- Faults. Each gets its victims and a duration, and may return something to print.

    def restart(self, victims, seconds, end):
        for node in victims:
            assert node.is_alive(), f"{node} has died"
            end(node)
            node.kill()
        let_pass(seconds, "the nodes are down")
        together(*(node.start for node in victims))

    def kill(self, victims, seconds):
        self.restart(victims, seconds, lambda node: None)

    def stop(self, victims, seconds):
        self.restart(victims, seconds, lambda node: node.stop())

    def power(self, victims, seconds):
        self.restart(victims, seconds, lambda node: simulator.fail_power(node.server.pid, node.folder))

    def pause(self, victims, seconds):
        victims[0].signal(signal.SIGSTOP)
        let_pass(seconds, "the node stands still")
        victims[0].signal(signal.SIGCONT)

    def sever(self, pairs, seconds):
        hosts = [[self.cluster.net.number(node.server.host) for node in pair] for pair in pairs]
        for is_cut in (True, False):
            for source, target in hosts:
                simulator.cut(source, target, is_cut)
            let_pass(seconds * is_cut, "the links are down")
        return hosts

    def isolate(self, victims, seconds):
        self.sever([(a, b) for a in self.nodes for b in self.nodes if (a in victims) != (b in victims)], seconds)

    def split(self, _, seconds):
        self.isolate(random.sample(self.nodes, NODES // 2), seconds)

    def cut(self, _, seconds):
        return self.sever([random.sample(self.nodes, 2) for _ in range(random.randint(1, 8))], seconds)

    def skew(self, victims, _):
        simulator.skew_clock(self.cluster.net.number(victims[0].server.host), random.randint(-5000, 5000))

    def failover(self, victims, _):
        return ask(victims[0], ["CLIENT", "CAPA", "node"], ["CLUSTER", "FAILOVER"])

    def move(self, victims, _):
        slot = crc16(random.choice([*self.history.keys, *RING, "queue"]).encode()) % SLOTS
        return slot, ask(victims[0], ["CLIENT", "CAPA", "node"], ["CLUSTER", "MIGRATION", "IMPORT", slot, slot])

    def rule(self, victims, _):
        words = ["CLUSTER", "TAGRULES", random.choice(["ADD", "ADD", "DEL"]), random.choice(PREFIXES)]
        return words, ask(victims[0], words)

    def reshape(self, victims, _):
        primaries, replicas = random.choice([("3", "1"), ("2", "2")])
        return moonctl(victims[0], "cluster", "set", "--primaries", primaries, "--replicas", replicas, "--mode", self.plan.mode, "--yes").stderr

    def checkpoint(self, victims, _):
        return ask(victims[0], ["CLIENT", "CAPA", "node"], ["BGREWRITEAOF"])

    def backup(self, victims, _):
        """A backup may fail during another fault, but one that succeeds must be whole."""
        began, folder = time.monotonic(), self.folder / f"backup-{time.monotonic_ns()}"
        made = moonctl(victims[0], "backup", "create", str(folder), "--from-primaries")
        self.backups += [(began, folder)] * (made.returncode == 0)
        return made.stderr

    def choose_victims(self, fault):
        """Half of the faults aim at primaries, and only those can take a slot. No node has two faults at once."""
        aims = fault == "move" or fault not in ("failover", "power") and random.random() < 0.5
        nodes = [node for node in self.nodes if node not in self.struck and (not aims or role(node)[0] == b"master")]
        nodes = [node for node in nodes if node not in self.struck]
        return random.sample(nodes, min(len(nodes), random.choice([1, 1, 1, 2, NODES if fault == "power" else 1])))

    def run_faults(self):
        end = time.monotonic() + self.plan.seconds
        while let_pass(random.uniform(0, 2 * self.plan.gap_seconds), "spaces the faults") or time.monotonic() < end:
            fault, seconds = random.choice(self.plan.faults), random.choice([0.1, 1, 2, self.plan.longest_fault_seconds]) * random.uniform(0.8, 1.3)
            if victims := self.choose_victims(fault):
                self.struck += victims
                began = time.monotonic()
                said = getattr(self, fault)(victims, seconds)
                print(f"{began:.4f} to {time.monotonic():.4f}: {fault}", *(node.server.host for node in victims), said or "")
                self.struck = [node for node in self.struck if node not in victims]

    # ---- The run

    def is_whole(self):
        assert all(node.is_alive() for node in self.nodes), "a node has died"
        return all(reply[0] == b"master" or reply[3:4] == [b"connected"] for reply in map(role, self.nodes))

    def strike(self):
        try:
            together(self.run_faults, self.run_faults)
            simulator.set_weather(**CALM)
            for host in range(1, NODES + 1):
                simulator.skew_clock(host, 0)
            until(self.is_whole, RECOVERY_SECONDS, pause=0.1)
        finally:
            self.is_over = True

    def run(self):
        for command in SETUP:
            soon(lambda command=command: self.nodes[0].error(*command) == "")
        simulator.set_weather(**self.plan.weather)
        homes = [None] * 4 + self.nodes * self.plan.has_local_clients
        together(self.strike, *(lambda home=home: self.run_client(home) for home in homes))
        health = moonctl(self.nodes[0], "health", "--wait", "100s")
        assert health.returncode == 0, health.stdout + health.stderr

    def read_lists(self, client):
        """Returns the lists that the client may read."""
        replies = client.pipeline([("LRANGE", key, 0, -1) for key in self.history.keys])
        return {key: reply for key, reply in zip(self.history.keys, replies) if isinstance(reply, list)}

    def settled_lists(self):
        """Requests without a reply may still run, so the lists must stay the same for a while, and in every copy."""
        with self.nodes[0].client() as client:
            first = self.read_lists(client)
        let_pass(0.5, "late requests may still run")
        copies = []
        for node in self.nodes:
            with node.client() as client:
                client.pipeline([("CLIENT", "CAPA", "node"), ("READONLY",)])
                copies += self.read_lists(client).items()
        return all(first.get(key) == values for key, values in copies) and len(copies) >= 2 * len(self.history.keys) and first

    def restored_lists(self, folder):
        with start_moon() as target, target.client() as client:
            done("restore", folder, "-p", target.port, "--yes")
            return self.read_lists(client)

    def anomalies(self):
        final = until(self.settled_lists, RECOVERY_SECONDS)
        with self.nodes[0].client() as client:
            rings = client.pipeline([("LRANGE", key, 0, -1) for key in RING])
            waiting = client.call("MQ", "PEEK", "queue", "COUNT", 10_000)
            found = set(client.call("FT.SEARCH", "index", "*", "NOCONTENT", "LIMIT", 0, 10_000))
        h = self.history
        yield from [*h.check_writes(final)] or h.check_order(final)
        yield from (*h.check_tokens(rings), *h.check_queue(waiting), *h.check_searches(found))
        for began, folder in random.sample(self.backups, min(2, len(self.backups))):
            yield from h.check_backup(final, self.restored_lists(folder), began)


@contextlib.contextmanager
def storm(draw_plan, folder, kind=Storm, **options):
    """Runs a storm, and yields it with its cluster still running."""
    with network(NODES) as net, Apart(net, ["--cluster-mode", "proxy"]) as cluster:
        plan = draw_plan()
        print(plan)
        simulator.set_weather(**CALM, keeps_undo="power" in plan.faults)
        cluster.options.update(shards=plan.shards, appendonly="yes", **options)
        cluster.form(NODES // (1 + plan.replicas), plan.replicas, spares=0)
        for members in cluster.groups:
            groups.set_mode(members, plan.mode)
        for members in cluster.groups:
            soon(lambda members=members: all(groups.group_info(node)["mode"] == plan.mode for node in members))
        running = kind(plan, cluster, folder)
        running.run()
        yield running

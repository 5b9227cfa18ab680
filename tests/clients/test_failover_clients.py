"""Runs cluster clients with their default options while primaries change, on Moon and on a cluster of redis-servers. With -s it prints
each client's errors and stalls, which is the source of the advice in docs/guides/clients.md. A name with `-tuned` uses the options advised
there.

Each program adds 0, 1, 2 … to the sets `<name>:<number % 12>` through one client object, prints `ok <number>` or
`error <text>`, and tries a number again after an error."""
import contextlib
import itertools
import signal
import subprocess
import sys
import threading
import time

import pytest
import redis

from built import HERE, command
from moonlib.cluster import SLOTS, Cluster, Node, soon, start_cluster
from moonlib.group_replication import reader
from moonlib.groups import groups_of, in_sync, serving, set_mode
from moonlib.server import dying_with_us, free_port, start_oracle
from moonlib.together import let_pass, until

pytestmark = [pytest.mark.full, pytest.mark.timeout(1500)]  # The clients may have to be built first.

KEYS = 12
AWAY_SECONDS = 20  # A node comes back once all clients work without it, or after this time.
CALM_SECONDS = 6  # Events are this far apart, because Lettuce reads the slot map at most once in 5 s.
BUILT = {"ioredis": ("node", "through_failover.mjs"), "go-redis": ("go", "bin/throughfailover"),
         "jedis": ("java", "clients.ThroughFailover"), "lettuce": ("java", "clients.ThroughFailover")}
TUNED = ("ioredis-tuned", "go-redis-tuned", "lettuce-tuned")


class Writer:
    """A running program, the times of its writes, and its errors."""

    def __init__(self, name, port, built=None):
        built = built or BUILT.get(name.removesuffix("-tuned").removesuffix("-sentinel"))
        argv, folder = command(*built) if built else ([sys.executable, "through_failover.py"], f"{HERE}/python")
        self.name, self.writes, self.errors = name, [], []
        self.process = subprocess.Popen(dying_with_us([*argv, port, name]), cwd=folder, stdout=subprocess.PIPE, text=True)
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            if line.startswith("ok"):
                self.writes.append(time.monotonic())
            elif line.startswith("error"):
                self.errors.append(line.strip())

    def close(self):
        with self.process:
            self.process.kill()
            self.reader.join()


@contextlib.contextmanager
def writing(port, names=("redis-py", *BUILT, *TUNED)):
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(contextlib.closing(Writer(name, port))) for name in names]
        assert not stalled(writers, 300)
        yield writers


def stalled(writers, seconds):
    """Returns the names of the clients that do not write to every key within `seconds`."""
    goals = {writer: len(writer.writes) + KEYS + 1 for writer in writers}
    deadline = time.monotonic() + seconds

    def behind():
        return {w.name for w in writers if len(w.writes) < goals[w]}

    until(lambda: not behind() or time.monotonic() > deadline, seconds=2 * seconds, pause=0.1)
    return behind()


# Each event is a generator that yields while the former primary is unavailable.

def planned(_, replica):
    replica.call("CLUSTER", "FAILOVER")
    soon(lambda: replica.call("ROLE")[0] == b"master")
    yield


def sigterm(primary, _):
    primary.stop()
    yield
    primary.start()


def sigkill_and_restart(primary, _):
    primary.kill()
    primary.start()
    yield


def sigkill(primary, _):
    primary.kill()
    yield
    primary.start()


def sigstop(primary, _):
    primary.signal(signal.SIGSTOP)
    yield
    primary.signal(signal.SIGCONT)


def go_through_events(writers, groups, wait_in_sync):
    """Yields each event with the clients that reported errors and those that stalled while the node was unavailable. Afterwards all clients
    must work."""
    for event, group in ((planned, 1), (sigterm, 0), (sigkill_and_restart, 2), (sigkill, 1), (sigstop, 2)):
        members = wait_in_sync(groups[group])  # Group 0 has the only node whose address the clients were given.
        let_pass(CALM_SECONDS, "the load runs")
        last = {writer: len(writer.writes) - 1 for writer in writers}
        for writer in writers:
            writer.errors.clear()
        with contextlib.contextmanager(event)(*members):
            waiting = stalled(writers, AWAY_SECONDS)
        assert not stalled(writers, 120), event.__name__
        for w in writers:
            pause = max(b - a for a, b in itertools.pairwise(w.writes[last[w]:]))
            print(f"{event.__name__:20}{w.name:15}", "until it is back" if w.name in waiting else f"{pause:14.1f} s",
                  f"{len(w.errors):4} errors", *sorted({error[5:100] for error in w.errors})[:3], flush=True)
        yield event, {writer.name for writer in writers if writer.errors}, waiting


def test_on_moon():
    with start_cluster(primaries=3, replicas=1, appendonly="yes") as cluster:
        groups = groups_of(cluster)
        for members in groups:
            set_mode(members, "sync")
        with writing(cluster.nodes[0].port) as writers:
            for event, failed, waiting in go_through_events(writers, groups, in_sync):
                assert not waiting & {"redis-py", "jedis", *TUNED}, event.__name__
                if event in (planned, sigterm):  # On a busy machine short timeouts fire, and Lettuce reads the map late.
                    assert waiting | failed <= {"lettuce", *TUNED}, event.__name__
                refused = [error for writer in writers for error in writer.errors if "LOADING" in error or "CLUSTERDOWN" in error]
                assert not refused, event.__name__
        with redis.RedisCluster(host="127.0.0.1", port=cluster.nodes[0].port) as reader:
            for writer in writers:
                stored = {int(number) for key in range(KEYS) for number in reader.smembers(f"{writer.name}:{key}")}
                assert stored >= set(range(len(writer.writes))), writer.name


class RedisNode(Node):
    def start(self):
        """Starts redis-server with a node timeout as short as Moon's lease, instead of the default 15 s."""
        self.server = start_oracle(["--cluster-enabled", "yes", "--cluster-node-timeout", 1000, "--appendonly", "yes",
                                    "--repl-diskless-sync-delay", 0], self.folder, self.port)
        self.port = self.server.port
        self.connection = self.client()
        self.id = self.text("CLUSTER", "MYID")
        return self


def test_on_redis():
    def wait_in_sync(members):
        replica, = until(lambda: [node for node in members if "master_link_status:up" in node.text("INFO", "replication")], pause=0.1)
        soon(lambda: all(node.view()[replica.id].flags == {"slave"} for node in cluster.nodes))
        cluster.wait_ok()
        return sorted(members, key=lambda node: node is replica)

    with Cluster() as cluster:
        cluster.nodes = cluster.started = nodes = [RedisNode(f"{cluster.folder}/{i}").start() for i in range(6)]
        groups = [nodes[i::3] for i in range(3)]
        for one, other in itertools.combinations(nodes, 2):
            one.meet(other)
        for i, (primary, replica) in enumerate(groups):
            primary.call("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // 3, (i + 1) * SLOTS // 3 - 1)
            replica.call("CLUSTER", "REPLICATE", primary.id)
        cluster.wait_ok()
        with writing(nodes[0].port) as writers:
            list(go_through_events(writers, groups, wait_in_sync))


@pytest.mark.parametrize("mode", ["proxy", "redirect"])
def test_sentinel_clients(mode):
    with start_cluster(primaries=1, shards=1, appendonly="yes", args=["--cluster-mode", mode]) as cluster:
        group = in_sync([cluster.nodes[0], *(cluster.add(cluster.nodes[0]) for _ in range(2))])
        set_mode(group, "sync")
        port = free_port()
        cluster.add(args=["--cluster-sentinel-port", port])  # This extra node serves the Sentinel port and stays up.
        with writing(port, [f"{name}-sentinel" for name in ("redis-py", "ioredis", "go-redis", "jedis")]) as writers:
            for event in (planned, sigterm, sigkill):
                former, heir = in_sync(group)[:2]
                with contextlib.contextmanager(event)(former, heir):
                    if event is planned:
                        assert former.connection.read_all() == b""  # The test's own connection is closed too.
                        former.connection = former.client()
                    assert not stalled(writers, 120), event.__name__
                    with reader(serving(group)) as primary:
                        soon(lambda: len([line for line in primary.call("CLIENT", "LIST").splitlines()
                                          if b"cmd=sadd" in line and b" fd=-1 " not in line]) >= len(writers))
        for writer in writers:
            held = serving(group).call("SUNION", *(f"{writer.name}:{key}" for key in range(KEYS)))
            assert set(range(len(writer.writes))) <= set(map(int, held)), writer.name

"""Clusters whose nodes run on separate simulated hosts (network.py), so that a test can cut the links between them."""
import contextlib
import subprocess

from moonlib.cluster import SLOTS, Cluster, soon
from moonlib.groups import groups_of, in_sync
from moonlib.network import network
from moonlib.server import moonctl_binary

OPEN = ["--protected-mode", "no", "--tls-cluster", "no", "--enable-debug-command", "yes"]


class Apart(Cluster):
    """`groups` lists the members of each group with slots, its primary first. `spares` have no keys."""

    def __init__(self, net, args, first_host=0):
        super().__init__()
        self.hosts = net.hosts[first_host:]
        self.net, self.args, self.groups, self.spares = net, [*OPEN, *args], [], []

    def add_host(self, primary=None):
        host = self.hosts[len(self.nodes)]
        return self.add(primary, host=host, prefix=self.net.prefix(host), args=self.args)

    def form(self, primaries, replicas, spares):
        for i in range(primaries):
            self.primaries.append(self.add_host())
            self.primaries[i].call("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // primaries, (i + 1) * SLOTS // primaries - 1)
        for primary in self.primaries * replicas:
            self.add_host(primary)
        self.spares = [self.add_host() for _ in range(spares)]
        self.settle()
        self.wait_ok()
        self.groups = [in_sync(group) for group in groups_of(self)]

    def drop(self, source, *targets):
        """Drops the packets in one direction."""
        self.net.drop(source.server.host, *(target.server.host for target in targets))

    def cut(self, node, *others):
        self.drop(node, *others)
        for other in others:
            self.drop(other, node)


@contextlib.contextmanager
def apart_cluster(primaries, replicas=0, spares=0, args=()):
    with network(primaries * (1 + replicas) + spares) as net, Apart(net, args) as cluster:
        cluster.form(primaries, replicas, spares)
        yield cluster


def address(node):
    return f"{node.server.host}:{node.port}"


def moonctl(node, *words):
    return subprocess.run([moonctl_binary(), *words, "-h", node.server.host, "-p", str(node.port)], capture_output=True, text=True,
                          timeout=120, stdin=subprocess.DEVNULL, check=False)


def health_says(node, *phrases):
    """Waits until `moonctl health` fails with all these phrases in its output, and returns that."""
    def output():
        done = moonctl(node, "health")
        said = " ".join(done.stdout.split())
        return done.returncode != 0 and all(phrase in said for phrase in phrases) and said
    return soon(output)

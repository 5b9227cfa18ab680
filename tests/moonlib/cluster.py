"""Clusters of real nodes on loopback.

    with start_cluster(primaries=3, replicas=1) as cluster:
        primary = cluster.primaries[0]
        replica, = cluster.replicas_of(primary)
        primary.kill()
        primary.start()
"""
import os
import shutil
import tempfile
from typing import NamedTuple

from moonlib import simulator
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.together import until

SLOTS = 16384
KEYS_STAY = ["--cluster-tag-rules-agent", "no"]


def soon(happens):
    """Works like until(), but polls less often, for conditions that need messages between nodes."""
    return until(happens, pause=0.025)


class Line(NamedTuple):
    """One line of CLUSTER NODES."""
    address: str
    flags: set
    primary: str
    connected: bool
    slots: list


class Node:
    """A node in cluster mode. It keeps its folder and port from start to start."""

    def __init__(self, folder, port=None, **options):
        self.folder, self.port, self.options = folder, port, options
        self.server = self.connection = self.id = None
        os.makedirs(folder, exist_ok=True)

    def __repr__(self):
        return f"<node {self.id} at port {self.port}>"

    def start(self, **options):
        """Starts the node. `options` override those of start_moon() from now on, and `login` holds the arguments of AUTH. Keys stay
        where the test puts them, unless `places_keys` leaves the agent its default. Released programs have no such agent."""
        self.options.update(options)
        leaves_default = self.options.get("places_keys") or self.options.get("binary")
        args = ["--cluster-enabled", "yes", "--save", "", *([] if leaves_default else KEYS_STAY), *self.options.get("args", ())]
        options = {name: value for name, value in self.options.items() if name not in ("login", "places_keys")}
        self.server = start_moon(**{**options, "args": args}, folder=self.folder, port=self.port)
        self.port = self.server.port
        self.connection = self.client()
        if "login" in self.options:
            self.call("AUTH", *self.options["login"])
            soon(lambda: not self.error("PING").startswith("LOADING"))  # Without the password, a node that loads answers like one that is ready.
        self.id = self.text("CLUSTER", "MYID")
        return self

    def kill(self):
        self.server.kill()
        self.server.stop()  # This closes its clients, and reads the sanitizers' reports.

    def stop(self):
        return self.server.stop()

    def signal(self, number):
        self.server.signal(number)

    def is_alive(self):
        return self.server is not None and self.server.is_alive()

    def client(self, **options):
        return self.server.client(**options)

    def call(self, *words):
        return self.connection.call(*words)

    def text(self, *words):
        return self.call(*words).decode()

    def error(self, *words):
        """Runs the command and returns its error, or an empty string if it succeeds."""
        try:
            self.call(*words)
        except ReplyError as error:
            return error.text.decode()
        return ""

    def log(self):
        with open(self.server.log_path, encoding="utf-8", errors="replace") as file:
            return file.read()

    def info(self):
        return dict(line.removeprefix("cluster_").split(":", 1) for line in self.text("CLUSTER", "INFO").splitlines())

    def view(self):
        """Returns the lines of CLUSTER NODES by node id."""
        lines = map(str.split, self.text("CLUSTER", "NODES").splitlines())
        return {w[0]: Line(w[1], set(w[2].split(",")) - {"myself"}, w[3], w[7] == "connected", w[8:]) for w in lines}

    def meet(self, other):
        self.call("CLUSTER", "MEET", other.server.host, other.port)
        soon(lambda: other.id in self.view() and self.id in other.view())


class Cluster:
    """A set of nodes that are stopped together. `options` are passed to start_moon() for each node."""

    def __init__(self, **options):
        simulator.enter()
        self.options = options
        self.folder = tempfile.mkdtemp(prefix="moon-cluster-")
        self.started = []
        self.nodes = []  # the members of the cluster
        self.primaries = []  # the primaries that start_cluster() made, in the order of their slots

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.close(show_logs=kind is not None)

    def close(self, show_logs=False):
        for node in self.started:
            if show_logs:
                print(f"{node}, status {node.server.process.poll()}:\n{node.server.log_tail()}")
            node.server.kill()
        for node in self.started:
            node.stop()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start_node(self, **options):
        """Starts a node that has not joined the cluster."""
        node = Node(os.path.join(self.folder, str(len(self.started))), **{**self.options, **options}).start()
        self.started.append(node)
        return node

    def add(self, primary=None, **options):
        """Adds a member: a replica of `primary`, or else a primary without slots."""
        node = self.start_node(**options)
        if self.nodes:
            node.meet(primary or self.alive()[0])
        self.nodes.append(node)
        if primary:
            node.call("CLUSTER", "REPLICATE", primary.id)
            soon(lambda: node in self.replicas_of(primary))
        return node

    def alive(self):
        return [node for node in self.nodes if node.is_alive()]

    def replicas_of(self, primary):
        view = (primary if primary.is_alive() else self.alive()[0]).view()
        return [node for node in self.nodes if node.id in view and view[node.id].primary == primary.id]

    def with_role(self, *roles):
        """Returns the nodes with one of these roles in the Raft log: leader, follower or observer."""
        return [node for node in self.alive() if node.info()["raft_role"] in roles]

    def leader(self):
        return soon(lambda: self.with_role("leader"))[0]

    def is_settled(self):
        count = len(self.nodes)
        voters = 1 if count < 3 else 3 if count < 5 else 5
        views = [node.view() for node in self.nodes]
        return (set(views[0]) == {node.id for node in self.nodes} and all(view == views[0] for view in views)
                and all(node.info()["raft_members"] == str(voters) for node in self.nodes)
                and len(self.with_role("leader", "follower")) == voters)

    def settle(self):
        """Waits until all members are linked to each other and have the same view, and the right number of them vote."""
        soon(self.is_settled)

    def wait_ok(self):
        soon(lambda: all(node.info()["state"] == "ok" for node in self.alive()))


def start_cluster(primaries=3, replicas=0, **options):
    """Starts a cluster with the slots spread evenly. Each primary has `replicas` replicas, which may still be loading."""
    cluster = Cluster(**options)
    try:
        for i in range(primaries):
            cluster.primaries.append(cluster.add())
            cluster.primaries[i].call("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // primaries, (i + 1) * SLOTS // primaries - 1)
        for primary in cluster.primaries * replicas:
            cluster.add(primary)
        cluster.settle()
        cluster.wait_ok()  # A node that has just joined serves no keys until the Raft log has confirmed it.
    except BaseException:
        cluster.close(show_logs=True)
        raise
    return cluster

"""Helpers for tests of replication in a cluster. They compare data, count resyncs, and disturb only the replication links with a proxy."""
import contextlib
import socket
import threading

from moonlib.cluster import soon
from moonlib.contents import contents
from moonlib.resp import ReplyError
from moonlib.server import free_port

STEADY = ["--cluster-lease-time", "60000"]  # This lease outlasts any stall of the machine.
KIND_AT, KIND_TAG = 56, 0x28  # These locate the link's kind in a HELLO frame. A control link omits the field.


def replication(node):
    fields = (line.split(":", 1) for line in node.text("INFO", "replication").splitlines()[1:] if line)
    return {name: int(value) if value.isdigit() else value for name, value in fields}


def copies(node):
    """Returns the node's counts of full syncs and of repairs since its start."""
    info = replication(node)
    return info["flow_full_syncs"], info["flow_repairs"]


def reader(node, *options):
    client = node.client()
    client.call("CLIENT", "CAPA", "node")
    client.call("READONLY", *options)
    return client


def data_of(node):
    with reader(node) as client:
        return {**contents(client, databases=1), "indexes": sorted(client.call("FT._LIST"))}


def caught_up(primary, *replicas):
    soon(lambda: all(node.call("CLIENT", "TOKEN") == primary.call("CLIENT", "TOKEN") for node in replicas)
         and primary.call("WAIT", len(replicas), 100) >= len(replicas))


def assert_equal(primary, *replicas):
    caught_up(primary, *replicas)
    expected = data_of(primary)
    for node in replicas:
        assert data_of(node) == expected, node


def write(node, commands):
    errors = [reply for reply in node.connection.pipeline(list(commands)) if isinstance(reply, ReplyError)]
    assert not errors, errors


class BusProxy:
    """A proxy in front of one node's bus port. It can disturb the replication links, and passes control links unchanged. It also disturbs
    the links for forwarded requests, unless it `spares_requests`."""

    def __init__(self, spares_requests=False):
        self.spares_requests = spares_requests
        self.target, self.port = free_port(), free_port()
        self.args = ["--cluster-port", self.target, "--cluster-announce-bus-port", self.port]
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.flows = []
        self.refuses = False
        self.passes = threading.Event()  # While this is clear, the primary's bytes are held back.
        self.passes.set()
        self.to_primary = self.to_replica = None  # A test may set these to functions that alter the bytes of the replication streams.
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self):
        self.passes.set()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, near):
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", self.target)) as far:
            near.sendall(far.recv(4096))
            hello = near.recv(4096)
            is_flow = hello[KIND_AT:KIND_AT + 1] == bytes([KIND_TAG]) and hello[KIND_AT + 1] != 0
            is_flow = is_flow and not (self.spares_requests and hello[KIND_AT + 2] < 2)  # The kinds of replication begin at 256.
            if is_flow:
                self.flows.append(near)
                if self.refuses:
                    return
            far.sendall(hello)
            back = threading.Thread(target=self.pump, args=(far, near, is_flow and "to_replica"), daemon=True)
            back.start()
            self.pump(near, far, is_flow and "to_primary")
            back.join()

    def pump(self, source, sink, direction):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 18):
                if direction == "to_replica":
                    self.passes.wait()
                change = direction and getattr(self, direction)
                sink.sendall(change(data) if change else data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def break_flows(self):
        while self.flows:
            with contextlib.suppress(OSError):
                self.flows.pop().shutdown(socket.SHUT_RDWR)

    @contextlib.contextmanager
    def cut(self):
        self.refuses = True
        self.break_flows()
        try:
            yield
        finally:
            self.refuses = False

    @contextlib.contextmanager
    def stalled(self):
        self.passes.clear()
        try:
            yield
        finally:
            self.passes.set()


def add_proxied_primary(cluster, proxy, **options):
    """Starts the first node of a cluster, with all slots and with the proxy in front of its bus port."""
    node = cluster.add(args=[*cluster.options.get("args", ()), *proxy.args], **options)
    node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    return node


def add_replica(cluster, primary, proxy, **options):
    node = cluster.start_node(**options)
    node.call("CLUSTER", "MEET", "127.0.0.1", primary.port, proxy.port)
    cluster.nodes.append(node)
    soon(lambda: node.error("CLUSTER", "REPLICATE", primary.id) == "")
    return node

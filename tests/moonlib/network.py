"""Simulates several hosts on one machine. Each has a network namespace, and a bridge in one more namespace joins them. The thread that
enters `network()` runs in that namespace, and so do the threads that it starts. The machine's own network is not touched."""
import collections
import contextlib
import ctypes
import fcntl
import os
import select
import struct
import subprocess
import threading
import time

import pytest

from moonlib import simulator

LIBC = ctypes.CDLL(None)
NOBODY = "02:00:00:00:00:ff"  # a hardware address that no host has
HUB = "02:00:00:00:00:fe"
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001


def ip(*words, check=True):
    subprocess.run(["ip", *words], capture_output=True, text=True, check=check)


def enter(namespace_file):
    assert LIBC.setns(namespace_file.fileno(), 0) == 0


def pass_late(tun, seconds, loses, done):
    under_way = collections.deque()
    while not done.is_set():
        if select.select([tun], [], [], 0.01)[0] and not loses(packet := tun.read(1 << 16)):
            under_way.append((time.monotonic() + seconds, packet))
        while under_way and under_way[0][0] <= time.monotonic():
            tun.write(under_way.popleft()[1])


class Network:
    """The simulated network. A cut drops packets silently and only between hosts, so the test can always reach every host."""

    def __init__(self, count):
        self.hub = f"moon{os.getpid()}"
        self.hosts = [f"10.231.0.{n + 1}" for n in range(count)]
        self.names = {host: f"{self.hub}-{n + 1}" for n, host in enumerate(self.hosts)}
        self.cuts = set()

    def build(self):
        ip("netns", "add", self.hub)
        ip("-n", self.hub, "link", "add", "hub", "address", HUB, "up", "type", "bridge")
        ip("-n", self.hub, "link", "set", "lo", "up")
        ip("-n", self.hub, "addr", "add", "10.231.0.254/24", "dev", "hub")
        for n, (host, name) in enumerate(self.names.items()):
            ip("netns", "add", name)
            ip("-n", self.hub, "link", "add", f"v{n}", "type", "veth", "peer", "name", "eth0", "netns", name)
            ip("-n", self.hub, "link", "set", f"v{n}", "master", "hub", "up")
            ip("-n", name, "addr", "add", f"{host}/24", "dev", "eth0")
            ip("-n", name, "link", "set", "eth0", "up")
            ip("-n", name, "link", "set", "lo", "up")

    def remove(self):
        for name in (*self.names.values(), self.hub):
            with contextlib.suppress(FileNotFoundError):
                ip("netns", "del", name, check=False)

    def prefix(self, host):
        """Returns the command prefix that runs a program on that host."""
        return ["ip", "netns", "exec", self.names[host]]

    def drop(self, source, *targets):
        """Drops the packets from `source` to the targets, in that direction only."""
        self.divert(source, targets, NOBODY)

    def divert(self, source, targets, hardware_address):
        lines = "".join(f"neigh replace {target} lladdr {hardware_address} dev eth0 nud permanent\n" for target in targets)
        subprocess.run(["ip", "-n", self.names[source], "-batch", "-"], input=lines, text=True, check=True)
        self.cuts.add(source)

    @contextlib.contextmanager
    def slow(self, a, b, seconds, loses):
        """Delays the packets between two hosts in each direction, and drops those for which `loses` is true. They pass a thread of
        the test, because not every kernel has netem. A network can have one such link."""
        if not os.path.exists("/dev/net/tun"):
            pytest.skip("no /dev/net/tun here")
        done = threading.Event()
        with open("/dev/net/tun", "r+b", buffering=0) as tun:
            fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"slow", TUN_WITHOUT_HEADER))
            for name, value in (("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/slow/rp_filter", "0")):
                with open(f"/proc/sys/net/ipv4/{name}", "w", encoding="ascii") as setting:  # These belong to the hub's namespace.
                    setting.write(value)
            for line in ("link set slow up", "rule add iif hub table 100", "route add default dev slow table 100"):
                ip("-n", self.hub, *line.split())
            thread = threading.Thread(target=pass_late, args=(tun, seconds, loses, done))
            thread.start()
            try:
                self.divert(a, [b], HUB)
                self.divert(b, [a], HUB)
                yield
            finally:
                done.set()
                thread.join()
                self.heal()

    def isolate(self, host):
        others = [other for other in self.hosts if other != host]
        self.drop(host, *others)
        for other in others:
            self.drop(other, host)

    def heal(self):
        while self.cuts:
            ip("-n", self.names[self.cuts.pop()], "neigh", "flush", "dev", "eth0", "nud", "permanent")


class NetworkInSimulator(Network):
    """The same hosts in the simulator, which numbers them by the last byte of their address."""

    def prefix(self, host):
        return ["env", f"SIM_HOST={self.number(host)}"]

    def number(self, host):
        return self.hosts.index(host) + 1

    def drop(self, source, *targets):
        for target in targets:
            self.cuts.add((self.number(source), self.number(target)))
            simulator.cut(self.number(source), self.number(target), True)

    def slow(self, *_, **__):
        simulator.leave("it drops chosen packets")

    def heal(self):
        while self.cuts:
            simulator.cut(*self.cuts.pop(), False)


@contextlib.contextmanager
def network(count):
    simulator.enter()
    if simulator.IS_INSIDE:
        net = NetworkInSimulator(count)
        try:
            yield net
        finally:
            net.heal()
        return
    net = Network(count)
    with contextlib.ExitStack() as stack:
        stack.callback(net.remove)
        try:
            net.build()
        except (OSError, subprocess.CalledProcessError) as error:
            pytest.skip(f"no network namespaces here (they need root and iproute2): {getattr(error, 'stderr', error)}")
        stack.callback(enter, stack.enter_context(open("/proc/thread-self/ns/net", "rb")))
        with open(f"/run/netns/{net.hub}", "rb") as hub:
            enter(hub)
        yield net

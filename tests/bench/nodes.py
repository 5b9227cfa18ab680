#!/usr/bin/env python3
"""What a job queue gets from three primaries at their one address, beside one node. It writes the table of docs/operating/sizing.md.

    tests/bench/nodes.py [--seconds 5] [--print]

Each queue runs as fast as it can. The CPU time is that of all nodes. For distance, a relay delays all traffic between the nodes by half a
millisecond in each direction. The first run builds the programs, as tests/clients does. It takes about four minutes.
"""
import argparse
import contextlib
import os
import queue
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

from across import cpu_seconds
from figures import fill, number, table

TESTS = Path(__file__).resolve().parent.parent
sys.path += [str(TESTS), str(TESTS / "clients")]
from built import command  # noqa: E402
from moonlib.cluster import SLOTS, Cluster, soon  # noqa: E402
from moonlib.server import free_port, start_moon  # noqa: E402

PAGE = TESTS.parent / "docs/operating/sizing.md"
ONE_WAY_SECONDS, WARM_SECONDS = 0.0005, 4
# Each has its program, its rule, and the count of finished jobs.
QUEUES = {
    "BullMQ": (("node", "bullmq_load.mjs"), "bull:load:",
               lambda c: int(c.call("GET", "bull:load:id") or 0) - c.call("LLEN", "bull:load:wait")),
    "Sidekiq": (("ruby", "sidekiq_load.rb"), "queue", lambda c: c.call("LLEN", "noted")),
}
SETUPS = [("one node", None, False), ("three primaries, agent off", "off", False), ("three primaries", "agent", False),
          ("1 ms apart, agent off", "off", True), ("1 ms apart, a rule from the start", "rule", True), ("1 ms apart", "agent", True)]


def in_thread(work, *args):
    threading.Thread(target=work, args=args, daemon=True).start()


def pass_late(source, sink, seconds):
    def send():
        with contextlib.suppress(OSError):
            while (item := due.get())[1]:
                time.sleep(max(0, item[0] - time.monotonic()))
                sink.sendall(item[1])
            sink.shutdown(socket.SHUT_RDWR)

    due = queue.SimpleQueue()
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    in_thread(send)
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 18):
            due.put((time.monotonic() + seconds, data))
    due.put((0, b""))


def relay_to(port, one_way_seconds=ONE_WAY_SECONDS):
    def accept():
        while True:
            near = listener.accept()[0]
            with contextlib.suppress(OSError):
                far = socket.create_connection(("127.0.0.1", port))
                in_thread(pass_late, near, far, one_way_seconds)
                in_thread(pass_late, far, near, one_way_seconds)

    listener = socket.create_server(("127.0.0.1", free_port()))
    in_thread(accept)
    return listener.getsockname()[1]


@contextlib.contextmanager
def servers(placing, is_far, rule):
    if placing is None:
        with start_moon(appendonly="yes") as alone:
            yield [argparse.Namespace(server=alone)]
        return
    with Cluster(appendonly="yes", places_keys=placing == "agent") as cluster:
        for i in range(3):
            port = free_port()
            far = ["--cluster-announce-bus-port", relay_to(port + 10000)] if is_far else []
            node = cluster.add(port=port, args=["--cluster-mode", "proxy", *far])
            soon(lambda node=node, i=i: not node.error("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // 3, (i + 1) * SLOTS // 3 - 1))
        cluster.wait_ok()
        if placing == "rule":
            node.call("CLUSTER", "TAGRULES", "ADD", rule)
        yield cluster.nodes


def measure(name, placing, is_far, seconds):
    """Returns the jobs a second, the microseconds for each, and after how many seconds the agent had placed the keys."""
    program, rule, finished = QUEUES[name]
    argv, folder = command(*program)
    with servers(placing, is_far, rule) as nodes, nodes[0].server.client() as client:
        load = subprocess.Popen([*argv, str(nodes[0].server.port), str(10**9)], cwd=folder, start_new_session=True)
        try:
            soon(lambda: finished(client) > 0)
            began = time.monotonic()
            while placing == "agent" and {entry[3] for entry in client.call("CLUSTER", "TAGRULES", "LIST")[-1]} != {b"placed"} and time.monotonic() < began + 30:
                time.sleep(0.5)
            placed = time.monotonic() - began
            time.sleep(WARM_SECONDS)
            jobs, cpu, began = finished(client), cpu_seconds(nodes), time.monotonic()
            time.sleep(seconds)
            jobs = finished(client) - jobs
            return jobs / (time.monotonic() - began), (cpu_seconds(nodes) - cpu) / jobs * 1e6, placed
        finally:
            os.killpg(load.pid, signal.SIGKILL)
            load.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--print", action="store_true", help="leave the page as it is")
    options, rows = parser.parse_args(), []
    for setup, placing, is_far in SETUPS:
        rows.append([setup])
        for name in QUEUES:
            rate, cpu_us, placed = measure(name, placing, is_far, options.seconds)
            rows[-1] += [number(rate), number(cpu_us)]
            print(f"{name}, {setup}: {rate:.0f} jobs/s, {cpu_us:.0f} µs each", f"{placed:.0f} s for a rule, of at most 30" * (placing == "agent"), flush=True)
    head = ["", *(f"{name}: {what}" for name in QUEUES for what in ("jobs a second", "µs of CPU for each"))]
    if not options.print:
        PAGE.write_text(fill(PAGE.read_text(encoding="utf-8"), {"queues": table(head, rows)}), encoding="utf-8")


if __name__ == "__main__":
    main()

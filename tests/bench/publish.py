#!/usr/bin/env python3
"""One client publishes to many subscribers. Measures the server's user and system CPU time per delivered message, compared with
redis-server. The runs of both are interleaved, and the medians are shown.

    tests/bench/publish.py [--subscribers 100] [--messages 1000] [--pipeline 1,10] [--shards 1] [--pairs 3]

MOON_BIN and MOON_REFERENCE_BIN name the servers.
"""
import argparse
import os
import selectors
import socket
import statistics
import sys
import tempfile
import threading

from servers import Failed, Server, binaries, encode, find_reference

BODY = "x" * 64
MESSAGE_BYTES = len(encode(["message", "chan", BODY]))


class Listeners(threading.Thread):
    """Subscribers that read until each of them has received every message."""

    def __init__(self, port, count, messages):
        super().__init__()
        self.selector, self.left = selectors.DefaultSelector(), count * messages * MESSAGE_BYTES
        for _ in range(count):
            s = socket.create_connection(("127.0.0.1", port), timeout=60)
            s.sendall(encode(["SUBSCRIBE", "chan"]))
            s.recv(4096)
            s.setblocking(False)
            self.selector.register(s, selectors.EVENT_READ)

    def run(self):
        while self.left > 0:
            for key, _ in self.selector.select():
                self.left -= len(key.fileobj.recv(1 << 16))
        for key in list(self.selector.get_map().values()):
            key.fileobj.close()


def times_of(server):
    """Returns the server's total CPU time in µs, and the share of it in user mode. The kernel's split is coarse, but the total is exact."""
    with open(f"/proc/{server.process.pid}/stat", encoding="ascii") as f:
        user, system = (int(ticks) for ticks in f.read().rsplit(")", 1)[1].split()[11:13])
    return server.cpu_us(), user / max(user + system, 1)


def measure(side, binary, arguments, args, pipeline):
    """Returns the CPU time per message in µs, and how much of it is spent in user mode."""
    with tempfile.TemporaryDirectory(prefix="moon-publish-") as folder:
        server = Server(side, binary, os.path.join(folder, side), os.sched_getaffinity(0), ["--appendonly", "no", *arguments]).start()
        try:
            listeners = Listeners(server.port, args.subscribers, args.messages)
            before, _ = times_of(server)
            listeners.start()
            with socket.create_connection(("127.0.0.1", server.port), timeout=60) as s, s.makefile("rb") as replies:
                for _ in range(args.messages // pipeline):
                    s.sendall(encode(["PUBLISH", "chan", BODY]) * pipeline)
                    for _ in range(pipeline):
                        replies.readline()
            listeners.join()
            after, own = times_of(server)
            return (after - before) / args.messages / args.subscribers, own
        finally:
            server.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--subscribers", type=int, default=100)
    parser.add_argument("--messages", type=int, default=1000)
    parser.add_argument("--pipeline", default="1,10")
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--pairs", type=int, default=3)
    args = parser.parse_args()
    moon, reference = binaries()[0], find_reference(os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))))
    for pipeline in map(int, args.pipeline.split(",")):
        runs = [(measure("moon", moon, ["--shards", str(args.shards)], args, pipeline), measure("reference", reference, ["--save", ""], args, pipeline))
                for _ in range(args.pairs)]
        ours, theirs = ([statistics.median(run[side][i] for run in runs) for i in (0, 1)] for side in (0, 1))
        ratio = statistics.median(m[0] / r[0] for m, r in runs)
        print(f"{args.subscribers} subscribers p{pipeline}, {args.shards} shards: {ours[0]:.2f} µs a message, {100 * ours[1]:.0f} % of it outside of the kernel; "
              f"redis-server {theirs[0]:.2f}, {100 * theirs[1]:.0f} %; ratio {ratio:.2f}", flush=True)
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as error:
        print(f"publish: {error}", file=sys.stderr)
        sys.exit(1)

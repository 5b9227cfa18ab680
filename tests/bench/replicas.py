#!/usr/bin/env python3
"""Measures the cost of a replica in a cluster, compared with redis-server. The primary has the first CPU; replica and generator share
the last.

    tests/bench/replicas.py full-sync | latency | modes | cut

full-sync  seconds until a new replica has all keys, of an idle primary
latency    GET at a fixed rate, without and during a full sync: medians of short runs
modes      SET at pipeline 16: alone, with an async replica, in sync mode, taking turns; the CPU time of each process
cut        the replication links are cut for 10 s under writes: how much is copied afterwards
"""
import argparse
import collections
import contextlib
import json
import os
import resource
import signal
import statistics
import subprocess
import sys
import time

from servers import binaries, cpu_us_of

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.group_replication import STEADY, BusProxy, add_proxied_primary, add_replica, caught_up, copies, replication
from moonlib.groups import set_mode
from moonlib.server import start_oracle

FIRST, LAST = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))


def pin(server, cpu):
    for thread in os.listdir(f"/proc/{server.pid}/task"):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread), {cpu})
    return server


def bench(server, *options):
    argv = [binaries()[1], "bench", "-p", server.port, "--cpu", LAST, "--warmup", 0, "-o", "json", *options]
    return json.loads(subprocess.run(list(map(str, argv)), capture_output=True, check=True).stdout)["tests"][0]


def load(server, keys):
    bench(pin(server, FIRST), "-t", "load", "-r", keys, "-P", 64)


@contextlib.contextmanager
def moon_pair(args, keys):
    """Starts a primary with data, and a second node that is not yet its replica."""
    with start_cluster(primaries=1, appendonly=args.appendonly, args=[*STEADY, "--auto-aof-rewrite-percentage", 0]) as cluster:
        pin(cluster.add().server, LAST)
        load(cluster.nodes[0].server, keys)
        yield cluster.nodes


@contextlib.contextmanager
def redis_pair(keys):
    # These are Redis's fastest settings for a full sync.
    settings = ["--repl-diskless-sync-delay", 0, "--repl-diskless-load", "on-empty-db", "--rdbcompression", "no"]
    with start_oracle(settings) as primary, start_oracle(settings) as replica:
        load(primary, keys)
        yield primary, pin(replica, LAST)


def seconds_to_follow(replica, *command):
    with replica.client(timeout=120) as client:
        begun = time.monotonic()
        client.call(*command)
        soon(lambda: b"master_link_status:up" in client.call("INFO", "replication"))
        return time.monotonic() - begun


def full_sync(args):
    with moon_pair(args, args.keys) as (primary, replica):
        ours = seconds_to_follow(replica, "CLUSTER", "REPLICATE", primary.id)
        assert replica.call("DBSIZE") == args.keys
    with redis_pair(args.keys) as (primary, replica):
        theirs = seconds_to_follow(replica, "REPLICAOF", "127.0.0.1", primary.port)
    print(f"{args.keys:,} keys: moon {ours:.2f} s, redis-server {theirs:.2f} s: {theirs / ours:.1f} times the rate")


def medians(runs):
    return {field: statistics.median(run[field] for run in runs) for field in runs[0]}


def latency(args):
    pace = ["-c", 1] if args.one_client else ["--rate", 20000]

    def reads():
        return bench(primary.server, "-t", "get", "-r", args.keys, *pace, "-d", 0.2)["latency_us"]

    with moon_pair(args, args.keys) as (primary, replica):
        for thread in os.listdir(f"/proc/{replica.server.pid}/task"):  # The replica must not delay the load generator.
            os.sched_setscheduler(int(thread), os.SCHED_IDLE, os.sched_param(0))
        without, during = [reads() for _ in range(args.rounds)], []
        replica.call("CLUSTER", "REPLICATE", primary.id)
        soon(lambda: copies(replica)[0])
        begun = time.monotonic()
        while replication(replica)["master_sync_in_progress"]:
            during.append(reads())
        assert len(during) > 1, "the sync ended first: take more keys"
        print(f"the sync took {time.monotonic() - begun:.1f} s")
        print("without, µs:", medians(without + [reads() for _ in range(args.rounds)]))
        print("during, µs: ", medians(during[:-1]))


def sets(primary, replica=None):
    """Runs one round of SETs. Returns its rate, and the µs of CPU that each process took per SET."""
    def cpu_us():
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return {"primary": cpu_us_of(primary.pid), "replica": cpu_us_of(replica.pid) if replica else 0,
                "generator": (ended.ru_utime + ended.ru_stime) * 1e6}

    before = cpu_us()
    result = bench(primary, "-t", "set", "-P", 16, "-d", 0.4)
    return {"rate": result["ops_per_s"], **{who: (us - before[who]) / result["requests"] for who, us in cpu_us().items()}}


def print_sets(name, runs):
    print("{0:26} {rate:10,.0f} SET/s  µs of CPU each: primary {primary:.2f}, replica {replica:.2f}, generator {generator:.2f}"
          .format(name, **medians(runs)), flush=True)


def modes(args):
    runs = collections.defaultdict(list)
    with moon_pair(args, 1_000_000) as (alone, _), moon_pair(args, 1_000_000) as (primary, replica):
        seconds_to_follow(replica, "CLUSTER", "REPLICATE", primary.id)
        for _ in range(args.rounds):
            runs["alone"].append(sets(alone.server))
            for mode in ("async", "sync", "sync-fsync")[:3 if args.appendonly == "yes" else 2]:
                set_mode([primary, replica], mode)
                runs[mode].append(sets(primary.server, replica.server))
        assert copies(replica) == (1, 0)
    for mode, results in runs.items():
        print_sets(f"moon {mode}", results)
    with redis_pair(1_000_000) as (primary, replica):
        print_sets("redis-server alone", [sets(primary) for _ in range(args.rounds)])
        seconds_to_follow(replica, "REPLICAOF", "127.0.0.1", primary.port)
        print_sets("redis-server with replica", [sets(primary, replica) for _ in range(args.rounds)])


def cut(args):
    with contextlib.closing(BusProxy()) as proxy, Cluster(appendonly=args.appendonly, args=STEADY) as cluster:
        primary = add_proxied_primary(cluster, proxy)
        load(primary.server, args.keys)
        replica = add_replica(cluster, primary, proxy)
        pin(replica.server, LAST)
        caught_up(primary, replica)
        with proxy.cut():
            bench(primary.server, "-t", "set", "-r", args.keys, "-P", 16, "--rate", 200000, "-d", 10)
            backlog, begun = replication(primary)["flow_backlog_bytes"], time.monotonic()
        caught_up(primary, replica)
        full, repairs = copies(replica)
        print(f"{backlog >> 20} MiB caught up in {time.monotonic() - begun:.1f} s, by {full - 1} full syncs and {repairs} repairs")


def main():
    parts = {"full-sync": full_sync, "latency": latency, "modes": modes, "cut": cut}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=parts)
    parser.add_argument("--keys", type=int, default=5_000_000)
    parser.add_argument("--rounds", type=int, default=9, help="of latency and modes")
    parser.add_argument("--one-client", action="store_true", help="latency: one request at a time, so a stall counts once")
    parser.add_argument("--appendonly", choices=("no", "yes"), default="no", help="of Moon; redis-server has no log")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exiting normally also ends the servers.
    parts[args.part](args)


if __name__ == "__main__":
    main()

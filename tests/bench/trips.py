"""Counts the round trips between nodes that a request takes at the one address, for page.py.

A relay delays all traffic between the nodes, so a request's time divided by that of one round trip is their number. The client asks
a node that has no keys.
"""
import itertools
import time

from figures import Counts
from moonlib.across import PROXY, apart, is_idle
from moonlib.cluster import KEYS_STAY, SLOTS, Cluster, soon
from moonlib.groups import groups_of, in_sync, set_mode
from moonlib.resp import Client
from moonlib.server import free_port
from nodes import relay_to
from servers import Failed

ONE_WAY_SECONDS = 0.02  # Beside this, the time that the nodes work is lost in rounding.
SPREAD = [f"user:{n}" for n in range(100)]
TEN_CALLS = "for i = 1, 10 do redis.call('INCR', KEYS[1 + i % #KEYS]) end"
REQUESTS = {  # Each gets a new key of each primary, and returns commands that are sent in one write.
    "GET": lambda a, b, c: [("GET", a)],
    "SET": lambda a, b, c: [("SET", a, 1)],
    "100 GETs": lambda a, b, c: [("GET", key) for key in SPREAD],
    "100 SETs": lambda a, b, c: [("SET", key, 1) for key in SPREAD],
    "MGET": lambda a, b, c: [("MGET", a, b, c)],
    "MSET": lambda a, b, c: [("MSET", a, 1, b, 1, c, 1)],
    "MULTI": lambda a, b, c: [("MULTI",), ("INCR", a), ("INCR", b), ("INCR", c), ("EXEC",)],
    "Script of 10 calls": lambda a, b, c: [("EVAL", TEN_CALLS, 3, a, b, c)],
    "The same on one primary": lambda a, b, c: [("EVAL", TEN_CALLS, 1, a)],
}
NUMBERS = itertools.count()


def add_far_node(cluster, primary=None):
    port = free_port()
    return cluster.add(primary, port=port, args=[*PROXY, *KEYS_STAY, "--cluster-announce-bus-port", relay_to(port + 10000, ONE_WAY_SECONDS)])


def seconds_of(client, commands):
    began = time.monotonic()
    refusals = [reply for reply in client.pipeline_raw(commands) if reply.startswith(b"-")]
    if refusals:
        raise Failed(f"moon: {refusals[0].decode().strip()}")
    return time.monotonic() - began


def count_all(cluster, front, tries):
    """The fastest try counts, because the first opens links, and a busy machine only adds time."""
    def once(request):
        soon(lambda: is_idle(cluster.nodes))
        return seconds_of(client, request(*apart(f"key{next(NUMBERS)}:")))

    with Client(relay_to(front.port, ONE_WAY_SECONDS)) as far, front.client() as client:
        trip = min(seconds_of(far, [("PING",)]) for _ in range(5))
        return [round(min(once(request) for _ in range(tries)) / trip) for request in REQUESTS.values()]


def measure(binary, tries):
    result = Counts("Round trips", REQUESTS)
    with Cluster(binary=binary, appendonly="yes") as cluster:
        for i in range(3):
            cluster.primaries.append(node := add_far_node(cluster))
            soon(lambda node=node, i=i: not node.error("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // 3, (i + 1) * SLOTS // 3 - 1))
        front = add_far_node(cluster)
        cluster.settle()
        cluster.wait_ok()
        result.add("no replicas", count_all(cluster, front, tries))
        for primary in cluster.primaries:
            add_far_node(cluster, primary)
        cluster.settle()
        for mode in ("async", "sync"):
            for group in groups_of(cluster):
                set_mode(group, mode)
                in_sync(group)
            result.add(f"a replica each, `{mode}`", count_all(cluster, front, tries))
    return result

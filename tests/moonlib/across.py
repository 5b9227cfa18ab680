"""Helpers for transactions across the three groups of a cluster that start_cluster() has made."""
import itertools

from moonlib.cluster import SLOTS
from moonlib.slots import crc16

PROXY = ["--cluster-mode", "proxy", "--enable-debug-command", "yes"]


def slot_of(key):
    return crc16(key.encode()) % SLOTS


def apart(prefix="key"):
    """Returns a key for each of the three groups."""
    return [next(key for n in itertools.count() if slot_of(key := f"{prefix}{n}") * 3 // SLOTS == group) for group in range(3)]


def counter(node, name):
    return int(node.text("INFO", "txn").split(f"txn_across_{name}:")[1].split()[0])


def is_idle(nodes):
    return all(counter(node, "parts") == 0 for node in nodes if node.is_alive())


def keys_on(tenant, group, count=1):
    """Returns keys of a SPREAD workspace that one of two groups has."""
    keys = (key for n in itertools.count() if slot_of(tenant.prefix.decode() + (key := f"key{n}")) * 2 // SLOTS == group)
    return list(itertools.islice(keys, count))

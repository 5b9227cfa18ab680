"""Helpers for nodes that offload values to disk."""
from moonlib.together import until

ON = ["--disk-offload", "yes", "--enable-debug-command", "yes"]
ALL_COLD = [*ON, "--disk-offload-memory-percent", "0", "--disk-offload-min-value-size", "0"]


def number(client, field):
    return int(client.call("INFO").decode().split(f"\n{field}:")[1].split()[0])


def count(client, name):
    return number(client, f"offload_{name}")


def until_cold(client, *keys):
    until(lambda: set(client.pipeline([["OBJECT", "TIER", key] for key in keys])) == {b"disk"})


def chill(client, *keys):
    """Offloads all values to disk once. Values that are read afterwards stay in memory."""
    client.call("CONFIG", "SET", "disk-offload-memory-percent", 0)
    until_cold(client, *keys)
    client.call("CONFIG", "SET", "disk-offload-memory-percent", 95)


def limit_memory(client, more):
    """Sets maxmemory to `more` bytes above the current use, and returns the new limit."""
    client.pipeline([["SET", f"first{i}", 1] for i in range(50)])  # A database allocates its tables with its first key.
    limit = number(client, "used_memory") - number(client, "mem_not_counted_for_evict") + more
    client.call("CONFIG", "SET", "maxmemory", limit)
    return limit

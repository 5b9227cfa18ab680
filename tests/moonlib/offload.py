"""Nodes with disk offload."""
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
    """Sends all values to disk once; what is read afterwards stays in memory."""
    client.call("CONFIG", "SET", "disk-offload-memory-percent", 0)
    until_cold(client, *keys)
    client.call("CONFIG", "SET", "disk-offload-memory-percent", 95)

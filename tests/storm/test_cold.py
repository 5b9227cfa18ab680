"""A tenant's offloaded values compress so well that together they take several times the node's free memory. Each command is then sent
for all of them at once, in each way that a client has. No node may pass its limit, and the neighbour may not notice."""
import contextlib
import json
import os
import random
import re
import time

import pytest

from grammar import KINDS, Draw, Table, text_of
from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import Disconnected, encode
from moonlib.server import start_process
from moonlib.together import until, until_at_rest
from moonlib.workspaces import MODES, Workspace
from recipes import JSON_SCHEMA, SCHEMA

pytestmark = pytest.mark.full
SEED = int(os.environ.get("MOON_STORM_SEED", "1"))
ROUNDS = int(os.environ.get("MOON_AMPLIFY_ROUNDS", "1"))  # A round sends one command in each way.
LIMIT, QUOTA, COPIES, NEIGHBOURS_KEYS = 160 << 20, 20 << 20, 80, 10_000
ADDRESS_SPACE = 320 << 20  # What a node needs under `ulimit -v` instead of LIMIT.
# The neighbour's values are too small to be offloaded, so they leave no room.
SETTINGS = ["--maxmemory", "128mb", "--disk-offload", "yes", "--disk-offload-min-value-size", "16kb", "--workspace-time-share", 100,
            "--enable-debug-command", "yes"]
PARTS, PART = 20, "a" * 100_000
KEY = re.compile(r"([a-z]):[12]\{a\}")
VALUES = {
    "s": [("SET", PART * PARTS)],
    "h": [("HSET", "text", "red fox", "tag", "red", "number", 1), *[("HSET", i, PART) for i in range(PARTS)]],
    "l": [("RPUSH", *[PART] * PARTS, "a")],
    "t": [("SADD", "a", *[f"{i}{PART}" for i in range(PARTS)])],
    "z": [("ZADD", 1, "a", *[word for i in range(PARTS) for word in (i + 2, f"{i}{PART}")])],
    "x": [("XADD", f"{i + 1}-0", "f", PART) for i in range(PARTS)],
    "b": [("BF.RESERVE", 0.01, 1_500_000)],
    "k": [("CF.RESERVE", 2_000_000)],
    "m": [("CMS.INITBYDIM", 100_000, 5)],
    "j": [("JSON.SET", "$", json.dumps({"text": "red fox", "number": 1, "list": [1], "parts": [PART] * PARTS}))],
    "y": [("ARSET", 0, "a", *[PART] * PARTS)],
}
CALL_EACH = "redis.call('SET', KEYS[1], 1) for _, c in ipairs(cjson.decode(ARGV[1])) do redis.pcall(unpack(c)) end"


def in_script(commands):
    texts = [[word.hex() if isinstance(word, bytes) else str(word) for word in command] for command in commands]
    return [[("EVAL", CALL_EACH, 1, "written", json.dumps(texts))]]


# Each way returns what each of its connections sends.
WAYS = {
    "pipeline": lambda commands: [commands],
    "crowd": lambda commands: [[command] for command in commands],
    "MULTI": lambda commands: [[("MULTI",), *commands, ("EXEC",)]],
    "crowd of MULTI": lambda commands: [[("MULTI",), command, ("EXEC",)] for command in commands],
    "TXN": lambda commands: [[("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")]],
    "crowd of TXN": lambda commands: [[("TXN", "BEGIN"), command, ("TXN", "COMMIT")] for command in commands],
    "script": in_script,
    "crowd of scripts": lambda commands: [in_script([command])[0] for command in commands],
}
# What else needs the values: the node's settings, and the tenant's commands before and after each request.
SURROUNDINGS = {
    "plain": ([], [], []),
    "history": ([], [("TEMPORAL.RETAIN", "", 10 ** 9)], [("TEMPORAL.RETAIN", "", 0)]),
    "indexes": ([], [("FT.CREATE", "hashes", "PREFIX", 1, "h:", *SCHEMA), ("FT.CREATE", "second", "ON", "JSON", "PREFIX", 1, "j:", *JSON_SCHEMA)], []),
    "before-images": (["--cdc-before-images", "yes"], [], []),
}


class ColdTenant:
    def __init__(self, nodes, rng):
        self.rng, self.space = rng, Workspace(nodes[0], "SPREAD" if nodes[1:] else rng.choice(MODES), "BYTES", QUOTA * len(nodes))
        self.admin, self.admins, self.dumps = self.space.admin, [node.client() for node in nodes], {}
        self.table, self.pids = Table(nodes[0].client(resp=3)), [node.pid for node in nodes]
        for kind, commands in VALUES.items():
            self.admin.pipeline([(name, "model", *rest) for name, *rest in commands])
            if kind == "x":
                self.admin.call("XGROUP", "CREATE", "model", "g", 0)
            self.dumps[kind] = self.admin.pipeline([("DUMP", "model"), ("DEL", "model")])[0]

    def offload_above(self, percent):
        for admin in self.admins:
            admin.call("CONFIG", "SET", "disk-offload-memory-percent", percent)

    def store_cold(self, kind):
        self.space.client().call("FLUSHALL", "SYNC")
        self.offload_above(0)
        for i in range(COPIES):
            key = self.space.prefix + f"{kind}:{i}".encode()
            self.admin.call("RESTORE", key, 0, self.dumps[kind])
            until(lambda key=key: self.admin.call("OBJECT", "TIER", key) == b"disk", pause=0)
        self.offload_above(95)

    def draw(self):
        """Returns a kind of value, and one command for each copy of it."""
        draw = Draw(self.table, self.rng.random())
        draw.tag = "{a}"
        group = self.rng.choice([*(group for group, kind in KINDS.items() if kind in VALUES), "generic", "generic", "search"])
        words = draw.command(self.rng.choice([name for name in self.table.names if text_of(self.table.docs[name], b"group") == group]))
        kind = KINDS[group] if KINDS.get(group) in VALUES else self.rng.choice("hj" if group == "search" else list(VALUES))
        places = [at for at, word in enumerate(words) if isinstance(word, str) and KEY.fullmatch(word)]
        return kind, [[f"{kind}:{(i + places.index(at) * 7) % COPIES}" if at in places else word for at, word in enumerate(words)] for i in range(COPIES)]

    def send(self, batches):
        """A connection may be closed for its replies, or stay blocked."""
        clients = [self.space.client() for _ in batches]
        for client, batch in zip(clients, batches, strict=True):
            with contextlib.suppress(OSError, Disconnected):
                client.send(b"".join(map(encode, batch)))
        deadline = time.monotonic() + 3
        for client, batch in zip(clients, batches, strict=True):
            with contextlib.suppress(Disconnected):
                for _ in batch:
                    client.read_raw(max(deadline - time.monotonic(), 0.001))
            client.close()
        if time.monotonic() > deadline:  # On a slow machine the requests may still run, and would change the next values.
            for pid in self.pids:
                until_at_rest(pid)


def start_pair(ending, settings, shards=2, prefix=None):
    """Returns the nodes that take requests, and their replicas."""
    def start(*more):
        return ending.enter_context(start_process(shards=shards, appendonly="yes", prefix=prefix or in_container(LIMIT), args=[*settings, *more]))

    node = start()
    return [node], [start("--replicaof", "127.0.0.1", node.port)]


def start_two_primaries(ending, settings):
    cluster = ending.enter_context(start_cluster(2, shards=2, appendonly="yes", prefix=in_container(LIMIT), args=[*settings, "--cluster-mode", "proxy"]))
    return [node.server for node in cluster.nodes], []


LAYOUTS = {
    "container": start_pair,
    "address space": lambda ending, settings: start_pair(ending, settings, prefix=["prlimit", f"--as={ADDRESS_SPACE}", "--core=0"]),
    "one address": start_two_primaries,
}


@pytest.mark.timeout(7200)
@pytest.mark.parametrize("surroundings", SURROUNDINGS)
@pytest.mark.parametrize("layout", LAYOUTS)
def test_no_command_loads_more_than_fits(layout, surroundings):
    rng, (settings, before, after) = random.Random(f"{SEED}/{layout}/{surroundings}"), SURROUNDINGS[surroundings]
    with contextlib.ExitStack() as ending:
        nodes, replicas = LAYOUTS[layout](ending, [*SETTINGS, *settings])
        tenant, quiet = ColdTenant(nodes, rng), Workspace(nodes[0], "SPREAD", "BYTES", "180mb" if nodes[1:] else "90mb").client()
        keys = NEIGHBOURS_KEYS * len(nodes)
        for first in range(0, keys, 100):
            assert quiet.pipeline([("SET", first + i, bytes(8000)) for i in range(100)]) == [b"OK"] * 100
        for way in list(WAYS) * ROUNDS:
            kind, commands = tenant.draw()
            print(way, str(commands[0])[:200])
            tenant.store_cold(kind)
            tenant.space.client().pipeline(before)
            tenant.send(WAYS[way](commands))
            assert quiet.pipeline([("SET", 0, bytes(8000)), ("DBSIZE",)]) == [b"OK", keys]
            tenant.space.client().pipeline(after)
            assert not replicas or tenant.admin.call("WAIT", 1, 60_000) == 1
            assert layout == "address space" or max(map(peak_bytes, nodes + replicas)) < LIMIT

"""Reads a node's cluster-wide definitions in a comparable form, and generates random commands that change them."""
import subprocess

from moonlib.cluster import soon
from moonlib.resp import ReplyError
from moonlib.server import moonctl_binary

DICTIONARIES = ("d0", "d1")


def moonctl(node, *words, login=None):
    environment = {"MOONCTL_AUTH": login} if login else {}
    return subprocess.run([moonctl_binary(), *map(str, words), "-p", str(node.port)], capture_output=True, text=True, check=False,
                          env=environment, timeout=120)


def library(name, value=1, function=None):
    return f"#!lua name={name}\nredis.register_function('{function or name}', function() return {value} end)"


def is_ready(node):
    return node.info()["definitions"] == "ok"


def defined(client):
    def answer(*words):
        reply, = client.pipeline([words])
        return [] if isinstance(reply, ReplyError) else reply

    def pairs(flat):
        return dict(zip(flat[::2], flat[1::2]))
    indexes = sorted(client.call("FT._LIST"))
    return {
        "users": client.call("ACL", "LIST"),
        "libraries": client.call("FUNCTION", "LIST", "WITHCODE") + answer("GRAPH.UDF", "LIST", "WITHCODE"),
        "indexes": {name: client.call("FT.SYNDUMP", name) for name in indexes},
        "words": [answer("FT.DICTDUMP", name) for name in DICTIONARIES],
        "workspaces": client.call("WS", "LIST"),
        "rules": sorted((rule[b"prefix"], rule[b"retain_ms"], rule[b"index"] or b"") for rule in map(pairs, client.call("TEMPORAL.RULES"))),
        "fingerprints": client.call("CLUSTER", "DEFINITIONS", "LOCAL") if b"cluster_enabled:1" in client.call("INFO", "cluster") else None,
    }


def all_agree(nodes):
    """Waits until all nodes are ready and have the same definitions, and returns those definitions."""
    def agreed():
        if not all(map(is_ready, nodes)):
            return None
        try:
            views = [defined(node.connection) for node in nodes]
        except ReplyError:
            return None  # A replica is loading.
        return all(view == views[0] for view in views) and views[0]
    return soon(agreed)


def draw_definition(rng, workspace_ids):
    index, other, name = f"i{rng.randrange(3)}", rng.choice(["a0", "a1", "i0"]), f"lib{rng.randrange(3)}"
    words = rng.sample(["ant", "Bee", "cat", "dog", "Ému", "", "fox", "gnu"], rng.randint(1, 3))
    user, workspace = f"u{rng.randrange(3)}", rng.choice(workspace_ids)
    history = rng.choice([[], [], ["TEMPORAL", "RETAIN", 60000]])
    return rng.choice([
        ["FT.CREATE", index, "PREFIX", 1, rng.choice(["doc:", "d"]), *history, "SCHEMA", "t", rng.choice(["TEXT", "TAG", "NONSENSE"])],
        [rng.choice(["FT.CREATE", "FT._CREATEIFNX"]), index, "SCHEMA", "t", "TEXT"],
        [rng.choice(["FT.ALTER", "FT._ALTERIFNX"]), rng.choice([index, other]), "SCHEMA", rng.choice(["ADD", "ADD", "DROP"]), f"f{rng.randrange(4)}", "NUMERIC"],
        [rng.choice(["FT.DROPINDEX", "FT._DROPINDEXIFX", "FT.DROP", "FT._DROPIFX"]), rng.choice([index, other]),
         *rng.choice([[], ["DD"], ["KEEPDOCS"], ["X"]])],
        [rng.choice(["FT.ALIASADD", "FT.ALIASUPDATE", "FT._ALIASADDIFNX"]), other, index],
        [rng.choice(["FT.ALIASDEL", "FT._ALIASDELIFX"]), other],
        ["FT.SYNUPDATE", rng.choice([index, other]), f"g{rng.randrange(2)}", *words],
        [rng.choice(["FT.DICTADD", "FT.DICTDEL"]), rng.choice(DICTIONARIES), *words],
        ["FUNCTION", "LOAD", *rng.choice([[], ["REPLACE"]]), library(name, rng.randrange(10**9), rng.choice([name, "shared"]))],
        ["FUNCTION", *rng.choice([["DELETE", name], ["DELETE", name], ["FLUSH"], ["FLUSH", "x"], ["LOAD", "nonsense"]])],
        ["ACL", "SETUSER", user, *rng.sample(["on", "off", ">one", "~a:*", "&news", "+get", "-@all", "+@read", "resetkeys", "bad"], 2)],
        ["ACL", "SETUSER", user, "clearselectors", "(~s:* +set)"],
        ["ACL", "DELUSER", user],
        ["WS", "CREATE", "tenant", "ID", workspace, *rng.choice([[], ["TOKEN", "t"], ["KEYS", 5]])],
        ["WS", "QUOTA", workspace, rng.choice(["KEYS", "BYTES", "COLOUR"]), rng.randrange(10**6)],
        ["WS", "DROP", workspace],
        ["TEMPORAL.RETAIN", rng.choice(["", "h:", "h*"]), rng.choice([0, 1000, 60000, -1])],
    ])

"""Helpers for the groups of a cluster (moonlib/cluster.py), each of which is a list of its members. A busy machine can cause a failover
that no test asked for, so nothing here remembers which member is primary."""
import contextlib

from moonlib.cluster import soon
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.together import let_pass

NOT_NOW = (b"MOVED", b"CLUSTERDOWN", b"LOADING", b"NOREPLICAS", b"MISCONF", b"TRYAGAIN")  # After these errors, the command has not run.


def group_info(node):
    return dict(line.split(":", 1) for line in node.text("CLUSTER", "GROUP", "INFO").splitlines())


def lost_bytes(node):
    return int(node.text("INFO", "replication").split("failover_lost_bytes:")[1].split()[0])


def groups_of(cluster):
    ids = {node: node.text("CLUSTER", "MYSHARDID") for node in cluster.nodes}
    return [[node for node in cluster.nodes if ids[node] == ids[primary]] for primary in cluster.primaries]


def serving(members):
    """Waits until one of the members serves as primary, and returns it."""
    return soon(lambda: [node for node in members if node.is_alive() and group_info(node)["state"] == "serving"])[0]


def in_sync(members):
    """Waits until all members are in sync and know it. Returns them with the primary first."""
    def ordered():
        infos = {node: group_info(node) for node in members}
        order = sorted(members, key=lambda node: infos[node]["state"] != "serving")
        agreed = len({info["epoch"] for info in infos.values()}) == 1
        whole = all(str(info).count("standing=in-sync") == len(members) for info in infos.values())
        calm = [infos[node]["state"] for node in order] == ["serving"] + ["following"] * (len(members) - 1)
        return agreed and whole and calm and order
    return soon(ordered)


def set_mode(members, *words):
    soon(lambda: in_sync(members)[0].error("CLUSTER", "GROUP", "MODE", *words) == "")


def hand_over(replica):
    soon(lambda: replica.error("CLUSTER", "FAILOVER") == "" or group_info(replica)["primary"] == replica.id)


def ask(members, *words):
    """Sends a command that is safe to repeat, and returns the reply of whichever member is primary."""
    def reply():
        with contextlib.suppress(Disconnected), (node := serving(members)).client() as client:
            try:
                if "login" in node.options:
                    client.call("AUTH", *node.options["login"])
                return [client.call(*words)]
            except ReplyError as error:
                assert error.text.startswith(NOT_NOW), error
        return None
    return soon(reply)[0]


def hold_writes(node, keys):
    """Sends an INCR of each key from a client of its own, and returns the clients. The writes wait for DEBUG LOCK-KEY key 0. Those from
    another thread than their shard's have been admitted by then, and are not checked again."""
    node.call("CONFIG", "SET", "shard-lending", "no")
    clients = [node.client() for _ in keys]
    for client, key in zip(clients, keys, strict=True):
        client.call("DEBUG", "LOCK-KEY", key, 1)
        client.send(encode(["INCR", key]))
    let_pass(0.1, "the writes reach their shard")
    return clients

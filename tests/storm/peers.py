"""Starts real Redis and Valkey servers as data sources, and reads any server's values through the protocol."""
import json
import os
import shlex
import shutil
import subprocess

import pytest

from grammar import MEMBERS
from moonlib.contents import READS, pairs_of, shaped, stream, text, times_of_fields
from moonlib.resp import ReplyError
from moonlib.server import ROOT, start

PACKAGES = {"redis": "redis-server=8.8", "valkey": "valkey-server=9.1"}
ITEMS = (*MEMBERS, *range(40))


def command_of(peer):
    """Returns the command that starts the peer. MOON_PEER_REDIS may name a script that loads the modules. Conda-forge's server has vector
    sets and arrays, but no other modules."""
    if given := os.environ.get(f"MOON_PEER_{peer.upper()}"):
        return shlex.split(given)
    prefix = os.path.join(ROOT, "build", "tools", peer)
    program = os.path.join(prefix, "bin", f"{peer}-server")
    if not os.path.exists(program):
        if shutil.which("micromamba") is None:
            pytest.skip(f"needs MOON_PEER_{peer.upper()} or micromamba")
        subprocess.run(["micromamba", "create", "-q", "-y", "-p", prefix, "-c", "conda-forge", PACKAGES[peer]], check=True)
    return [program]


def start_peer(peer, *args, folder=None):
    command = command_of(peer)
    return start(lambda port, where: [*command, "--port", port, "--bind", "127.0.0.1", "--dir", where, "--save", "", "--repl-diskless-sync-delay", 0,
                                      "--enable-debug-command", "yes", "--crash-log-enabled", "no", *args], folder, None)


def number(word):
    return f"{float(word):.9g}"


def series(client, key):
    facts = pairs_of(client.call("TS.INFO", key))
    return {"samples": [[time, number(value)] for time, value in client.call("TS.RANGE", key, "-", "+")],
            "labels": sorted(facts["labels"]), "retention": facts["retentionTime"]}


def digest_of_values(client, key):
    facts = pairs_of(client.call("TDIGEST.INFO", key))
    return [facts["Compression"], facts["Observations"], *map(number, client.pipeline([("TDIGEST.MIN", key), ("TDIGEST.MAX", key)]))]


def vector_set(client, key):
    names = client.call("VRANGE", key, "-", "+")
    return {name: [[round(float(part), 1) for part in client.call("VEMB", key, name)], client.call("VGETATTR", key, name) or None] for name in names}


# How each module type is read for comparison. Redis's CF.COUNT counts an item twice if its two buckets coincide. Top-K decays its counters
# at random, so even a Redis replica has different ones.
READERS = {
    "stream": stream, "TSDB-TYPE": series, "TDIS-TYPE": digest_of_values, "vectorset": vector_set,
    "ReJSON-RL": lambda c, key: json.loads(c.call("JSON.GET", key)),
    "array": lambda c, key: [c.call("ARSCAN", key, 0, 2 ** 41), c.call("ARNEXT", key)],
    "MBbloom--": lambda c, key: [c.call("BF.DEBUG", key), c.call("BF.MEXISTS", key, *ITEMS)],
    "MBbloomCF": lambda c, key: [c.call("CF.DEBUG", key), c.call("CF.MEXISTS", key, *ITEMS)],
    "CMSk-TYPE": lambda c, key: [c.call("CMS.INFO", key), c.call("CMS.QUERY", key, *ITEMS)],
    "TopK-TYPE": lambda c, key: c.call("TOPK.INFO", key)[:6],
}


def values(client):
    found = {}
    for db in (1, 0):
        client.call("SELECT", db)
        keys = client.call("KEYS", "*")
        facts = client.pipeline([(name, key) for key in keys for name in ("TYPE", "PEXPIRETIME")])
        for key, kind, expires in zip(keys, map(text, facts[::2]), facts[1::2]):
            try:
                value = READERS[kind](client, key) if kind in READERS else shaped(kind, client.call(READS[kind][0], key, *READS[kind][1:]))
            except ReplyError as error:
                value = error.text
            times = times_of_fields(client, key, value) if kind == "hash" else {}
            if kind == "string" and value.startswith("HYLL"):  # The cached estimate and the encoding are no part of the value.
                value = str(client.pipeline([("PFCOUNT", key, key)])[0])
            found[f"{db}/{text(key)}"] = {"type": kind, "expires": expires, "value": value, "field-expires": times}
    return found

"""Starts real Redis and Valkey servers as data sources, and reads any server's values through the protocol."""
import json
import os
import shlex
import shutil
import subprocess

import pytest

from grammar import MEMBERS
from moonlib.contents import READS, pairs_of, shaped, stream, text, times_of_elements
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
                                      "--enable-debug-command", "yes", "--crash-memcheck-enabled", "no", *args], folder, None)


def number(word):
    return f"{float(word):.9g}"


def series(key):
    facts, samples = yield [("TS.INFO", key), ("TS.RANGE", key, "-", "+")]
    facts = pairs_of(facts)
    return {"samples": [[time, number(value)] for time, value in samples], "labels": sorted(facts["labels"]), "retention": facts["retentionTime"]}


def digest_of_values(key):
    facts, *ends = yield [(f"TDIGEST.{name}", key) for name in ("INFO", "MIN", "MAX")]
    return [pairs_of(facts)["Compression"], pairs_of(facts)["Observations"], *map(number, ends)]


def vector_set(key):
    (names,) = yield [("VRANGE", key, "-", "+")]
    held = yield [(command, key, name) for name in names for command in ("VEMB", "VGETATTR")]
    return {name: [[round(float(part), 1) for part in vector], attributes or None] for name, vector, attributes in zip(names, held[::2], held[1::2])}


def document(key):
    (written,) = yield [("JSON.GET", key)]
    return json.loads(written)


def top_k(key):
    """Top-K decays its counters by chance, so not even a replica of Redis has the same ones."""
    (facts,) = yield [("TOPK.INFO", key)]
    return facts[:6]


def replies_to(*commands):
    def read(key):
        return (yield [(name, key, *rest) for name, *rest in commands])
    return read


def plain(kind, key):
    (held,) = yield [(READS[kind][0], key, *READS[kind][1:])]
    if kind == "string" and held.startswith(b"HYLL"):  # The cached estimate and the encoding are no part of the value.
        return str((yield [("PFCOUNT", key, key)]))
    return shaped(kind, held)


# A reader yields commands, gets their replies, and returns the value. So the readers of all keys share their round trips.
# CF.COUNT is not compared, because Redis counts an item twice if its two buckets are one.
READERS = {
    "TSDB-TYPE": series, "TDIS-TYPE": digest_of_values, "vectorset": vector_set, "ReJSON-RL": document, "TopK-TYPE": top_k,
    "array": replies_to(("ARSCAN", 0, 2 ** 41), ("ARNEXT",)),
    "MBbloom--": replies_to(("BF.DEBUG",), ("BF.MEXISTS", *ITEMS)),
    "MBbloomCF": replies_to(("CF.DEBUG",), ("CF.MEXISTS", *ITEMS)),
    "CMSk-TYPE": replies_to(("CMS.INFO",), ("CMS.QUERY", *ITEMS)),
}


def read_together(client, readers):
    """Returns the readers' values by key. The value of a key with an error reply is the error's text."""
    found, replies = {}, dict.fromkeys(readers)
    while replies:
        asked = {}
        for key, own in replies.items():
            if errors := [reply.text for reply in own or () if isinstance(reply, ReplyError)]:
                found[key] = str(errors[0])
                continue
            try:
                asked[key] = readers[key].send(own)
            except StopIteration as end:
                found[key] = end.value
        answers = iter(client.pipeline([command for own in asked.values() for command in own]))
        replies = {key: [next(answers) for _ in own] for key, own in asked.items()}
    return found


def values(client):
    found = {}
    for db in (1, 0):
        keys = client.pipeline([("SELECT", db), ("KEYS", "*")])[1]
        facts = client.pipeline([(name, key) for key in keys for name in ("TYPE", "PEXPIRETIME")])
        kinds = dict(zip(keys, map(text, facts[::2])))
        held = read_together(client, {key: READERS[kind](key) if kind in READERS else plain(kind, key) for key, kind in kinds.items() if kind != "stream"})
        for (key, kind), expires in zip(kinds.items(), facts[1::2]):
            value = stream(client, key) if kind == "stream" else held[key]
            times = times_of_elements(client, kind, key, value) if kind in ("hash", "set") else {}
            found[f"{db}/{text(key)}"] = {"type": kind, "expires": expires, "value": value, "field-expires": times}
    return found

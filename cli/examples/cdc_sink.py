"""Keeps another Moon equal to this node, or its whole cluster, by its change stream. Needs redis-py.

    python cli/examples/cdc_sink.py redis://127.0.0.1:6379 redis://127.0.0.1:6380

Each batch and its cursor are written in one transaction, so after any crash every change is applied exactly once.
A transaction across nodes is held back until all its parts have arrived, so the target never shows half of one.
The cursor and the held events are the only keys that the target has beside the source's.
"""

import argparse
import base64
import collections
import json
import re
import sys
from typing import Any

import redis
from redis.crc import key_slot

CURSOR_KEY, HELD_KEY = "cdc-sink:cursor", "cdc-sink:held"


def call(server: Any, *words: Any) -> Any:
    return server.execute_command(*words)


def flushed_keys(target: Any, written: set[tuple[int, bytes]], event: Any) -> list[tuple[int, bytes]]:
    """Returns the databases and names of the keys that a flush deletes. In a cluster, it affects only the hash slots of one group."""
    keys = set(written)
    for db in map(int, re.findall(rb"db(\d+):", call(target, "INFO", "keyspace"))):
        call(target, "SELECT", db)
        at = None
        while at != b"0":
            at, found = call(target, "SCAN", at or 0, "COUNT", 10000)
            keys.update((db, key) for key in found)
    call(target, "SELECT", 0)
    change = event["after"]
    return [(db, key) for db, key in keys if (change["command"] == "FLUSHALL" or db == event["source"]["db"])
            and any(first <= key_slot(key) <= last for first, last in change["slots"])]


def word(arg: Any) -> bytes:
    return base64.b64decode(arg["_b64"]) if isinstance(arg, dict) else str(arg).encode()


def split_whole(events: list[Any]) -> tuple[list[Any], list[Any]]:
    """Returns the events to apply, and those to hold: the transactions that lack a part, and whatever follows them on their keys."""
    transactions: list[list[Any]] = []
    for event in events:
        if event["source"]["seq"] == 1:
            transactions.append([])
        transactions[-1].append(event)
    marks = [event["after"]["args"] for event in events if event["op"] == "m"]
    arrived = collections.Counter(name for name, _ in marks)
    waiting = {name for name, parts in marks if arrived[name] < int(parts)}
    while True:
        count = len(waiting)
        ready: list[Any] = []
        held: list[Any] = []
        held_keys: set[str] = set()
        for transaction in transactions:
            names = {event["after"]["args"][0] for event in transaction if event["op"] == "m"}
            keys = {json.dumps(key) for event in transaction if event["op"] != "m" for key in keys_of(event["after"])}
            if names & waiting or keys & held_keys or (held and ("null" in keys or "null" in held_keys)):
                waiting |= names
                held_keys |= keys
                held += transaction
            else:
                ready += transaction
        if len(waiting) == count:
            return [event for event in ready if event["op"] != "m"], held


def keys_of(change: Any) -> list[Any]:
    """A change of all keys, such as a flush, has the key None."""
    return change["args"] if change["command"] == "RENAME" else [change["key"]]


def apply_batch(target: Any, cursor: bytes, events: list[Any], held: list[Any]) -> None:
    batch = target.pipeline()
    call(batch, "DEL", CURSOR_KEY, HELD_KEY)  # Otherwise a SWAPDB in this batch would move them to another database.
    db = 0
    written: set[tuple[int, bytes]] = set()
    for event in events:
        change = event["after"]
        if "slots" in change and "group" in event["source"] and change["command"].startswith("FLUSH"):
            for db, key in flushed_keys(target, written, event):
                call(batch, "SELECT", db)
                call(batch, "DEL", key)
            continue
        if "slots" in change and "group" in event["source"]:
            sys.exit("The cluster has swapped two databases. Drop the slot, empty the target and start again.")
        if "slots" in change:
            sys.exit("The source logged this as a replica. Run BGREWRITEAOF there, drop the slot and start again.")
        if event["source"]["db"] != db:
            db = event["source"]["db"]
            call(batch, "SELECT", db)
        written.add((db, word(change["key"])))
        call(batch, change["command"], *map(word, change["args"]))
    call(batch, "SELECT", 0)
    call(batch, "SET", CURSOR_KEY, cursor)
    if held:
        call(batch, "SET", HELD_KEY, json.dumps(held))
    batch.execute()


def first_cursor(source: Any, target: Any, slot: str) -> Any:
    cursor = call(target, "GET", CURSOR_KEY)
    if cursor is not None:
        return cursor
    if b"keys=" in call(target, "INFO", "keyspace"):
        sys.exit("The target has keys that this sink did not write. Give it an empty one.")
    is_cluster = b"cluster_enabled:1" in call(source, "INFO", "cluster")
    call(source, "CDC.SLOT", "CREATE", slot, 0, *["CLUSTER"] * is_cluster)
    return f"@{slot}"


def follow(source: Any, target: Any, slot: str, once: bool) -> None:
    cursor = first_cursor(source, target, slot)
    # Only the source may expire keys, because a change that extends a TTL may still be in flight.
    call(target, "CONFIG", "SET", "import-mode", "yes")
    call(target, "CLIENT", "IMPORT-SOURCE", "ON")
    wait = [] if once else ["BLOCK", 1000]
    held = json.loads(call(target, "GET", HELD_KEY) or "[]")
    applied = 0
    while True:
        previous = cursor
        cursor, *events = call(source, "CDC.READ", "*", cursor, "LIMIT", 1000, "PARTS", "YES", *wait)
        if cursor != previous:
            ready, held = split_whole(held + [json.loads(event) for event in events])
            apply_batch(target, cursor, ready, held)
            applied += len(ready)
            call(source, "CDC.SLOT", "ADVANCE", slot, cursor)
        if once and not events:
            print(f"{applied} changes applied")
            return
        if sys.stdout.isatty():
            print(f"{applied} changes applied", end="\r", flush=True)


def connect(url: str) -> Any:
    # Disable retries: after a lost reply, one could apply a batch twice.
    server = redis.Redis.from_url(url, protocol=2, retry=None, socket_timeout=None)
    server.response_callbacks.clear()
    return server


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("source", type=connect, help="URL of the node to follow")
    parser.add_argument("target", type=connect, help="URL of a node that is empty, or was fed by this sink")
    parser.add_argument("--slot", default="sink", help="name of the slot on the source (default: sink)")
    parser.add_argument("--once", action="store_true", help="end when the target has caught up")
    args = parser.parse_args()
    try:
        follow(args.source, args.target, args.slot, args.once)
    except redis.RedisError as error:
        sys.exit(f"cdc_sink: {error}")
    except KeyboardInterrupt:
        print()


if __name__ == "__main__":
    main()

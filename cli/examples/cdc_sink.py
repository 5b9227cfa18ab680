"""Keeps another Moon equal to this node, or its whole cluster, by its change stream. Needs redis-py.

    python cli/examples/cdc_sink.py redis://127.0.0.1:6379 redis://127.0.0.1:6380

Each batch and its cursor are written in one transaction, so after any crash every change is applied exactly once.
The cursor is the only key that the target has beside the source's.
"""

import argparse
import base64
import json
import sys
from typing import Any

import redis
from redis.crc import key_slot

CURSOR_KEY = "cdc-sink:cursor"


def call(server: Any, *words: Any) -> Any:
    return server.execute_command(*words)


def keys_in(target: Any, written: set[bytes], ranges: list[list[int]]) -> list[bytes]:
    """Returns the target's keys in these slot ranges. In a cluster, a flush affects only the hash slots of one group."""
    keys, at = set(written), None
    while at != b"0":
        at, found = call(target, "SCAN", at or 0, "COUNT", 10000)
        keys.update(found)
    return [key for key in keys if any(first <= key_slot(key) <= last for first, last in ranges)]


def word(arg: Any) -> bytes:
    return base64.b64decode(arg["_b64"]) if isinstance(arg, dict) else str(arg).encode()


def apply_batch(target: Any, cursor: bytes, events: list[Any]) -> None:
    batch = target.pipeline()
    call(batch, "DEL", CURSOR_KEY)  # Otherwise a SWAPDB in this batch would move the cursor to another database.
    db = 0
    written: set[bytes] = set()
    for event in events:
        change = event["after"]
        if "slots" in change and "group" in event["source"] and change["command"].startswith("FLUSH"):
            for key in keys_in(target, written, change["slots"]):
                call(batch, "DEL", key)
            continue
        if "slots" in change:
            sys.exit("The source logged this as a replica. Run BGREWRITEAOF there, drop the slot and start again.")
        if event["source"]["db"] != db:
            db = event["source"]["db"]
            call(batch, "SELECT", db)
        written.add(word(change["key"]))
        call(batch, change["command"], *map(word, change["args"]))
    call(batch, "SELECT", 0)
    call(batch, "SET", CURSOR_KEY, cursor)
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
    applied = 0
    while True:
        previous = cursor
        cursor, *events = call(source, "CDC.READ", "*", cursor, "LIMIT", 1000, *wait)
        if cursor != previous:
            apply_batch(target, cursor, [json.loads(event) for event in events])
            call(source, "CDC.SLOT", "ADVANCE", slot, cursor)
        applied += len(events)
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

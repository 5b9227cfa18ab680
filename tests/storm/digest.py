"""Reads everything that a node holds into one dictionary, and selects the parts that each kind of copy must have."""
import time

from moonlib.contents import READS, contents
from moonlib.resp import ReplyError
from moonlib.together import until

QUERIES = ("*", "red", "@tag:{red}", "@number:[1 5]", "-frog", '"red fox"', "(re* fox|frog)=>{$slop: 1; $inorder: true}")
KEYS_WITH_HISTORY = [f"{kind}:{number}{tag}" for kind in "slzxh" for number in (1, 2) for tag in ("{a}", "{b}")]
SHORT_TIMES_SECONDS = 0.15  # After this time, the short TTLs and leases of grammar.py have expired.


def plain(reply):
    return reply.text if isinstance(reply, ReplyError) else reply


def searches(client, index):
    def is_built():
        info = client.call("FT.INFO", index)
        return int(info[info.index(b"indexing") + 1]) == 0
    until(is_built)
    replies = client.pipeline([("FT.SEARCH", index, query, "NOCONTENT", "LIMIT", 0, 1000) for query in QUERIES])
    return {query: plain(found) if isinstance(found, ReplyError) else [found[0], *sorted(found[1:])] for query, found in zip(QUERIES, replies)}


def services(client, db):
    client.call("SELECT", db)
    found = {index: searches(client, index) for index in client.call("FT._LIST")}
    found["dictionary"] = plain(client.pipeline([("FT.DICTDUMP", "words")])[0])
    found["rules"] = sorted(rule[:4] for rule in client.call("TEMPORAL.RULES"))
    found["history"] = dict(zip(KEYS_WITH_HISTORY, map(plain, client.pipeline([("TEMPORAL.HISTORY", key) for key in KEYS_WITH_HISTORY]))))
    return found


def shared_horizons(clients):
    """Returns when each history rule took effect on the whole cluster. Primaries start a rule one after another, so that is the latest of
    their start times."""
    horizons = {}
    for rule in (rule for client in clients for rule in client.call("TEMPORAL.RULES")):
        name = rule[1].decode(errors="replace"), rule[7]
        horizons[name] = max(horizons.get(name, 0), rule[5])
    return horizons


def within(horizons, found):
    """Leaves out the history that a single primary recorded before its rule took effect on the whole cluster."""
    def recent(key, changes):
        since = min((ms for (prefix, _), ms in horizons.items() if key.startswith(prefix)), default=0)
        return [change for change in changes if change[0] >= since] if isinstance(changes, list) else changes
    return {**found, "history": {key: recent(key, changes) for key, changes in found["history"].items()}}


def digest(client, databases):
    """Returns a node's contents. Keys and functions have the form of moonlib/contents.py, and everything else is under `services/`."""
    found = contents(client, databases)
    found.update((f"services/{db}", services(client, db)) for db in range(databases))
    found["services/workspaces"] = sorted(client.call("WS", "LIST"))
    client.call("SELECT", 0)
    return found


def at_rest(read):
    """Returns the result of `read` once it no longer changes with time."""
    def twice():
        before = read()
        time.sleep(SHORT_TIMES_SECONDS)
        return before == read() and [before]
    time.sleep(SHORT_TIMES_SECONDS)
    return until(twice)[0]


def differences(wanted, found, path):
    if isinstance(wanted, dict) and isinstance(found, dict):
        for key in sorted({*wanted, *found}, key=str):
            yield from differences(wanted.get(key), found.get(key), f"{path} {key}")
    elif isinstance(wanted, list) and isinstance(found, list) and wanted != found:
        at = next((i for i, pair in enumerate(zip(wanted, found)) if pair[0] != pair[1]), min(len(wanted), len(found)))
        yield f"{path}, from item {at} on: {found[at:]!r:.300}, not {wanted[at:]!r:.300}"
    elif wanted != found:
        yield f"{path}: {found!r:.300}, not {wanted!r:.300}"


def keys_only(found):
    return {name: entry for name, entry in found.items() if not name.startswith("services/")}


def as_captured(found):
    """Keeps what change data capture carries: keys and functions, but not the time at which XREADGROUP ran."""
    def timeless(entry):
        if not isinstance(entry, dict) or entry["type"] != "stream":
            return entry
        groups = {name: {**group, "pending": [[*pending[:2], pending[-1]] for pending in group["pending"]]}
                  for name, group in entry["value"]["groups"].items()}
        return {**entry, "value": {**entry["value"], "groups": groups}}
    return {name: timeless(entry) for name, entry in keys_only(found).items() if name != "0/cdc-sink:cursor"}


def as_redis_holds(found):
    """Keeps what Redis 7.0 can hold: no engine values, no JavaScript, no TTLs of elements, no BLESS and no XNACK (docs/reference/differences.md)."""
    def stream(value):
        there = {entry[0] for entry in value["entries"]}
        groups = {name: {**group, "consumers": [consumer for consumer in group["consumers"] if consumer],
                         "pending": [pending for pending in group["pending"] if pending[0] in there]} for name, group in value["groups"].items()}
        return {**value, "groups": groups, "max-deleted": None}

    def own(entry):
        if not isinstance(entry, dict):
            return entry
        value = stream(entry["value"]) if entry["type"] == "stream" else entry["value"]
        return {**entry, "value": value, "field-expires": None, "blessed": None}
    def is_held(entry):
        return entry["type"] in READS if isinstance(entry, dict) else not str(entry).startswith("#!javascript")
    return {name: own(entry) for name, entry in keys_only(found).items() if is_held(entry)}

"""Generators for SORT."""
from collections import Counter

from compare import Change, known
from moonlib.resp import encode_one, parse

# Weights and the values for GET are in other keys, on any shard. Unless all of them are numbers, most sorts would be refused.
BY = ["i*", "nosuch*", "h*->nosuch", "*", "i*->", "->*", "i1*2"]
GET = ["#", "s*", "i*", "h*->f1", "h*->1", "nosuch*", "nostar", "*", "h*->", "l*", "{t}s*"]


def options(d, by):
    words = d.some(["ALPHA"], ["DESC"], ["ASC"], ["LIMIT", d.index, d.index], ["GET", d.one(*GET)], ["GET", d.one(*GET)], probability=0.3)
    if by and "ALPHA" not in words:  # BY is not combined with ALPHA, because elements with equal weight strings have no defined order.
        words += d.maybe(0.4, "BY", lambda: d.one(*BY))
    return words


def source(d):
    return d.key(d.one(*"ltz"))


GENERATORS = {
    "SORT": [lambda d: [source(d), *options(d, True), *d.maybe(0.2, "STORE", lambda: d.key("l"))],
             lambda d: [d.exactly(d.one(*"lz")), "BY", "nosort", *options(d, False)],
             lambda d: [d.exactly(d.one(*"ltz")), "BY", "nosort", "STORE", d.key("l")]],
    "SORT_RO": [lambda d: [source(d), *options(d, True), *d.maybe(0.05, "STORE", lambda: d.key("l"))]],
}

BESIDE = ["RPUSH", "SADD", "ZADD", "HSET", "MSET"]


def texts(node):
    """Returns the texts as Redis compares them, which is up to a NUL."""
    return [item.held and item.held.split(b"\0")[0] for item in node.held]


def pack_again(pair, key):
    """Restores a sorted set's compact encoding on Redis. SORT there converts it to a skiplist whatever its size, whereas Moon leaves it
    alone."""
    if all(client.call("TYPE", key) == b"zset" for client in (pair.o, pair.m)) and pair.m.call("OBJECT", "ENCODING", key) == b"listpack":
        pair.o.call("RESTORE", key, max(pair.o.call("PEXPIRETIME", key), 0), pair.o.call("DUMP", key), "REPLACE", "ABSTTL")


def again(pair, command):
    """Repeats a SORT that Redis refused only because an earlier command left errno set. Opening a new connection changes errno."""
    with pair.oracle.client() as other:
        other.call("PING")  # The reply shows that the connection has been accepted.
        return pair.o.call_raw(*command)


def has_no_order(pair, command, words):
    """Returns whether the result's order is undefined: for a set that is not sorted, or for strings that Redis compares as equal and the
    two servers order differently."""
    if b"NOSORT" in words:
        return pair.o.call("TYPE", command[1]) == b"set"
    if b"ALPHA" not in words:
        return False
    bare = [word for at, word in enumerate(command) if at < 2 or b"GET" not in words[max(2, at - 1):at + 1]]
    oracle, moon = (client.call_node(*bare) for client in (pair.o, pair.m))
    return oracle != moon and texts(oracle) == texts(moon)


def has_lax_number(pair, command):
    """Returns whether the sorted elements or some weights include an empty string, or one with a leading space or a NUL."""
    words = [encode_one(word) for word in command]
    by = next((words[at + 1] for at in range(len(words) - 2, 1, -1) if words[at].upper() == b"BY"), b"#")
    return any(text is not None and (text[:1] in (b"", b" ") or b"\0" in text) for text in pair.o.call("SORT_RO", command[1], "BY", "nosort", "GET", by))


def store_as_reference(pair, command):
    """Gives Moon the result that only the reference has stored."""
    words = [encode_one(word).upper() for word in command]
    if b"STORE" in words[2:]:
        key = command[words.index(b"STORE", 2) + 1]
        stored = pair.o.call("LRANGE", key, 0, -1)
        pair.m.pipeline([("DEL", key), *([("RPUSH", key, *stored)] if stored else [])])


def check_sort(pair, command, oracle_raw, moon_raw):
    if oracle_raw.startswith(b"-ERR One or more scores") and not moon_raw.startswith(b"-"):
        oracle_raw = again(pair, command)
    if len(command) > 1 and not oracle_raw.startswith(b"+QUEUED"):
        pack_again(pair, command[1])
    if moon_raw.startswith(b"-ERR One or more scores") and not oracle_raw.startswith(b"-") and known("sort", pair, command):
        return store_as_reference(pair, command)
    if oracle_raw == moon_raw:
        return None
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    words = [encode_one(word).upper() for word in command]
    if not (oracle.is_aggregate and moon.is_aggregate and len(oracle.held) == len(moon.held)):
        return "replies differ"
    if b"ALPHA" in words and texts(oracle) == texts(moon):
        return None
    if has_no_order(pair, command, words) and (b"LIMIT" in words or Counter(oracle.held) == Counter(moon.held)):
        return None
    return "replies differ"


DIFFERENCES = [Change("sort-numbers", lambda fact, pair, command: fact == "sort" and has_lax_number(pair, command))]
ALONE = {"SORT": check_sort, "SORT_RO": check_sort}
NOT_NESTED = {"SORT", "SORT_RO"}

"""Generators for the commands on keys of any type, and on whole databases."""
from compare import TIME_SLACK_MS, TIME_SLACK_SECONDS, Change, KnownDifference, known, same_bag, same_encoding, same_reply, same_time
from draw import scan_cursor, scan_options
from moonlib.resp import encode_one, parse
from pair import LISTPACK_BYTES_MAX, LISTPACK_ENTRIES_MAX, drawn_from, scan_of, shapes_differ


def expire_condition(d):
    return d.some(["NX"], ["XX"], ["GT"], ["LT"], probability=0.15) + d.maybe(0.02, "BAD")


GENERATORS = {
    "COPY": [lambda d: [*(d.two_keys("b") if d.chance(0.1) else d.two_keys()), *d.some(["DB", d.db], ["REPLACE"], probability=0.4)]],
    "DBSIZE": [lambda d: []],
    "DEL": [lambda d: d.several(d.any_key, 1, 2), lambda d: d.several(d.spread, 2, 12)],
    "EXISTS": [lambda d: d.several(d.any_key), lambda d: d.several(d.spread, 2, 12)],
    "EXPIRE": [lambda d: [d.any_key(), d.seconds(), *expire_condition(d)]],
    "EXPIREAT": [lambda d: [d.any_key(), d.at_seconds(), *expire_condition(d)]],
    "EXPIRETIME": [lambda d: [d.any_key()]],
    "FLUSHALL": [lambda d: d.maybe(0.5, d.one("SYNC", "ASYNC", "BAD"))],
    "FLUSHDB": [lambda d: d.maybe(0.5, d.one("SYNC", "ASYNC", "BAD"))],
    "KEYS": [lambda d: [d.pattern()]],
    "MOVE": [lambda d: [d.any_key(), d.db()]],
    "OBJECT": [lambda d: [d.one("ENCODING", "REFCOUNT", "NOSUCH"), d.any_key()]],
    "OBJECT|ENCODING": [lambda d: [d.any_key()]],
    "OBJECT|FREQ": [lambda d: [d.any_key()], lambda d: [d.exactly("n")]],
    "OBJECT|IDLETIME": [lambda d: [d.any_key()]],
    "OBJECT|REFCOUNT": [lambda d: [d.any_key()]],
    "PERSIST": [lambda d: [d.any_key()]],
    "PEXPIRE": [lambda d: [d.any_key(), d.milliseconds(), *expire_condition(d)]],
    "PEXPIREAT": [lambda d: [d.any_key(), d.at_milliseconds(), *expire_condition(d)]],
    "PEXPIRETIME": [lambda d: [d.any_key()]],
    "PTTL": [lambda d: [d.any_key()]],
    "RANDOMKEY": [lambda d: []],
    "RENAME": [lambda d: d.two_keys(), lambda d: d.two_keys(), lambda d: d.two_keys(d.one(*"by"))],
    "RENAMENX": [lambda d: d.two_keys()],
    "SCAN": [lambda d: [scan_cursor(d), *scan_options(d, ["TYPE", d.one("string", "hash", "list", "set", "zset", "nosuch")])]],
    "SWAPDB": [lambda d: [d.db(), d.db()]],
    "TOUCH": [lambda d: d.several(d.any_key), lambda d: d.several(d.spread, 2, 12)],
    "TTL": [lambda d: [d.any_key()]],
    "TYPE": [lambda d: [d.any_key()]],
    "UNLINK": [lambda d: d.several(d.any_key, 1, 2), lambda d: d.several(d.spread, 2, 12)],
}

WEIGHTS = {
    "FLUSHALL": 0.01, "FLUSHDB": 0.02, "SWAPDB": 0.03, "DEL": 0.3, "UNLINK": 0.2, "RENAME": 0.5, "MOVE": 0.2, "EXPIRE": 2,
    "PEXPIRE": 2, "EXPIREAT": 1.5, "PEXPIREAT": 1.5, "PERSIST": 0.7, "OBJECT": 0.5, "OBJECT|ENCODING": 1.5,
    "OBJECT|FREQ": 0.2, "SCAN": 0.4, "KEYS": 0.4,
}

SPREAD_FREELY = {"DEL", "UNLINK", "EXISTS", "TOUCH"}

RULES = {
    "KEYS": same_bag,
    "TTL": same_time(TIME_SLACK_SECONDS), "PTTL": same_time(TIME_SLACK_MS, 1000),
    "EXPIRETIME": same_time(TIME_SLACK_SECONDS), "PEXPIRETIME": same_time(TIME_SLACK_MS, 1000),
    # This comparison is for OBJECT IDLETIME. Encodings are compared elsewhere, where the key's type is known.
    "OBJECT": same_time(TIME_SLACK_SECONDS),
}


def check_randomkey(pair, _, oracle_raw, moon_raw):
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    why = shapes_differ(oracle, moon)
    if why or oracle.is_error or oracle.held is None:
        return why
    return drawn_from([moon.held], pair.o.call("KEYS", "*"), True)


def check_idle_time(pair, oracle_s, moon_s):
    """Allows two known differences from Redis. They show only in a slow run, so they are not in DIFFERENCES."""
    [offload, policy] = pair.m.pipeline_raw([("CONFIG", "GET", name) for name in ("disk-offload", "maxmemory-policy")])
    if b"yes" in offload:
        return None if 0 <= moon_s < oracle_s else "Moon's key has been idle for longer"
    records_times = b"-lru" in policy or b"-lrm" in policy
    return None if moon_s == 0 and not records_times else "idle times differ"


def check_object(pair, command, oracle_raw, moon_raw):
    if same_reply("OBJECT", oracle_raw, moon_raw):
        return None
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    word = encode_one(command[1]).upper() if len(command) == 3 else b""
    if word in (b"REFCOUNT", b"IDLETIME") and pair.o.call("OBJECT", "ENCODING", command[2]) == b"int":
        return None if known("small integer", oracle, moon) else "replies differ"
    if word == b"IDLETIME" and oracle.kind == moon.kind == ":":
        return check_idle_time(pair, oracle.held, moon.held)
    if word != b"ENCODING" or oracle.kind != "$" or moon.kind != "$" or None in (oracle.held, moon.held):
        return "replies differ"
    type_name = pair.o.call("TYPE", command[2]).decode()
    if not same_encoding(type_name, oracle.held, moon.held):
        return f"encodings of a {type_name} differ"
    if type_name == "set" and moon.held == b"listpack":
        members = pair.o.call("SMEMBERS", command[2])
        if len(members) > LISTPACK_ENTRIES_MAX or max(map(len, members)) > LISTPACK_BYTES_MAX:
            return "too large for a listpack"
    return None


ALONE = {"RANDOMKEY": check_randomkey, "SCAN": scan_of("keys"), "OBJECT": check_object}

NOT_NESTED = {"OBJECT|ENCODING", "OBJECT|FREQ", "OBJECT|IDLETIME", "OBJECT|REFCOUNT"}

DIFFERENCES = [
    KnownDifference("shared-integers", "Redis shares the objects of integers below 10000 between keys, but for copies: their OBJECT "
                    "REFCOUNT and IDLETIME are those of the shared object. Moon shares none",
                    lambda fact, oracle, moon: fact == "small integer" and oracle.kind == moon.kind == ":"),
    KnownDifference("embedded-strings", "Redis calls a string embstr only if it fits into one cache line with its key. Moon does up to 44 bytes",
                    lambda fact, oracle, moon: fact == "string encoding" and (oracle, moon) == (b"raw", b"embstr"), is_new=True),
    Change("scan-cursor",
           lambda fact, oracle, moon: fact == "lax cursor" and moon.held == b"ERR invalid cursor"),
]

TESTED_ELSEWHERE = {
    "DEBUG|DIGEST-VALUE": "test_debug.py: the digits are Moon's own, which of them are equal is not",
    "DEBUG|OBJECT": "test_debug.py: addresses, sizes and times in a line of text",
    "WATCH": "test_multi_exec.py: it says nothing alone",
}

# tests/system/node/cluster/member/test_cluster.py compares these with their documented replies.
NOT_IN_REFERENCE = {"CLUSTERSCAN": "Valkey 9.1", "OBJECT|TIER": "Moon"}

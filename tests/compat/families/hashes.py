"""Generators for the hash commands."""
from compare import same_bag, same_pairs
from draw import scan_cursor, scan_options
from moonlib.resp import parse
from pair import drawn_from, elements, in_flat_pairs, is_positive, pairs_drawn, scan_of, shapes_differ

GENERATORS = {
    "HDEL": [lambda d: [d.key("h"), *d.several(d.field, 1, 3)]],
    "HEXISTS": [lambda d: [d.key("h"), d.field()]],
    "HGET": [lambda d: [d.key("h"), d.field()]],
    "HGETALL": [lambda d: [d.key("h")]],
    "HINCRBY": [lambda d: [d.key("h"), d.field(), d.int()]],
    "HINCRBYFLOAT": [lambda d: [d.key("h"), d.field(), d.float()]],
    "HKEYS": [lambda d: [d.key("h")]],
    "HLEN": [lambda d: [d.key("h")]],
    "HMGET": [lambda d: [d.key("h"), *d.several(d.field)]],
    "HMSET": [lambda d: [d.key("h"), *d.several(lambda: [d.field(), d.value()])]],
    "HRANDFIELD": [lambda d: [d.key("h"), *d.maybe(0.8, d.signed_count), *d.maybe(0.3, "WITHVALUES")]],
    "HSCAN": [lambda d: [d.key("h"), scan_cursor(d), *scan_options(d)]],
    "HSET": [lambda d: [d.key("h"), *d.several(lambda: [d.field(), d.value()])],
             lambda d: [d.key("h"), *d.several(lambda: [d.field(), d.value()])],
             lambda d: [d.key("h"), *d.several(lambda: [d.field(), d.one("1", "2.5", "100")])],
             lambda d: [d.key("h"), *(d.many(lambda: [f"field{d.below(600)}", d.below(9)]) if d.chance(0.1) else [d.field(), d.value()])]],
    "HSETNX": [lambda d: [d.key("h"), d.field(), d.value()]],
    "HSTRLEN": [lambda d: [d.key("h"), d.field()]],
    "HVALS": [lambda d: [d.key("h")]],
}

WEIGHTS = {"HSET": 6}

RULES = {"HKEYS": same_bag, "HVALS": same_bag, "HGETALL": same_pairs}


def check_hrandfield(pair, command, oracle_raw, moon_raw):
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    why = shapes_differ(oracle, moon)
    if why or oracle.is_error or oracle.held is None:
        return why
    stored = dict(in_flat_pairs(pair.o.call_node("HGETALL", command[1])))
    if len(command) < 4:
        return drawn_from(elements(moon), stored, is_positive(command, 2))
    drawn = pairs_drawn(moon)
    if any(stored.get(field) != value for field, value in drawn):
        return "a field with another value"
    return drawn_from([field for field, _ in drawn], stored, is_positive(command, 2))


ALONE = {"HRANDFIELD": check_hrandfield, "HSCAN": scan_of("pairs")}

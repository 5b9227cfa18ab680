"""Generators for the set commands."""
from compare import Change, same_bag
from draw import scan_cursor, scan_options
from moonlib.resp import parse
from pair import drawn_from, elements, is_positive, scan_of, shapes_differ

GENERATORS = {
    "SADD": [lambda d: [d.key("t"), *d.several(d.member)], lambda d: [d.key("t"), *d.several(d.member)],
             lambda d: [d.key("t"), *d.several(lambda: d.below(30))],
             lambda d: [d.key("t"), *(d.many_different(lambda: d.below(100000), 700) if d.chance(0.1) else [d.below(99)])],
             lambda d: [d.key("t"), *(d.many(lambda: f"m{d.below(1000)}", 200) if d.chance(0.1) else [d.member()])]],
    "SCARD": [lambda d: [d.key("t")]],
    "SDIFF": [lambda d: d.keys("t", most=6)],
    "SDIFFSTORE": [lambda d: [d.key("t"), *d.keys("t", most=6)]],
    "SINTER": [lambda d: d.keys("t")],
    "SINTERCARD": [lambda d: [*d.counted_keys("t"), *d.maybe(0.4, "LIMIT", d.count)]],
    "SINTERSTORE": [lambda d: [d.key("t"), *d.keys("t")]],
    "SISMEMBER": [lambda d: [d.key("t"), d.member()]],
    "SMEMBERS": [lambda d: [d.key("t")]],
    "SMISMEMBER": [lambda d: [d.key("t"), *d.several(d.member)]],
    "SMOVE": [lambda d: [d.key("t"), d.key("t"), d.member()]],
    "SPOP": [lambda d: [d.key("t"), *d.maybe(0.5, d.count)]],
    "SRANDMEMBER": [lambda d: [d.key("t"), *d.maybe(0.7, d.signed_count)]],
    "SREM": [lambda d: [d.key("t"), *d.several(d.member)]],
    "SSCAN": [lambda d: [d.key("t"), scan_cursor(d), *scan_options(d)]],
    "SUNION": [lambda d: d.keys("t", most=5)],
    "SUNIONSTORE": [lambda d: [d.key("t"), *d.keys("t", most=5)]],
}

WEIGHTS = {"SADD": 7, "SUNIONSTORE": 1.5, "SMEMBERS": 1.5, "SPOP": 0.5, "SREM": 0.6, "SDIFFSTORE": 0.5, "SINTERSTORE": 0.5}

RULES = {"SMEMBERS": same_bag, "SINTER": same_bag, "SUNION": same_bag, "SDIFF": same_bag}


def check_spop(pair, command, oracle_raw, moon_raw):
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    why = shapes_differ(oracle, moon)
    if why or oracle.is_error or oracle.held is None or not elements(oracle):
        return why
    key = command[1]
    popped_o = [node.held for node in elements(oracle)]
    popped_m = [node.held for node in elements(moon)]
    if not pair.o.call("EXISTS", key):
        return None if set(popped_o) == set(popped_m) else "emptied the set, but popped something else"
    pair.o.call("SADD", key, *popped_o)
    if not all(pair.o.call("SMISMEMBER", key, *popped_m)):
        return "popped what was not in the set"
    if pair.o.call("SREM", key, *popped_m) != len(popped_m):
        return "popped the same twice"
    return None


def check_srandmember(pair, command, oracle_raw, moon_raw):
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    why = shapes_differ(oracle, moon)
    if why or oracle.is_error or oracle.held is None:
        return why
    members = set(pair.o.call("SMEMBERS", command[1]))
    return drawn_from([node.held for node in elements(moon)], members, is_positive(command, 2))


ALONE = {"SPOP": check_spop, "SRANDMEMBER": check_srandmember, "SSCAN": scan_of("members")}

DIFFERENCES = [
    Change("set-listpack",
           lambda fact, oracle, moon: fact == "set encoding" and (oracle, moon) == (b"hashtable", b"listpack")),
]

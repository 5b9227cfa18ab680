"""Generators for the list commands."""
from compare import Change, known
from draw import timeout
from moonlib.reference import reference_lacks


def end(d):
    return d.one("LEFT", "RIGHT", "LEFT", "RIGHT", "left", "MIDDLE") if d.chance(0.95) else d.value()


def short_index(d):
    """Redis 8 cuts the index of LSET to 32 bits, and then overwrites another element. Moon refuses it."""
    index = d.index()
    return index if len(str(index)) < 10 else 2 ** 31 - 1


GENERATORS = {
    "BLMOVE": [lambda d: [d.tagged("l"), d.tagged("l"), end(d), end(d), timeout(d)]],
    "BLMPOP": [lambda d: [timeout(d), *d.counted_keys("l", tagged=True), end(d), *d.maybe(0.4, "COUNT", d.count)]],
    "BLPOP": [lambda d: [*d.keys("l", tagged=True), timeout(d)]],
    "BRPOP": [lambda d: [*d.keys("l", tagged=True), timeout(d)]],
    "BRPOPLPUSH": [lambda d: [d.tagged("l"), d.tagged("l"), timeout(d)]],
    "LINDEX": [lambda d: [d.key("l"), d.index()]],
    "LINSERT": [lambda d: [d.key("l"), d.one("BEFORE", "AFTER", "before", "BESIDE"), d.member(), d.member()]],
    "LLEN": [lambda d: [d.key("l")]],
    "LMOVE": [lambda d: [d.key("l"), d.key("l"), end(d), end(d)]],
    "LMPOP": [lambda d: [*d.counted_keys("l"), end(d), *d.maybe(0.4, "COUNT", d.count)]],
    "LPOP": [lambda d: [d.key("l"), *d.maybe(0.5, d.count)]],
    "LPOS": [lambda d: [d.key("l"), d.member(), *d.some(["RANK", d.index], ["COUNT", d.count], ["MAXLEN", d.count])]],
    "LPUSH": [lambda d: [d.key("l"), *d.several(d.member)], lambda d: [d.key("l"), *d.several(d.value)]],
    "LPUSHX": [lambda d: [d.key("l"), *d.several(d.member, 1, 2)]],
    "LRANGE": [lambda d: [d.key("l"), d.index(), d.index()], lambda d: [d.key("l"), 0, -1]],
    "LREM": [lambda d: [d.key("l"), (short_index(d) if reference_lacks("lrem-count") else d.index()), d.member()]],
    "LSET": [lambda d: [d.key("l"), short_index(d), d.one(d.member(), d.value())]],
    "LTRIM": [lambda d: [d.key("l"), d.index(), d.index()], lambda d: [d.key("l"), d.one(0, 1), d.one(-1, -2)]],
    "RPOP": [lambda d: [d.key("l"), *d.maybe(0.5, d.count)]],
    "RPOPLPUSH": [lambda d: [d.key("l"), d.key("l")]],
    "RPUSH": [lambda d: [d.key("l"), *d.several(d.member)], lambda d: [d.key("l"), *d.several(d.member)],
              lambda d: [d.key("l"), *(d.many(d.value) if d.chance(0.15) else [d.value()])]],
    "RPUSHX": [lambda d: [d.key("l"), *d.several(d.member, 1, 2)]],
}

WEIGHTS = {
    "RPUSH": 5, "LPUSH": 4, "LTRIM": 0.3, "LPOP": 0.5, "RPOP": 0.5, "LMPOP": 0.4, "LREM": 0.7, "BLMOVE": 0.15,
    "BLMPOP": 0.15, "BLPOP": 0.15, "BRPOP": 0.15, "BRPOPLPUSH": 0.15,
}

NOT_REPLACED = {"LREM", "LSET"} if reference_lacks("lrem-count") else {"LSET"}
BLOCKING = {"BLMOVE", "BLMPOP", "BLPOP", "BRPOP", "BRPOPLPUSH"}

RULES = {"LPOS": lambda oracle, moon: known("lpos", oracle, moon)}

DIFFERENCES = [
    Change("list-listpack",
           lambda fact, oracle, moon: fact == "list encoding" and (oracle, moon) == (b"quicklist", b"listpack")),
    Change("lpos-rank",
           lambda fact, oracle, moon: fact == "lpos" and moon.held == b"ERR value is out of range, value must between "
           b"-9223372036854775807 and 9223372036854775807"),
    Change("endless-timeout",
           lambda fact, oracle, moon: fact == "leaf" and moon.is_error and moon.held.startswith(b"ERR timeout is out of range") and
           oracle.held.startswith(b"ERR timeout is negative")),
]

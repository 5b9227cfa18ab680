"""Generators for the string commands."""
from draw import expiry


def set_options(d):
    words = d.some(["NX"], ["XX"], ["GET"], ["KEEPTTL"], probability=0.12)
    if d.chance(0.3):
        words += expiry(d, past=False)
    if d.chance(0.03):
        words += d.one(["EX"], ["BAD"], ["EX", "0"], ["PX", "-1"])
    return words


GENERATORS = {
    "APPEND": [lambda d: [d.key("s"), d.value()], lambda d: [d.exactly("b"), d.one(d.value, d.large)()]],
    "DECR": [lambda d: [d.key(d.one(*"iis"))]],
    "DECRBY": [lambda d: [d.key(d.one(*"iis")), d.int()]],
    "GET": [lambda d: [d.key("s")], lambda d: [d.key("s")], lambda d: [d.exactly(d.one(*"bi"))]],
    "GETDEL": [lambda d: [d.key("s")]],
    "GETEX": [lambda d: [d.key("s"), *(expiry(d) if d.chance(0.5) else d.maybe(0.5, "PERSIST"))],
              lambda d: [d.key("s"), *expiry(d), *d.maybe(0.1, "PERSIST")]],
    "GETRANGE": [lambda d: [d.key("s"), d.index(), d.index()], lambda d: [d.exactly("b"), d.one(0, 490, 65530, -10), d.one(3, 600, 66000, -1)]],
    "GETSET": [lambda d: [d.key("s"), d.value()]],
    "INCR": [lambda d: [d.key(d.one(*"iis"))]],
    "INCRBY": [lambda d: [d.key(d.one(*"iis")), d.int()]],
    "INCRBYFLOAT": [lambda d: [d.key(d.one(*"iis")), d.float()]],
    "LCS": [lambda d: [d.key("s"), d.key("s"), *d.some(["LEN"], ["IDX"], ["MINMATCHLEN", d.count], ["WITHMATCHLEN"])],
            lambda d: [d.exactly("s"), d.exactly("s"), "IDX", *d.some(["MINMATCHLEN", d.count], ["WITHMATCHLEN"])]],
    "MGET": [lambda d: d.several(d.any_key), lambda d: d.several(d.spread, 2, 40)],
    "MSET": [lambda d: d.several(lambda: [d.key("s"), d.value()]), lambda d: d.several(lambda: [d.spread("s"), d.value()], 2, 6),
             lambda d: d.several(lambda: [d.spread("s"), d.value()], 2, 40 if d.chance(0.1) else 6)],
    "MSETNX": [lambda d: d.several(lambda: [d.spread("s"), d.value()], 2, 6), lambda d: d.several(lambda: [d.spread("s"), d.value()], 2, 12),
               lambda d: d.several(lambda: [d.key("n"), d.value()], 1, 2)],
    "PSETEX": [lambda d: [d.key("s"), d.milliseconds(), d.value()]],
    "SET": [lambda d: [d.key("s"), d.value(), *set_options(d)],
            lambda d: [d.key("s"), d.value()],
            lambda d: [d.exactly("b"), d.large()] if d.chance(0.3) else [d.key("s"), d.value()],
            lambda d: [d.exactly("i"), d.one("10", "0", "-1", "9223372036854775800", "3.5", "-9223372036854775807", "1e3")]],
    "SETEX": [lambda d: [d.key("s"), d.seconds(), d.value()]],
    "SETNX": [lambda d: [d.key("s"), d.value()]],
    "SETRANGE": [lambda d: [d.key("s"), d.offset(), d.value()]],
    "STRLEN": [lambda d: [d.key("s")]],
    "SUBSTR": [lambda d: [d.key("s"), d.index(), d.index()]],
}

WEIGHTS = {"GETDEL": 0.2, "SET": 5, "MSET": 2, "MSETNX": 0.5}

SPREAD_FREELY = {"MGET", "MSET", "MSETNX"}

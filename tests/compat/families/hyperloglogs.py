"""Generators for the HyperLogLog commands. test_hyperloglog.py tests corrupt values."""


def hll_key(d):
    """Usually returns one of the keys reserved for HyperLogLogs, because the strings that other commands write are not valid ones."""
    return f"hll{d.below(12)}" if d.chance(0.95) else d.key("s")


def elements(d):
    if d.chance(0.15):  # Many elements move the value towards the dense encoding.
        return d.many_different(lambda: f"e{d.below(20000)}", 900)
    if d.chance(0.03):
        return [bytes(d.below(256) for _ in range(d.below(40))), "", "x" * d.below(300)]
    return d.several(lambda: d.below(3000), 0, 8)


GENERATORS = {
    "PFADD": [lambda d: [hll_key(d), *elements(d)]],
    "PFCOUNT": [lambda d: d.several(lambda: hll_key(d), 1, 10) if d.chance(0.6) else [hll_key(d)]],
    "PFDEBUG": [lambda d: [d.one("ENCODING", "DECODE", "TODENSE" if d.chance(0.2) else "ENCODING", "GETREG" if d.chance(0.1) else "DECODE",
                                 "BAD" if d.chance(0.2) else "DECODE"), hll_key(d)]],
    "PFMERGE": [lambda d: d.several(lambda: hll_key(d), 1, 10)],
}

WEIGHTS = {"PFADD": 4, "PFDEBUG": 0.6}

SPREAD_FREELY = {"PFCOUNT", "PFMERGE"}

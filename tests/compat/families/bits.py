"""Generators for the bitmap commands and BITFIELD."""
from compare import Change


def at(d):
    """Draws a bit offset that is small, in the middle of what large() makes, or refused. One in between would allocate too much."""
    if d.chance(0.06):
        return d.one("-1", "abc", "", "4294967296", "9223372036854775807", "1.5", "99999999999999999999", "#1")
    return d.one(0, 1, 7, 8, 9, 63, 64, 100, 511, 4000, d.below(300))


def edge(d):
    """Draws one end of a range, in bytes or bits."""
    return d.index() if d.chance(0.6) else d.one(-100, -1, 0, 17, 63, 64, 200, 4001, 70000)


def span(d, end_needed):
    if d.chance(0.3):
        return []
    words = [edge(d)]
    if end_needed or d.chance(0.7):
        words += [edge(d), *d.maybe(0.5, lambda: d.one("BIT", "BIT", "BYTE", "BAD"))]
    return words


def encoding(d):
    if d.chance(0.04):
        return d.one("u64", "i65", "i0", "u", "", "x8", "I8", "u-1", "u08")
    return d.one("u1", "i1", "u2", "i5", "u8", "i8", "i16", "u31", "u32", "i33", "u63", "i63", "i64")


def place(d):
    if d.chance(0.3):
        return f"#{d.below(20)}"
    return at(d) if d.chance(0.97) else d.one("#", "#-1", "#abc", "#9223372036854775807", "#200000000000000000", "##1")


def number(d):
    return d.int() if d.chance(0.6) else d.one(-1, 1, 127, 128, 255, 256, -129, 65535, 2**31, 2**32, 2**62, 2**63 - 1, -2**63, -2**63 + 1)


def reads(d):
    return ["GET", encoding(d), place(d)]


def operations(d):
    return d.one(lambda: reads(d), lambda: ["SET", encoding(d), place(d), number(d)], lambda: ["INCRBY", encoding(d), place(d), number(d)],
                 lambda: ["INCRBY", encoding(d), place(d), number(d)], lambda: ["OVERFLOW", d.one("WRAP", "SAT", "FAIL", "SAT", "FAIL", "BAD")])()


def bit_key(d):
    return d.key(d.one(*"sssib"))


GENERATORS = {
    "BITCOUNT": [lambda d: [bit_key(d), *span(d, True)], lambda d: [d.exactly("b"), edge(d), edge(d), "BIT"]],
    "BITFIELD": [lambda d: [bit_key(d), *d.several(lambda: operations(d), 0, 6)]],
    "BITFIELD_RO": [lambda d: [bit_key(d), *d.several(lambda: reads(d), 0, 4)], lambda d: [bit_key(d), *operations(d)]],
    "BITOP": [lambda d: [d.one("AND", "OR", "XOR"), d.spread("s"), *d.several(lambda: d.one(d.spread("s"), bit_key(d)), 1, 5)],
              lambda d: ["NOT", bit_key(d), bit_key(d)],
              lambda d: [d.one("AND", "OR", "XOR", "NOT", "BAD"), bit_key(d), *d.several(d.any_key, 1, 3)]],
    "BITPOS": [lambda d: [bit_key(d), d.one(0, 1, 0, 1, 0, 1, 2, "x"), *span(d, False)]],
    "GETBIT": [lambda d: [bit_key(d), at(d)]],
    "SETBIT": [lambda d: [bit_key(d), at(d), d.one(0, 1, 1, 1)], lambda d: [bit_key(d), at(d), d.one(0, 1, 1, 1, 2, "x", "-1")]],
}

WEIGHTS = {"SETBIT": 3, "BITFIELD": 2}

SPREAD_FREELY = {"BITOP"}

DIFFERENCES = [
    Change("bit-range-checked",
           lambda fact, oracle, moon: fact in ("bitcount", "bitpos") and
           (oracle.held in (0, -1) or str(oracle.held).startswith("b'WRONGTYPE")) and
           moon.held in (b"ERR value is not an integer or out of range", b"ERR syntax error")),
]


def checked_first(name):
    def same(oracle, moon):
        from compare import known
        return oracle == moon or known(name, oracle, moon)
    return same


RULES = {"BITCOUNT": checked_first("bitcount"), "BITPOS": checked_first("bitpos")}

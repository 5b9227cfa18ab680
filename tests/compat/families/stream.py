"""Generators for the stream commands. IDs are explicit and never "*", because the two servers run a command at different times.
tests/system/shard/cmd/test_streams.py tests what Redis 7.0 lacks."""
from compare import Change, known
from moonlib.resp import Node


def new_id(d):
    """Returns a stream ID that is usually greater than all earlier ones."""
    if d.chance(0.1):
        return d.one("0-0", "0-1", "0", "5", "5-*", "abc", "1-2-3", "-1", "", "18446744073709551616-0", "007-08")
    d.unique += 1
    return d.one(f"{d.unique}-{d.below(3)}", f"{d.unique}-*", d.unique)


def highest_id(d):
    d.unique += 1
    return d.unique


def old_id(d):
    """Returns a stream ID that may belong to an existing entry."""
    if d.chance(0.04):
        return d.one("abc", "", "-", "+", "1-x", "18446744073709551615-18446744073709551615")
    return f"{d.below(d.unique + 2)}-{d.one(0, 0, 0, 1, 2)}"


def bound(d):
    return d.one("-", "+", old_id(d), "(" + old_id(d), d.below(d.unique + 2))


def pairs(d):
    if d.chance(0.5):
        return ["a", d.value(), "b", d.value()]  # Other entries have the same fields.
    return d.several(lambda: [d.field(), d.value()], 1, 4)


def trim(d):
    """Returns trimming options: exact, or with "~", which may remove only whole nodes."""
    words = [d.one("MAXLEN", "MAXLEN", "MINID"), *d.maybe(0.5, d.one("=", "~", "~"))]
    words.append(d.one(d.below(12), old_id(d), d.below(300)) if words[0] == "MINID" else d.one(d.below(12), d.count(), 150))
    return words + d.maybe(0.15, "LIMIT", d.count)


def many(d):
    """Returns XADD arguments with enough fields to fill several nodes."""
    return [d.key("x"), new_id(d), *[word for i in range(100 + d.below(200)) for word in (f"f{i}", d.value())]]


def group(d):
    return "g1" if d.chance(0.85) else d.one("g2", "", "none")


def consumer(d):
    return d.one("c1", "c1", "c2", "c3", "")


def min_idle(d):
    """Returns a min-idle-time that does not depend on timing: it matches all entries, or only those made old by IDLE or TIME."""
    return d.one(0, 0, 0, 3600000) if d.chance(0.95) else d.one("-5", "abc", "")


def group_place(d):
    return [d.one("0", "0", "$", old_id(d)), *d.maybe(0.2, "ENTRIESREAD", d.one(0, -1, -2, "abc"))]


def claimed(d):
    options = d.some(["IDLE", d.one(0, 7200000, -1, "abc")], ["TIME", d.one(0, 1000, "abc")], ["RETRYCOUNT", d.one(0, 7, "abc")], ["FORCE"], ["JUSTID"],
                     ["LASTID", lambda: old_id(d)], probability=0.15)
    return [d.key("x"), group(d), consumer(d), min_idle(d), *d.several(lambda: old_id(d), 1, 5), *options, *d.maybe(0.02, "WHAT")]


def pending_range(d):
    return [*d.maybe(0.2, "IDLE", lambda: min_idle(d)), bound(d), bound(d), d.count(), *d.maybe(0.4, lambda: consumer(d))]


GENERATORS = {
    "XACK": [lambda d: [d.key("x"), group(d), *d.several(lambda: old_id(d), 1, 4)]],
    "XADD": [lambda d: [d.key("x"), new_id(d), *pairs(d)], lambda d: [d.exactly("x"), new_id(d), *pairs(d)],
             lambda d: [d.key("x"), *d.some(["NOMKSTREAM"], trim(d)), new_id(d), *pairs(d)],
             lambda d: many(d) if d.chance(0.2) else [d.exactly("x"), new_id(d), "a", d.large()]],
    "XAUTOCLAIM": [lambda d: [d.key("x"), group(d), consumer(d), min_idle(d), d.one("0", "0-0", "-", "+", old_id(d), "(" + old_id(d)),
                              *d.some(["COUNT", d.one(1, 2, 5, 50, 0, "abc")], ["JUSTID"])]],
    "XCLAIM": [claimed],
    "XDEL": [lambda d: [d.key("x"), *d.several(lambda: old_id(d), 1, 3)]],
    "XGROUP|CREATE": [lambda d: [d.key("x"), group(d), *group_place(d), *d.maybe(0.4, "MKSTREAM")]],
    "XGROUP|CREATECONSUMER": [lambda d: [d.key("x"), group(d), consumer(d)]],
    "XGROUP|DELCONSUMER": [lambda d: [d.key("x"), group(d), consumer(d)]],
    "XGROUP|DESTROY": [lambda d: [d.key("x"), group(d)]],
    "XGROUP|SETID": [lambda d: [d.key("x"), group(d), *group_place(d)]],
    "XINFO|CONSUMERS": [lambda d: [d.key("x"), group(d)]],
    "XINFO|GROUPS": [lambda d: [d.key("x")]],
    "XINFO|STREAM": [lambda d: [d.key("x")], lambda d: [d.key("x"), "FULL", *d.maybe(0.7, "COUNT", d.one(0, 0, 2, -1, "abc"))]],
    "XLEN": [lambda d: [d.key("x")]],
    "XPENDING": [lambda d: [d.key("x"), group(d)], lambda d: [d.key("x"), group(d), *pending_range(d)]],
    "XRANGE": [lambda d: [d.key("x"), bound(d), bound(d), *d.maybe(0.4, "COUNT", d.count)], lambda d: [d.key("x"), "-", "+"]],
    "XREAD": [lambda d: [*d.maybe(0.4, "COUNT", d.count), *d.maybe(0.15, "BLOCK", d.one(1, 2, -1, "abc")), "STREAMS", *streams(d)]],
    "XREADGROUP": [lambda d: ["GROUP", group(d), consumer(d), *d.maybe(0.4, "COUNT", d.count), *d.maybe(0.1, "BLOCK", d.one(1, 2, -1, "abc")), *d.maybe(0.15, "NOACK"),
                              "STREAMS", *group_streams(d)]],
    "XREVRANGE": [lambda d: [d.key("x"), bound(d), bound(d), *d.maybe(0.4, "COUNT", d.count)], lambda d: [d.key("x"), "+", "-"]],
    # The ID is never below a deleted one, because Redis 7.0 does not refuse that.
    "XSETID": [lambda d: [d.key("x"), d.one(highest_id(d), highest_id(d), "abc"),
                          *d.maybe(0.4, "ENTRIESADDED", d.count, "MAXDELETEDID", lambda: old_id(d))]],
    "XTRIM": [lambda d: [d.key("x"), *trim(d)]],
}


def read_from(d):
    """Returns an ID to read from. It is never "+", which only Redis 7.4 and later accept."""
    return "-" if (drawn := old_id(d)) == "+" else drawn


def streams(d):
    keys = d.keys("x", tagged=True)
    return [*keys, *[d.one("$", "0", read_from(d)) for _ in range(len(keys) + (1 if d.chance(0.03) else 0))]]


def group_streams(d):
    keys = d.keys("x", tagged=True)
    return [*keys, *[d.one(">", ">", ">", "0", read_from(d)) for _ in keys], *d.maybe(0.03, "0")]


WEIGHTS = {"XADD": 20, "XTRIM": 0.5, "XSETID": 0.5, "XDEL": 2, "XGROUP|CREATE": 4, "XGROUP|DESTROY": 0.3, "XGROUP|DELCONSUMER": 0.5, "XREADGROUP": 8}

BLOCKING = {"XREAD", "XREADGROUP"}

NOT_IN_REFERENCE = {"XACKDEL": "8.2", "XCFGSET": "8.6", "XDELEX": "8.2", "XIDMPRECORD": "8.6", "XNACK": "8.8"}

# XINFO fields that Redis 7.0 lacks, that describe its radix tree, or that it counts less exactly after XTRIM. tests/system/shard/cmd/test_streams.py
# tests them. Redis 7.0 also omits some consumers without pending entries.
LEFT_OUT = {b"radix-tree-nodes", b"active-time", b"inactive", b"idmp-duration", b"idmp-maxsize", b"pids-tracked", b"iids-tracked", b"iids-added",
            b"iids-duplicates", b"nacked-count", b"lag", b"entries-read"}
TIMES = {b"seen-time", b"idle"}
TIME_MS_MIN = 10 ** 12


def facts(node):
    """Returns an XINFO reply without the parts that depend on when it was requested."""
    if not node.is_aggregate:
        return node.kind, "a time" if node.kind == ":" and node.held > TIME_MS_MIN else node.held
    if not node.held or node.held[0].held not in (b"length", b"name"):
        return node.kind, [told for one in node.held if (told := facts(one)) is not None]
    told = {name.held: value for name, value in zip(node.held[::2], node.held[1::2]) if name.held not in LEFT_OUT}
    count = told.get(b"pending", told.get(b"pel-count"))
    if (b"idle" in told or b"seen-time" in told) and b"groups" not in told and count.held in (0, []):
        return None
    if b"consumers" in told and not told[b"consumers"].is_aggregate:
        del told[b"consumers"]
    return node.kind, {name: "a time" if name in TIMES else facts(value) for name, value in told.items()}


def same_facts(oracle, moon):
    return facts(oracle) == facts(moon)


def same_pending(oracle, moon):
    """Compares two XPENDING replies, ignoring the idle times."""
    def without_idle(node):
        return [one.held[:2] + one.held[3:] if one.is_aggregate and len(one.held) == 4 else one for one in node.held]
    return oracle.is_aggregate and moon.is_aggregate and without_idle(oracle) == without_idle(moon)


RULES = {"XINFO": same_facts, "XPENDING": same_pending, "XGROUP": lambda oracle, moon: known("xgroup", oracle, moon)}


def begins(node, begin):
    """Returns whether the reply's text starts with `begin`. It may be an error, or a string if a script's pcall caught it."""
    return isinstance(node, Node) and isinstance(node.held, bytes) and node.held.startswith(begin)


DIFFERENCES = [
    Change("claiming-consumer",
           lambda fact, oracle, moon: fact == "xgroup" and (oracle.held, moon.held) == (1, 0)),
    Change("xread-unbalanced",
           lambda fact, oracle, moon: begins(oracle, b"ERR Unbalanced XREAD") and begins(moon, b"ERR Unbalanced")),
]

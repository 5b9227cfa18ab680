"""The server commands."""

INFO_DIFFERENCES = {
    ("command|getkeys", "arity"): "-3 since 7.2: a command may have no arguments",
    ("command|getkeysandflags", "arity"): "-3 since 7.2: a command may have no arguments",
    ("config|resetstat", "tips"): "told to all nodes since 7.2",
    ("config|rewrite", "tips"): "told to all nodes since 7.2",
    ("readonly", "arity"): "Moon takes MAXLAG and AFTER",
    ("wait", "flags"): "scripts may call it since 7.2",
    ("wait", "acl categories"): "it blocks since 7.2",
}


def both_count(oracle, moon):
    """Each server has its own size for a value, but both must agree on whether it exists."""
    return oracle.kind == moon.kind == ":" and moon.held > 0


GENERATORS = {
    "MEMORY|USAGE": [lambda d: [d.any_key(), *d.some(["SAMPLES", d.one("0", "5", "-1", "x")], ["samples"], ["BAD", "1"], probability=0.3)]],
}
WEIGHTS = {"MEMORY|USAGE": 0.3}
RULES = {"MEMORY": both_count, "MEMORY|USAGE": both_count}

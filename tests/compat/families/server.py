"""The server commands."""

INFO_DIFFERENCES = {
    ("cluster|replicate", "arity"): "Moon takes NO ONE, as Valkey does",
    ("exec", "arity"): "Moon takes conditions, as Valkey does",
    ("readonly", "arity"): "Moon takes MAXLAG and AFTER",
    ("cluster|migration", "arity"): "its STATUS needs no further word",
    ("cluster|migration", "flags"): "scripts may not call it",
    **{(f"cluster|{name}", "flags"): "it waits until the node has loaded its data"
       for name in "count-failure-reports info keyslot links myid myshardid nodes replicas shards slaves slots".split()},
    **{(name, "flags"): "clients may subscribe at maxmemory" for name in ("psubscribe", "ssubscribe", "subscribe")},
}


def both_count(oracle, moon):
    """Each server has its own size for a value, but both must agree on whether it exists."""
    return oracle.kind == moon.kind == ":" and moon.held > 0


GENERATORS = {
    "MEMORY|USAGE": [lambda d: [d.any_key(), *d.some(["SAMPLES", d.one("0", "5", "-1", "x")], ["samples"], ["BAD", "1"], probability=0.3)]],
}
WEIGHTS = {"MEMORY|USAGE": 0.3}
RULES = {"MEMORY": both_count, "MEMORY|USAGE": both_count}

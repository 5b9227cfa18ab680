"""Reads all data of a server through the protocol, in the form of the samples' expected.json: DB/KEY → {type, expires, value}, plus
`field-expires` for hashes and sets whose elements have TTLs, and `blessed` for keys that BLESS protects. Each byte becomes one Latin-1 character."""
from moonlib.resp import ReplyError

READS = {
    "string": ("GET",), "list": ("LRANGE", 0, -1), "set": ("SMEMBERS",), "hash": ("HGETALL",),
    "zset": ("ZRANGE", 0, -1, "WITHSCORES"), "stream": ("XLEN",),
}


def read_of(kind, key):
    """Returns the command that reads a key of this type. For an engine's type, it reads the value's digest."""
    return (READS[kind][0], key, *READS[kind][1:]) if kind in READS else ("DEBUG", "DIGEST-VALUE", key)


def text(v):
    return v.decode("latin-1")


def shaped(kind, held):
    if kind == "string":
        return text(held)
    if kind == "stream" or kind not in READS:
        return held
    items = [text(v) for v in held]
    if kind == "set":
        return sorted(items)
    if kind == "list":
        return items
    pairs = [list(pair) for pair in zip(items[::2], items[1::2])]
    return sorted(pairs) if kind == "hash" else [[member, float(score)] for member, score in pairs]


def stream(client, key):
    """Returns a stream's entries, counters and consumer groups."""
    facts = pairs_of(client.call("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    groups = {}
    for group in map(pairs_of, facts["groups"]):
        groups[text(group["name"])] = {
            "last": text(group["last-delivered-id"]), "read": group["entries-read"],
            "pending": [[text(entry), text(consumer), *rest] for entry, consumer, *rest in group["pending" if "pending" in group else "pel"]],
            "consumers": [text(pairs_of(consumer)["name"]) for consumer in group["consumers"]]}
    return {"entries": [[text(entry), [text(v) for v in fields]] for entry, fields in client.call("XRANGE", key, "-", "+")],
            "last": text(facts["last-generated-id"]), "added": facts["entries-added"], "max-deleted": text(facts["max-deleted-entry-id"]),
            "groups": groups}


def pairs_of(flat):
    return {text(name): value for name, value in zip(flat[::2], flat[1::2])}


def times_of_elements(client, kind, key, value):
    """Returns the expiry times of a hash's fields or a set's members, or {} if the server does not support them."""
    names = value if kind == "set" else [field for field, _ in value]
    command, word = ("SPEXPIRETIME", "MEMBERS") if kind == "set" else ("HPEXPIRETIME", "FIELDS")
    (times,) = client.pipeline([(command, key, word, len(names), *(name.encode("latin-1") for name in names))])
    return {} if isinstance(times, ReplyError) else {name: time for name, time in zip(names, times) if time >= 0}


def contents(client, databases=16):
    found = {}
    for db in range(databases):
        client.call("SELECT", db)
        keys = client.call("KEYS", "*")
        kinds = [kind.decode() for kind in client.pipeline([("TYPE", key) for key in keys])]
        times = client.pipeline([("PEXPIRETIME", key) for key in keys])
        held = client.pipeline([read_of(kind, key) for key, kind in zip(keys, kinds)])
        blessings = client.pipeline([("BLESS", "GET", key) for key in keys])
        for key, kind, time, value, blessing in zip(keys, kinds, times, held, blessings):
            if kind == "string" and value is None:  # It has gone meanwhile, which a caller that waits for a change must bear.
                continue
            entry = found[f"{db}/{text(key)}"] = {"type": kind, "expires": time, "value": shaped(kind, value)}
            if kind == "stream":
                entry["value"] = stream(client, key)
            if blessing == [b"NO-EVICT"]:
                entry["blessed"] = True
            if kind in ("hash", "set") and (timed := times_of_elements(client, kind, key, entry["value"])):
                entry["field-expires"] = timed
    client.call("SELECT", 0)
    for library in client.call("FUNCTION", "LIST", "WITHCODE"):
        facts = dict(zip(library[::2], library[1::2]))
        found[f"functions/{text(facts[b'library_name'])}"] = text(facts[b"library_code"])
    scripts, = client.pipeline([("GRAPH.UDF", "LIST", "WITHCODE")])
    for library in [] if isinstance(scripts, ReplyError) else scripts:  # Redis and the last release have no JavaScript libraries.
        found[f"functions/{text(library[1])}"] = "#!javascript\n" + text(library[5])
    return found

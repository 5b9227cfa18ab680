"""Generates valid commands from the syntax that the node reports in COMMAND DOCS, so a new command is included automatically.

An argument is picked from WORDS by its name. A command whose arguments depend on each other has a line in recipes.py."""
import random
import struct

from recipes import LEFT_OUT, RECIPES, WEIGHTS

# These command groups are not generated, because the storm's clients and events use them.
GROUPS_LEFT_OUT = {"server", "connection", "cluster", "transactions", "cdc"}
ALSO_DRAWN = {"flushdb", "swapdb", "dbsize", "memory|usage"}

KINDS = {"string": "s", "bitmap": "s", "hyperloglog": "p", "hash": "h", "list": "l", "set": "t", "sorted-set": "z", "geo": "g",
         "stream": "x", "vector_set": "v", "graph": "n", "queue": "q", "search": "u",
         "bf": "b", "cf": "k", "cms": "m", "topk": "o", "tdigest": "d", "timeseries": "e", "json": "j", "array": "y"}
TAGS = ("{a}", "{b}", "{c}", "{d}")
LONG_SECONDS, YEAR_2100 = 100_000, 4102444800
MEMBERS = ("a", "b", "c", "1", "2", "-7", "m" * 70, b"\x00\xff")
TEXTS = ("red fox", "green frog", "red", "7", "1.5", "", "v" * 300, "w" * 5000)
DOCUMENTS = ('{"text":"red fox","tag":["red","frog"],"number":3,"list":[1,2,3],"more":{"flag":true,"number":1},"vector":[1,2,3,4]}',
             '{"text":"%s","number":1.5,"list":%s,"more":null}' % ("green frog " * 100, list(range(12000))))
COUNTERS = {"numkeys", "numfields", "numids", "num-vertices"}


def one_of(*choices):
    return lambda d: d.rng.choice(choices)


def between(low, high):
    return lambda d: d.rng.randint(low, high)


def stream_id(d):
    return f"{d.rng.randint(1, 12)}-0"


def word(d):
    return d.rng.choice(("red", "fox", "frog"))


# Argument values by the argument's name, or by "group name" where the name has another meaning in that group. Every expiry is either
# before the copies are compared, or days later.
WORDS = {
    "seconds": one_of(0, *range(LONG_SECONDS, LONG_SECONDS + 9)),
    "milliseconds": one_of(1, 20, *range(LONG_SECONDS * 1000, LONG_SECONDS * 1000 + 4)),
    "unix-time-seconds": one_of(1, *range(YEAR_2100, YEAR_2100 + 9)),
    "unix-time-milliseconds": one_of(1, *range(YEAR_2100 * 1000, YEAR_2100 * 1000 + 9)),
    "timeout": one_of(0.002), "cursor": one_of(0), "db": between(0, 1), "destination-db": between(0, 1),
    "index1": between(0, 1), "index2": between(0, 1), "start": between(-3, 3), "stop": between(-3, 3), "end": between(-3, 3),
    "index": between(-3, 3), "offset": between(0, 40), "bit": between(0, 1), "bitmap value": between(0, 1),
    "encoding": one_of("u8", "i5"), "min": one_of("-inf", 0, "(1"), "max": one_of("+inf", 5, "(3"),
    "score": one_of(0, 1, 2.5, -1, "inf", 1766714400987), "longitude": one_of(13.3, 13.4, 15.1), "latitude": one_of(38.1, 37.5),
    "radius": one_of(1, 500), "float": one_of(0.1, -2), "lowerbound": one_of(-50), "upperbound": one_of(50),
    "value": one_of(*TEXTS), "member": one_of(*MEMBERS), "element": one_of(*MEMBERS), "pivot": one_of(*MEMBERS),
    "member1": one_of(*MEMBERS), "member2": one_of(*MEMBERS), "field": one_of("text", "tag", "f", "other"),
    "pattern": one_of("*", "*1*", "h:*"), "type": one_of("hash", "KNOWS"), "group": one_of("g", "g", "g2"), "consumer": one_of("ann", "bob"),
    "id": stream_id, "stream-id": stream_id, "last-id": one_of("13-0", "14-0"), "lastid": stream_id, "max-deleted-id": one_of("1-0"),
    "stream start": one_of("-", "3-0"), "stream end": one_of("+", "9-0"), "threshold": between(0, 6), "min-idle-time": one_of(0),
    "entries-added": one_of(50), "idmp-duration": one_of(86400), "ifdeq-digest": one_of("0" * 16), "ifdne-digest": one_of("0" * 16),
    "channel": word, "shardchannel": lambda d: d.key("c"), "word": word, "text": word, "search start": one_of("r", "f"),
    "search index-name": one_of("hashes", "second", "alias"), "alias": one_of("alias"), "dictionary": one_of("words"),
    "search field": one_of("tag"), "search query": one_of("*", "red", "@tag:{red}", "@number:[1 5]", "fo*", "-frog", "red fo*", "(red|frog) fox",
                                                           "(re* fox)=>{$slop: 1; $inorder: true}", "@tag|f:{red}"),
    "dialect": one_of(2),
    "search group": word, "attributes": one_of('{"year": 7}', ""), "vector_set start": one_of("-"),
    "vector_set end": one_of("+"), "graph id": between(0, 5), "graph source": between(0, 5), "graph target": between(0, 5),
    "graph json": one_of('{"age": 4, "name": null}'),
    "graph start": between(0, 5), "graph field": one_of("embedding"), "label": one_of("Person", "City"), "property": one_of("name", "age"),
    "vector": lambda d: d.vector(), "blob": lambda d: d.vector(), "similarity": one_of(0.1), "alpha": one_of(0.5),
    "item": one_of(*MEMBERS, *range(40)), "capacity": one_of(8, 30, 20000), "error_rate": one_of(0.01), "bf error": one_of(0.1),
    "cms error": one_of(0.25), "probability": one_of(0.25), "cms width": one_of(8), "cms depth": one_of(2), "decay": one_of(0.9),
    "iterator": one_of(0, 1), "tdigest value": one_of(1, 2.5, -7, 1e9), "quantile": one_of(0, 0.5, 1), "low_cut_quantile": one_of(0.1),
    "high_cut_quantile": one_of(0.9), "timeseries timestamp": between(0, 400), "timeseries value": one_of(1, 2.5, -7, "nan"),
    "retention": one_of(0, 0, 300), "timeseries size": one_of(48, 4096), "policy": one_of("last", "sum", "block"),
    "timeseries from": one_of(0, 100), "timeseries to": one_of(150, 400), "aggregator": one_of("sum", "max", "last", "twa", "avg"),
    "aggregators": one_of("avg", "twa", "p90"), "duration": one_of(10, 70), "stamp": one_of("+", "~"), "reducer": one_of("sum", "median"),
    "timeseries filter": one_of("Person=1", "City=(1,2.5)"), "timeseries min": one_of(0), "timeseries max": one_of(5),
    "json path": one_of("$", "$", ".", "$.text", "$.number", "$.list", "$.list[0]", "$..number", "$.*", "$.more.flag", "$.list[?(@ > 1)]"),
    "json value": one_of(*DOCUMENTS, "1", "2.5", '"red"', "null"), "indent": one_of(" "), "newline": one_of("\n"), "space": one_of(" "),
    "array index": one_of(0, 1, 2, 70, 2 ** 40), "array start": between(0, 3), "array end": between(0, 80), "array string": word,
    "fieldset-name": one_of("fields"), "array pattern": one_of("r.*", "r*"),
    "library-name": one_of("storm", "second"), "library-name-pattern": one_of("*"), "sha1": one_of("0" * 40),
}


def text_of(docs, field):
    return docs.get(field, b"").decode()


class Table:
    """The commands that are generated, by their full names."""

    def __init__(self, client):
        """`client` speaks RESP3."""
        self.docs = {}
        for name, docs in client.call("COMMAND", "DOCS").items():
            self.docs.update((full.decode(), own) for full, own in docs.get(b"subcommands", {name: docs}).items())
        assert not (unknown := {*LEFT_OUT, *RECIPES, *WEIGHTS} - self.docs.keys()), f"recipes.py names no commands: {unknown}"
        self.names = [name for name in sorted(self.docs) if self.is_drawn(name)]
        self.weights = [WEIGHTS.get(name, 1) for name in self.names]

    def is_drawn(self, name):
        if name in LEFT_OUT or name.endswith("|help"):
            return False
        return name in ALSO_DRAWN or text_of(self.docs[name], b"group") not in GROUPS_LEFT_OUT


class Draw:
    """One client's source of commands."""

    def __init__(self, table, seed):
        self.table, self.rng = table, random.Random(seed)
        self.group = None
        self.tag = None  # If this is set, all keys get this hash tag, because a cluster needs them in one slot.
        self.heard = {}  # This keeps the last reply of each command that later commands build on. See recipes.HEARD.

    def chance(self, probability):
        return self.rng.random() < probability

    def one(self, *choices):
        return self.rng.choice(choices)

    def key(self, kind=None):
        """Returns a key, usually of the type that the command expects."""
        kind = kind or KINDS.get(self.group) or self.one(*KINDS.values())
        if self.chance(0.01):
            kind = self.one(*KINDS.values())
        return f"{kind}:{self.rng.randint(1, 2)}{self.tag or self.one(*TAGS[:2])}"

    def vector(self):
        return struct.pack("<4f", *(self.rng.randint(1, 9) for _ in range(4)))

    def word(self, name):
        return WORDS[name](self)

    def command(self, name=None):
        name = name or self.rng.choices(self.table.names, self.table.weights)[0]
        docs = self.table.docs[name]
        self.group = text_of(docs, b"group")
        arguments = RECIPES[name](self) if name in RECIPES else self.sequence(docs.get(b"arguments", []))
        return [*name.upper().split("|"), *arguments]

    def sequence(self, arguments):
        """Generates a sequence of arguments. An argument that counts the following items is filled in once they are generated."""
        words, counter = [], None
        for argument in arguments:
            items = self.items(argument)
            if counter is not None and b"multiple" in argument.get(b"flags", ()) and b"token" not in argument:
                words[-1] = len(items) if counter in COUNTERS else sum(map(len, items))
            name = text_of(argument, b"name")
            counter = name if items and (name in COUNTERS or name == "count") else None
            words += [word for item in items for word in item]
        return words

    def items(self, argument):
        flags, token = argument.get(b"flags", ()), [text_of(argument, b"token")] if b"token" in argument else []
        if token == ["SKIPINITIALSCAN"] or (b"optional" in flags and not self.chance(0.25)):
            return []  # SKIPINITIALSCAN is never used, because it skips documents that a restart would index.
        count = self.rng.randint(1, 3) if b"multiple" in flags else 1
        if token in (["BLOCK"], ["TIMEOUT"]):
            return [[*token, 2 if token == ["BLOCK"] else 30_000]]
        return [(token if i == 0 or b"multiple_token" in flags else []) + self.value(argument) for i in range(count)]

    def value(self, argument):
        kind, name = text_of(argument, b"type"), text_of(argument, b"name")
        if kind == "pure-token":
            return []
        if kind == "block":
            return self.sequence(argument[b"arguments"])
        if kind == "oneof":
            return [word for item in self.items(self.one(*argument[b"arguments"])) for word in item]
        draw = WORDS.get(f"{self.group} {name}", None if kind == "key" else WORDS.get(name))
        if draw is None:
            return [self.key() if kind == "key" else self.rng.randint(1, 4)]
        return [draw(self)]

"""Generates the storm's commands and multiplies their cost: repeated arguments, large numbers, long words and nested patterns.

A request stays below REQUEST_BYTES, and a value below about 400 KB. So a command that takes long, or much memory, has amplified its
input."""
import json
import re
import struct

from grammar import Draw, text_of
from recipes import JSON_SCHEMA, RECIPES, SCHEMA

REQUEST_BYTES, MANY, ELEMENTS = 200_000, 3000, 5000
NUMBERS = (1000, 32_000, 10 ** 6, 10 ** 8, 2 ** 31 - 1, 2 ** 32 - 1, 2 ** 40, 2 ** 62, 2 ** 63 - 1, -10 ** 6, -10 ** 8, -2 ** 62, 1e-300, 0.999999999, 1e300)
LONG_WORDS = ("a" * 60_000, "a " * 20_000, " ".join(f"w{i}" for i in range(8000)), ",".join(map(str, range(8000))), "*a" * 2000 + "b", "*" + "a" * 3000 + "b",
              "*[" + "b" * 20_000 + "]", "(a*)*b", "(a|aa)+$b", "(.*){50}b", "9" * 4000)
LONG_KEY = "k" * 45_000  # This follows the kind and the number of a long key.
DEEP = '{"a":' * 100 + json.dumps({"text": "word " * 4000, "number": 1, "list": list(range(300))}) + "}" * 100
WIDE = json.dumps({"text": "a" * 20_000, "tag": [f"t{i}" for i in range(1000)], "number": 3, "list": list(range(ELEMENTS)),
                   "more": {f"k{i}": {"number": i} for i in range(1000)}, "deep": json.loads(DEEP), "vector": [1, 2, 3, 4]})
PATHS = ("$..*", "$..*..*", "$..*..*..*..text", "$..list[*]", "$.list[*]", "$[" + ",".join(['"list"'] * 2000) + "]", "$[" + ",".join(['"text"'] * 2000) + "]",
         "$.list[" + ",".join(["0:5000"] * 1000) + "]", "$..[?(@..*)]", "$.list[?(@ == $..number)]", "$.list[?($.more == $.more)]", '$..*[?($.text =~ "(a*)*b")]',
         "$.list[?(" + " || ".join(["@ == -1"] * 3000) + ")]", "$.list[?(@ in $.list)]", "$.list[?($.list subsetof $.list)]", "$.list[?(length($.text) == @)]")
SEARCHES = ("|".join(["w*"] * 500), " ".join(["*w*"] * 500), " ".join(["%%%wxyz%%%"] * 300), "|".join(["@number:[-inf inf]"] * 500), " ".join(["-red"] * 500),
            "w'" + "*a" * 500 + "b'", "@tag:{" + "|".join(["*t*"] * 500) + "}", '"' + "a " * 1000 + '"', "(" + "a " * 500 + ")=>{$slop: 1000}", "~" * 100 + "red",
            " ".join(["-exists($..none)"] * 500))
DOUBLED = "WITH {} AS a " + "WITH a + a AS a " * 40 + "RETURN size(a)"
CYPHER = ("MATCH (a), (b), (c), (d) RETURN count(*)", "MATCH (a), (b), (c) RETURN a, b, c", "MATCH p = (a)-[*]-(b) RETURN collect(p)", "RETURN range(1, 1000000000)",
          "UNWIND range(1, 100000) AS i UNWIND range(1, 100000) AS k CREATE (:N {i: i})", DOUBLED.format("'aa'"), DOUBLED.format("[1]"),
          "WITH [1] AS a " + "WITH [a, a] AS a " * 40 + "RETURN a", "WITH [1] AS a " + "WITH [a, a] AS a " * 40 + "RETURN DISTINCT a = a",
          "WITH [1] AS a " + "WITH [a, a] AS a " * 40 + "RETURN toJSON(a)", "WITH range(1, 50000) AS a RETURN [x IN a WHERE x IN a]",
          "MATCH (a), (b), (c) RETURN a.name ORDER BY b.age, c.age", "RETURN '" + "a" * 50_000 + "' =~ '(a*)*b'", "MATCH " + ", ".join(f"(a{i})" for i in range(2000)) + " RETURN 1",
          "MATCH (a)" + "--()" * 2000 + " RETURN 1", "WITH '" + "a" * 50_000 + "' AS a RETURN replace(a, 'a', a)", "RETURN " + " + ".join(["1"] * 20_000),
          "WITH '" + "a" * 50_000 + "' AS a MATCH (n) SET n.name = a", "MATCH (a), (b) CREATE (a)-[:KNOWS]->(b)", " UNION ".join(["MATCH (a) RETURN a"] * 2000),
          "RETURN " + ", ".join(f"1 AS c{i}" for i in range(10_000)), "MATCH (a), (b) WITH a, b MATCH p = allShortestPaths((a)-[*]-(b)) RETURN count(p)")
LUA = ("return string.rep('a', 2^30)", "local a = 'a' while true do a = a .. a end", "local t = {} for i = 1, 2^30 do t[i] = {} end", "while true do end",
       "local t = {1} for i = 1, 40 do t = {t, t} end return t", "local t = {1} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
       "local t = {1} for i = 1, 15 do t = {t, t, t, t} end return cmsgpack.pack(t)", "return string.find(string.rep('a', 5000), '.-.-.-.-b')",
       "local a, t = string.rep('a', 2^20), {} for i = 1, 5000 do t[i] = a end return t", "local a, t = string.rep('a', 2^20), {} for i = 1, 5000 do t[i] = a end redis.call('rpush', 'l', unpack(t))",
       "local a, t = string.rep('a', 2^20), {} for i = 1, 1000 do t[i] = a end redis.call('exists', unpack(t))")
STEPS = (["APPLY", "format('%s%s', @text, @text)", "AS", "text"] * 40, ["APPLY", "split(@text, ' ')", "AS", "a"] * 2000, ["SORTBY", 1, "@number", "MAX", 10 ** 6] * 1000,
         ["APPLY", "split(@text, ' ')", "AS", "a", "APPLY", "@a", "AS", "b", "APPLY", "@a", "AS", "c", "GROUPBY", 3, "@a", "@b", "@c"],
         ["GROUPBY", 1, "@number", *["REDUCE", "TOLIST", 1, "@text"] * 1000], ["GROUPBY", 1, "@number", *["REDUCE", "COUNT_DISTINCTISH", 1, "@text"] * 1000])
HAS_LANGUAGE = ("eval", "eval_ro", "graph.query", "graph.ro_query", "graph.explain", "graph.profile", "ft.search", "ft.aggregate", "ft.profile", "ft.explain",
                "ft.spellcheck", "ft.create", "argrep", "sort", "sort_ro")
NUMBER = re.compile(r"[-+(]?(\d+(\.\d+)?|inf)")


def pairs(make, count=ELEMENTS):
    return [word for i in range(count) for word in make(i)]


def vector(i):
    return struct.pack("<4f", i % 7 + 1, i % 11, i % 13, i % 17)


def large_value(kind, key):
    """Returns the commands that create a large value of this kind (grammar.KINDS)."""
    long = "a" * 50_000
    return {
        "s": lambda: [("SET", key, "a" * 200_000)],
        "p": lambda: [("PFADD", key, *range(ELEMENTS))],
        "h": lambda: [("HSET", key, "text", "a w1 red " * 5000, "tag", long, "f", long, LONG_WORDS[0], 1, "number", 1, "vector", vector(1), *pairs(lambda i: (i, i)))],
        "l": lambda: [("RPUSH", key, long, *range(ELEMENTS), long)],
        "t": lambda: [("SADD", key, long, "a", *range(ELEMENTS))],
        "z": lambda: [("ZADD", key, 0, long, 1, "a", *pairs(lambda i: (i % 5, i)))],
        "g": lambda: [("GEOADD", key, 13.3, 38.1, "a", *pairs(lambda i: (13 + i / 9000, 38, i)))],
        "x": lambda: [*[("XADD", key, f"{i + 1}-0", "f", i if i > 11 else long[:20_000]) for i in range(ELEMENTS)], ("XGROUP", "CREATE", key, "g", 0),
                      ("XGROUP", "CREATE", key, LONG_WORDS[0], 0), ("XREADGROUP", "GROUP", LONG_WORDS[0], "ann", "COUNT", 1000, "STREAMS", key, ">"),
                      *[("XGROUP", "CREATE", key, i, 0) for i in range(300)], ("XREADGROUP", "GROUP", "g", "ann", "COUNT", 2000, "STREAMS", key, ">")],
        "v": lambda: [("VADD", key, "FP32", vector(i), i or "a", "EF", 10, "SETATTR", json.dumps({"year": i, "text": "" if i else long})) for i in range(500)],
        "n": lambda: [("GRAPH.QUERY", key, "UNWIND range(0, 499) AS i CREATE (:Person {name: toString(i), age: i})"),
                      ("GRAPH.QUERY", key, "MATCH (a), (b) WHERE a.age < 30 AND b.age < 30 CREATE (a)-[:KNOWS]->(b)")],
        "q": lambda: [("MQ", "CREATE", key), ("MQ", "PUSH", key, "f", long), *[("MQ", "PUSH", key, "f", i) for i in range(1000)]],
        "u": lambda: [("FT.SUGADD", key, f"r{i}" + "a" * 40, 1) for i in range(2000)],
        "b": lambda: [("BF.RESERVE", key, 0.01, 2, "EXPANSION", 1), ("BF.MADD", key, *range(500))],
        "k": lambda: [("CF.RESERVE", key, 1000, "BUCKETSIZE", 255, "MAXITERATIONS", 65535), ("CF.INSERT", key, "ITEMS", *range(1000))],
        "m": lambda: [("CMS.INITBYDIM", key, 100, 500), ("CMS.INCRBY", key, "a", 1)],
        "o": lambda: [("TOPK.RESERVE", key, 1000, 500, 20, 0.99), ("TOPK.ADD", key, long, *range(1000))],
        "d": lambda: [("TDIGEST.CREATE", key, "COMPRESSION", 2000), ("TDIGEST.ADD", key, *range(ELEMENTS))],
        "e": lambda: [("TS.CREATE", key, "DUPLICATE_POLICY", "last", "LABELS", "Person", 1, "City", 1, *pairs(lambda i: (f"l{i}", "a" * 100), 100)),
                      ("TS.MADD", *pairs(lambda i: (key, i * 3, i / 7), 4 * ELEMENTS)), ("TS.ADD", key, 2 ** 50, 1)],
        "j": lambda: [("JSON.SET", key, "$", WIDE)],
        "y": lambda: [("ARSET", key, 0, long, *range(ELEMENTS)), ("ARSET", key, 2 ** 40, long)],
    }.get(kind, list)()


def indexes(tag):
    """Returns commands that give searches something to find: an index of hashes and one of JSON, each with small documents and words."""
    return [*[("HSET", f"h:doc{i}{tag}", "text", f"red a w{i} w{i}x a " * 3, "tag", f"red,t{i}", "number", i, "vector", vector(i)) for i in range(1000)],
            ("FT.CREATE", "hashes", "PREFIX", 1, "h:", *SCHEMA), ("FT.ALIASADD", "alias", "hashes"), ("FT.CREATE", "second", "ON", "JSON", "PREFIX", 1, "j:", *JSON_SCHEMA),
            ("FT.DICTADD", "words", *(f"w{i}" for i in range(1000)))]


def text(rng, count):
    """Returns words that are all different, and are tags too."""
    return ", ".join(f"w{rng.getrandbits(28):x}" for _ in range(count))


def field_kind(rng):
    return rng.choice((["TEXT"], ["TAG"], ["TAG", "SORTABLE"], ["TEXT", "NOINDEX"]))


def long_names(command, count=80):
    return [(*command, f"{i}:" + "n" * 500_000) for i in range(count)]


# The operator has loaded this library.
LIBRARY = "#!lua name=memo\nlocal seen = {}\nredis.register_function('remember', function(_, args) seen[args[1]] = true end)"
# What a tenant can build up, each within its quota if the node counts rightly. The functions return commands, of which many are refused.
STATES = {
    "indexes": lambda rng: [("FT.CREATE", f"i{i}", "SCHEMA", "t", *field_kind(rng)) for i in range(rng.choice((40, 80)))],
    "indexes of JSON": lambda rng: [("FT.CREATE", f"j{i}", "ON", "JSON", "SCHEMA", "$..t", "AS", "t", *field_kind(rng), "$.v", "AS", "v", "VECTOR", "HNSW", 6,
                                     "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2") for i in range(60)],
    "names of a field": lambda rng: [("FT.CREATE", f"n{count}", "SCHEMA", *pairs(lambda i: ("t", "AS", f"t{i}", "TAG"), count)) for count in (15, 500)],
    "documents": lambda rng: [*[("HSET", f"d{i}", "t", text(rng, 100)) for i in range(700)], ("MULTI",),
                              *[("FT.CREATE", f"late{i}", "SCHEMA", "t", "TEXT") for i in range(12)], ("EXEC",)],
    "dropped indexes": lambda rng: [*[("HSET", f"d{i}", "t", text(rng, 50)) for i in range(150)],
                                    *[("FT.CREATE", "brief", "SCHEMA", "t", "TEXT"), ("FT.SEARCH", "brief", "w1*"), ("FT.DROPINDEX", "brief")] * 40],
    "definitions": lambda rng: [("MULTI",), ("FT.CREATE", "named", "SCHEMA", "t", "TAG"), *[("FT.ALTER", "named", "SCHEMA", "ADD", i, "TAG") for i in range(300)],
                                *[("FT.CREATE", f"d{i}", "PREFIX", 1, "none", "SCHEMA", "t", "TEXT") for i in range(2000)], ("EXEC",)],
    "aliases": lambda rng: [("FT.CREATE", "named", "SCHEMA", "t", "TEXT"), *[("FT.ALIASADD", f"{i}" + "n" * 100_000, "named") for i in range(300)]],
    "groups": lambda rng: [("EVAL", "for i = 1, 5000 do redis.call('XADD', KEYS[1], i .. '-0', 'a', 1) end", 1, "s"), *[("XGROUP", "CREATE", "s", i, 0) for i in range(150)]],
    "a filter": lambda rng: [("FT.CREATE", "filtered", "FILTER", "+".join(["exists(split(@t))"] * 200), "SCHEMA", "t", "TAG")],
    "indexing errors": lambda rng: [("FT.CREATE", "numbers", "PREFIX", 1, "nn", "SCHEMA", *pairs(lambda i: (i, "NUMERIC"), 200)),
                                    *pairs(lambda i: (("HSET", "n" * 200_000, i, "x"), ("DEL", "n" * 200_000)), 200)],
    "renamed queues": lambda rng: pairs(lambda i: (("MQ", "CREATE", "q" * 200_000), ("RENAME", "q" * 200_000, f"q{i}")), 200),
    "streams": lambda rng: [("XGROUP", "CREATE", f"x{i}", "g", 0, "MKSTREAM") for i in range(150)],
    "compaction rules": lambda rng: [("TS.CREATE", "series"), *pairs(lambda i: (("TS.CREATE", f"t{i}"), ("TS.CREATERULE", "series", f"t{i}", "AGGREGATION", "avg", 1)), 100)],
    "subscriptions": lambda rng: long_names([rng.choice(("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"))]),
    "watched names": lambda rng: long_names(["WATCH"]),
    "tracked names": lambda rng: [("CLIENT", "TRACKING", "ON"), *long_names(["GET"])],
    "short elements": lambda rng: [("RPUSH", "l", *[-4000] * 30_000), *[("COPY", "l", i) for i in range(30)], ("TEMPORAL.RETAIN", "", 10 ** 9)],
    "variables of a library": lambda rng: long_names(["FCALL", "remember", 1, "k"], 120),
    "field sets": lambda rng: [("HIMPORT", "PREPARE", i, *[f"{field:020000}" for field in range(25)]) for i in range(80)],
    "expired history": lambda rng: [("TEMPORAL.RETAIN", "k", 1), *[("SETRANGE", f"k{i % 4}", 100_000, i) for i in range(1500)]],
    "deleted values": lambda rng: pairs(lambda tag: (*[("SETBIT", f"{{{tag}}}{i}", 3_000_000, 1) for i in range(36)],
                                                     (rng.choice(("DEL", "UNLINK")), *[f"{{{tag}}}{i}" for i in range(36)])), 16),
    "vector sets": lambda rng: [*[("VADD", "v", "VALUES", 256, *[rng.randint(-9, 9) for _ in range(256)], i, "BIN") for i in range(257)], *[("COPY", "v", i) for i in range(600)]],
    "overwritten keys": lambda rng: [("SETRANGE", "from", 200_000, 1), *[("SET", i, "v" * 10_000) for i in range(200)], *[("COPY", "from", i, "REPLACE") for i in range(200)]],
    "dead letters": lambda rng: [("MQ", "CREATE", "q"), *[("EVAL", "for i = 1, 5000 do redis.call('XADD', '{q}::mq:dlq', '*', 'a', 1) end", 0)] * 40,
                                 *[("MQ", "DLQ", "REPLAY", "q"), ("MQ", "POP", "q", "COUNT", 10_000)] * 20],
    "long keys": lambda rng: [*[("SET", i, 1) for i in range(80)], *[("RENAME", i, f"{i}" + "n" * 500_000) for i in range(80)]],
}
# Small requests that such a state multiplies.
SPARKS = (
    lambda rng: [("HSET", "doc", "t", text(rng, 25_000)), ("HSET", "doc", "other", 1), ("RENAME", "doc", "moved")],
    lambda rng: [("JSON.SET", "json", "$", json.dumps({"t": text(rng, 20_000), "v": [1, 2]})), ("JSON.SET", "json", "$.v", "[2, 1]")],
    lambda rng: [("TXN", "BEGIN"), *[("HSET", f"draft{i}", "t", text(rng, 20_000)) for i in range(5)],
                 *[("FT.SEARCH", name, "*", "NOCONTENT") for name in ("i2", "n15", "late1", "named")], ("TXN", "ABORT")],
    lambda rng: [("XREADGROUP", "GROUP", i, "worker", "STREAMS", "s", ">") for i in range(150)],
    lambda rng: [("XREADGROUP", "GROUP", "g", "n" * 200_000, "STREAMS", *[f"x{i}" for i in range(150)], *[">"] * 150)],
    lambda rng: [("TS.MADD", *pairs(lambda i: ("series", i + 1, 1), 600)), ("RENAME", "series", "n" * 300_000)],
    lambda rng: [("MULTI",), *[("HGETALL", "moved")] * 1500, ("EXEC",)],
    lambda rng: [("MULTI",), *[("PUBSUB", rng.choice(("CHANNELS", "SHARDCHANNELS")))] * 300, ("DEL", *range(30)), ("EXEC",)],
    lambda rng: [("FT.SEARCH", name, "*", "NOCONTENT") for name in ("i1", "i50", "j1", "j50", "n15", "late0", "late11")],
)


def size_of(words):
    return sum(len(word) if isinstance(word, (str, bytes)) else 4 for word in words) + 7 * len(words)


class Amplifier(Draw):
    """Generates commands with their cost multiplied. Keys with the number 2 hold large values, and the others are absent or small."""

    def __init__(self, table, seed):
        super().__init__(table, seed)
        self.tag, self.repeats = "{a}", 0

    def key(self, kind=None):
        key = super().key(kind)
        return key[:2] + "2" + self.tag if self.chance(0.8) else key

    def items(self, argument):
        items = super().items(argument)
        if not items or b"multiple" not in argument.get(b"flags", ()) or self.repeats == 0 or self.chance(0.3):
            return items
        self.repeats -= 1
        token = [text_of(argument, b"token")] if b"multiple_token" in argument[b"flags"] else []
        repeats, self.repeats = self.repeats, 0
        item = token + self.value(argument)
        self.repeats = repeats
        return items + self.copies(item, REQUEST_BYTES // 2)

    def copies(self, item, room):
        """Returns many copies of an item, either identical or with one of its words replaced by a running number."""
        count, at = min(self.one(MANY // 10, MANY, MANY), room // max(size_of(item), 1)), self.rng.randrange(2 * len(item) + 1)
        return [[*item[:at], i + 1, *item[at + 1:]] if at < len(item) else item for i in range(count)]

    def repeat_some(self, words):
        """Repeats a random run of the command's words. A number just before them may be their count."""
        start = self.rng.randrange(1, len(words))
        end = min(len(words), start + self.one(1, 1, 2, 2, 3, 4, 5))
        more = self.copies(words[start:end], REQUEST_BYTES // 2)
        for at in range(start - 1, max(start - 4, 0), -1):
            if isinstance(words[at], int) and self.chance(0.7):
                words[at] += len(more) * self.one(1, end - start)
                break
        words[end:end] = [word for item in more for word in item]

    def repeat_key(self, words):
        """Names the command's last key, as a large value, many more times. The number of keys and the IDs after STREAMS are kept right."""
        places = [at for at in range(1, min(len(words), 40)) if isinstance(words[at], str) and words[at].endswith(self.tag)]
        if not places:
            return
        at, count = places[-1], self.one(MANY // 10, MANY)
        before = next(at for at in range(at, -1, -1) if at not in places)
        if isinstance(words[before], int):
            words[before] += count
        words += words[-1:] * count * ("STREAMS" in words)
        words[at + 1:at + 1] = [words[at][:2] + "2" + self.tag] * count

    def replace_one(self, words, fits, choices):
        if places := [at for at in range(1, min(len(words), 40)) if fits(words[at]) and words[at - 1] not in ("BLOCK", "TIMEOUT")]:
            words[self.rng.choice(places)] = self.one(*choices)

    def enlarge_number(self, words):
        self.replace_one(words, lambda word: NUMBER.fullmatch(str(word)), NUMBERS)

    def widen_range(self, words):
        if places := [at for at in range(1, min(len(words), 40) - 1) if all(NUMBER.fullmatch(str(word)) for word in words[at:at + 2])]:
            at = self.rng.choice(places)
            words[at:at + 2] = self.one((0, -1), (0, 2 ** 62), (0, 10 ** 6), ("-inf", "+inf"))

    def lengthen_word(self, words):
        self.replace_one(words, lambda word: isinstance(word, (str, bytes)) and not word.isupper() and self.tag not in str(word), LONG_WORDS)

    def lengthen_name(self, words):
        """Replaces a name by the long one that the large values have as a field and as a group."""
        self.replace_one(words, lambda word: isinstance(word, str) and word.islower() and self.tag not in word, LONG_WORDS[:1])

    def lengthen_key(self, words):
        if places := [at for at in range(1, min(len(words), 40)) if isinstance(words[at], str) and words[at].endswith(self.tag)]:
            at = self.rng.choice(places)
            words[at] = words[at][:3] + LONG_KEY + self.tag

    def use_language(self, words):
        """Amplifies the arguments that have their own syntax, such as JSON paths and queries, in ways specific to that syntax."""
        if words[0] == "FT.CREATE" and self.chance(0.5):
            path, kind = self.one(*PATHS), self.one("TEXT", "TAG", "NUMERIC")
            fields = [(path, "AS", f"f{i}", kind) for i in range(min(100, REQUEST_BYTES // 2 // len(path)))]
            words[2:] = ["ON", "JSON", "PREFIX", 1, "j:", "SCHEMA", *(word for field in fields for word in field)]
        elif self.group == "json" or "JSON" in words:
            words += ["$"] * (len(words) == 2)
            self.replace_one(words, lambda word: str(word)[:1] in "$.", PATHS)
            self.replace_one(words, lambda word: str(word)[:1] in '{"' and self.chance(0.5), (DEEP, WIDE, json.dumps("a" * 50_000)))
        elif words[0] == "ARGREP":
            words[2:] = ["-", "+", *[self.one("MATCH", "GLOB", "RE"), self.one(*LONG_WORDS)[-2000:]] * self.one(1, 90), *self.one((), ("NOCASE",))]
        elif words[0].startswith("SORT"):
            pattern = self.one("#", "h:*", "h:2{a}*->text", "*" + "a" * 20_000)
            words[1:] = [self.one("l:2{a}", "t:2{a}", "z:2{a}"), "ALPHA", *["GET", pattern] * min(MANY, REQUEST_BYTES // 2 // len(pattern))]
        elif self.group == "graph" and len(words) == 3:
            words[2] = self.one(*CYPHER)
        elif self.group == "scripting" and len(words) > 2:
            words[1] = self.one(*LUA)
        elif words[0] == "FT.AGGREGATE" and self.chance(0.6):
            words[2:] = ["*", "LOAD", 2, "@text", "@number", *self.one(*STEPS)]
        elif self.group == "search" and len(words) > 2:
            words[2 if words[2] not in ("SEARCH", "AGGREGATE") else -1] = self.one(*SEARCHES)
        else:
            self.enlarge_number(words)

    def amplified(self, name):
        docs, self.repeats = self.table.docs[name], self.one(0, 1, 2)
        self.group = text_of(docs, b"group")
        by_recipe = name in RECIPES and self.chance(0.6)
        words = [name.upper().split("|")[-1], *(RECIPES[name](self) if by_recipe else self.sequence(docs.get(b"arguments", [])))]
        if name == "ft.create":  # The storm's names are taken by indexes().
            words[1] = "third"
        if (name in HAS_LANGUAGE or self.group == "json") and self.chance(0.7):
            self.use_language(words)
        times = self.one(0, 1, 1, 2, 3) if len(words) > 100 else self.one(1, 1, 2, 3)
        return self.changed(name, [*name.upper().split("|")[:-1], *words], times)

    def changed(self, name, request, times=1):
        """Multiplies the cost of a request once more."""
        self.group, at = text_of(self.table.docs[name], b"group"), name.count("|")
        words = request[at:]
        for _ in range(times if len(words) > 1 else 0):
            changed = list(words)
            self.one(self.repeat_some, self.repeat_key, self.enlarge_number, self.widen_range, self.lengthen_word, self.lengthen_name, self.lengthen_key,
                     self.use_language, self.use_language)(changed)
            words = changed if size_of(changed) <= REQUEST_BYTES else words
        return [*request[:at], *words]

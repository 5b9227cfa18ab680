"""Recipes for what a command's syntax does not describe: arguments that depend on each other, and texts in their own language."""
HOUR_MS = 3_600_000
LEFT_OUT = {
    "wait": "it waits for replicas", "waitaof": "it waits for replicas", "migrate": "it needs another node",
    "clusterscan": "it needs a cluster", "pfselftest": "it takes a second", "pfdebug": "it changes encodings only",
    "script|kill": "no script takes long", "function|kill": "no function takes long", "script|debug": "it is not available",
    "ws|auth": "a client is bound for its life", "ws|drop": "it would end the bound client", "mq|publish": "a client draws it in a TXN",
    "delmatch": "a client draws it with a pattern that spares the ledger",
    "himport|discardall": "most HIMPORT SET would then fail", "ft.config": "it is a setting", "graph.config": "it is a setting",
    **{name: "it changes the connection" for name in ("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe")},
}
# Commands that fill the keyspace are frequent, and those that empty it are rare.
WEIGHTS = {"flushdb": 0.01, "swapdb": 0.05, "function|flush": 0.1, "graph.udf|flush": 0.1, "graph.udf|load": 0.2,
           "graph.delete": 0.1, "graph.drop": 0.1, "mq|drop": 0.1,
           "ws|create": 0.1, "del": 0.5, "unlink": 0.5, "hset": 12, "xadd": 10, "xgroup|create": 4, "xreadgroup": 4, "graph.query": 6,
           "mq|create": 3, "mq|push": 6, "mq|pop": 3, "rename": 4, "copy": 4, "ft.search": 6, "vadd": 4, "json.set": 6, "ts.add": 6, "ts.createrule": 2, "geoadd": 3, "zadd": 4,
           "sadd": 4, "rpush": 4, "set": 3, "ft.dropindex": 0.03, "ft.drop": 0.01, "ft._dropifx": 0.01, "ft._dropindexifx": 0.01}
# Commands whose last useful reply is kept in Draw.heard.
HEARD = ("DUMP", "BF.SCANDUMP", "CF.SCANDUMP", "MQ POP", "FUNCTION DUMP", "TEMPORAL.SNAPSHOT_AT", "SCRIPT LOAD", "WS CREATE", "FT.AGGREGATE")

SCHEMA = ("SCHEMA", "text", "TEXT", "tag", "TAG", "number", "NUMERIC", "SORTABLE",
          "vector", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 4, "DISTANCE_METRIC", "L2")
JSON_SCHEMA = ("SCHEMA", "$.text", "AS", "text", "TEXT", "$.tag", "AS", "tag", "TAG", "$..number", "AS", "number", "NUMERIC", "SORTABLE",
               "$.vector", "AS", *SCHEMA[8:])
MARKS = ("HIGHLIGHT", "FIELDS", 1, "text", "HIGHLIGHT", "TAGS", "[", "]", "SUMMARIZE")
KNN = "*=>[KNN 3 @vector $v]"
READS = ("MATCH (a) RETURN count(a)", "MATCH (a)-[*1..2]->(b) RETURN a.name, b.name LIMIT 5")
WRITES = ("CREATE (:Person {name: 'a', age: 1})-[:KNOWS]->(:City {name: 'b'})", "MERGE (a:Person {name: 'c'}) SET a.age = rand()",
          "MATCH (a:City) WITH a LIMIT 1 DETACH DELETE a", "CREATE INDEX FOR (a:Person) ON (a.name)")


def library(d):
    name = d.one("storm", "second")
    return (f"#!lua name={name}\n-- {d.one(1, 2)}\nredis.register_function('{name}', function(k) return redis.call('append', k[1], 'f') end)\n"
            f"redis.register_function{{function_name='{name}_ro', flags={{'no-writes'}}, callback=function(k) return redis.call('type', k[1]) end}}")


def document(d):
    fields = {"text": d.word("value"), "tag": d.word("word"), "number": d.one(1, 3, 1766714400987), "vector": d.vector()}
    if d.chance(0.05):
        fields.update((f"wide{i}", i) for i in range(600))
    return [d.key(), *(word for pair in fields.items() if d.chance(0.8) or pair[0] == "tag" for word in pair)]


def members(d, score=()):
    names = [f"many{i}" for i in range(600)] if d.chance(0.05) else [d.word("member") for _ in range(3)]
    return [d.key(), *(word for name in names for word in (*score, name))]


def two_keys(d):
    kind = d.one(*"shltzxxvnqbode")
    return [d.key(kind), d.key(kind)]


def streams(d, *ids):
    count = d.one(1, 1, 2)
    return [*d.one((), ("COUNT", 2), ("BLOCK", 2), ("MAXCOUNT", 3), ("MAXSIZE", 90)), "STREAMS", *(d.key() for _ in range(count)), *(d.one(*ids) for _ in range(count))]


def leased(d):
    request, reply = d.heard.get("MQ POP", ([None, None, d.key()], [["1-0"]]))
    return [request[2] if d.tag is None or request[2].endswith(d.tag) else d.key(), reply[0][0]]


def heard(d, command, otherwise):
    return d.heard.get(command, (None, otherwise))[1]


def narrowing(d):
    return [*d.one((), (), ("SLOP", d.one(-1, 0, 2))), *d.one((), (), ("INORDER",)), *d.one((), (), ("INFIELDS", 1, "text"))]


def cursor(d):
    request, reply = d.heard.get("FT.AGGREGATE", ([None, "hashes"], None))
    return [d.one("READ", "DEL"), request[1], reply[1] if "WITHCURSOR" in request else 1]


def by_name(d):
    return [d.key(), d.one("-", "[a"), d.one("+", "(c")]


def index(d):
    return d.word("search index-name")


def near(d):
    return ["PARAMS", 2, "v", d.vector()]


def chunk(d, command):
    return [d.key(), *heard(d, command, (1, ""))]


RECIPES = {
    "bf.loadchunk": lambda d: chunk(d, "BF.SCANDUMP"), "cf.loadchunk": lambda d: chunk(d, "CF.SCANDUMP"),
    "cms.merge": lambda d: [d.key(), 2, d.key(), d.key()], "ts.deleterule": lambda d: [d.key(), d.key()],
    "ts.read": lambda d: [d.key(), d.one(0, "+", "$"), *d.one((), ("BLOCK", 2, 2))],
    "hset": document, "sadd": members, "rpush": members, "zadd": lambda d: members(d, [d.word("score")]),
    "rename": two_keys, "copy": lambda d: [*two_keys(d), *d.one((), ("DB", d.word("db"))) * (d.tag is None), "REPLACE"],
    "restore": lambda d: [d.key(), 0, heard(d, "DUMP", ""), "REPLACE"],
    "zlexcount": by_name, "zrangebylex": by_name, "zremrangebylex": by_name, "zrevrangebylex": lambda d: [d.key(), "+", "-"],
    "xadd": lambda d: [d.key(), *d.one((), (), ("MAXLEN", 4)), d.word("id"), "f", d.word("value")] if d.chance(0.97) else [d.key(), "*", "f", 1],
    "xread": lambda d: streams(d, "0", "$"), "xreadgroup": lambda d: ["GROUP", d.word("group"), d.word("consumer"), *streams(d, ">", ">", "0")],
    "xgroup|create": lambda d: [d.key(), d.word("group"), d.one(0, "$"), "MKSTREAM"],
    "eval": lambda d: ["return redis.call('incr', KEYS[1])", 1, d.key("s")], "eval_ro": lambda d: ["return redis.call('type', KEYS[1])", 1, d.key()],
    "script|load": lambda d: ["return redis.call('type', KEYS[1])"], "script|show": lambda d: [heard(d, "SCRIPT LOAD", "")],
    "evalsha": lambda d: [heard(d, "SCRIPT LOAD", ""), 1, d.key()], "evalsha_ro": lambda d: [heard(d, "SCRIPT LOAD", ""), 1, d.key()],
    "function|load": lambda d: ["REPLACE", library(d)], "function|restore": lambda d: [heard(d, "FUNCTION DUMP", ""), "REPLACE"],
    "fcall": lambda d: [d.word("library-name"), 1, d.key("s")], "fcall_ro": lambda d: [d.word("library-name") + "_ro", 1, d.key()],
    "ws|create": lambda d: [d.word("word"), d.one("TAGGED", "SPREAD")], "ws|info": lambda d: [heard(d, "WS CREATE", "")],
    "ws|quota": lambda d: [heard(d, "WS CREATE", ""), "KEYS", d.one(0, 100)],
    "vadd": lambda d: [d.key(), "FP32", d.vector(), d.word("element"), *d.one((), ("SETATTR", d.word("attributes")))],
    "vsim": lambda d: [d.key(), *d.one(("FP32", d.vector()), ("ELE", d.word("element"))), *d.one((), ("FILTER", ".year > 1"))],
    "graph.query": lambda d: [d.key(), d.one(*READS, *WRITES)], "graph.profile": lambda d: [d.key(), d.one(*READS, *WRITES)],
    "graph.ro_query": lambda d: [d.key(), d.one(*READS)], "graph.explain": lambda d: [d.key(), d.one(*WRITES)],
    "graph.bulk": lambda d: [d.key(), *d.one(["BEGIN"], []), 2, 1, 1, 1, b"Person\0\1\0\0\0name\0\3a\0\3b\0", b"KNOWS\0\0\0\0\0" + bytes(16)],
    "graph.udf|load": lambda d: ["REPLACE", d.one("js0", "js1"), f"falkor.register('f', () => {d.one(1, 2)})"],
    "graph.udf|delete": lambda d: [d.one("js0", "js1")], "graph.udf|list": lambda d: d.one([], ["WITHCODE"]),
    "graph.copy": lambda d: [d.key(), d.key()],
    "graph.addnode": lambda d: [d.key(), *d.one((d.word("label"), "name", d.word("word")), (d.one("ada", "bob", 1), "Person", '{"age":3,"tags":["a"]}')),
                                "VECTOR", "embedding", d.vector()],
    "mq|create": lambda d: [d.key(), "MAXDELIVERY", d.one(1, 3), "LEASE", d.one(5, HOUR_MS), "DEDUPWINDOW", HOUR_MS],
    "mq|pop": lambda d: [d.key(), "COUNT", 2, *d.one((), ("BLOCK", 2))], "mq|ack": leased, "mq|nack": leased, "mq|extend": leased,
    "mq|trigger": lambda d: [key := d.key(), *d.one(("",), ("pushed",), ("CMD", 2, "INCR", "s" + key[1:])), "DEBOUNCE", 1],
    "temporal.retain": lambda d: [d.one("s:", "l:1", "z:", "x:"), d.one(0, HOUR_MS, HOUR_MS)],
    "temporal.get": lambda d: [d.key(d.one(*"slzh")), "AS_OF", heard(d, "TEMPORAL.SNAPSHOT_AT", 0)],
    "temporal.history": lambda d: [d.key(d.one(*"slzh")), "COUNT", 5],
    "ft.create": lambda d: ["second", "ON", "JSON", "PREFIX", 1, "j:", *JSON_SCHEMA] if d.chance(0.3) else [
        d.one("hashes", "second"), "PREFIX", 1, d.one("h:", "h:1"), *d.one((), ("TEMPORAL", "RETAIN", HOUR_MS)),
        *d.one((), ("LANGUAGE_FIELD", "f"), ("TEMPORARY", 86400), ("FILTER", "@number!='3.0'")), *SCHEMA],
    "ft.alter": lambda d: [index(d), "SCHEMA", "ADD", d.one("f", "other"), d.one("TEXT", "TAG")],
    "ft.search": lambda d: [index(d), *d.one([d.word("search query"), *narrowing(d), *d.one((), MARKS)], [KNN, *near(d), "DIALECT", 2], ["*", "SORTBY", "number"])],
    "ft.aggregate": lambda d: [index(d), d.word("search query"), *narrowing(d), "GROUPBY", 1, "@tag", "REDUCE",
                               *d.one(("SUM", 1, "@number"), ("COLLECT", 3, "FIELDS", 1, "@number")),
                               *d.one((), ("WITHCURSOR", "COUNT", 1, "MAXIDLE", 200))],
    "ft.cursor": cursor, "ft.profile": lambda d: [index(d), d.one("SEARCH", "AGGREGATE"), "QUERY", d.word("search query")],
    "ft.hybrid": lambda d: [index(d), "SEARCH", "red", "VSIM", "@vector", "$v", *near(d)],
    "ft.cachesearch": lambda d: [index(d), "h:", KNN, "THRESHOLD", 9, *near(d)], "ft.navigate": lambda d: [index(d), KNN, "LINKS", "tag", *near(d)],
    "ft.trace": lambda d: [index(d), "vector", near(d)[-1]],
    "ft.recommend": lambda d: [index(d), "POSITIVE", d.key("h")], "ft.expand": lambda d: [index(d), d.key("h"), "DEPTH", 2],
}
RECIPES.update({"ft._createifnx": RECIPES["ft.create"], "ft._alterifnx": RECIPES["ft.alter"]})

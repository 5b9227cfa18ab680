"""With random documents, changes and queries, Moon must find what a scan of every document finds, on any number of shards."""
import random
import struct

import pytest

from moonlib.found import TAGS, WORDS, Documents, text_of
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.setups import FULL, usually
from moonlib.together import until

ROUNDS = 900 if FULL else 100
KEYS = [f"d:{i}" for i in range(60)]
SCHEMA = "SCHEMA text TEXT NOSTEM tag TAG num NUMERIC SORTABLE".split()


def some_query(rng, depth=0):
    kind = rng.choice(["word", "word", "prefix", "tag", "range", "all"] + ["and", "or", "not"] * (depth < 3))
    if kind in ("and", "or"):
        return (kind, *(some_query(rng, depth + 1) for _ in range(rng.randrange(2, 4))))
    if kind == "not":
        return (kind, some_query(rng, depth + 1))
    if kind == "range":
        return (kind, *sorted(rng.sample(range(-5, 20), 2)))
    return {"word": ("word", rng.choice(WORDS)), "prefix": ("prefix", rng.choice(WORDS)[:2]), "tag": ("tag", rng.choice(TAGS)), "all": ("all",)}[kind]


def some_fields(rng):
    fields = {"text": " ".join(rng.choices(WORDS, k=rng.randrange(1, 9))), "tag": ",".join(rng.sample(TAGS, rng.randrange(1, 3))),
              "num": str(rng.choice([rng.randrange(-5, 20), "bad"] if rng.random() < 0.1 else [rng.randrange(-5, 20)]))}
    return {name: fields[name] for name in rng.sample(sorted(fields), rng.randrange(1, 4))}


def change(rng, c, docs):
    key, other = rng.sample(KEYS, 2)
    kind = rng.random()
    if kind < 0.6:
        fields = some_fields(rng)
        c.call("HSET", key, *(part for pair in fields.items() for part in pair))
        docs.fields.setdefault(key, {}).update(fields)
    elif kind < 0.75:
        c.call("DEL", key)
        docs.fields.pop(key, None)
    elif kind < 0.9:
        name = rng.choice(["text", "tag", "num"])
        c.call("HDEL", key, name)
        docs.fields.get(key, {}).pop(name, None)
        if docs.fields.get(key) == {}:
            del docs.fields[key]
    elif key in docs.fields:
        c.call("RENAME", key, other)
        docs.fields[other] = docs.fields.pop(key)


def compare(rng, c, docs, index="i"):
    q = some_query(rng)
    text = text_of(q)
    total, *keys = c.call("FT.SEARCH", index, text, "NOCONTENT", "LIMIT", 0, 100, "DIALECT", 2)
    assert {k.decode() for k in keys} == docs.find(q), text
    assert total == len(keys), text
    words = rng.sample(WORDS, 2)
    total, *found = c.call("FT.SEARCH", index, " | ".join(words), "WITHSCORES", "NOCONTENT", "LIMIT", 0, 5)
    scores = sorted((docs.score(k, words) for k in docs.find(("or", ("word", words[0]), ("word", words[1])))), reverse=True)
    assert total == len(scores)
    for key, score, best in zip(found[::2], found[1::2], scores):
        assert float(score) == pytest.approx(best, rel=1e-6)
        assert docs.score(key.decode(), words) == pytest.approx(best, rel=1e-6)


@pytest.mark.parametrize("shards", usually(1, 4, of=[1, 2, 4]))
def test_it_finds_what_is_there(shards):
    rng = random.Random(shards)
    docs = Documents()
    with start_moon(shards=shards) as node, node.client() as c:
        for _ in range(100):
            change(rng, c, docs)
        c.call("FT.CREATE", "i", "PREFIX", 1, "d:", *SCHEMA)
        until(lambda: indexing(c) == 0)
        for _ in range(ROUNDS):
            change(rng, c, docs)
            compare(rng, c, docs)


def indexing(c, index="i"):
    info = c.call("FT.INFO", index)
    return dict(zip(info[::2], info[1::2]))[b"indexing"]


@pytest.mark.parametrize("shards, then", [(1, 1), (2, 4), (4, 2)])
def test_indexes_come_back_after_a_restart(shards, then, tmp_path):
    rng = random.Random(shards)
    docs = Documents()
    folder = str(tmp_path)
    with start_moon(shards=shards, appendonly="yes", folder=folder) as node, node.client() as c:
        c.call("FT.CREATE", "gone", *SCHEMA)
        c.call("FT.CREATE", "i", "PREFIX", 1, "d:", *SCHEMA)
        c.call("FT.DROPINDEX", "gone")
        c.call("FT.ALIASADD", "other", "i")
        for _ in range(200):
            change(rng, c, docs)
        if shards == 4:  # A checkpoint restates the definitions.
            c.call("BGREWRITEAOF")
            until(lambda: b"aof_rewrite_in_progress:0" in c.call("INFO", "persistence"))
            c.call("FT.CREATE", "j", *SCHEMA)
    with start_moon(shards=then, appendonly="yes", folder=folder) as node, node.client() as c:
        assert sorted(c.call("FT._LIST")) == [b"i"] + [b"j"] * (shards == 4)
        until(lambda: indexing(c) == 0)
        for _ in range(50 if FULL else 20):
            compare(rng, c, docs)
            compare(rng, c, docs, "other")
            change(rng, c, docs)


@pytest.mark.parametrize("shards, then", [(1, 2), (4, 4)])
def test_indexes_are_in_a_dump(shards, then, tmp_path):
    folder = str(tmp_path)
    with start_moon(shards=shards, folder=folder) as node, node.client() as c:
        c.call("FT.CREATE", "i", *SCHEMA)
        c.call("FT.CREATE", "j", *SCHEMA)
        c.call("FT.ALIASADD", "k", "j")
        c.call("FT.DICTADD", "d", "word")
        c.call("HSET", "a", "text", "kiwi")
        c.call("SAVE")
    with start_moon(shards=then, folder=folder) as node, node.client() as c:
        until(lambda: indexing(c) == 0)
        assert sorted(c.call("FT._LIST")) == [b"i", b"j"] and c.call("FT.DICTDUMP", "d") == [b"word"]
        assert c.call("FT.SEARCH", "k", "kiwi", "NOCONTENT") == [1, b"a"]


def test_definitions_are_whole_or_gone_after_a_crash(tmp_path):
    """Index definitions are written to every shard's WAL as one transaction."""
    rng = random.Random(5)
    folder, names, made = str(tmp_path), [f"i{n}" for n in range(6)], set()
    for _ in range(6 if FULL else 4):
        with start_moon(shards=4, appendonly="yes", folder=folder) as node, node.client() as c:
            there = {name.decode() for name in c.call("FT._LIST")}
            for name in names:  # Every shard is asked, and a shard without the index would report that.
                if name in there:
                    assert dict(zip(*[iter(c.call("FT.INFO", name))] * 2))[b"index_name"] == name.encode()
                    assert c.call("FT.SEARCH", name, "*") == [0]
                else:
                    with pytest.raises(ReplyError, match="Unknown index name"):
                        c.call("FT.INFO", name)
            assert made <= there  # Every acknowledged index exists.
            commands = []
            for name in rng.sample(names, 4):
                commands.append(("FT.DROPINDEX", name) if name in there else ("FT.CREATE", name, *SCHEMA))
            c.pipeline(commands[:2])
            made = there ^ {command[1] for command in commands[:2]}
            made -= {command[1] for command in commands[2:]}
            c.send(b"".join(encode(command) for command in commands[2:]))  # These commands may or may not take effect.
            node.kill()


def blob(vector):
    return struct.pack(f"<{len(vector)}f", *vector)


@pytest.mark.parametrize("shards, kind", [(1, "HNSW"), (4, "HNSW"), (2, "FLAT")])
def test_the_nearest_are_the_nearest(shards, kind):
    """Checks KNN over all documents and over those that pass a filter, while vectors are added, changed and removed."""
    rng = random.Random(shards)
    docs = {}
    with start_moon(shards=shards) as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "tag", "TAG", "t", "TEXT", "v", "VECTOR", kind, 6, "TYPE", "FLOAT32", "DIM", 16, "DISTANCE_METRIC", "L2")
        for step in range(900):
            key = f"k{rng.randrange(400)}"
            if rng.random() < 0.25:
                c.call("DEL", key)
                docs.pop(key, None)
            elif key in docs and rng.random() < 0.3:
                c.call("HSET", key, "t", f"word{step}")  # The document's vector does not move.
            else:
                docs[key] = ([rng.gauss(0, 1) for _ in range(16)], rng.choice(["a", "b"]))
                c.call("HSET", key, "v", blob(docs[key][0]), "tag", docs[key][1])
            if step % 10:
                continue
            query, tag = [rng.gauss(0, 1) for _ in range(16)], rng.choice(["a", None])
            text = f"(@tag:{{{tag}}})=>[KNN 10 @v $b AS d]" if tag else "*=>[KNN 10 @v $b AS d]"
            total, *found = c.call("FT.SEARCH", "i", text, "PARAMS", 2, "b", blob(query), "RETURN", 1, "d", "DIALECT", 2)
            passing = [v for v, own in docs.values() if tag in (None, own)]
            best = sorted(sum((x - y) ** 2 for x, y in zip(v, query)) for v in passing)[:10]
            assert total == len(best)
            assert [float(fields[1]) for fields in found[1::2]] == pytest.approx(best, rel=1e-4)


def test_an_index_stays_in_its_database():
    with start_moon(shards=2) as node, node.client() as c:
        c.call("SELECT", 1)
        c.call("FT.CREATE", "i", *SCHEMA)
        c.call("HSET", "one", "text", "kiwi")
        c.call("SELECT", 0)
        c.call("HSET", "zero", "text", "kiwi")
        assert c.call("FT._LIST") == []
        c.call("SWAPDB", 0, 1)
        c.call("SELECT", 1)
        until(lambda: indexing(c) == 0)
        assert c.call("FT.SEARCH", "i", "kiwi", "NOCONTENT") == [1, b"zero"]
        c.call("MOVE", "zero", 0)
        assert c.call("FT.SEARCH", "i", "kiwi", "NOCONTENT") == [0]
        c.call("SELECT", 0)
        c.call("MOVE", "one", 1)
        c.call("SELECT", 1)
        assert c.call("FT.SEARCH", "i", "kiwi", "NOCONTENT") == [1, b"one"]


@pytest.mark.parametrize("shards, tag", [(1, "TAG SORTABLE"), (3, "TAG")])
def test_groups_are_those_of_all_documents(shards, tag):
    rng = random.Random(shards)
    docs = Documents()
    with start_moon(shards=shards) as node, node.client() as c:
        c.call("FT.CREATE", "i", "PREFIX", 1, "d:", *" ".join(SCHEMA).replace("TAG", tag).split())
        for round_ in range(40):
            for _ in range(8):
                change(rng, c, docs)
            q, least = some_query(rng), rng.randrange(-5, 10)
            _, *rows = c.call("FT.AGGREGATE", "i", text_of(q), "LOAD", 2, "@tag", "@num", "FILTER", f"exists(@num) && @num >= {least}", "APPLY", "@num * 2", "AS",
                              "twice", "GROUPBY", 1, "@tag", "REDUCE", "COUNT", 0, "AS", "n", "REDUCE", "SUM", 1, "@twice", "AS", "sum", "REDUCE", "MAX", 1,
                              "@num", "AS", "max", "REDUCE", "COUNT_DISTINCT", 1, "@num", "AS", "kinds", "SORTBY", 4, "@n", "DESC", "@tag", "ASC", "LIMIT", 0, 100)
            groups = {}
            for fields in (docs.fields[key] for key in docs.find(q)):
                if "num" in fields and float(fields["num"]) >= least:
                    groups.setdefault(fields.get("tag"), []).append(int(fields["num"]))
            expected = [[tag, len(v), 2 * sum(v), max(v), len(set(v))] for tag, v in groups.items()]
            expected.sort(key=lambda row: (-row[1], row[0] is None, row[0] or ""))
            assert [[row[1] and row[1].decode(), *map(int, row[3::2])] for row in rows] == expected, (round_, text_of(q))

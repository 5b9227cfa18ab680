"""`moonctl export rdb --for redis8` writes indexes, suggestions and vector sets as Redis does. Moon's reader of Redis's files, which
test_import_modules.py checks against real ones, reads them back."""
import random
import struct

import pytest

from moonlib.copies import ctl
from moonlib.server import start_moon
from moonlib.together import until, until_at_rest

INDEXES = {
    "documents": "ON JSON PREFIX 1 a: STOPWORDS 1 foo SCHEMA $.a AS a TEXT WEIGHT 2 PHONETIC dm:en WITHSUFFIXTRIE SORTABLE $.l[*] AS l TEXT "
                 "$.b AS b TAG CASESENSITIVE SORTABLE $.n AS n NUMERIC SORTABLE $.g AS g GEO $.s AS s GEOSHAPE FLAT "
                 "$.v[*] AS v VECTOR HNSW 10 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2 M 8 EF_RUNTIME 33 $.w AS w VECTOR FLAT 6 TYPE FLOAT64 DIM 3 DISTANCE_METRIC COSINE",
    "hashes": "PREFIX 2 h: g: LANGUAGE german SCORE 0.5 FILTER @n>0 SCORE_FIELD sc NOFREQS SCHEMA t TAG SEPARATOR ; INDEXEMPTY INDEXMISSING u TEXT NOSTEM n NUMERIC",
}


def definition(c, index):
    facts = c.call("FT.INFO", index)
    return {name: value for name, value in zip(facts[::2], facts[1::2]) if name in (b"index_options", b"index_definition", b"attributes", b"stopwords_list")}


def export(node, folder, *options):
    code, _, said = ctl("export", "rdb", folder / "dump.rdb", "-p", node.port, *options)
    assert code == 0, said
    return (folder / "dump.rdb").read_bytes(), said


def test_indexes_and_suggestions(tmp_path):
    with start_moon(shards=2) as node:
        c = node.client()
        for name, words in INDEXES.items():
            c.call("FT.CREATE", name, *words.split())
        c.pipeline([("FT.CREATE", "sparse", "SCHEMA", "s", "SPARSE"), ("FT.SYNUPDATE", "hashes", "g", "auto", "wagen"), ("FT.SYNUPDATE", "hashes", "h", "auto", "karre"),
                    ("FT.ALIASADD", "alias", "hashes"), ("FT.DICTADD", "d", "one", "two"), ("HSET", "h:1", "u", "wagen", "n", 1),
                    ("FT.SUGADD", "s", "Hello", 2, "PAYLOAD", "p"), ("FT.SUGADD", "s", "Ärger", 1), ("ZADD", "z", 0, "bob\0Bob\0composite")])
        plain, _ = export(node, tmp_path)
        dump, said = export(node, tmp_path, "--for", "redis8", "--suggestions", "s*")
        assert b"bob\0Bob" in dump
        assert b"documents" not in plain and b"hello" in plain and b"hello" not in dump
        assert "the index sparse, since Redis has no SPARSE" in said and "trietype0" in said and "definitions" not in said
        with start_moon(shards=3, folder=str(tmp_path), appendonly="no") as back:
            other = back.client()
            assert sorted(other.call("FT._LIST")) == [name.encode() for name in INDEXES]
            until(lambda: other.call("FT.SEARCH", "alias", "auto", "NOCONTENT") == [1, b"h:1"])
            for name in INDEXES:
                assert definition(other, name) == definition(c, name)
            for words in ("FT.DICTDUMP", "d"), ("ZRANGE", "s", 0, -1), ("ZRANGE", "z", 0, -1), ("FT.SEARCH", "alias", "karre", "NOCONTENT"):
                assert other.call(*words) == c.call(*words)


def test_an_index_of_later_versions_has_no_initial_capacity(tmp_path):
    with start_moon() as node:
        node.client().call("FT.CREATE", "i", *"SCHEMA v VECTOR HNSW 10 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 50 t TAG".split())
        wanted, (dump, _) = definition(node.client(), "i"), export(node, tmp_path, "--for", "redis8")
    numbers, rule = b"\2\x08\2\x32\2\x0a", b"\4" + struct.pack("<d", 1) + b"\2\0"
    for old, new in [(b"\xd0\x17\2\1", b"\xd0\x1b\2\1"), (b"\2\x44\0" + numbers, numbers + b"\4" + struct.pack("<d", 0.01) + b"\2\1"), (rule, rule + b"\2\0")]:
        assert dump.count(old) == 1
        dump = dump.replace(old, new)
    (tmp_path / "dump.rdb").write_bytes(dump[:-8] + bytes(8))
    with start_moon(folder=str(tmp_path), appendonly="no") as back:
        assert definition(back.client(), "i") == wanted


class Parts:
    """Parses the parts of a module value, whose strings must be uncompressed."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, count):
        self.at += count
        return self.data[self.at - count:self.at]

    def length(self):
        (first,) = self.take(1)
        assert first <= 0x81
        return first if first < 64 else (first & 63) << 8 | self.take(1)[0] if first < 128 else int.from_bytes(self.take(4 if first == 0x80 else 8), "big")

    def next(self):
        return self.length() if self.length() == 2 else self.take(self.length())


def graph_of(dump):
    """Returns {(node, level): links} for the vector set `v`, which has no attributes and no projection."""
    parts, links = Parts(dump[dump.index(b"\7\1v\x81") + 12:]), {}
    _, count, _, _ = (parts.next() for _ in range(4))
    for _ in range(count):
        _, _, numbers = parts.next(), parts.next(), parts.next()
        node, top, *rest = (parts.next() for _ in range(numbers))
        for level in range(top + 1):
            used, room, *rest = rest
            links[node, level], rest = set(rest[:used]), rest[used:]
            assert len(links[node, level]) == used <= room
        assert len(rest) == 1
    return links


@pytest.mark.parametrize("spread, count", [(0, 600), (0.3, 2100)])
def test_every_link_of_a_vector_set_is_mutual_and_every_element_reachable(tmp_path, spread, count):
    """The larger set has a search graph in Moon, whose saved links the export skips."""
    rng = random.Random(1)
    centres = [[rng.gauss(0, 1) for _ in range(8)] for _ in range(5)]
    with start_moon() as node:
        node.client().pipeline([("VADD", "v", "VALUES", 8, *(x + rng.gauss(0, spread) for x in rng.choice(centres)), f"e{i}", "M", 4) for i in range(count)])
        until_at_rest(node.pid)
        links = graph_of(export(node, tmp_path, "--for", "redis8")[0])
    assert all(node in links[other, level] and other != node for (node, level), others in links.items() for other in others)
    reached, edge = set(), {1}
    while edge:
        reached |= edge
        edge = set().union(*(links[node, 0] for node in edge)) - reached
    assert len(reached) == count


def test_vector_sets_keep_their_elements(tmp_path):
    rng, kinds = random.Random(2), {"q": ([], []), "f": ([], ["NOQUANT", "M", 6]), "b": ([], ["BIN"]), "r": (["REDUCE", 4], [])}
    with start_moon(shards=2) as node:
        c = node.client()
        for key, (before, behind) in kinds.items():
            c.pipeline([("VADD", key, *before, "VALUES", 70, *(rng.gauss(0, 1) for _ in range(70)), f"e{i}", *behind) for i in range(40)])
        c.pipeline([("VSETATTR", "q", "e1", '{"a":1}'), ("PEXPIREAT", "f", 2**42)])
        assert "--for redis8" in export(node, tmp_path)[1]
        assert "vectorset" in export(node, tmp_path, "--for", "redis8")[1]
        questions = [words for key in kinds for i in range(40) for words in (("VEMB", key, f"e{i}", "RAW"), ("VGETATTR", key, f"e{i}"), ("PEXPIRETIME", key))]
        with start_moon(folder=str(tmp_path), appendonly="no") as back:
            assert back.client().pipeline(questions) == c.pipeline(questions)

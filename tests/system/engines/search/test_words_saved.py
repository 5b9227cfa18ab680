"""An index's text data is restored from a checkpoint, a dump and a full sync, and must then answer like a rebuilt index."""
import json
import os
import random
import shutil
import struct
from pathlib import Path

import pytest

from moonlib.cluster import start_cluster
from moonlib.contents import pairs_of
from moonlib.crc import crc32c
from moonlib.offload import ALL_COLD, until_cold
from moonlib.psync import catch_up, follow, info
from moonlib.released import LEVEL_3, released_binary
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import Workspace
from system.engines.search.test_saved import FIXTURES, checkpoint, nearest, vector
from system.engines.search.test_saved import restored as restored_vectors

DOCS = 1200
WORDS = ["the", "run", "runs", "running", "runner", "café", "cafe", "Cafés", "straße", "ΟΔΟΣ", "東京都", "smith", "smyth", "a\\-b", "x" * 200, "☃", "Häuser",
         *[f"w{i}" for i in range(300)]]
SCHEMA = ("SCHEMA", "t", "TEXT", "WEIGHT", 7, "u", "TEXT", "NOSTEM", "INDEXEMPTY", "p", "TEXT", "PHONETIC", "dm:en", "g", "TAG", "SORTABLE", "n", "NUMERIC")
HASHES = ("PREFIX", 1, "{d}", "LANGUAGE_FIELD", "l", *SCHEMA)
SPREAD = ("PREFIX", 1, "d", *SCHEMA)


def text(r):
    return " ".join(WORDS[int(len(WORDS) * r.random() ** 3)] for _ in range(r.randrange(12)))


def fields(seed):
    r = random.Random(seed)
    return {**{name: text(r) for name in "tup" if r.random() < 0.8}, "t": f"{text(r)} own{seed}", "g": f"g{r.randrange(9)},h{r.randrange(99)}", "n": r.randrange(99)}


def write(key, seed):
    return ("HSET", key, *[word for pair in fields(seed).items() for word in pair])


def fill(c, docs=DOCS, prefix="d"):
    c.pipeline([write(f"{prefix}{i}", i) for i in range(docs)])


def queries():
    r = random.Random(1)
    yield from ["*", "run", "@u:run", "@p:smith", "cafe", "東京", "ru*", "*nn*", "%runz%", '@u:""', "own1*", "@g:{g1} -w1", "@n:[10 20] w0", "haus", '"running w0"']
    for _ in range(12):
        a, b = r.choice(WORDS[1:40]), r.choice(WORDS[1:40])
        yield r.choice([f"{a} {b}", f"{a}|{b}", f'"{a} {b}"', f"@t:{a} ~{b}", f"({a} {b})=>{{$slop: 2; $inorder: true}}"])


def counts(c, index):
    facts = pairs_of(c.call("FT.INFO", index))
    return [facts[name] for name in ("num_docs", "num_terms", "num_records", "hash_indexing_failures")]


def answers(c, index):
    found = {}
    for scorer in ("BM25STD", "TFIDF"):
        for query in queries():
            every = ("FT.SEARCH", index, query, "NOCONTENT", "WITHSCORES", "SCORER", scorer)
            reply, best = c.pipeline([(*every, "LIMIT", 0, 100000), (*every, "WITHOUTCOUNT")])
            assert best[1:] == reply[1:21], query
            found[query, scorer] = dict(zip(reply[1::2], reply[2::2]))
    return found, sorted(c.call("FT.TAGVALS", index, "g")), c.call("FT.SPELLCHECK", index, "runz w1000")


def assert_as_if_built(c, definition=SPREAD, reader=None):
    c.call("FT.CREATE", "twin", *definition)
    if reader:
        catch_up(c, reader)
    asked = reader or c
    assert answers(asked, "i") == answers(asked, "twin")
    assert counts(asked, "i")[:3] == counts(asked, "twin")[:3]
    c.call("FT.DROPINDEX", "twin")


def restored(c):
    c.call("FT.SEARCH", "i", "*")
    return int(info(c, "search")["search_restored_documents"])


def order(c):
    return c.call("FT.SEARCH", "i", "*", "NOCONTENT", "LIMIT", 0, 100000)


def start(folder, shards=2, args=(), **options):
    return start_moon(shards=shards, folder=str(folder), args=args, **{"appendonly": "yes", **options})


def log_of(folder):
    return (Path(folder) / "stderr.log").read_text()


@pytest.fixture(name="saved", scope="module")
def fixture_saved(tmp_path_factory):
    """Returns a folder with a checkpoint and a dump of the same documents, and the order of those documents."""
    folder = tmp_path_factory.mktemp("saved")
    with start(folder) as node, node.client() as c:
        c.call("FT.CREATE", "i", *SPREAD)
        fill(c)
        c.pipeline([write(f"d{i}", i + DOCS) for i in range(0, DOCS, 5)])
        checkpoint(c)
        c.call("SAVE")
        return folder, order(c)


@pytest.fixture(name="folder")
def fixture_folder(saved, tmp_path):
    return shutil.copytree(saved[0], tmp_path / "node")


@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_a_restart_keeps_the_words_and_the_order_of_equal_hits(saved, folder, appendonly):
    if appendonly == "no":
        shutil.rmtree(folder / "log")
    with start(folder, appendonly=appendonly) as node, node.client() as c:
        assert counts(c, "i")[0] == DOCS == restored(c)
        assert order(c) == saved[1]
        assert_as_if_built(c)
        c.pipeline([("DEL", f"d{i}") for i in range(DOCS)])
        assert counts(c, "i") == [0, 0, 0, 0]


@pytest.mark.parametrize("shards", [2, 1, 5])
def test_changes_after_the_checkpoint(folder, shards):
    with start(folder) as node, node.client() as c:
        c.pipeline([write(f"d{i}", f"new{i}") for i in (*range(50), *range(DOCS, DOCS + 50))] + [("DEL", f"d{i}") for i in range(50, 100)])
        c.pipeline([("HSET", f"d{i}", "n", 15, "g", "g1") for i in range(100, 200)])
        c.pipeline([("HSET", "d200", "n", "invalid"), ("RENAME", "d201", "dmoved"), ("SET", "d202", "text"), ("FT.SYNUPDATE", "i", "s", "zebra", "w7")])
    with start(folder, shards) as node, node.client() as c:
        assert restored(c) == DOCS - 103
        assert counts(c, "i")[::3] == [DOCS - 2, 1]
        assert_as_if_built(c)
        assert c.call("FT.SEARCH", "i", "zebra", "LIMIT", 0, 0) == c.call("FT.SEARCH", "i", "w7", "LIMIT", 0, 0) != [0]


@pytest.mark.parametrize("saves_words", ["yes", "no"])
def test_a_restart_counts_an_invalid_document_once(folder, saves_words):
    """With another number of shards, a shard may index its keys before another one has read their words. It then scans them again."""
    with start(folder, args=["--search-save-words", saves_words]) as node, node.client() as c:
        c.pipeline([("SET", i, i) for i in range(20000)] + [("HSET", f"d{i}", "n", "invalid") for i in range(50)])
        checkpoint(c)
        c.pipeline([("HSET", f"d{i}", "n", "invalid") for i in range(50, 100)])
    for shards in (2, 5):
        with start(folder, shards) as node, node.client() as c:
            assert (order(c)[0], counts(c, "i")[3]) == (DOCS - 100, 100)


def test_a_scan_does_not_count_a_failed_write_again(tmp_path):
    with start(tmp_path) as node, node.client() as c:
        c.pipeline([("MULTI",), ("FT.CREATE", "i", *SPREAD), *[("HSET", f"d{i}", "n", "invalid") for i in range(5000)], ("EXEC",)])
        assert (order(c)[0], counts(c, "i")[3]) == (0, 5000)


@pytest.mark.parametrize("kind, kept", [("TAG", DOCS), ("TEXT", 0)])
def test_a_field_that_was_added_after_the_checkpoint(folder, kind, kept):
    with start(folder) as node, node.client() as c:
        c.pipeline([("FT.ALTER", "i", "SCHEMA", "ADD", "more", kind), ("HSET", "d1", "more", "run")])
    with start(folder) as node, node.client() as c:
        assert restored(c) == kept
        assert_as_if_built(c, (*SPREAD, "more", kind))
    assert ("other TEXT fields" in log_of(folder)) == (kind == "TEXT")


@pytest.mark.parametrize("change, docs", [([("SWAPDB", 0, 1), write("d1", 1)], 1), ([("SWAPDB", 0, 1), ("SWAPDB", 0, 1)], DOCS),
                                          ([("FT.DROPINDEX", "i"), ("FT.CREATE", "i", "SKIPINITIALSCAN", *SPREAD), write("d1", 1)], 1)])
def test_an_index_that_began_anew_after_the_checkpoint(folder, change, docs):
    with start(folder) as node, node.client() as c:
        c.pipeline(change)
    with start(folder) as node, node.client() as c:
        assert order(c)[0] == docs


def test_languages_expiring_fields_and_encryption(tmp_path):
    (tmp_path / "key").write_text("ab" * 32)
    os.chmod(tmp_path / "key", 0o600)
    args = ["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", tmp_path / "key", "--enable-debug-command", "yes"]
    with start(tmp_path, args=args) as node, node.client() as c:
        c.call("FT.CREATE", "i", *HASHES)
        fill(c, 400, "{d}")
        c.pipeline([("HSET", f"{{d}}{i}", "l", "german") for i in range(40)] + [("HEXPIRE", f"{{d}}{i}", 9999, "FIELDS", 1, "t") for i in range(40, 80)])
        c.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("HPEXPIRE", "{d}80", 1, "FIELDS", 1, "t"), ("HPEXPIRE", "{d}81", 1, "FIELDS", 1, "n"), ("PEXPIRE", "{d}82", 1)])
        until(lambda: c.call("FT.SEARCH", "i", "own80|own82") == [0])
        checkpoint(c)
        c.pipeline([("HSET", "{d}90", "l", "german"), ("HDEL", "{d}0", "l")])
    assert not any(b"own399" in file.read_bytes() for file in (tmp_path / "log").iterdir())
    with start(tmp_path, args=args) as node, node.client() as c:
        assert 356 <= restored(c) <= 358
        until(lambda: c.call("DBSIZE") == 399 and c.call("HEXISTS", "{d}80", "t") == 0)
        c.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("HPEXPIRE", "{d}40", 1, "FIELDS", 1, "t")])
        until(lambda: c.call("FT.SEARCH", "i", "own40") == [0])
        assert_as_if_built(c, HASHES)


def test_json_with_vectors_in_a_workspace(tmp_path):
    definition = ("ON", "JSON", "SCHEMA", "$.t[*]", "AS", "t", "TEXT", "$.u", "AS", "u", "TEXT", "INDEXEMPTY", "$.p", "AS", "p", "TEXT", "$.g", "AS", "g", "TAG",
                  "$.n", "AS", "n", "NUMERIC", "$.v", "AS", "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")
    with start(tmp_path) as node:
        workspace = Workspace(node)
        with workspace.client() as c, node.client() as admin:
            c.call("FT.CREATE", "i", *definition)
            c.pipeline([("JSON.SET", i, "$", json.dumps({**fields(i), "t": [fields(i)["t"], "running", "w0"], "v": [i]})) for i in range(400)])
            checkpoint(admin)
            c.pipeline([("JSON.SET", 0, "$.t", json.dumps([fields(0)["t"], "running w0"])), ("JSON.SET", 1, "$.v", "[-5]"), ("JSON.SET", 2, "$.u", "1")])
    with start(tmp_path) as node, workspace.client(node) as c, node.client() as admin:
        assert_as_if_built(c, definition)
        assert info(admin, "search")["search_restored_documents"] == "398"
        assert c.call("FT.SEARCH", "i", "*=>[KNN 3 @v $q]", "NOCONTENT", "PARAMS", 2, "q", struct.pack("<f", -9))[1:] == [b"1", b"0", b"3"]


def test_the_links_of_vectors_wait_for_the_words(tmp_path):
    with start(tmp_path) as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "v", "VECTOR", "HNSW", 10, "TYPE", "FLOAT32", "DIM", 4, "DISTANCE_METRIC", "L2", "M", 4, "EF_CONSTRUCTION", 30, "t", "TEXT")
        c.pipeline([("HSET", i, "t", f"w{i}", "v", vector(i)) for i in range(2500)] + [("FT.COMPACT", "i")])
        checkpoint(c)
    with start(tmp_path) as node, node.client() as c:
        until(lambda: restored_vectors(c) == 2500)
        assert (restored(c), nearest(c, range(0, 2500, 50))) == (2500, [*range(0, 2500, 50)])


def test_offloaded_documents(folder):
    with start(folder, args=ALL_COLD) as node, node.client() as c:
        assert restored(c) == DOCS
        assert_as_if_built(c)
        until_cold(c, *[f"d{i}" for i in range(DOCS)])
        checkpoint(c)
    with start(folder) as node, node.client() as c:
        assert restored(c) == 0
        assert order(c)[0] == DOCS


def test_the_setting_leaves_them_out(folder):
    with start(folder, args=["--search-save-words", "no"]) as node, node.client() as c:
        checkpoint(c)
    with start(folder) as node, node.client() as c:
        assert (restored(c), order(c)[0]) == (0, DOCS)


@pytest.mark.full
def test_a_checkpoint_follows_the_build_of_a_large_index(tmp_path):
    docs = 110000
    with start(tmp_path, args=["--auto-aof-rewrite-min-size", "1mb", "--auto-aof-rewrite-percentage", 1000000000]) as node, node.client() as c:
        for first in range(0, docs, 5000):
            c.pipeline([("HSET", f"d{i}", "t", f"w{i}") for i in range(first, first + 5000)])
        checkpoint(c)
        before = info(c, "persistence")["aof_base_size"]
        c.call("FT.CREATE", "i", *SPREAD)
        until(lambda: info(c, "persistence")["aof_base_size"] != before)
    with start(tmp_path) as node, node.client() as c:
        assert restored(c) == docs


def churn(c, r, count, docs):
    keys = [f"d{r.randrange(docs)}" for _ in range(count)]
    c.pipeline([r.choice([write(key, r.random()), write(key, r.random()), ("DEL", key), ("HINCRBY", key, "n", 1)]) for key in keys])


@pytest.mark.heavy
def test_writes_while_the_words_are_saved_and_loaded(tmp_path):
    """No WAL follows a dump, so nothing could repair a document whose postings were removed during the save."""
    r, docs = random.Random(2), 8000
    with start(tmp_path, 1, ["--save", ""], appendonly="no") as node, node.client() as c:
        c.call("FT.CREATE", "i", *SPREAD)
        fill(c, docs)
        c.call("BGSAVE")
        until(lambda: churn(c, r, 40, docs) or info(c, "persistence")["rdb_bgsave_in_progress"] == "0", pause=0)
    with start(tmp_path, 1, ["--save", ""], appendonly="no") as node, node.client() as c:
        until(lambda: churn(c, r, 20, docs) or pairs_of(c.call("FT.INFO", "i"))["indexing"] == 0, pause=0)
        assert restored(c) > 0
        assert_as_if_built(c)


def test_an_index_is_built_again_before_its_document_numbers_run_out(tmp_path):
    definition = (*SPREAD, "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 4, "DISTANCE_METRIC", "L2")
    with start(tmp_path, args=["--search-rebuild-after-changes", 1000]) as node, node.client() as c:
        c.call("FT.CREATE", "i", *definition)
        c.call("FT.SYNUPDATE", "i", "s", "zebra", "own7")
        fill(c, 200)
        c.pipeline([("HSET", f"d{i}", "v", vector(i)) for i in range(200)])
        for turn in range(35):
            c.pipeline([("HSET", "d0", "t", f"turn{turn} w{i}") for i in range(100)])
            assert c.call("FT.SEARCH", "i", f"turn{turn}", "NOCONTENT") == [1, b"d0"]
            assert c.call("FT.SEARCH", "i", "*=>[KNN 200 @v $q]", "LIMIT", 0, 0, "PARAMS", 2, "q", vector(turn)) == [200]
        until(lambda: pairs_of(c.call("FT.INFO", "i"))["max_doc_id"] < 1200)
        assert c.call("FT.SEARCH", "i", "zebra", "NOCONTENT") == [1, b"d7"]
        assert_as_if_built(c, definition)
    assert "to free its document numbers" in log_of(tmp_path)


def test_a_full_sync_of_replicaof(saved, folder):
    with start(folder) as node, node.client() as c:
        for shards in (2, 3):
            with start_moon(shards=shards) as other, other.client() as replica:
                follow(replica, node.port)
                assert restored(replica) == DOCS
                assert shards != 2 or order(replica) == saved[1]
                assert_as_if_built(c, reader=replica)


@pytest.mark.parametrize("shards", [2, 3])
def test_a_full_sync_in_a_cluster(shards):
    with start_cluster(1, shards=2) as cluster, cluster.primaries[0].client() as c:
        c.call("FT.CREATE", "i", *SPREAD)
        fill(c)
        replica = cluster.add(cluster.primaries[0], shards=shards)
        cluster.settle()
        with replica.client() as reader:
            reader.call("READONLY")
            until(lambda: info(reader, "search")["search_restored_documents"] == str(DOCS))
            assert answers(reader, "i") == answers(c, "i")
            assert shards != 2 or order(reader) == order(c)


def pieces_of(dump):
    """Yields the offset of each piece's header in an uncompressed dump."""
    mark = struct.pack("<BBIII", 1, 0, 16, 4, 1) + b"0" + struct.pack("<I", 1) + b"i" + struct.pack("<I", 38)
    at = -1
    while (at := dump.find(mark, at + 1)) >= 0:
        yield at + len(mark)


@pytest.mark.parametrize("damage, said", [("flip", "is damaged"), ("drop", "lack a piece"), ("stemmer", "another stemmer"), ("forge", "are damaged")])
def test_a_damaged_part_is_built_again(tmp_path, damage, said):
    with start(tmp_path, 1, ["--save", "", "--rdbcompression", "no"], appendonly="no") as node, node.client() as c:
        c.call("FT.CREATE", "i", *SPREAD)
        fill(c, 300)
        c.call("SAVE")
    dump = bytearray((tmp_path / "dump.rdb").read_bytes())
    word = dump.index(b"\0\7running")
    head = max(at for at in pieces_of(dump) if at < word)
    body = head + 42
    if damage == "drop":
        dump[head] = 99
    else:
        dump[word + 9 if damage == "stemmer" else body] ^= 0x40
    if damage in ("stemmer", "forge"):
        struct.pack_into("<I", dump, head + 34, crc32c(dump[head:head + 34] + dump[body:body + struct.unpack_from("<I", dump, body - 4)[0]]))
    (tmp_path / "dump.rdb").write_bytes(dump[:-8] + bytes(8))
    with start(tmp_path, 1, ["--save", ""], appendonly="no") as node, node.client() as c:
        assert (restored(c), order(c)[0]) == (0, 300)
        assert_as_if_built(c)
    assert said in log_of(tmp_path) and "built again" in log_of(tmp_path)


@pytest.mark.parametrize("shards", [1, 3])
def test_an_old_dump(tmp_path, shards):
    """If this fails because documents are split into other words, raise ANALYSIS_VERSION in engines/search/text/saved.c."""
    shutil.copy(FIXTURES / "words-v1/dump.rdb", tmp_path)
    with start(tmp_path, shards, ["--save", ""], appendonly="no") as node, node.client() as c:
        assert restored(c) == 300 or "another version" in log_of(tmp_path) or "another stemmer" in log_of(tmp_path)
        assert order(c)[0] == 300
        assert_as_if_built(c)


@pytest.mark.full
def test_the_previous_release_reads_the_dump_and_follows(folder, tmp_path):
    shutil.copy(folder / "dump.rdb", tmp_path)
    with start(tmp_path, 3, ["--save", ""], appendonly="no", binary=released_binary(LEVEL_3)) as old, old.client() as replica:
        until(lambda: order(replica)[0] == DOCS)
        with start(folder) as node, node.client() as c:
            c.call("DEL", "d0")
            follow(replica, node.port)
            until(lambda: order(replica)[0] == DOCS - 1)

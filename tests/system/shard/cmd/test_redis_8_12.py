"""The commands of Redis 8.12, as its documentation describes them: TTLs of set members, BLESS, and the ZMOVE family."""
import random

import pytest

from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal

LATER = 4_000_000_000_000


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3, appendonly="yes") as node:
        yield node


@pytest.fixture(name="c", params=["plain", "workspace"])
def fixture_client(node, request):
    with (Workspace(node, "SPREAD") if request.param == "workspace" else node).client() as client:
        client.call("FLUSHALL")
        yield client


def members(*names):
    return "MEMBERS", len(names), *names


# ---- TTLs of members

def test_the_replies_for_each_member(c):
    c.call("SADD", "s", "a", "b", "c", 1)
    assert c.call("SEXPIRE", "none", 100, *members("a")) == c.call("STTL", "none", *members("a")) == [-2]
    assert c.call("SEXPIRE", "s", 100, "XX", *members("a", "x")) == [0, -2]
    assert c.call("SEXPIRE", "s", 100, "GT", *members("a")) == [0]
    assert c.call("SPEXPIREAT", "s", LATER, "NX", *members("a", 1)) == [1, 1]
    assert c.call("SEXPIREAT", "s", LATER // 1000 - 1, "LT", *members("a", "b")) == [1, 1]
    assert c.call("SPEXPIRETIME", "s", *members("a", 1, "c", "x")) == [LATER - 1000, LATER, -1, -2]
    assert c.call("SEXPIRETIME", "s", *members(1)) == [LATER // 1000]
    assert c.call("SPERSIST", "s", *members("b", "c", "x")) == [1, -1, -2]
    assert c.call("SEXPIRE", "s", 0, *members("b")) == [2]
    assert c.call("SADD", "s", "a") == 0 and c.call("STTL", "s", *members("a"))[0] > 0
    assert c.call("SREM", "s", "a") == c.call("SADD", "s", "a") == 1 and c.call("SPTTL", "s", *members("a")) == [-1]
    assert sorted(c.call("SMEMBERS", "s")) == [b"1", b"a", b"c"]


def test_saddex_gives_all_its_members_the_same_ttl(c):
    for words, reply, times in [(("MXX", *members("a")), 0, [-2, -2, -2]), (("PXAT", LATER, *members("a", "b")), 1, [LATER, LATER, -2]),
                                (("MNX", "EX", 9, *members("b", "c")), 0, [LATER, LATER, -2]), (("KEEPTTL", *members("a", "c")), 1, [LATER, LATER, -1]),
                                (members("a"), 1, [-1, LATER, -1]), ((*members("c"), "MXX", "EXAT", LATER // 1000), 1, [-1, LATER, LATER]),
                                (("PXAT", 1, *members("a", "b", "c", "d")), 1, [-2, -2, -2])]:
        assert c.pipeline([("SADDEX", "s", *words), ("SPEXPIRETIME", "s", *members(*"abc"))]) == [reply, times], words
    assert c.call("EXISTS", "s") == 0


@pytest.mark.parametrize("words", [("SADDEX", "s", "EX", 9, "KEEPTTL", *members("a")), ("SADDEX", "s", "FXX", "EX", 9, *members("a")),
                                   ("SADDEX", "s", "MNX", "MXX", "EX", 9, *members("a")), ("SADDEX", "s", "EX", 9, "MEMBERS", 2, "a"),
                                   ("SEXPIRE", "s", 9, "FIELDS", 1, "a"), ("SEXPIRE", "s", 9, "MEMBERS", 2, "a"), ("SEXPIRE", "s", 9, "MEMBERS", 0, "a"),
                                   ("SEXPIRE", "s", -1, "MEMBERS", 1, "a"), ("STTL", "s", "MEMBERS", 2, "a"), ("SPERSIST", "s", "FIELDS", 1, "a")])
def test_a_malformed_list_changes_nothing(c, words):
    c.call("SADD", "s", "a")
    assert refusal(c, *words).startswith("ERR") and c.call("STTL", "s", *members("a")) == [-1]


def test_hashes_and_sets_refuse_each_others_commands(c):
    c.pipeline([("SADD", "s", "a"), ("HSET", "h", "a", 1)])
    assert refusal(c, "SEXPIRE", "h", 9, *members("a")).startswith("WRONGTYPE")
    assert refusal(c, "HEXPIRE", "s", 9, "FIELDS", 1, "a").startswith("WRONGTYPE")


@pytest.mark.parametrize("count", [3, 2000])
def test_members_expire_and_the_last_takes_the_key(c, count):
    c.pipeline([("SADD", key, *range(count)) for key in ("some", "all")])
    c.pipeline([("SPEXPIRE", "some", 20, *members(*range(1, count))), ("SPEXPIRE", "all", 20, *members(*range(count)))])
    until(lambda: c.call("DBSIZE") == 1)
    assert c.call("SMEMBERS", "some") == [b"0"] and c.call("SCARD", "some") == 1


def test_a_ttl_follows_its_member_and_its_key_but_no_stored_result(c):
    c.pipeline([("SADD", "s", "a", "b"), ("SPEXPIREAT", "s", LATER, *members("a", "b"))])
    for key in ("to", "{s}to"):
        assert c.call("SMOVE", "s", key, "b") == c.call("SMOVE", key, "s", "b") == 1
    c.pipeline([("COPY", "s", "copy"), ("RESTORE", "restored", 0, c.call("DUMP", "s")), ("SUNIONSTORE", "union", "s"), ("RENAME", "s", "renamed")])
    assert [c.call("SPEXPIRETIME", key, *members("a", "b")) for key in ("copy", "restored", "renamed", "union")] == [[LATER] * 2] * 3 + [[-1] * 2]


@pytest.mark.parametrize("count", [3, 5000])
@pytest.mark.parametrize("end", ["COMMIT", "ABORT"])
def test_a_txn_keeps_ttls_to_itself(c, count, end):
    c.pipeline([("SADD", "s", *range(count)), ("TXN", "BEGIN"), ("SPEXPIREAT", "s", LATER, *members(0, 1)), ("SPERSIST", "s", *members(1))])
    assert c.call("SPEXPIRETIME", "s", *members(0, 1)) == [LATER, -1] and c.call("SCARD", "s") == count
    c.call("TXN", end)
    assert c.call("SPEXPIRETIME", "s", *members(0, 1)) == [LATER if end == "COMMIT" else -1, -1]


# ---- BLESS

def is_blessed(c, key):
    return c.call("BLESS", "GET", key) == [b"NO-EVICT"]


def test_the_replies_of_bless(c):
    c.call("SET", "k", 1)
    assert [c.call("BLESS", verb, "k", "no-evict") for verb in ("CLEAR", "SET", "SET", "CLEAR")] == [0, 1, 0, 1]
    assert c.call("BLESS", "GET", "k") == []
    assert refusal(c, "BLESS", "SET", "none", "NO-EVICT") == refusal(c, "BLESS", "GET", "none") == "ERR no such key"
    assert "NO-EVICT" in refusal(c, "BLESS", "SET", "k", "FOREVER")


def test_a_blessing_outlasts_values_and_ends_with_its_key(c):
    c.pipeline([("SET", "k", 1), ("BLESS", "SET", "k", "NO-EVICT"), ("SADD", "s", "a")])
    dump = c.call("DUMP", "k")
    for words in [("INCR", "k"), ("APPEND", "k", "x" * 5000), ("SET", "k", "v", "EX", 999), ("PERSIST", "k"), ("SUNIONSTORE", "k", "s"),
                  ("SADD", "k", *range(999)), ("RESTORE", "k", 0, dump, "REPLACE")]:
        c.call(*words)
        assert is_blessed(c, "k"), words
    c.pipeline([("COPY", "k", "copy"), ("RESTORE", "restored", 0, dump), ("RENAME", "k", "{k}1"), ("RENAME", "{k}1", "renamed")])
    assert [is_blessed(c, key) for key in ("copy", "restored", "renamed")] == [False, False, True]
    c.pipeline([("DEL", "renamed"), ("SET", "renamed", 1)])
    assert not is_blessed(c, "renamed")


@pytest.mark.parametrize("count", [1, 5000])
def test_a_txn_sees_and_changes_blessings(c, count):
    c.pipeline([words for key in "abc" for words in (("SADD", key, *range(count)), ("BLESS", "SET", key, "NO-EVICT"))])
    c.pipeline([("TXN", "BEGIN"), ("SET", "a", 1), ("SUNIONSTORE", "b", "c"), ("BLESS", "CLEAR", "c", "NO-EVICT"), ("SPOP", "c", 0)])
    for end in (("TXN", "COMMIT"), ("PING",)):
        assert [is_blessed(c, key) for key in "abc"] == [True, True, False]
        c.call(*end)


@pytest.mark.parametrize("verb", ["SET", "CLEAR"])
def test_an_aborted_txn_leaves_the_blessing_of_a_large_value(c, verb):
    c.pipeline([("RPUSH", "l", *range(9000)), ("BLESS", "CLEAR" if verb == "SET" else "SET", "l", "NO-EVICT")])
    assert c.pipeline([("TXN", "BEGIN"), ("BLESS", verb, "l", "NO-EVICT"), ("LPOP", "l"), ("TXN", "ABORT")]) == [b"OK", 1, b"0", b"OK"]
    assert is_blessed(c, "l") == (verb == "CLEAR")


def test_the_copy_of_a_graph_is_not_blessed(c):
    c.pipeline([("GRAPH.QUERY", "{g}1", "CREATE ()"), ("BLESS", "SET", "{g}1", "NO-EVICT"), ("GRAPH.COPY", "{g}1", "{g}2")])
    assert [is_blessed(c, key) for key in ("{g}1", "{g}2")] == [True, False]


def test_an_import_clears_the_blessing_of_a_key_whose_value_it_leaves_equal():
    with start_moon(args=["--import-mode", "yes"]) as node:
        c = node.client()
        assert c.pipeline([("SET", "equal", 1), ("BLESS", "SET", "equal", "NO-EVICT"), ("CLIENT", "IMPORT-SOURCE", "ON")]) == [b"OK", 1, b"OK"]
        c.call("RESTORE", "equal", 0, c.call("DUMP", "equal"), "REPLACE")
        assert not is_blessed(c, "equal")


@pytest.mark.parametrize("count", [(), ("COUNT", 7)])
def test_bless_scan_finds_the_blessed_keys(c, count):
    c.pipeline([("SET", i, i) for i in range(300)] + [("BLESS", "SET", i, "NO-EVICT") for i in range(0, 300, 10)])
    cursor, found = None, set()
    while cursor != b"0":
        cursor, keys = c.call("BLESS", "SCAN", cursor or 0, "NO-EVICT", *count)
        found.update(map(int, keys))
    assert found == set(range(0, 300, 10))


# ---- ZMOVE

def pairs(reply):
    return reply and [(name, float(score)) for name, score in reply]


def test_moves_of_members_equal_a_model(c):
    rng = random.Random(1)
    sets = {key: {b"%d" % rng.randrange(400): float(rng.randrange(50)) for _ in range(200)} for key in ("a", "b", "{a}c")}
    c.pipeline([("ZADD", key, score, name) for key, held in sets.items() for name, score in held.items()])
    for _ in range(200):
        source, target = rng.choices(list(sets), k=2)
        ranked, count = sorted(sets[source].items(), key=lambda pair: pair[::-1]), rng.choice((1, 3, 150))
        names, only = [b"%d" % rng.randrange(400) for _ in range(count)] * 2, rng.choice(((), ("NX",), ("XX",)))
        named = [(name, sets[source][name]) for name in dict.fromkeys(names)
                 if name in sets[source] and (not only or (name in sets[target]) == (only == ("XX",)))]
        words, moved = rng.choice([(("ZMOVE", "MIN"), ranked[:1]), (("ZMOVE", "MAX", "COUNT", count), ranked[::-1][:count]),
                                   (("ZMOVE", "BYSCORE", "(10", 20), [pair for pair in ranked if 10 < pair[1] <= 20]),
                                   (("ZMOVE", "BYSCORE", 30, "+inf", "COUNT", count), [pair for pair in ranked if pair[1] >= 30][:count]),
                                   (("ZMOVEMEMBER", *only, *members(*names)), named), (("ZMOVEMEMBER", *members(*names), *only), named)])
        moved = moved if source != target else []
        assert pairs(c.call(words[0], source, target, *words[1:])) == (moved or None), words
        for name, _ in moved:
            sets[target][name] = sets[source].pop(name)
    assert {key: {name: float(c.call("ZSCORE", key, name)) for name in c.call("ZRANGE", key, 0, -1)} for key in sets} == sets


def test_a_move_to_another_type_changes_nothing(c):
    c.pipeline([("ZADD", "z", 1, "a"), ("SET", "k", 1)])
    for words in [("ZMOVE", "z", "k", "MIN"), ("BZMOVE", "z", "k", "MIN", 0), ("ZMOVEMEMBER", "z", "k", *members("a"))]:
        assert refusal(c, *words).startswith("WRONGTYPE")
    assert c.call("ZMOVE", "none", "k", "MIN") is None and c.call("ZCARD", "z") == 1


@pytest.mark.parametrize("target", ["done", "{jobs}done"])
def test_bzmove_waits_for_a_member(node, target):
    with node.client() as c, node.client() as waiter:
        c.call("FLUSHALL")
        assert waiter.call("BZMOVE", "jobs", target, "MIN", 0.01, "COUNT", 2) is waiter.call("BZMOVE", "jobs", "jobs", "MIN", 0) is None
        waiter.send(encode(("BZMOVE", "jobs", target, "MAX", 0, "COUNT", 2)))
        until(lambda: b"cmd=bzmove" in c.call("CLIENT", "LIST") and b"blocked_clients:0" not in c.call("INFO", "clients"))
        c.call("ZADD", "jobs", 1, "a", 2, "b", 3, "c")
        assert waiter.read_raw() == b"*2\r\n" + encode(("c", 3)) + encode(("b", 2))
        assert [c.call("ZRANGE", key, 0, -1) for key in ("jobs", target)] == [[b"a"], [b"b", b"c"]]

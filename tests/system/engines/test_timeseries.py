"""Tests time series: Redis's replies, a model of samples and rules in every copy, and queries by labels across shards and nodes."""
import json
import random
import statistics

import pytest

from moonlib.cdc import commands_since
from moonlib.cluster import start_cluster
from moonlib.definitions import moonctl
from moonlib.offload import ALL_COLD, ON, chill, count
from moonlib.pair import has_reply
from moonlib.psync import assert_equal, follow
from moonlib.recorded import assert_as_recorded
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.slots import key_on
from moonlib.together import until, until_at_rest
from moonlib.workspaces import Workspace, refusal

DEBUG = ["--enable-debug-command", "yes"]
SOURCE, DESTINATION, THIRD = (key_on(shard, 3, "series") for shard in range(3))
RULES = {"sum": sum, "max": max, "last": lambda values: values[-1], "var.p": statistics.pvariance}


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3, appendonly="yes", args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(resp=3) as client:
        client.call("FLUSHALL")
        yield client


def test_recorded_replies_of_redis(c):
    assert_as_recorded(c, "sketches-redis-8.8/series-before.txt")
    for key in c.call("KEYS", "*"):
        c.call("RESTORE", key, 0, c.call("DUMP", key), "REPLACE")
    assert_as_recorded(c, "sketches-redis-8.8/series-after.txt")


class Model:
    """Models one series with a rule for each of RULES, all with buckets of 50."""

    def __init__(self, c, seed):
        self.rng, self.samples = random.Random(seed), {}
        c.call("TS.CREATE", "k", "DUPLICATE_POLICY", "LAST", "CHUNK_SIZE", self.rng.choice((48, 4096)), "LABELS", "a", 1)
        for name in RULES:
            c.pipeline([("TS.CREATE", name, "LABELS", "b", 1), ("TS.CREATERULE", "k", name, "AGGREGATION", name, 50)])

    def change(self):
        last, kind = max(self.samples, default=0), self.rng.random()
        if kind < 0.02:
            start = self.rng.randint(max(last - self.rng.choice((60, 300)), 0), last)
            self.samples = {time: value for time, value in self.samples.items() if not start <= time <= start + 70}
            return "TS.DEL", "k", start, start + 70
        time = last + self.rng.choice((0, 1, 1, 3, 40)) if kind < 0.9 else self.rng.randint(0, last)
        self.samples[time] = self.rng.choice((1, self.rng.randint(-99, 99) / 4))
        return "TS.ADD", "k", time, self.samples[time]

    def run(self, c, count, way):
        commands = [self.change() for _ in range(count)]
        if way == "script":
            commands = [("EVAL", "return redis.call(unpack(ARGV))", 0, *command) for command in commands]
        replies = c.pipeline([("MULTI",), *commands, ("EXEC",)])[-1] if way == "multi" else c.pipeline(commands)
        assert not [reply for reply in replies if isinstance(reply, ReplyError)]

    def check(self, c):
        samples, buckets = sorted(self.samples.items()), {}
        assert c.call("TS.RANGE", "k", "-", "+") == [list(sample) for sample in samples] == c.call("TS.REVRANGE", "k", "-", "+")[::-1]
        for time, value in samples:
            buckets.setdefault(time - time % 50, []).append(value)
        by_labels = c.call("TS.MRANGE", "-", "+", "LATEST", "FILTER", "b=1")
        for name, reduce in RULES.items():
            wanted = [[start, pytest.approx(reduce(values))] for start, values in buckets.items()]
            assert c.call("TS.RANGE", "k", "-", "+", "AGGREGATION", name, 50) == wanted
            assert c.call("TS.RANGE", name, "-", "+", "LATEST") == wanted == by_labels[name.encode()][-1]


@pytest.mark.parametrize("seed", range(20 if FULL else 1))
def test_samples_and_rules_equal_their_model_in_every_copy(tmp_path, seed):
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node, start_moon(shards=2, args=DEBUG) as second:
        c, replica = node.client(resp=3), second.client()
        model = Model(c, seed)
        for turn in range(24):
            if turn == 8:
                follow(replica, node.port)
            if turn % 5 == 0:
                c.pipeline([("BGREWRITEAOF",)])
            model.run(c, 100, ("plain", "multi", "script")[turn % 3])
            if turn % 4 == 0:
                model.check(c)
        assert_equal(node.client(), replica)
        model.check(second.client(resp=3))
        node.kill()
    with start_moon(shards=4, appendonly="yes", folder=str(tmp_path)) as node, node.client(resp=3) as c:
        model.run(c, 200, "plain")
        model.check(c)


def link(c, source=SOURCE, destination=DESTINATION, *options):
    replies = c.pipeline([("TS.CREATE", source, *options), ("TS.CREATE", destination), ("TS.CREATERULE", source, destination, "AGGREGATION", "sum", 10)])
    assert replies == [b"OK"] * 3


def test_captured_changes_make_the_same_series(node, c):
    plain = node.client()
    cursor = plain.call("CDC.READ", "*", "$")[0]
    Model(c, 5).run(c, 600, "plain")
    c.pipeline([("TS.ALTER", "k", "RETENTION", 500, "LABELS"), ("TS.DELETERULE", "k", "max"), ("RENAME", "sum", "total"), ("RENAME", "k", "j"),
                ("TS.ADD", "j", 10**6, 1), ("SET", "end", 1)])
    commands = commands_since(plain, cursor, [b"SET", b"end", b"1"])
    digest = c.call("DEBUG", "DIGEST")
    assert not [reply for reply in c.pipeline([("FLUSHALL",), *commands]) if isinstance(reply, ReplyError)]
    assert c.call("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("source, destination", [(SOURCE, THIRD), (THIRD, SOURCE)])
def test_a_copy_by_captured_changes_does_not_compact_twice(node, c, source, destination):
    plain = node.client()
    cursor = plain.call("CDC.READ", "*", "$")[0]
    link(c, source, destination)
    c.pipeline([*(("TS.ADD", source, time, 1) for time in (1, 11, 2)), ("SET", "end", 1)])
    commands = commands_since(plain, cursor, [b"SET", b"end", b"1"])
    c.pipeline([("FLUSHALL",), *commands])
    assert c.call("TS.RANGE", destination, "-", "+") == [[0, 2]]


def test_a_rule_outlasts_renames_and_ends_with_a_key(c):
    link(c)
    c.pipeline([("TS.ADD", SOURCE, 1, 1), ("RENAME", DESTINATION, THIRD), ("RENAME", SOURCE, DESTINATION), ("COPY", DESTINATION, "copy"),
                ("TS.ADD", "copy", 2, 50), ("TS.ADD", "copy", 30, 1), ("TS.ADD", DESTINATION, 11, 2)])
    assert c.call("TS.RANGE", THIRD, "-", "+", "LATEST") == [[0, 1], [10, 2]] and not c.call("TS.INFO", "copy")[b"rules"]
    c.pipeline([("DEL", THIRD), ("TS.CREATE", THIRD), ("TS.ADD", DESTINATION, 21, 3)])
    assert c.call("TS.GET", THIRD) == [] and not c.call("TS.INFO", DESTINATION)[b"rules"]
    assert c.call("TS.CREATERULE", DESTINATION, THIRD, "AGGREGATION", "max", 5) == b"OK"


def test_a_retention_shorter_than_the_bucket(c):
    link(c, SOURCE, DESTINATION, "RETENTION", 2, "DUPLICATE_POLICY", "LAST", "CHUNK_SIZE", 48, "UNCOMPRESSED")
    c.pipeline([*(("TS.ADD", SOURCE, time, 1) for time in range(10)), ("TS.ADD", SOURCE, 9, 5), ("TS.ADD", SOURCE, 10, 1), ("TS.ALTER", SOURCE, "RETENTION", 0)])
    assert c.call("TS.RANGE", DESTINATION, "-", "+") == [[0, 14]]
    assert c.call("TS.RANGE", SOURCE, "-", "+") == [[8, 1], [9, 5], [10, 1]]


def test_a_closed_bucket_is_never_made_of_a_part_of_its_samples(c):
    link(c, SOURCE, DESTINATION, "RETENTION", 15, "DUPLICATE_POLICY", "LAST")
    c.pipeline([*(("TS.ADD", SOURCE, time, 1) for time in (*range(9), 20)), ("TS.DEL", SOURCE, 20, 20), ("TS.ADD", SOURCE, 9, 1),
                ("TS.ADD", SOURCE, 21, 1), ("TS.ALTER", SOURCE, "RETENTION", 0)])
    assert "retention" in refusal(c, "TS.ADD", SOURCE, 8, 7)
    assert c.call("TS.RANGE", DESTINATION, "-", "+", "LATEST") == [[0, 10], [20, 1]]


def test_a_bucket_of_nan_gives_no_sample(c):
    link(c, SOURCE, DESTINATION, "DUPLICATE_POLICY", "LAST")
    c.pipeline([("TS.ADD", SOURCE, 1, 5), ("TS.ADD", SOURCE, 11, "nan"), ("TS.ADD", SOURCE, 1, "nan")])
    c.pipeline([("RESTORE", SOURCE, 0, c.call("DUMP", SOURCE), "REPLACE"), ("TS.ADD", SOURCE, 21, 2)])
    assert c.call("TS.RANGE", DESTINATION, "-", "+", "LATEST") == [[20, 2]]


def test_filtered_samples_are_no_neighbours(c):
    c.pipeline([("TS.ADD", "k", time, value) for time, value in ((0, 1), (9, 1000), (25, 1))])
    assert c.call("TS.RANGE", "k", "-", "+", "FILTER_BY_VALUE", 0, 5, "AGGREGATION", "twa,last", 10, "EMPTY") == [[0, 1, 1], [10, 1, 1], [20, 1, 1]]


def test_events_and_history_say_what_happened_to_a_series_with_rules(node, c):
    plain = node.client()
    c.call("TEMPORAL.RETAIN", "{h}", 600000)
    cursor, events = plain.call("CDC.READ", "*", "$")[0], []
    link(c, "{h}s", "{h}d", "LABELS", "room", "hall")
    c.pipeline([("TS.ADD", "{h}s", 1, 2.5), ("TS.ADD", "{h}s", 2, "nan"), ("TS.DEL", "{h}s", 2, 2), ("COPY", "{h}s", "{h}copy"), ("TS.DELETERULE", "{h}s", "{h}d"),
                ("CMS.INITBYDIM", "{h}c", 4, 1), ("CMS.INCRBY", "{h}c", "a", 1), ("COPY", "{h}c", "{h}c2"), ("SET", "{h}end", 1)])
    while not events or events[-1]["command"] != "SET":
        cursor, *more = plain.call("CDC.READ", "*", cursor)
        events += [json.loads(event)["after"] for event in more]

    def changes(key):
        return [change for event in events if event["command"] == "CDC.APPLY" and event["args"][0] == key for change in event["changes"]]

    rule = {"op": "rule", "destination": "{h}d", "aggregator": "SUM", "bucket": 10, "align": 0}
    assert changes("{h}s") == [rule, {"op": "add", "samples": [[1, 2.5]]}, {"op": "add", "samples": [[2, "nan"]]}, {"op": "delete", "from": 2, "to": 2},
                               {"op": "delete-rule", "destination": "{h}d"}]
    assert changes("{h}d") == [{"op": "source", "source": "{h}s"}, {"op": "delete-source"}]
    assert changes("{h}copy") == [{"op": "create", "retention": 0, "duplicate_policy": "block", "labels": ["room", "hall"]}, rule, {"op": "add", "samples": [[1, 2.5]]}]
    assert changes("{h}c2") == [{"op": "replace"}, {"op": "fill", "offset": 0, "bytes": 16}]
    assert [b"TS.ADD", b"1", b"2.5"] in [entry[1:4] for entry in c.call("TEMPORAL.HISTORY", "{h}s")]
    c.call("TEMPORAL.RETAIN", "{h}", 0)


ADD_IN_SCRIPT = "return redis.call('TS.ADD', KEYS[1], ARGV[1], 1)"


@pytest.mark.parametrize("workspace", [False, True])
def test_a_txn_follows_rules(node, c, workspace):
    place = Workspace(node, "SPREAD") if workspace else node
    inside, other = place.client(), place.client()
    inside.call("TXN", "BEGIN")
    link(inside)
    inside.pipeline([("TS.ADD", SOURCE, 1, 5), ("TS.MADD", SOURCE, 11, 1, SOURCE, 2, 1), ("EVAL", ADD_IN_SCRIPT, 1, SOURCE, 21)])
    wanted = [[0, b"6"], [10, b"1"], [20, b"1"]]
    assert inside.call("TS.RANGE", DESTINATION, "-", "+", "LATEST") == wanted and other.call("EXISTS", DESTINATION) == 0
    assert inside.call("TXN", "COMMIT") == b"OK" and other.call("TS.RANGE", DESTINATION, "-", "+", "LATEST") == wanted

    assert inside.pipeline([("TXN", "BEGIN"), ("EVAL", ADD_IN_SCRIPT, 1, SOURCE, 31), ("TS.GET", DESTINATION), ("TXN", "ABORT")])[1:3] == [31, [20, b"1"]]
    assert other.call("TS.GET", DESTINATION) == [10, b"1"]
    inside.pipeline([("TXN", "BEGIN"), ("TS.ADD", SOURCE, 31, 1)])
    other.call("TS.ADD", DESTINATION, 500, 1)
    assert "TXNCONFLICT" in refusal(inside, "TXN", "COMMIT") and other.call("TS.GET", SOURCE) == [21, b"1"]
    assert inside.pipeline([("TXN", "BEGIN"), ("RENAME", SOURCE, THIRD), ("TS.DEL", THIRD, 1, 1), ("TXN", "COMMIT")]) == [b"OK", b"OK", 1, b"OK"]
    assert other.call("TS.RANGE", DESTINATION, 0, 0) == [[0, b"1"]]


def test_a_txn_equals_the_model_of_rules(c):
    c.call("TXN", "BEGIN")
    Model(c, 7).run(c, 300, "plain")
    inside = [c.call("TS.RANGE", key, "-", "+", "LATEST") for key in ("k", *RULES)]
    assert c.call("TXN", "COMMIT") == b"OK" and [c.call("TS.RANGE", key, "-", "+", "LATEST") for key in ("k", *RULES)] == inside
    c.call("FLUSHALL")
    Model(c, 7).run(c, 300, "plain")
    assert [c.call("TS.RANGE", key, "-", "+", "LATEST") for key in ("k", *RULES)] == inside


def test_offloaded_series_are_found_by_their_labels():
    keys = [f"s{i:02}" for i in range(30)]
    with start_moon(shards=3, args=[*ON, "--disk-offload-min-value-size", "0"]) as node:
        c = node.client(resp=3)
        c.pipeline([("TS.ADD", key, time, i, "LABELS", "a", 1, "odd", i % 2) for i, key in enumerate(keys) for time in (1, 2)])
        link(c)
        c.pipeline([("TS.CREATE", "empty", "LABELS", "a", 1), ("TS.ALTER", DESTINATION, "LABELS", "a", 2), ("TS.ADD", SOURCE, 1, 7)])
        from_labels = [("TS.QUERYINDEX", "a=1", "odd=1"), ("TS.MGET", "WITHLABELS", "FILTER", "a=1"), ("TS.QUERYLABELS", "LABELS")]
        from_samples = [("TS.MRANGE", "-", "+", "FILTER", "a=1"), ("TS.MGET", "LATEST", "FILTER", "a=2")]
        wanted, digest = c.pipeline(from_labels + from_samples), c.call("DEBUG", "DIGEST")
        chill(c, *keys, "empty", SOURCE, DESTINATION)
        loads = count(c, "loads")
        assert c.pipeline(from_labels) == wanted[:3] and count(c, "loads") == loads
        blocking = count(c, "blocking_loads")
        assert c.call(*from_samples[0]) == wanted[3] and count(c, "blocking_loads") == blocking
        assert c.pipeline(from_labels + from_samples) == wanted and c.call("DEBUG", "DIGEST") == digest
        for _ in range(3):  # A series that was only read is offloaded again by reusing its copy in the file.
            chill(c, *keys, SOURCE, DESTINATION)
            assert c.pipeline(from_labels + from_samples) == wanted
        chill(c, *keys, SOURCE, DESTINATION)
        c.pipeline([("DEL", "s00"), ("SET", "s02", 1), ("RENAME", "s04", "t"), ("TS.ALTER", "s06", "LABELS"), ("MOVE", "s08", 1), ("TS.ADD", SOURCE, 11, 1)])
        assert c.call("TS.QUERYINDEX", "odd=0") == [key.encode() for key in [*keys[10::2], "t"]] and c.call("TS.GET", DESTINATION) == [0, 7]
        assert c.pipeline([("FLUSHALL",), ("TS.QUERYINDEX", "a=1")])[1] == []


def test_series_that_are_offloaded_at_once_equal_their_model():
    with start_moon(shards=2, args=ALL_COLD) as node:
        c = node.client(resp=3)
        model = Model(c, 3)
        c.call("TS.ALTER", "k", "LABELS", "a", 1)
        for _ in range(10):
            model.run(c, 30, "plain")
            assert c.call("TS.MRANGE", "-", "+", "FILTER", "a=1")[b"k"][-1] == c.call("TS.RANGE", "k", "-", "+")
        model.check(c)


def test_settings_shape_new_series():
    with start_moon(shards=3, args=["--ts-compaction-policy", "max:1M:1h;std.p:10s:0m:1s", "--ts-retention-policy", "999999"]) as node:
        c = node.client(resp=3)
        c.call("CONFIG", "SET", "ts-duplicate-policy", "SUM", "ts-chunk-size-bytes", 128, "ts-encoding", "uncompressed", "ts-ignore-max-val-diff", 0.5)
        ways = {"a": [("TS.ADD", "a", 1, 1, "LABELS", "x", "y")], "b": [("MULTI",), ("TS.INCRBY", "b", 1, "TIMESTAMP", 1), ("EXEC",)],
                "c": [("EVAL", ADD_IN_SCRIPT, 1, "c", 1)], "d": [("TXN", "BEGIN"), ("TS.ADD", "d", 1, 1), ("TXN", "COMMIT")]}
        for key, commands in ways.items():
            c.pipeline([*commands, ("TS.ADD", key, 1, 2), ("TS.ADD", key, 60000, 0)])
            assert c.call("TS.INFO", key)[b"rules"] == {f"{key}_MAX_60000".encode(): [60000, b"MAX", 0], f"{key}_STD.P_10000_1000".encode(): [10000, b"STD.P", 1000]}
            assert c.call("TS.GET", f"{key}_MAX_60000") == [0, 3]
        names = [b"retentionTime", b"chunkSize", b"chunkType", b"ignoreMaxValDiff", b"labels"]
        assert [c.call("TS.INFO", "a")[name] for name in names] == [999999, 128, b"compressed", 0.5, {b"x": b"y"}]
        assert [c.call("TS.INFO", "a_MAX_60000")[name] for name in names] == [
            3600000, 128, b"uncompressed", 0.5, {b"x": b"y", b"aggregation": b"MAX", b"time_bucket": b"60000"}]
        c.pipeline([("TS.CREATE", "e_MAX_60000"), ("TS.ADD", "e", 1, 1)])
        assert c.call("TS.INFO", "e_MAX_60000")[b"rules"] == {} and list(c.call("TS.INFO", "e")[b"rules"]) == [b"e_STD.P_10000_1000"]
        for wrong in "max", "max:0s:1h", "p99:1M:1h", "max:1:1h", "max:1M:1h:1s:1s", "max:99999999999999999d:1h":
            assert "aggregator:bucket" in refusal(c, "CONFIG", "SET", "ts-compaction-policy", wrong)
        assert "multiple of 8" in refusal(c, "CONFIG", "SET", "ts-chunk-size-bytes", 100)
        assert c.pipeline([("CONFIG", "SET", "ts-compaction-policy", ""), ("TS.ADD", "f", 1, 1), ("KEYS", "f*")])[2] == [b"f"]


def test_a_txn_makes_a_series_that_labels_find(c):
    assert c.pipeline([("TXN", "BEGIN"), ("TS.ADD", THIRD, 1, 1, "LABELS", "a", 1), ("TXN", "COMMIT"), ("TS.QUERYINDEX", "a=1")])[-1] == [THIRD.encode()]


def test_the_index_follows_what_happens_to_keys(node, c):
    c.pipeline([("TS.CREATE", key, "LABELS", "a", 1) for key in "abcdef"])
    c.pipeline([("RENAME", "a", "renamed"), ("MOVE", "b", 1), ("PEXPIRE", "c", 1), ("SET", "d", 1), ("TS.ALTER", "e", "LABELS", "a", 2), ("COPY", "f", "copy")])
    until(lambda: c.call("TS.QUERYINDEX", "a=1") == [b"copy", b"f", b"renamed"])
    assert c.pipeline([("SWAPDB", 0, 1), ("TS.QUERYINDEX", "a=(1,2)"), ("FLUSHDB",), ("SWAPDB", 0, 1), ("TS.QUERYLABELS", "VALUES", "a")])[1::3] == [[b"b"], [b"1", b"2"]]
    inside = Workspace(node, "SPREAD").client()
    link(inside, "x", "y", "LABELS", "a", 1)
    inside.call("TS.MADD", "x", 1, 1, "x", 11, 1)
    assert inside.pipeline([("TS.QUERYINDEX", "a=1"), ("TS.GET", "y"), ("TS.DELETERULE", "x", "y")]) == [[b"x"], [0, b"1"], b"OK"]
    c.call("ACL", "SETUSER", "some", "on", "nopass", "~f*", "+@timeseries")
    limited = node.client()
    limited.call("AUTH", "some", "x")
    assert limited.call("TS.GET", "f") == [] and "NOPERM" in refusal(limited, "TS.MGET", "FILTER", "a=1")


def test_percentiles_nan_and_limits(c):
    c.pipeline([("TS.ADD", "k", time, value, "LABELS", "a", 1) for time, value in enumerate([*range(100, -1, -1), "nan"])])
    assert c.call("TS.RANGE", "k", "-", "+", "AGGREGATION", "median,p99.5,p0,count,countNaN,last", 1000) == [[0, 50, 99.5, 0, 101, 1, 0]]
    c.call("TS.MADD", "k", 2**63 - 1, 1e9 + 1, "k", 2**63 - 2, 1e9 + 3)
    assert c.call("TS.REVRANGE", "k", "-", "+", "COUNT", 1, "AGGREGATION", "std.p", 2**62) == [[2**62, 1]]
    assert "1,000,000" in refusal(c, "TS.RANGE", "k", "-", "+", "AGGREGATION", "sum", 1, "EMPTY")
    assert "500 labels" in refusal(c, "TS.CREATE", "o", "LABELS", *range(1002))


@pytest.mark.parametrize("key", [SOURCE, DESTINATION])
@pytest.mark.heavy
def test_read_waits_for_samples_for_its_time_or_for_the_end_of_the_key(node, c, key):
    c.call("TS.ADD", key, 1, 1)
    assert c.call("TS.READ", key, "+", "BLOCK", 20, 5) == [[1, 1]] and c.call("TS.READ", "missing", 0, "BLOCK", 20, 1) == []
    reader = node.client()
    for change, wanted in ((("TS.MADD", key, 2, 2, key, 3, 3), b"*2\r\n*2\r\n:2\r\n+2\r\n*2\r\n:3\r\n+3\r\n"), (("DEL", key), b"*0\r\n")):
        reader.send(encode(["TS.READ", key, "$", "BLOCK", 0, 2]))
        until_at_rest(node.pid)
        assert not has_reply(reader)
        c.call(*change)
        assert reader.read_raw() == wanted


def test_a_cluster_answers_from_any_node():
    with start_cluster(primaries=2) as cluster:
        first, second = cluster.primaries
        for node, tag in ((first, "{b}"), (second, "{a}")):
            c = node.client()
            link(c, tag + "s", tag + "d", "LABELS", "kind", "raw")
            c.pipeline([("TS.ALTER", tag + "d", "LABELS", "kind", "sum"), ("TS.MADD", tag + "s", 1, 1, tag + "s", 12, 2)])
        for node in first, second:
            assert node.call("TS.QUERYINDEX", "kind=raw") == [b"{a}s", b"{b}s"]
            assert node.call("TS.MRANGE", "-", "+", "LATEST", "FILTER", "kind=sum", "GROUPBY", "kind", "REDUCE", "sum") == [
                [b"kind=sum", [], [[0, b"2"], [10, b"4"]]]]
        first.call("CONFIG", "SET", "ts-compaction-policy", "max:1M:1h")
        assert "hash tag" in first.error("TS.ADD", "b", 1, 1) and first.call("EXISTS", "b") == 0
        assert first.call("TS.ADD", "{b}n", 1, 1) == 1 and first.call("EXISTS", "{b}n_MAX_60000") == 1


def test_every_kind_of_value_and_distance_reads_back_from_any_range(c):
    rng, samples, time = random.Random(11), [], 0
    kinds = [lambda: rng.randint(-999, 999) / 10, lambda: round(rng.uniform(-1e9, 1e9), rng.randint(0, 7)), lambda: rng.uniform(-2e-3, 2e-3),
             lambda: rng.choice((-1, 1)) * rng.random() * 10.0 ** rng.randint(-300, 300), lambda: float(rng.randint(0, 3)), lambda: 999999999.999999]
    for _ in range(60):
        kind, distances = rng.choice(kinds), rng.choice(([1000], [999, 1000, 1001], [1, 200, 3000, 2**20, 2**40]))
        for _ in range(40):
            samples.append([time := time + rng.choice(distances), kind()])
    c.pipeline([("TS.ADD", "k", time, repr(value)) for time, value in samples])
    for _ in range(60):
        first, last = sorted(rng.sample(range(len(samples)), 2))
        wanted, limit = samples[first:last + 1], rng.randint(1, 1000)
        ends = wanted[0][0], wanted[-1][0]
        assert c.call("TS.RANGE", "k", *ends) == wanted == c.call("TS.REVRANGE", "k", *ends)[::-1]
        assert c.call("TS.RANGE", "k", *ends, "COUNT", limit) == wanted[:limit]
        values = [value for _, value in wanted]
        assert c.call("TS.RANGE", "k", *ends, "AGGREGATION", "min,max,last,count", 2**62) == [[0, min(values), max(values), values[-1], len(values)]]


def make_rule(c, source, destination):
    c.pipeline([("TS.CREATE", source, "LABELS", "kind", "raw"), ("TS.CREATE", destination, "LABELS", "kind", "sum"),
                ("TS.CREATERULE", source, destination, "AGGREGATION", "sum", 10), ("TS.ADD", source, 1, 1)])


def test_options_behind_the_labels_and_other_habits_of_redis(c):
    c.call("TS.ADD", "s", 1, 1, "LABELS", "retention", 1, "IGNORE", 5, 5, "ON_DUPLICATE", "sum")
    c.call("TS.ADD", "s", 1, 20, "LABELS", "a", "b", "ON_DUPLICATE", "sum")
    assert c.pipeline([("TS.ADD", "s", 2, 22, "ON_DUPLICATE", "last"), ("TS.ADD", "s", 9, 1)]) == [1, 9]
    assert c.call("TS.RANGE", "s", "-", "+") == [[1, 21], [9, 1]] and c.call("TS.RANGE", "s", 30, 40, "AGGREGATION", "twa", 100, "EMPTY") == []
    c.pipeline([("TS.ADD", "large", at, 1.7e308) for at in range(3)])
    assert c.call("TS.RANGE", "large", "-", "+", "AGGREGATION", "avg", 9) == [[0, 1.7e308]]


def test_labels_and_rules_obey_key_patterns(node, c):
    make_rule(c, "raw:1", "sum:1")
    c.call("ACL", "SETUSER", "sensor", "on", "nopass", "~raw:*", "+@all")
    with node.client(resp=3) as sensor:
        sensor.call("AUTH", "sensor", "")
        assert list(sensor.call("TS.MGET", "FILTER", "kind=raw")) == sensor.call("TS.QUERYINDEX", "kind=(raw,sum)") == [b"raw:1"]
        assert sensor.call("TS.QUERYLABELS", "VALUES", "kind") in ([b"raw"], {b"raw"})
        for command in ("TS.MRANGE", "-", "+", "FILTER", "kind=(raw,sum)"), ("TS.ADD", "raw:1", 11, 1), ("TS.DEL", "raw:1", 0, 5):
            assert "NOPERM" in refusal(sensor, *command)
        c.call("ACL", "SETUSER", "sensor", "~sum:*")
        assert sensor.call("TS.ADD", "raw:1", 11, 1) == 11
    c.call("ACL", "DELUSER", "sensor")


def test_a_script_queries_by_labels(node, c):
    script = "redis.call('TS.ADD', KEYS[1], ARGV[1], 7) return redis.call('TS.MGET', 'LATEST', 'FILTER', 'in=script')"
    for client in (c, Workspace(node, "SPREAD").client()):
        client.pipeline([("TS.ADD", f"found{i}", 1, i, "LABELS", "in", "script") for i in range(8)])
        assert client.call("EVAL", script, 1, "found0", 2) == [[b"found%d" % i, [], [1, b"%d" % i] if i else [2, b"7"]] for i in range(8)]
        assert client.pipeline([("MULTI",), ("EVAL", script, 1, "found0", 3), ("EXEC",)])[2][0][0][2] == [3, b"7"]
        assert "inside TXN" in str(client.pipeline([("TXN", "BEGIN"), ("EVAL", script, 1, "found0", 4), ("TXN", "ABORT")])[1])
    c.call("ACL", "SETUSER", "scripted", "on", "nopass", "+@all", "~found0")
    assert "NOPERM" in str(node.client().pipeline([("AUTH", "scripted", "any"), ("EVAL", script, 1, "found0", 5)])[1])


def test_a_destination_is_used_and_changed_with_its_source(node, c):
    make_rule(c, SOURCE, DESTINATION)
    with node.client(resp=3) as cache:
        cache.pipeline([("CLIENT", "TRACKING", "on"), ("TS.GET", DESTINATION, "LATEST")])
        c.call("TS.ADD", SOURCE, 2, 1)
        assert b"invalidate" in cache.read_raw()
    c.pipeline([("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu"), ("CONFIG", "SET", "lfu-log-factor", 0), ("TS.CREATE", THIRD, "LABELS", "a", "b")])
    c.pipeline([("TS.ADD", SOURCE, 3, 1, "ON_DUPLICATE", "sum"), ("TS.MGET", "FILTER", "a=b")] * 20)
    counts = c.pipeline([("OBJECT", "FREQ", DESTINATION), ("OBJECT", "FREQ", THIRD)])
    c.call("CONFIG", "SET", "maxmemory-policy", "noeviction", "lfu-log-factor", 10)
    assert min(counts) >= 19


@pytest.mark.parametrize("first", ["{m}raw", "{m}sum"])
def test_a_rule_waits_while_its_keys_are_on_two_nodes(first):
    with start_cluster(primaries=2) as cluster:
        slot = cluster.nodes[0].call("CLUSTER", "KEYSLOT", "{m}")
        old, new = cluster.nodes if slot < 8192 else reversed(cluster.nodes)
        with old.client() as here, new.client() as there:
            make_rule(here, "{m}raw", "{m}sum")
            there.call("CLUSTER", "SETSLOT", slot, "IMPORTING", old.id)
            here.call("CLUSTER", "SETSLOT", slot, "MIGRATING", new.id)
            here.call("MIGRATE", "127.0.0.1", new.port, first, 0, 60_000)
            add = [("ASKING",), ("TS.ADD", "{m}raw", 11, 1)]
            assert b"TRYAGAIN" in (there if first == "{m}raw" else here).pipeline(add)[1].text
            here.call("MIGRATE", "127.0.0.1", new.port, "", 0, 60_000, "KEYS", "{m}raw", "{m}sum")
            assert there.pipeline([*add, ("ASKING",), ("TS.GET", "{m}sum")])[1::2] == [11, [0, b"1"]]


def test_a_restore_into_a_cluster_names_a_rule_that_joins_two_slots(node, c, tmp_path):
    link(c, "temperature", "hourly")
    link(c, "{a}raw", "{a}hourly")
    assert moonctl(node, "backup", "create", tmp_path).returncode == 0
    with start_cluster(primaries=1) as cluster:
        restored = moonctl(cluster.nodes[0], "restore", tmp_path)
        assert restored.returncode == 0 and "temperature" in restored.stderr and "raw" not in restored.stderr

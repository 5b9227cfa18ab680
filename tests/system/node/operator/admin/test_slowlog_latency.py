"""SLOWLOG and LATENCY, on one shard and on several."""
import re
import socket
import struct
import time

import pytest

from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.pair import DEBUG, Pair
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon, start_oracle
from moonlib.slots import key_on, shards_of
from moonlib.together import let_pass, of_threads, until, until_at_rest

SHARDS = [1, 2, 4]
# The upper edges of the histogram's buckets for long calls: 67633, 135266, and so on.
LONG_EDGES_US = [(((1 << 26) + (1 << 19) << k) - 1) // 1000 for k in range(10)]


@pytest.fixture(scope="module", params=SHARDS, ids=lambda n: f"{n}-shards")
def moon(request):
    with start_moon(shards=request.param, args=["--enable-debug-command", "yes"]) as server:
        yield server


@pytest.fixture(scope="module")
def oracle():
    with start_oracle() as server:
        yield server


@pytest.fixture
def client(moon):
    """Returns a connection to a node whose slow log is empty and records every command."""
    c = moon.client()
    c.call("FLUSHALL")
    everything(c)
    yield c
    c.call("CONFIG", "SET", "slowlog-log-slower-than", "10000", "slowlog-max-len", "128", "requirepass", "")


def everything(c):
    c.call("CONFIG", "SET", "slowlog-log-slower-than", "0", "slowlog-max-len", "128")
    c.call("SLOWLOG", "RESET")


def nothing(c):
    c.call("CONFIG", "SET", "slowlog-log-slower-than", "-1")


def arguments(entries):
    return [entry[3] for entry in entries]


def address(client):
    host, port = client.socket.getsockname()
    return f"{host}:{port}".encode()


def test_an_entry(client):
    before = int(time.time())
    client.call("CLIENT", "SETNAME", "me")
    client.call("DEBUG", "SLEEP", "0.02")
    (entry,) = client.call("SLOWLOG", "GET", "1")
    number, at, took_us, args, peer, name = entry
    assert number >= 0
    assert before <= at <= time.time()
    assert 20_000 <= took_us < (time.time() - before) * 1e6
    assert args == [b"DEBUG", b"SLEEP", b"0.02"]
    assert peer == address(client)
    assert name == b"me"


def test_newest_first_with_rising_ids_over_all_shards(client):
    for i in range(40):
        client.call("SET", f"key:{i}", i)
    nothing(client)
    entries = client.call("SLOWLOG", "GET", "-1")
    ids = [entry[0] for entry in entries]
    assert ids == sorted(set(ids), reverse=True)
    sets = [args for args in arguments(entries) if args[0] == b"SET"]
    assert sets == [[b"SET", b"key:%d" % i, b"%d" % i] for i in reversed(range(40))]


@pytest.mark.parametrize("lending", ["no", "yes"])
def test_who_asked_is_known_wherever_it_ran(moon, client, lending):
    client.call("CONFIG", "SET", "shard-lending", lending)
    client.call("CLIENT", "SETNAME", "me")
    keys = [key_on(shard, shards_of(moon)) for shard in range(shards_of(moon))]
    for key in keys:
        client.call("SET", key, "v")
        client.call("EVAL", "return redis.call('APPEND', KEYS[1], 'v')", "1", key)
        client.call("BLPOP", key + "-list", "0.01")
        client.pipeline([["MULTI"], ["STRLEN", key], ["EXEC"]])
    client.call("MSET", *[word for key in keys for word in (key, "w")])
    client.call("MGET", *keys)
    client.pipeline([["MULTI"], *[["GETDEL", key] for key in keys], ["EXEC"]])
    nothing(client)
    entries = client.call("SLOWLOG", "GET", "-1")
    client.call("CONFIG", "SET", "shard-lending", "yes")
    entries = [entry for entry in entries if entry[3][0] not in (b"CONFIG", b"SLOWLOG", b"CLIENT")]
    names = [entry[3][0] for entry in entries]
    for name in (b"SET", b"EVAL", b"BLPOP", b"STRLEN", b"GETDEL"):
        assert names.count(name) == len(keys), name
    assert names.count(b"MSET") >= 1 and names.count(b"MGET") >= 1
    assert {(entry[4], entry[5]) for entry in entries} == {(address(client), b"me")}
    assert [entry[0] for entry in entries] == sorted((entry[0] for entry in entries), reverse=True)


def test_who_left_is_nobody(moon, client):
    """The slow log entry returns from another shard after its connection has closed."""
    if shards_of(moon) == 1:
        return  # The command runs to its end before the node notices the close.
    client.call("CONFIG", "SET", "shard-lending", "no")
    sleeper = moon.client()
    # Retry, because on a busy machine the sleep may begin after the other clients' commands, or end before those clients have left.
    for _ in range(50):
        others = [moon.client() for _ in range(shards_of(moon))]
        sleeper.send(encode(["DEBUG", "SLEEP", "0.3"]))
        until_at_rest(moon.pid)
        for other in others:
            other.send(b"".join(encode(["SET", key_on(shard, shards_of(moon)), "v"]) for shard in range(shards_of(moon))))
        until_at_rest(moon.pid)
        for other in others:
            other.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            other.close()
        sleeper.read_raw()
        until_at_rest(moon.pid)
        senders = {(entry[4], entry[5]) for entry in client.call("SLOWLOG", "GET", "-1") if entry[3][0] == b"SET"}
        if (b"", b"") in senders:
            break
    nothing(client)
    client.call("CONFIG", "SET", "shard-lending", "yes")
    assert (b"", b"") in senders


def test_a_waiter_that_is_tried_elsewhere_is_nobody_elses(moon, client):
    """A blocking command that runs on another shard must be logged under its own client, and never with the name of a closed connection."""
    shards = shards_of(moon)
    others = [moon.client() for _ in range(2 * shards)]
    for other in others:
        other.call("PING")
    for shard in range(shards):
        assert client.call("BLPOP", key_on(shard, shards), "0.01") is None
    nothing(client)
    entries = [entry for entry in client.call("SLOWLOG", "GET", "-1") if entry[3][0] == b"BLPOP"]
    assert len(entries) == shards
    assert {entry[4] for entry in entries} == {address(client)}
    for other in others:
        other.close()


def test_count(client):
    for i in range(15):
        client.call("SET", "k", i)
    assert len(client.call("SLOWLOG", "GET")) == 10
    assert len(client.call("SLOWLOG", "GET", "3")) == 3
    assert client.call("SLOWLOG", "GET", "0") == []
    assert len(client.call("SLOWLOG", "GET", "-1")) >= 18
    assert len(client.call("SLOWLOG", "GET", "1000")) >= 18
    for count in ("-2", "x", "1.5"):
        with pytest.raises(ReplyError, match="count should be greater than or equal to -1"):
            client.call("SLOWLOG", "GET", count)


def test_length_is_bounded_over_all_shards(client):
    client.call("CONFIG", "SET", "slowlog-max-len", "7")
    for i in range(60):
        client.call("SET", f"key:{i}", i)
    nothing(client)
    assert client.call("SLOWLOG", "LEN") == 7
    assert len(client.call("SLOWLOG", "GET", "-1")) == 7
    client.call("CONFIG", "SET", "slowlog-max-len", "3")
    assert client.call("SLOWLOG", "LEN") == 3
    assert len(client.call("SLOWLOG", "GET", "-1")) == 3
    client.call("CONFIG", "SET", "slowlog-max-len", "0", "slowlog-log-slower-than", "0")
    client.call("SET", "k", "v")
    assert client.call("SLOWLOG", "LEN") == 0
    assert client.call("SLOWLOG", "GET", "-1") == []


def test_reset(client):
    for i in range(20):
        client.call("SET", f"key:{i}", i)
    last = client.call("SLOWLOG", "GET", "1")[0][0]
    nothing(client)
    client.call("SLOWLOG", "RESET")
    assert client.call("SLOWLOG", "LEN") == 0
    assert client.call("SLOWLOG", "GET", "-1") == []
    client.call("CONFIG", "SET", "slowlog-log-slower-than", "0")
    client.call("SET", "k", "v")
    assert client.call("SLOWLOG", "GET", "1")[0][0] > last  # Ids are not reused.


def test_threshold(client):
    client.call("CONFIG", "SET", "slowlog-log-slower-than", "15000")
    client.call("SLOWLOG", "RESET")
    client.call("SET", "k", "v")
    client.call("DEBUG", "SLEEP", "0.03")
    assert [b"DEBUG", b"SLEEP", b"0.03"] in arguments(client.call("SLOWLOG", "GET"))
    assert all(entry[2] >= 15000 for entry in client.call("SLOWLOG", "GET"))  # The SET is listed only if its thread was held up.
    nothing(client)
    client.call("SLOWLOG", "RESET")
    client.call("DEBUG", "SLEEP", "0.03")
    assert client.call("SLOWLOG", "LEN") == 0


def calls_to_compare():
    """Returns calls with long arguments, many arguments and secrets, which a single shard must log just as Redis does."""
    tag = "{t}"
    return [
        ["SET", "k" + tag, "x" * 128], ["SET", "k" + tag, "x" * 129], ["SET", "k" + tag, b"\x00\xff" * 1000],
        ["SET", "y" * 300, "v"], ["EXISTS", *[f"{i}{tag}" for i in range(31)]],
        ["EXISTS", *[f"{i}{tag}" for i in range(32)]], ["EXISTS", *[f"{i}{tag}" for i in range(5000)]],
        ["EXISTS", *["z" * 200 + tag] * 40], ["get", "k" + tag], ["ECHO", ""],
        ["CONFIG", "SET", "requirepass", "pw1", "maxclients", "1000"], ["AUTH", "pw1"],
        ["AUTH", "default", "pw1"], ["HELLO", "2", "AUTH", "default", "pw1", "SETNAME", "auth"],
        ["CONFIG", "SET", "requirepass", ""],
    ]


def test_arguments_are_cut_and_hidden_as_in_redis(client, oracle):
    reference = oracle.client()
    everything(reference)
    kept = []
    for c in (client, reference):
        for call in calls_to_compare():
            c.call(*call)
        kept.append(arguments(c.call("SLOWLOG", "GET", str(len(calls_to_compare())))))
    assert kept[0] == kept[1]
    assert not any(b"pw1" in arg for args in kept[0] for arg in args)


def test_errors_and_help(client):
    for call in (["SLOWLOG"], ["SLOWLOG", "LEN", "x"]):
        with pytest.raises(ReplyError, match="wrong number of arguments"):
            client.call(*call)
    with pytest.raises(ReplyError, match="unknown subcommand 'NOSUCH'. Try SLOWLOG HELP."):
        client.call("SLOWLOG", "NOSUCH")
    with pytest.raises(ReplyError, match="unknown subcommand or wrong number of arguments for 'GET'"):
        client.call("SLOWLOG", "GET", "1", "2")
    for container in ("SLOWLOG", "LATENCY"):
        assert client.call(container, "HELP")[0].startswith(container.encode() + b" <subcommand>")


def histogram(client, *names):
    """Returns name → (calls, {microseconds: cumulative calls}), read over RESP3."""
    found = client.call("LATENCY", "HISTOGRAM", *names)
    return {name: (doc[b"calls"], doc[b"histogram_usec"]) for name, doc in found.items()}


def test_histogram_adds_up_over_all_shards(moon):
    client = moon.client(resp=3)
    client.call("CONFIG", "RESETSTAT")
    for i in range(100):
        client.call("SET", f"key:{i}", i)
    for i in range(30):
        client.call("GET", f"key:{i}")
    found = histogram(client, "get", "SET", "get", "nosuch", "strlen")
    assert list(found) == [b"get", b"set"]  # The commands come in the requested order, and STRLEN never ran.
    assert found[b"set"][0] == 100
    assert found[b"get"][0] == 30
    for calls, buckets in found.values():
        edges, counts = list(buckets), list(buckets.values())
        assert edges == sorted(edges)
        assert counts == sorted(set(counts))  # The counts must rise.
        assert counts[-1] == calls
        assert set(edges) <= {1, 2, 4, 8, 16, 33, 66, 132, 264, 528, 1056, 2113, 4227, 8454, 16908, 33816, *LONG_EDGES_US}


def test_histogram_puts_a_call_where_redis_does(client, oracle):
    for c in (client, oracle.client()):
        everything(c)
        c.call("CONFIG", "RESETSTAT")
        c.call("DEBUG", "SLEEP", "0.05")
        # The sleep may take longer on a busy machine, so read its real duration.
        (took_us,) = [entry[2] for entry in c.call("SLOWLOG", "GET") if entry[3][0] == b"DEBUG"]
        flat = c.call("LATENCY", "HISTOGRAM", "debug")[1]
        assert took_us >= 50_000
        assert flat == [b"calls", 1, b"histogram_usec", [next(edge for edge in LONG_EDGES_US if edge >= took_us), 1]]


def test_histogram_of_containers_and_of_all(moon):
    client = moon.client(resp=3)
    client.call("CONFIG", "RESETSTAT")
    client.call("CONFIG", "GET", "port")
    client.call("CONFIG", "GET", "port")
    client.call("CLIENT", "ID")
    assert {name: calls for name, (calls, _) in histogram(client, "config").items()} == {
        b"config|get": 2, b"config|resetstat": 1}
    assert histogram(client, "config|get")[b"config|get"][0] == 2
    assert histogram(client, "config|nosuch") == {}
    everywhere = histogram(client)
    assert everywhere[b"config|get"][0] == 2
    assert everywhere[b"client|id"][0] == 1
    assert b"latency|histogram" in everywhere
    assert b"set" not in everywhere


def test_histogram_in_resp2_is_flat(client):
    client.call("CONFIG", "RESETSTAT")
    client.call("SET", "k", "v")
    name, doc = client.call("LATENCY", "HISTOGRAM", "set")
    assert name == b"set"
    assert doc[:3] == [b"calls", 1, b"histogram_usec"]
    assert doc[3][1] == 1


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("line", [
    "LATENCY LATEST", "LATENCY HISTORY command", "LATENCY RESET", "LATENCY RESET command fork", "LATENCY GRAPH command",
    "LATENCY HISTORY", "LATENCY", "LATENCY NOSUCH", "LATENCY HISTOGRAM nosuch", "SLOWLOG GET 0", "SLOWLOG GET -2",
    "SLOWLOG GET 1 2", "slowlog get 1 2"])
def test_replies_are_those_of_the_reference(moon, oracle, resp, line):
    ours, theirs = (s.client(resp=resp).call_raw(*line.split()) for s in (moon, oracle))
    assert ours == theirs


def test_doctor(moon):
    assert b"LATENCY HISTOGRAM" in moon.client().call("LATENCY", "DOCTOR")
    assert moon.client(resp=3).call_node("LATENCY", "DOCTOR").kind == "="


def test_connections_that_leave_while_all_shards_are_asked(client, moon):
    for i in range(50):
        client.call("SET", f"key:{i}", i)
    for _ in range(100):
        gone = moon.client()
        gone.send(b"SLOWLOG GET -1\r\nLATENCY HISTOGRAM\r\nSLOWLOG LEN\r\n")
        gone.close()
    nothing(client)
    ids = [entry[0] for entry in client.call("SLOWLOG", "GET", "-1")]
    assert ids == sorted(set(ids), reverse=True)
    assert client.call("SLOWLOG", "LEN") == len(ids)


# ---- the latency monitor, and the logs of large requests and replies

def test_monitor_keeps_what_took_long(moon):
    with moon.client() as c:
        c.call("LATENCY", "RESET")
        c.call("CONFIG", "SET", "latency-monitor-threshold", "20")
        for seconds in ("0.03", "0.06"):
            c.call("DEBUG", "SLEEP", seconds)
        c.call("CONFIG", "SET", "latency-monitor-threshold", "0")  # Otherwise a delayed query would itself become a sample.
        ((name, at, last, most),) = c.call("LATENCY", "LATEST")
        samples = c.call("LATENCY", "HISTORY", "command")
        assert name == b"command" and [at, last] == samples[-1] and most >= 60
        assert c.call("LATENCY", "HISTORY", "fast-command") == c.call("LATENCY", "HISTORY", "nosuch") == []
        assert c.call("LATENCY", "GRAPH", "command").startswith(b"command - high ")
        with pytest.raises(ReplyError, match="No samples available for event 'nosuch'"):
            c.call("LATENCY", "GRAPH", "nosuch")
        assert c.call("LATENCY", "RESET", "nosuch") == 0 and c.call("LATENCY", "RESET") == 1
        c.call("DEBUG", "SLEEP", "0.03")
        assert c.call("LATENCY", "LATEST") == []


def test_large_requests_and_replies_are_kept(moon):
    with moon.client() as c:
        for kind in ("slow", "large-request", "large-reply"):
            c.call("COMMANDLOG", "RESET", kind)
        c.call("CONFIG", "SET", "commandlog-request-larger-than", "5000", "commandlog-reply-larger-than", "5000")
        c.call("SET", "large", "x" * 6000)
        c.call("GET", "large")
        nothing(c)
        ((_, _, sent, words, who, _),) = c.call("COMMANDLOG", "GET", "-1", "large-request")
        ((_, _, got, asked, _, _),) = c.call("COMMANDLOG", "GET", "-1", "large-reply")
        assert (words[:2], asked, who) == ([b"SET", b"large"], [b"GET", b"large"], address(c))
        assert 6000 < sent < 6100 and 6000 < got < 6100
        assert [c.call("COMMANDLOG", "LEN", kind) for kind in ("large-request", "large-reply")] == [1, 1]
        c.call("CONFIG", "SET", "commandlog-request-larger-than", "-1", "commandlog-reply-larger-than", "-1")
        for words in (["GET", "1", "nosuch"], ["LEN", "nosuch"], ["RESET", "nosuch"]):
            with pytest.raises(ReplyError, match="type should be one of the following: slow, large-request, large-reply"):
                c.call("COMMANDLOG", *words)


def test_a_wait_whose_time_is_over_before_its_shard_has_looked_is_logged():
    with start_moon(shards=2, args=[*DEBUG, "--shard-lending", "no"]) as node:
        pair = Pair(node)
        waiter, sleeper = pair.on(0), pair.on(1)
        everything(waiter)
        sleeper.send(encode(["DEBUG", "SLEEP", "0.3"]))
        until_at_rest(node.pid)
        assert waiter.call("BLPOP", pair.b, "0.01") is None
        assert [words[0] for words in arguments(waiter.call("SLOWLOG", "GET", "-1"))].count(b"BLPOP") == 1


def test_a_command_inside_another_keeps_its_secrets(client):
    for shown in ("ACL DRYRUN default AUTH ?", "ACL DRYRUN default CONFIG SET hz 10 requirepass ?", "ACL DRYRUN default AUHT ?",
                  "ACL DRYRUN default ACL ? ? ? ?", "ACL DRYRUN default GET k", "COMMAND GETKEYS MIGRATE h 1 k 0 1 AUTH2 ? ?",
                  "MQ TRIGGER q CMD 2 AUTH ?"):
        client.call_raw(*shown.replace("ACL ? ? ?", "ACL DRYRUN default AUTH").replace("?", "hush").split())
        assert b" ".join(client.call("SLOWLOG", "GET", 1)[0][3]).decode() == shown.replace("?", "(redacted)")


def test_the_acl_log_keeps_secrets(moon, client):
    client.call("ACL", "SETUSER", "mover", "on", "nopass", "+migrate", "~k", "~AUTH")
    with moon.client() as c:
        c.call("AUTH", "mover", "any")
        assert c.call_raw("MIGRATE", "127.0.0.1", 0, "", 0, 1, "KEYS", "k", "AUTH", "hush").startswith(b"-NOPERM")
    assert b"(redacted)" in client.call("ACL", "LOG", 1)[0]
    client.call("ACL", "DELUSER", "mover")


# ---- stalls

def busy_seconds(node, waiting_too=False):
    """Returns the CPU time of all shard threads. `waiting_too` adds their time waiting for a CPU, which is most of a spinning thread's time
    on a busy machine."""
    shards = [times for name, times in of_threads(node.pid, "comm", "schedstat").values() if name.startswith("shard-")]
    return sum(int(word) for times in shards for word in times.split()[:1 + waiting_too]) / 1e9


def longest_pass_seconds(c):
    return max(map(float, re.findall(rb"pass_max_usec=([0-9.]+)", c.call("INFO", "shards")))) / 1e6


def test_a_search_is_logged_once_with_all_the_time_it_took(moon, client):
    query = [b"FT.AGGREGATE", b"stalls", b"*", b"GROUPBY", b"1", b"@n", b"REDUCE", b"COUNT", b"0", b"SORTBY", b"1", b"@n", b"LIMIT", b"0", b"1"]
    nothing(client)
    client.call("FT.CREATE", "stalls", "SCHEMA", "n", "NUMERIC", "SORTABLE")
    client.call("EVAL", "for i = 1, 60000 do redis.call('HSET', 'd' .. i, 'n', i * 7919 % 60013) end", 0)
    until(lambda: client.pipeline([("FT.SEARCH", "stalls", "*", "LIMIT", 0, 0)]) == [[60000]])
    until_at_rest(moon.pid)
    everything(client)
    before = busy_seconds(moon)
    client.call(*query)
    spent = busy_seconds(moon) - before
    ((_, _, micros, words, peer, _),) = [entry for entry in client.call("SLOWLOG", "GET") if entry[3][0] == query[0]]
    client.call("FT.DROPINDEX", "stalls")
    assert (words, peer) == (query, address(client)) and micros / 1e6 > spent / 2


@pytest.mark.speed
def test_every_long_iteration_shows_in_the_maximum(moon, client):
    for _ in range(3):
        client.call("CONFIG", "RESETSTAT")
        before = busy_seconds(moon)
        client.call("EVAL", "for i = 1, 5e6 do end", 0)
        longest = longest_pass_seconds(client)
        assert longest > (busy_seconds(moon) - before) / 3


def test_many_short_commands_in_one_iteration_are_a_latency_event(moon):
    with moon.client() as c:
        def stalls():
            c.pipeline([("EVAL", "for i = 1, 1e6 do end", 0)] * 200)
            return c.call("LATENCY", "HISTORY", "event-loop")

        # A command that waits this long for a CPU is an event of its own, and its time does not count for the iteration.
        c.call("CONFIG", "SET", "latency-monitor-threshold", "100")
        samples = until(stalls)
        c.call("CONFIG", "SET", "latency-monitor-threshold", "0")
        assert samples[0][1] >= 100 and c.call("LATENCY", "RESET", "event-loop") == 1


def test_a_shard_that_waits_for_the_disk_of_another_sleeps(faulty):
    f = faulty(2, "everysec", DEBUG)
    pair = Pair(f.node)
    writer, mover = pair.on(0), pair.on(1)
    mover.call("PING")  # Shard 0 hands new connections to the other shards, so connect before it stalls.
    f.tell("stall", log=0)
    writer.send(encode(["SET", pair.a, 1]))
    until_at_rest(f.node.pid)
    mover.send(encode(["RENAME", pair.a, pair.b]))  # This command pauses all shards.
    until_at_rest(f.node.pid)

    def rests():
        before = busy_seconds(f.node, waiting_too=True)
        let_pass(0.2, "CPU time is measured")
        return busy_seconds(f.node, waiting_too=True) - before < 0.1

    until(rests)
    f.heal()
    assert writer.read_raw() == mover.read_raw() == b"+OK\r\n"

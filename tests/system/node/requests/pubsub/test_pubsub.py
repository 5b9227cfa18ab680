"""Tests pub/sub from a client's view: redis-py in both protocols, pushes between replies, and subscribers that do not read."""
import threading

import pytest
import redis

from moonlib.resp import Disconnected, encode, parse
from moonlib.server import start_moon
from moonlib.setups import crossing
from moonlib.together import until

SETUPS = crossing((1, 4), ("epoll", "uring"))


@pytest.fixture(name="node", params=SETUPS, ids=str)
def fixture_node(request, nodes):
    return nodes.get(*request.param)


def told(client):
    """Returns the contents of the next push."""
    return [part.held for part in parse(client.read_raw()).held]


def take(pubsub, count):
    messages = []
    while len(messages) < count:
        message = pubsub.get_message(timeout=60)
        assert message is not None, f"{len(messages)} of {count} messages: {messages[-3:]}"
        messages.append(message)
    return messages


@pytest.mark.parametrize("protocol", (2, 3))
def test_redis_py(node, protocol):
    with redis.Redis(port=node.port, socket_timeout=60, protocol=protocol) as client, client.pubsub() as listener:
        until(lambda: client.pubsub_numpat() == 0)  # Wait until the previous test's listener has gone.
        listener.subscribe("news")
        listener.psubscribe("n*")
        assert [m["data"] for m in take(listener, 2)] == [1, 2]
        assert client.publish("news", "hello") == 2
        assert [(m["type"], m["pattern"], m["channel"], m["data"]) for m in take(listener, 2)] == [
            ("message", None, b"news", b"hello"), ("pmessage", b"n*", b"news", b"hello")]
        listener.ssubscribe("shard")
        take(listener, 1)
        assert client.execute_command("SPUBLISH", "shard", "x") == 1
        assert take(listener, 1)[0]["type"] == "smessage"
        assert client.pubsub_numsub("news", "none") == [(b"news", 1), (b"none", 0)]
        assert client.pubsub_numpat() == 1


def test_messages_of_one_publisher_keep_their_order(node):
    """Each subscriber gets each publisher's messages in order, exactly once."""
    publishers, each = 3, 400
    listeners = [node.client(resp=2 + i % 2) for i in range(6)]
    for listener in listeners:
        listener.call_raw("SUBSCRIBE", "one")
        listener.call_raw("PSUBSCRIBE", "t*")

    def publish(number):
        client = node.client()
        client.pipeline([("PUBLISH", ("one", "two")[i % 2], f"{number} {i}") for i in range(each)])

    threads = [threading.Thread(target=publish, args=(number,)) for number in range(publishers)]
    for thread in threads:
        thread.start()
    for listener in listeners:
        last = [-1] * publishers
        for _ in range(publishers * each):
            number, i = map(int, told(listener)[-1].split())
            assert i == last[number] + 1
            last[number] = i
    for thread in threads:
        thread.join()


def test_own_messages_come_behind_the_reply(node):
    """As since Redis 7.2, a message never appears inside the reply of EXEC."""
    c = node.client(resp=3)
    c.call_raw("SUBSCRIBE", "x")
    c.send(b"".join(map(encode, (["MULTI"], ["PUBLISH", "x", "1"], ["PUBLISH", "x", "2"], ["EXEC"]))))
    assert [c.read_raw() for _ in range(4)] == [b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n", b"*2\r\n:1\r\n:1\r\n"]
    assert [told(c)[2] for _ in range(2)] == [b"1", b"2"]
    c.send(encode(["EVAL", "redis.call('PUBLISH', 'x', '3') return {redis.call('PUBLISH', 'x', '4'), 'end'}", "0"]))
    assert c.read_raw() == b"*2\r\n:1\r\n$3\r\nend\r\n"
    assert [told(c)[2] for _ in range(2)] == [b"3", b"4"]


def test_several_channels_in_multi_are_refused(node):
    """Each channel gets its own reply, so in Redis the reply of EXEC would have more elements than it declares."""
    c = node.client()
    assert c.call("MULTI") == b"OK"
    assert c.call_raw("SUBSCRIBE", "a", "b").startswith(b"-ERR Inside a transaction")
    assert c.call_raw("EXEC").startswith(b"-EXECABORT")


def test_nothing_after_subscribe_is_lost(node):
    """A client gets every message after its subscription is confirmed, and every message before it unsubscribes."""
    publisher, c = node.client(), node.client()
    for i in range(300):
        assert c.call_raw("SUBSCRIBE", "quick").startswith(b"*3")
        assert publisher.call("PUBLISH", "quick", i) == 1
        c.send(encode(["UNSUBSCRIBE", "quick"]))
        assert told(c)[2] == b"%d" % i
        assert told(c)[0] == b"unsubscribe"
        assert publisher.call("PUBLISH", "quick", "late") == 0


@pytest.mark.parametrize("setup", SETUPS, ids=str)
def test_who_does_not_read_costs_itself_only(setup):
    with start_moon(*setup, args=["--client-output-buffer-limit", "pubsub 2mb 0 0"]) as node:
        lazy, brisk, publisher = node.client(), node.client(), node.client()
        for c in (lazy, brisk):
            c.call_raw("SUBSCRIBE", "x")
        heard = []
        reader = threading.Thread(target=lambda: heard.extend(told(brisk)[2][:8] for _ in range(2000)))
        reader.start()
        for sent in range(2000):
            until(lambda sent=sent: sent - len(heard) < 40)  # The reading client must stay below the limit, even if its thread is late.
            publisher.call("PUBLISH", "x", b"%08d" % sent + b"." * 20000)
        reader.join()
        assert heard == [b"%08d" % i for i in range(2000)]
        assert publisher.call("PUBSUB", "NUMSUB", "x") == [b"x", 1]
        with pytest.raises(Disconnected):
            for _ in range(2000):
                lazy.read_raw()


def test_events_of_what_takes_the_place_of_another(node):
    """Tests the keyspace event classes o and c of Redis 8.2, for keys that are overwritten or change their type."""
    with node.client(resp=3) as listener, node.client() as c:
        c.call("CONFIG", "SET", "notify-keyspace-events", "Eoc")
        listener.call_raw("PSUBSCRIBE", "__key*")
        for command, events in (
                ("SET {t}k 1", ""), ("SET {t}k 2", "overwritten"), ("APPEND {t}k x", ""), ("GETSET {t}k 5", "overwritten"), ("SADD {t}s 1", ""), ("SET {t}s 1", "overwritten type_changed"),
                ("SADD {t}u 1", ""), ("SUNIONSTORE {t}u {t}u", "overwritten"), ("SUNIONSTORE {t}k {t}u", "overwritten type_changed"), ("RENAME {t}k {t}u", "overwritten"),
                ("COPY {t}u {t}s REPLACE", "overwritten type_changed"), ("RENAME {t}u new", ""), ("MSET {t}s 1 {t}x 1", "overwritten type_changed"), ("BITOP NOT {t}x {t}x", "overwritten")):
            c.call(*command.split())
            assert [told(listener)[2].split(b":")[1].decode() for _ in events.split()] == events.split(), command
            c.call("DBSIZE")
            assert listener.call("PING", "no more") == b"no more", command
        c.call("CONFIG", "SET", "notify-keyspace-events", "")


# These are the events that Redis 8.8 sends.
FIELD_EVENTS = [
    ("HSET h a 1 ccc 3", "hset", "1:a,3:ccc"), ("HDEL h a none", "hdel", "1:a"), ("HINCRBY h n 1", "hincrby", "1:n"), ("HSETNX h q 1", "hset", "1:q"),
    ("HEXPIRE h 100 FIELDS 2 ccc n", "hexpire", "3:ccc,1:n"), ("HPERSIST h FIELDS 1 n", "hpersist", "1:n"), ("HGETDEL h FIELDS 1 n", "hdel", "1:n"),
    ("HPEXPIRE h 1 FIELDS 1 ccc", "hexpire", "3:ccc"),
]


def test_events_of_fields(node):
    with node.client() as c, node.client() as listener:
        c.call("CONFIG", "SET", "notify-keyspace-events", "hxSTIV")
        assert c.call("CONFIG", "GET", "notify-keyspace-events")[1] == b"hxSTIV"
        c.call("DEL", "h")
        listener.call("PSUBSCRIBE", "__subkey*")

        def expect(event, fields):
            lines = [("__subkeyspace@0__:h", f"{event}|{fields}"), (f"__subkeyevent@0__:{event}", f"1:h|{fields}")]
            lines += [(f"__subkeyspaceitem@0__:h\n{field.split(':')[1]}", event) for field in fields.split(",")]
            lines += [(f"__subkeyspaceevent@0__:{event}|h", fields)]
            for channel, message in lines:
                assert told(listener)[2:] == [channel.encode(), message.encode()]

        for command, event, fields in FIELD_EVENTS:
            c.call(*command.split())
            expect(event, fields)
        expect("hexpired", "3:ccc")
        c.call("CONFIG", "SET", "notify-keyspace-events", "")


@pytest.mark.parametrize("fsync", ("everysec", "always"))
@pytest.mark.parametrize("in_multi", (False, True))
def test_messages_from_the_scripts_of_one_client_keep_their_order(fsync, in_multi):
    script = "redis.call('set', KEYS[1], 1) redis.call('publish', 'ch', ARGV[1])"
    with start_moon(shards=4, appendonly="yes", args=["--appendfsync", fsync]) as node, node.client() as c, node.client() as listener:
        listener.call("SUBSCRIBE", "ch")
        for first in range(0, 600, 30):
            numbers = range(first, first + 30)
            requests = [("EVAL", script, 1, f"k{n}", n) if n % 5 else ("PUBLISH", "ch", n) for n in numbers]
            if in_multi:
                requests = [part for request in requests for part in (("MULTI",), request, ("EXEC",))]
            c.send(b"".join(map(encode, requests)))
            for _ in requests:
                c.read_raw()
            assert [int(told(listener)[2]) for _ in numbers] == list(numbers)

"""The namespaces mq, workspace, temporal and cdc of the Python SDK."""

import pytest
import redis
from moondb import Message, MoonClient, encode_vector

from moonlib.packages import url_of
from moonlib.together import until

HOUR = 3_600_000


def test_queue(client):
    mq, fields = client.mq, {"body": b"\xff\0", "dedup": "x", "delay": "7"}
    mq.create("q", max_delivery=2, lease_ms=HOUR, max_length=9, dedup_window_ms=HOUR)
    assert (mq.pop("q"), mq.pop("q", block_ms=1), mq.ack("q")) == ([], [], 0)
    sent = mq.push("q", fields, dedup="once")
    assert mq.push("q", fields, dedup="once") == sent
    mq.push("q", {"n": 1}, delay_ms=HOUR)
    assert mq.peek("q", 5) == [Message(sent, fields)]
    [first] = mq.pop("q", 5, block_ms=0)
    info = mq.info("q")
    assert (info.in_flight, info.delayed, info.max_length) == (1, 1, 9) and None not in vars(info).values()
    assert (mq.extend("q", first, lease_ms=HOUR), mq.nack("q", first)) == (1, 1)
    [second] = mq.pop("q", block_ms=0)
    with pytest.raises(redis.ResponseError, match="LEASEEXPIRED"):
        mq.ack("q", first)
    assert (second.deliveries, mq.nack("q", second.id)) == (2, 1)
    assert (mq.dlq_len("q"), mq.dlq_read("q")[0].fields) == (1, fields)
    mq.trigger("q", ["SET", "woken", 1], debounce_ms=1)
    assert (mq.dlq_replay("q"), mq.ack("q", *mq.pop("q"))) == (1, 1)
    until(lambda: client.exists("woken"))
    mq.trigger("q", "")
    assert mq.info("q").trigger == "none"
    mq.drop("q", force=True)
    assert not client.exists("q")


def test_a_pop_waits_over_several_steps(node):
    with MoonClient.from_url(url_of(node), socket_timeout=100) as client:
        client.mq.create("q")
        sent = client.mq.push("q", {"n": 1}, delay_ms=600)
        assert client.mq.pop("q", block_ms=HOUR)[0].id == sent


def test_workspace(client):
    acme = client.workspace.create("acme", spread=True, max_keys=5, max_ops=100)
    client.workspace.set_quota(acme, max_bytes="1mb", max_ops=0)
    info = client.workspace.info(acme)
    assert (info.mode, info.quota_keys, info.quota_bytes, info.quota_ops) == ("spread", 5, 1 << 20, 0)
    assert client.workspace.list_workspaces()[acme] == "acme" and None not in vars(info).values()
    client.workspace.drop(acme)
    until(lambda: acme not in client.workspace.list_workspaces())


def test_history_of_keys(client):
    past = client.temporal
    past.retain("p:", HOUR)
    client.set("p:n", 4)
    client.hset("p:h", "f", b"\xff")
    then = past.snapshot_at()
    client.incrby("p:n", 5)
    client.delete("p:h")
    assert (past.get("p:n", then), past.get("p:none", then), past.hgetall("p:h", then)) == ("4", None, {"f": b"\xff"})
    assert [(change.command, change.args) for change in past.history("p:n", reverse=True, count=1)] == [("INCRBY", ["5"])]
    assert past.history("p:n", end=then) + past.history("p:n", start=then + 1) == past.history("p:n")
    assert (past.restore("p:h", then), past.restore("p:none", then), client.hlen("p:h")) == (True, False, 1)
    assert ("p:", HOUR, None) in [(rule.prefix, rule.retain_ms, rule.index) for rule in past.rules()]
    past.retain("p:", 0)


def test_history_of_indexes_and_graphs(client):
    client.text.create_text_index("words", {"note": "TEXT"}, retain_ms=HOUR)
    client.vector.create_index("points", dim=2, retain_ms=HOUR)
    client.temporal.retain("g", HOUR)
    client.hset("doc:1", mapping={"note": "tea", "vec": encode_vector([1, 0])})
    client.temporal.invalidate("node", client.graph.add_node("g", "Old"), "g", at=2000)
    assert [len(client.graph.ro_query("g", "MATCH (n) RETURN n", valid_at=at).rows) for at in (0, 2000)] == [1, 0]
    then = client.temporal.snapshot_at()
    client.delete("doc:1", "g")
    client.graph.add_node("g", "New")
    hits = client.text.text_search("words", "tea", as_of=then) + client.vector.search("points", [0, 0], as_of=then)
    assert [hit.key for hit in hits] == ["doc:1"] * 2
    assert client.graph.ro_query("g", "MATCH (n) RETURN n", as_of=then).rows[0][0].labels == ["Old"]
    client.temporal.retain("g", 0)


def test_cdc(client):
    cdc = client.cdc
    cdc.create_slot("sink", "$")
    client.set("other", 1)
    client.set(b"c:\xff", "é")
    batch = cdc.read("@sink", prefix="c:", db=0, block_ms=0)
    assert [(event.key, event.command, event.args) for event in batch.events] == [(b"c:\xff", "SET", [b"c:\xff", "é"])]
    cdc.advance_slot("sink", batch.cursor)
    assert cdc.read("@sink", prefix="c:", block_ms=1).events == []
    assert [(slot.name, slot.state, slot.cursor) for slot in cdc.list_slots()] == [("sink", "active", batch.cursor)]
    cdc.drop_slot("sink")
    assert cdc.list_slots() == []

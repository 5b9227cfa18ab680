"""The admin port delivers what a command has popped, even if it cannot hold the reply."""
import base64
import json

import pytest
from websocket import ABNF

from moonlib.admin import basic
from moonlib.container import peak_bytes
from moonlib.together import until

from ...operator.http.test_admin_port import close_code, open_socket, say
from .test_admin_port import LIMIT, start_small, tenant_with_user

TEXT = "\1\1\1\1é€\""


def run(node, way, *commands):
    login = basic("u", "p")
    if way == "command":
        return [node.admin.call(*command, headers=login) for command in commands]
    if way == "batch":
        return node.admin.ask("/api/v1/batch", {"commands": commands}, login).body["replies"]
    with open_socket(node.admin, header=login) as ws:
        return [say(ws, *command)[0]["reply"] for command in commands]


def decoded(string):
    assert isinstance(string, str) or "base64" in string, string
    return string.encode() if isinstance(string, str) else base64.b64decode(string["base64"])


@pytest.mark.parametrize("way", ["command", "batch", "WebSocket"])
def test_a_pop_is_delivered_by_a_nearly_full_node(way):
    elements = [*[(TEXT * i).encode() for i in range(600)], b"\xff" * 10_000]
    large, shapes = (TEXT * 90_000).encode(), "return {('\\1'):rep(1e6), {map = {a = {set = {b = true}}}}, {double = 1.5}, false, 7, {}, {err = 'E x'}}"
    with start_small() as node:
        tenant = tenant_with_user(node, "BYTES", "8mb")
        tenant.client().pipeline([("RPUSH", "jobs", *elements), ("SET", "k", large)])
        expected = run(node, way, ("EVAL", shapes, 0))
        tenant.admin.pipeline([("SETBIT", i, 256_000, 1) for i in range(3100)])
        assert node.admin.ask("/api/v1/command", {"command": ["LRANGE", "jobs", 0, -1]}, basic("u", "p")).status == 503
        # The node frees the refused reply after that response, and the workspace gets 503 until then.
        until(lambda: node.admin.ask("/api/v1/command", {"command": ["PING"]}, basic("u", "p")).status == 200)
        before, popped, after = run(node, way, ("LLEN", "jobs"), ("LPOP", "jobs", 999), ("LLEN", "jobs"))
        assert (before, after) == (601, 0) and list(map(decoded, popped)) == elements
        assert decoded(*run(node, way, ("GETDEL", "k"))) == large
        assert run(node, way, ("EVAL", shapes, 0)) == expected
        assert peak_bytes(node) < LIMIT


def send_at_once(ws, *commands):
    ws.sock.sendall(b"".join(ABNF.create_frame(json.dumps({"command": words}), ABNF.OPCODE_TEXT).format() for words in commands))


def test_a_websocket_under_monitor_gets_the_large_reply_of_a_script():
    with start_small() as node, open_socket(node.admin) as ws:
        node.client().pipeline([("SETBIT", i, 256_000, 1) for i in range(3100)])
        send_at_once(ws, ["MONITOR"], ["SUBSCRIBE", "c"], ["EVAL", "return ('\\1'):rep(2e6)", 0])
        messages = (json.loads(message) for message in ws)
        replies = (message["reply"] for message in messages if "reply" in message)
        assert next(replies) == next(replies) and decoded(next(replies)) == b"\1" * 2_000_000


def test_a_websocket_gets_its_pop_before_it_is_closed_for_a_large_message():
    with start_small() as node:
        tenant = tenant_with_user(node, "BYTES", "8mb")
        tenant.client().call("RPUSH", "jobs", "job")
        tenant.admin.pipeline([("SETBIT", i, 256_000, 1) for i in range(3100)])
        tenant.admin.call("CONFIG", "SET", "busy-reply-threshold", 600_000)  # On a busy machine, the loop takes many seconds.
        slow_pop = "for i = 1, 5e7 do end return redis.call('LPOP', KEYS[1])"
        with open_socket(node.admin, header=basic("u", "p")) as ws:
            send_at_once(ws, ["EVAL", slow_pop, 1, "jobs"], ["SET", "k", "x" * 8_000_000])
            assert ws.recv() == '{"reply":"job"}' and close_code(ws) == 1009

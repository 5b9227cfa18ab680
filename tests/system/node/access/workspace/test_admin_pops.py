"""The admin port delivers what a command has popped, even if it cannot hold the reply."""
import base64

import pytest

from moonlib.admin import basic
from moonlib.container import peak_bytes

from ...operator.http.test_admin_port import open_socket, say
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
        before, popped, after = run(node, way, ("LLEN", "jobs"), ("LPOP", "jobs", 999), ("LLEN", "jobs"))
        assert (before, after) == (601, 0) and list(map(decoded, popped)) == elements
        assert decoded(*run(node, way, ("GETDEL", "k"))) == large
        assert run(node, way, ("EVAL", shapes, 0)) == expected
        assert peak_bytes(node) < LIMIT

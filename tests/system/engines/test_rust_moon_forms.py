"""Tests commands and flags in the forms that the README of the original Moon, written in Rust, shows."""
import base64
import hmac
import os
import re
import shlex
import subprocess

import pytest

from moonlib.admin import basic, start_with_admin
from moonlib.resp import ReplyError
from moonlib.server import ROOT, moon_binary, start_moon

PING = {"command": ["PING"]}
GUARDED = shlex.split('--console-auth-required --console-auth-secret "your-secret-key" --console-cors-origin "https://a.example" '
                      "--console-cors-origin https://b.example --console-rate-limit 1000 --console-rate-burst 2000")


def typing(node):
    client = node.client(resp=3)
    return lambda line: client.call(*(quoted or double or bare for quoted, double, bare in re.findall(r"""'([^']*)'|"([^"]*)"|(\S+)""", line)))


@pytest.fixture(name="typed")
def fixture_typed():
    with start_moon(shards=2) as node:
        yield typing(node)


def refusal(typed, line):
    with pytest.raises(ReplyError) as caught:
        typed(line)
    return caught.value.text.decode()


def node_of(typed, name):
    node = typed(f"GRAPH.GETNODE g {name}")
    return node[b"labels"], node[b"properties"]


def test_named_nodes_survive_a_restart(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node:
        typed = typing(node)
        typed("GRAPH.CREATE g")
        assert typed("""GRAPH.ADDNODE g alice Person '{"name":"Alice","age":30}'""") == 0
        typed("""GRAPH.ADDNODE g bob Person '{"name":"Bob","age":25}'""")
        typed("GRAPH.ADDNODE g Paris City")
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node:
        typed = typing(node)
        typed("""GRAPH.ADDEDGE g alice bob FOLLOWS '{"since":"2024"}' WEIGHT 2""")
        typed("GRAPH.ADDEDGE g 1 Paris LIVES_IN")
        rows = typed('GRAPH.QUERY g "MATCH (a:Person)-[e:FOLLOWS]->(b)-->(c) RETURN a.name, b.age, e.since, e.weight, c._name"')[1]
        assert rows == [[b"Alice", 25, b"2024", 2.0, b"Paris"]]
        assert typed("GRAPH.DEGREE g bob") == 2 and len(typed("GRAPH.NEIGHBORS g alice")) == 2
        assert typed("GRAPH.DELNODE g bob") == 1 and typed("GRAPH.GETNODE g bob") is None and typed("GRAPH.DELNODE g bob") == 0
        assert typed("GRAPH.ADDNODE g bob Robot") == 1


@pytest.mark.parametrize("label, name", [("Doc", "Meta"), ("doc_v2", "meta")])
def test_a_label_and_a_property_that_the_graph_knows_keep_their_meaning(typed, label, name):
    typed(f"GRAPH.ADDNODE g {label} {name} text")
    for _ in range(2):
        added = typed(f"""GRAPH.ADDNODE g {label} {name} '{{"a":1}}'""")
        assert node_of(typed, added) == ([label.encode()], {name.encode(): b'{"a":1}'})
    typed(f"GRAPH.ADDNODE g {label} :{name} '{{}}'")
    assert node_of(typed, label)[0] == [name.encode()]


def test_json_values_keep_their_types(typed):
    typed("""GRAPH.ADDNODE g a A ' {"s":"007","i":-9007199254740993,"f":1.5e3,"b":true,"n":null,"l":[1,["\\u00e4"]]}' VECTOR v '1 2'""")
    assert node_of(typed, "a")[1] == {b"_name": b"a", b"s": b"007", b"i": -9007199254740993, b"f": 1500.0, b"b": True,
                                      b"l": [1, ["ä".encode()]], b"v": [1.0, 2.0]}
    typed("""GRAPH.SETPROP g NODE a '{"i":1,"s":null,"f":null,"b":null,"l":null,"v":null}'""")
    assert node_of(typed, "a")[1] == {b"_name": b"a", b"i": 1}


@pytest.mark.parametrize("words, label, properties", [
    ("Doc meta '{\"a\":1}'", b"Doc", {b"meta": b'{"a":1}'}),
    ("doc meta '{\"a\":1}'", b"doc", {b"meta": b'{"a":1}'}),
    ("Doc Meta '{}' more 1", b"Doc", {b"Meta": b"{}", b"more": 1}),
    ("Doc '{\"a\":1}'", b"Doc", {b"a": 1}),
    ("n1 city '{\"a\":1}'", b"city", {b"_name": b"n1", b"a": 1}),
    ("paris :city '{}'", b"city", {b"_name": b"paris"}),
    ("a A '{\"_name\":\"a\"}'", b"A", {b"_name": b"a"}),
    ("Alice Person '{}'", b"Person", {b"_name": b"Alice"}),
])
def test_spelling_tells_the_two_forms_of_addnode_apart(typed, words, label, properties):
    assert node_of(typed, typed(f"GRAPH.ADDNODE g {words}")) == ([label], properties)


def test_json_at_its_limits(typed):
    def nested(depth):
        return f"""'{{"l":{"[" * depth}{"]" * depth}}}'"""

    assert typed(f"GRAPH.ADDNODE g a A {nested(127)}") == 0
    assert "not valid JSON" in refusal(typed, f"GRAPH.ADDNODE g b A {nested(5000)}")
    assert "at most 1 MiB" in refusal(typed, f"""GRAPH.ADDNODE g b A '{{"s":"{"x" * 2**20}"}}'""")


def test_a_name_wins_over_an_id_and_needs_no_index(typed):
    typed("GRAPH.ADDNODE g 1 A")
    typed("GRAPH.ADDNODE g 0 B")
    assert node_of(typed, 1)[0] == [b"A"]
    typed("GRAPH.QUERY g \"CREATE (:C {_name: 'c'}), (:C {_name: 'twin'}), (:D {_name: 'twin'})\"")
    assert node_of(typed, "c")[0] == [b"C"] and "several nodes" in refusal(typed, "GRAPH.DELNODE g twin")


def test_a_refused_command_leaves_nothing(typed):
    typed("GRAPH.ADDNODE g a A")
    before = typed("GRAPH.INFO g")
    for line, reason in {"ADDNODE g a B '{}'": "already has the name", "ADDNODE g b B '{\"x\":'": "not valid JSON",
                         "ADDNODE g b B '{\"x\":1,\"y\":[{}]}'": "'y' holds a JSON object", "ADDNODE g '' B '{}'": "cannot be empty",
                         "ADDEDGE g a nobody R '{}'": "'nobody' is neither", "ADDEDGE g a a R '{} x'": "not valid JSON"}.items():
        assert reason in refusal(typed, f"GRAPH.{line}"), line
    typed("TXN BEGIN")
    typed("GRAPH.ADDNODE g b B '{}'")
    typed("GRAPH.ADDEDGE g a b R")
    typed("TXN ABORT")
    assert typed("GRAPH.INFO g") == before


@pytest.mark.parametrize("word, value", [("enable", b"yes"), ("disable", b"no")])
def test_disk_offload_takes_enable_and_disable(word, value):
    with start_moon(args=["--disk-offload", word, "--memory-thp", "--checkpoint-timeout", 60]) as node:
        assert node.client().call("CONFIG", "GET", "disk-offload")[1] == value


def signed(secret, name="admin.1"):
    mac = base64.urlsafe_b64encode(hmac.digest(secret.encode(), name.encode(), "sha256")).decode().rstrip("=")
    return {"Authorization": f"Bearer {name}.{mac}"}


def test_a_guarded_console_takes_only_the_secret_its_tokens_and_passwords():
    with start_with_admin(GUARDED) as node:
        def status(headers=()):
            return node.admin.ask("/api/v1/command", PING, headers).status

        wrong = [{}, signed("another"), basic("default", "anything"), {"Authorization": "Bearer admin."}, {"Authorization": "Bearer "}]
        assert [status(headers) for headers in wrong] == [401] * len(wrong)
        assert node.admin.ask("/api/v1/session").body["user"] is None
        assert node.admin.ask("/api/v1/session", {"password": "anything"}).status == 401
        assert [node.admin.ask(path).status for path in ("/healthz", "/readyz", "/metrics", "/ui/")] == [200] * 4
        session = node.admin.ask("/api/v1/session", {"password": "your-secret-key"}).body["token"]
        node.client().call("ACL", "SETUSER", "ada", "on", ">pw", "+ping")
        right = [*(signed("your-secret-key", f"u.{n}") for n in range(8)), {"Authorization": f"Bearer {session}"}, basic("ada", "pw")]
        assert [status(headers) for headers in right] == [200] * len(right)
        origins = [node.admin.ask("/api/v1/session", headers={"Origin": f"https://{name}.example"}).status for name in "abc"]
        assert origins == [200, 200, 403]
        node.client().call("ACL", "SETUSER", "default", "off")
        assert status(signed("your-secret-key")) == 401


@pytest.mark.parametrize("login", [lambda secret: basic("default", secret), signed], ids=["password", "token"])
def test_the_secret_cannot_be_guessed_faster_than_a_password(login):
    with start_with_admin(GUARDED) as node:
        def status(secret):
            return node.admin.ask("/api/v1/command", PING, login(secret)).status

        session = {"Authorization": "Bearer " + node.admin.ask("/api/v1/session", {"password": "your-secret-key"}).body["token"]}
        # One more try is allowed every 200 ms, so a slow round may let the secret in.
        assert any(status(f"guess {n}") == 429 and status("your-secret-key") == 429 for n in range(500))
        assert node.admin.ask("/api/v1/command", PING, session).status == 200


def test_without_a_secret_no_token_is_valid():
    with start_with_admin(["--console-auth-required"]) as node:
        assert [node.admin.ask("/api/v1/command", PING, headers).status for headers in (signed(""), basic("default", ""))] == [401, 401]
        assert "has no console-auth-secret" in node.log_tail()


def test_the_burst_is_what_may_come_at_once():
    with start_with_admin(["--console-rate-limit", 1, "--console-rate-burst", 10]) as node:
        statuses = [node.admin.ask("/api/v1/session").status for _ in range(100)]
        assert statuses[:10] == [200] * 10 and 429 in statuses


def test_the_console_flags_survive_a_rewrite(tmp_path):
    (tmp_path / "moon.conf").write_text("console-auth-required\n")
    with start_moon(args=["--config", tmp_path / "moon.conf", *GUARDED[1:]]) as node:
        before = node.client().call("CONFIG", "GET", "console-*")
        node.client().call("CONFIG", "REWRITE")
    with start_moon(args=["--config", tmp_path / "moon.conf"]) as node:
        assert node.client().call("CONFIG", "GET", "console-*") == before and b"https://a.example https://b.example" in before


@pytest.mark.parametrize("words", [["--version"], ["moon", "--version"], ["moonctl", "version"]])
def test_the_entry_point_of_the_image_takes_flags_or_a_program(words):
    path = f"{os.path.dirname(os.path.abspath(moon_binary()))}:{os.environ['PATH']}"
    said = subprocess.check_output([f"{ROOT}/deploy/container-entry", *words], env={"PATH": path}, text=True)
    assert said.startswith("moonctl" if words[0] == "moonctl" else "Moon server")

"""Tests the admin port against docs/reference/admin-port.md and docs/operating/monitoring.md."""
import base64
import contextlib
import gzip
import json
import math
import pathlib
import random
import socket
import struct
import subprocess
import sys

import pytest
import websocket

from moonlib.admin import SECONDS_MAX, Admin, basic, start_with_admin
from moonlib.certs import Certificates
from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.server import ROOT, Server, StartFailed, free_port, moon_binary, start_moon
from moonlib.together import until

OK = {"status": "OK"}
PING = {"command": ["PING"]}
PASSWORD = 'p: "#ä'
POST = b"POST /api/v1/command HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"


@pytest.fixture(scope="module", name="node")
def fixture_node():
    with start_with_admin(["--admin-hosts", "moon.example, *.svc", "--admin-cors-origins", "https://tools.example/"], shards=2) as node:
        yield node


@pytest.fixture(name="admin")
def fixture_admin(node):
    assert node.admin.call("FLUSHALL") == OK
    return node.admin


@pytest.fixture(scope="module", name="locked")
def fixture_locked():
    with start_with_admin(["--requirepass", PASSWORD, "--admin-rate-limit", 0]) as node:
        node.root = node.client()
        node.root.call("AUTH", PASSWORD)
        yield node


def raw(admin, data):
    with socket.create_connection((admin.host, admin.port), SECONDS_MAX) as s:
        s.sendall(data)
        return s.makefile("rb").read()


def open_socket(admin, **more):
    return contextlib.closing(websocket.create_connection(
        f"ws://127.0.0.1:{admin.port}/api/v1/ws", socket=socket.create_connection((admin.host, admin.port), SECONDS_MAX),
        skip_utf8_validation=True, **more))


def say(ws, *words, answers=1):
    ws.send(json.dumps({"command": words}))
    return [json.loads(ws.recv()) for _ in range(answers)]


def close_code(ws):
    opcode, payload = ws.recv_data()
    assert opcode == websocket.ABNF.OPCODE_CLOSE
    return int.from_bytes(payload[:2], "big")


def events(admin, headers=()):
    with contextlib.closing(admin.connect()) as connection:
        connection.request("GET", "/api/v1/events", headers=dict(headers))
        with connection.getresponse() as response:
            assert response.headers["Content-Type"] == "text/event-stream"
            for name, data, _ in zip(response, response, response):
                yield name.split()[1].decode(), json.loads(data.removeprefix(b"data: "))


def log_in(admin, **credentials):
    return {"Authorization": "Bearer " + admin.ask("/api/v1/session", credentials).body["token"]}


# ---- commands

def test_replies_keep_their_types_and_bytes(admin):
    every_byte = {"base64": base64.b64encode(bytes(range(256))).decode()}
    text = 'ä\0"\\\r\n\U0001f319'
    script = [
        (["MSET", every_byte, text, "n", 2**53 - 2, "", every_byte], OK),
        (["MGET", every_byte, "", "none"], [text, every_byte, None]),
        (["INCR", "n"], 2**53 - 1), (["INCR", "n"], {"integer": str(2**53)}),
        (["ZINCRBY", "z", 0.1, "m"], {"double": "0.1"}),
        (["SADD", "s", "007"], 1), (["SMEMBERS", "s"], {"set": ["007"]}),
        (["HSET", "h", every_byte, ""], 1), (["HGETALL", "h"], {"map": [[every_byte, ""]]}),
        (["GET", "h"], {"error": "WRONGTYPE Operation against a key holding the wrong kind of value"}),
        (["EVAL", "redis.setresp(3) return true", 0], True),
        (["MULTI"], OK), (["DBSIZE"], {"status": "QUEUED"}), (["EXEC"], [6]),
    ]
    assert admin.ask("/api/v1/batch", {"commands": [c for c, _ in script], "db": 3}).body == {"replies": [r for _, r in script]}
    assert admin.call("DBSIZE") == 0
    assert f" laddr=127.0.0.1:{admin.port} " in admin.call("CLIENT", "INFO")


def test_large_requests_and_replies(admin):
    replies = admin.ask("/api/v1/batch", {"commands": [["RPUSH", "l", "x" * 100]] * 10000}).body["replies"]
    assert replies == list(range(1, 10001))
    assert admin.call("LRANGE", "l", 0, -1) == ["x" * 100] * 10000
    admin.call("SETRANGE", "big", 65 << 20, "x")
    assert "64 MiB" in admin.ask("/api/v1/command", {"command": ["GET", "big"]}).body["error"]


@pytest.mark.parametrize("script", ["local t = {} for i = 1, 99 do t = {t} end return t", "return {ok = string.rep('x', 70000)}"])
def test_a_reply_that_cannot_be_read_is_refused_at_once(admin, script):
    assert admin.ask("/api/v1/command", {"command": ["EVAL", script, 0]}).status == 422
    with open_socket(admin) as ws:
        say(ws, "EVAL", script, 0, answers=0)
        assert close_code(ws) == 1009


@pytest.mark.parametrize("more, why", [
    ({"db": 99}, "out of range"), ({"db": "1"}, "whole number"), ([[]], "array of words"), (["GET k"], "array of words"),
    ([["GET", None]], "argument"), ([["GET", {"base64": "a!"}]], "argument"), ([["subscribe", "c"]], "WebSocket"),
    ([["AUTH", "x"]], "log in"), ([["CLIENT", "reply", "off"]], "Redis client"), ([["PING"]] * 10000, "at most 10000"),
])
def test_nothing_of_a_bad_batch_runs(admin, more, why):
    first = [["SET", "k", "v"]]
    answer = admin.ask("/api/v1/batch", {"commands": first, **more} if isinstance(more, dict) else {"commands": first + more})
    assert answer.status == 400 and why in answer.body["error"]
    assert admin.call("DBSIZE") == 0


def test_leaving_cancels_a_blocked_command(admin):
    with contextlib.closing(admin.connect()) as connection:
        connection.request("POST", "/api/v1/command", '{"command": ["BLPOP", "l", 0]}', {"Content-Type": "application/json"})
        until(lambda: "blocked_clients:1" in admin.call("INFO", "clients"))
    until(lambda: "blocked_clients:0" in admin.call("INFO", "clients"))


# ---- HTTP

def test_forms_that_clients_send(admin):
    body = b'\xef\xbb\xbf{"command":\r\n["PING"]}'
    sized = b"content-length:  %d \r\n\r\n%s" % (len(body), body)
    answers = raw(admin, POST + b"Empty:\r\n" + sized + POST + b"Expect: 100-continue\r\n" + sized
                  + POST + b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n" + sized
                  + POST + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)
                  + b"HEAD /healthz?x=1 HTTP/1.0\r\n\r\n")
    assert (answers.count(b"PONG"), answers.count(b" 200 OK"), answers.count(b" 100 Continue")) == (4, 5, 1)
    assert answers.endswith(b"\r\n\r\n")


BAD_REQUESTS = {
    "large head": (431, POST + b"Cookie: " + b"x" * 100000 + b"\r\n\r\n"),
    "large body": (413, POST + b"Content-Length: 17000000\r\n\r\n{"),
    "large chunks": (413, POST.replace(b"command", b"session") + b"Transfer-Encoding: chunked\r\n\r\n8000\r\n" + b" " * 0x8000),
    "two lengths": (400, POST + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\n"),
    "no body": (400, POST + b"Connection: close\r\n\r\n"),
    "deep JSON": (400, POST + b"Connection: close\r\nContent-Length: 99999\r\n\r\n" + b"[" * 99999),
    "RESP": (400, b"*1\r\n$4\r\nPING\r\n"),
    "form": (415, POST.replace(b"application/json", b"text/plain;,application/json") + b"\r\n"),
    "GET of a command": (405, b"GET /api/v1/command HTTP/1.0\r\n\r\n"),
    "no path": (404, b"GET /ui/../x HTTP/1.0\r\n\r\n"),
    "no upgrade": (426, b"GET /api/v1/ws HTTP/1.0\r\n\r\n"),
    "blank before the colon": (400, POST + b"Content-Length : 2\r\n\r\n{}"),
    "folded header": (400, POST + b"X: a\r\n b\r\n\r\n"),
    "two hosts": (400, b"GET /healthz HTTP/1.1\r\nHost: a\r\nHost: a\r\n\r\n"),
    "no host": (400, b"GET /healthz HTTP/1.1\r\n\r\n"),
    "blank in the host": (400, b"GET /healthz HTTP/1.1\r\nHost: a b\r\n\r\n"),
    "bare CR": (400, b"GET /healthz HTTP/1.1\r\nHost: a\r\n\rX"),
    "other coding": (501, POST + b"Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n"),
    "chunked is not last": (400, POST + b"Transfer-Encoding: chunked, gzip\r\n\r\n"),
    "chunks in 1.0": (400, POST.replace(b"1.1", b"1.0") + b"Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
    "chunk without its end": (400, POST + b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}xx0\r\n\r\n"),
    "LF in a chunk extension": (400, POST + b"Transfer-Encoding: chunked\r\n\r\n2;a\nb\r\n{}\r\n0\r\n\r\n"),
    "version": (505, b"GET /healthz HTTP/2.0\r\nHost: a\r\n\r\n"),
    "foreign host in the target": (403, b"GET http://other.example/ui/ HTTP/1.0\r\nHost: localhost\r\n\r\n"),
    "many values": (400, POST + b"Connection: close\r\nContent-Length: 3000004\r\n\r\n[" + b"{}," * 1000000 + b"{}]"),
    "half": (408, POST[:40]),
}


@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.full] * (name == "half")) for name in BAD_REQUESTS])
def test_bad_requests_get_a_clear_refusal(admin, name):
    status, request = BAD_REQUESTS[name]
    head, body = raw(admin, request).split(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 %d " % status) and head.count(b"Content-Security-Policy") == 1
    assert json.loads(body)["error"].endswith(".")


def test_foreign_pages_and_names_are_refused(admin):
    for origin in ("https://other.example", "null", "http://127.0.0.1:1", "https://tools.example.other"):
        answer = admin.ask("/api/v1/command", {"command": ["SET", "k", "v"]}, {"Origin": origin})
        assert answer.status == 403 and "Access-Control-Allow-Origin" not in answer.headers
        with pytest.raises(websocket.WebSocketBadStatusException, match="403"):
            open_socket(admin, origin=origin)
    assert admin.call("DBSIZE", headers={"Origin": f"http://127.0.0.1:{admin.port}"}) == 0
    for method, status in (("OPTIONS", 200), ("GET", 405)):
        answer = admin.ask("/api/v1/command", None, {"Origin": "https://tools.example"}, method)
        assert (answer.status, answer.headers["Access-Control-Allow-Origin"]) == (status, "https://tools.example")
    for host, status in {"other.example": 403, "localhost.other": 403, "MOON.example:1": 200, "a.b.svc": 200, "[::1]:1": 200}.items():
        assert admin.ask("/api/v1/command", PING, {"Host": host}).status == status
        assert admin.ask("/readyz", None, {"Host": host}).status == 200
    assert "any web site" in admin.call("CONFIG", "SET", "admin-cors-origins", "*")["error"]


@pytest.mark.parametrize(("code", "frame"), [
    (1002, b"\x83\x80MASK"), (1002, b"\x80\x80MASK"), (1002, b"\x01\x80MASK\x81\x80MASK"), (1003, b"\x82\x80MASK"),
    (1007, b"\x81\x81\0\0\0\0\xff"), (1002, b"\x88\x81\0\0\0\0\x03"), (1002, b"\x88\x82\0\0\0\0\x03\xed"),
    (3000, b"\x88\x82\0\0\0\0\x0b\xb8"), (1002, b"\x81\xfe\0\x01\0\0\0\0a")])
def test_a_websocket_closes_with_the_code_of_the_rfc(admin, code, frame):
    with open_socket(admin) as ws:
        ws.sock.sendall(frame)
        assert close_code(ws) == code


def test_one_user_cannot_take_all_websockets_or_logins(locked):
    locked.root.call("ACL", "SETUSER", "greedy", "on", ">pw", "+ping")
    with contextlib.ExitStack() as held:
        for _ in range(128):
            held.enter_context(open_socket(locked.admin, header=basic("greedy", "pw")))
        assert locked.admin.ask("/api/v1/command", {"command": ["PING"]}, basic("greedy", "pw")).status == 503
        assert locked.admin.ask("/readyz").status == 200
        assert locked.admin.call("PING", headers=basic("default", PASSWORD)) == {"status": "PONG"}
    with start_with_admin(["--requirepass", "pw"]) as node:
        until(lambda: node.admin.ask("/metrics", headers=basic("guesser", "x")).status == 429)
        assert node.admin.ask("/metrics", headers=basic("default", "pw")).status == 200


def test_the_rate_limit_spares_probes():
    with start_with_admin(["--admin-rate-limit", 1]) as node:
        until(lambda: (answer := node.admin.ask("/api/v1/session")).status == 429 and answer.headers["Retry-After"] == "1")
        assert node.admin.ask("/healthz").status == 200
        until(lambda: node.admin.ask("/api/v1/session").status == 200)


def test_the_console_is_in_the_binary(admin):
    assert admin.ask("/").headers["Location"] == "ui/" and admin.ask("/ui/").headers["Content-Type"].startswith("text/html")
    dist = pathlib.Path(ROOT, "node/operator/console/dist")
    for file in dist.rglob("*.*"):
        path = f"/ui/{file.relative_to(dist)}".removesuffix("index.html")
        plain, zipped, brotli = (admin.ask(path, None, {"Accept-Encoding": e}) for e in ("identity", "br;q=0, gzip", "gzip, br"))
        assert plain.body == gzip.decompress(zipped.body) == subprocess.check_output(["brotli", "-d"], input=brotli.body) == file.read_bytes()
        assert ("immutable" in plain.headers["Cache-Control"]) == (file.parent.name == "assets")


# ---- logins

def test_only_probes_answer_without_login(locked):
    for path, body in {"command": PING, "batch": {}, "projection": {}, "events": None, "ws": None}.items():
        for headers in ({}, basic("default", "wrong"), {"Authorization": "Bearer " + "0" * 48}, {"Authorization": "Basic !"}):
            assert locked.admin.ask(f"/api/v1/{path}", body, headers).status == 401
    assert [locked.admin.ask(path).status for path in ("/metrics", "/healthz", "/livez", "/readyz")] == [401, 200, 200, 200]
    assert locked.admin.ask("/api/v1/session").body["user"] is None
    assert b"auth" in locked.root.call("ACL", "LOG")[0]
    assert locked.admin.call("ACL", "WHOAMI", headers=basic("", PASSWORD)) == "default"


def test_a_session_has_the_rights_of_its_user_and_ends_with_his_password(locked):
    admin = locked.admin
    locked.root.call("ACL", "SETUSER", "reader", "on", ">pw", "~open:*", "+get")
    given = admin.ask("/api/v1/session", {"user": "reader", "password": "pw"}).headers["Set-Cookie"]
    assert "; HttpOnly; SameSite=Strict" in given
    cookie = {"Cookie": "other=1; " + given.split(";")[0]}
    assert admin.ask("/api/v1/session", None, cookie).body == {"user": "reader", "logged_in": True}
    assert admin.call("GET", "open:1", headers=cookie) is None
    assert admin.call("GET", "closed", headers=cookie)["error"].startswith("NOPERM")
    assert [admin.ask(path, None, cookie).status for path in ("/metrics", "/api/v1/events")] == [403, 403]
    locked.root.call("ACL", "SETUSER", "reader", "resetpass", ">new")
    assert admin.ask("/api/v1/command", PING, cookie).status == 401


def test_logging_out_ends_token_and_streams(locked):
    token = log_in(locked.admin, password=PASSWORD)
    stream = events(locked.admin, token)
    next(stream)
    with open_socket(locked.admin, header=token) as ws:
        locked.admin.ask("/api/v1/session", None, token, "DELETE")
        assert close_code(ws) == 1008
    assert {name for name, _ in stream} == {"sample"}
    assert locked.admin.ask("/api/v1/command", PING, token).status == 401


def test_a_stream_ends_with_the_right_to_it_while_others_go_on(locked):
    locked.root.call("ACL", "SETUSER", "watcher", "on", ">pw", "+info")
    other, stream = events(locked.admin, basic("", PASSWORD)), events(locked.admin, basic("watcher", "pw"))
    assert next(other)[0] == next(stream)[0] == "history"
    locked.root.call("ACL", "SETUSER", "watcher", "-info")
    assert all("used_memory" in sample["info"] for _, sample in stream)


def test_tokens_expire(locked):
    locked.root.call("CONFIG", "SET", "admin-session-seconds", 1)
    token = log_in(locked.admin, password=PASSWORD)
    locked.root.call("CONFIG", "SET", "admin-session-seconds", 1000)
    until(lambda: locked.admin.ask("/api/v1/command", PING, token).status == 401)


def test_a_scraper_needs_only_info_or_nothing(locked):
    locked.root.call("ACL", "SETUSER", "prometheus", "on", ">pw", "+info")
    assert locked.admin.metrics(basic("prometheus", "pw"))["redis_up"] == 1
    locked.root.call("CONFIG", "SET", "admin-metrics-login", "no", "metrics-redis-names", "no")
    assert {name.split("_")[0] for name in locked.admin.metrics()} == {"moon"}
    assert locked.admin.ask("/api/v1/command", PING).status == 401
    locked.root.call("CONFIG", "SET", "admin-metrics-login", "yes", "metrics-redis-names", "yes")


def in_a_network_of_its_own():
    """Enters a new network namespace, where port 9100 is free and the test has a non-loopback address."""
    subprocess.run("ip link set lo up && ip address add 192.0.2.1/32 dev lo", shell=True, check=True)
    with start_moon(default_admin_port=True) as first, start_moon(default_admin_port=True) as second:
        assert f"tcp_port:{first.port}" in Admin(9100).call("INFO", "server")
        assert "--admin-port" in second.log_tail()
        with pytest.raises(ConnectionRefusedError):
            Admin(9100, "192.0.2.1").ask("/healthz")
    with start_moon(args=["--admin-bind", "192.0.2.1", "--enable-debug-command", "local"], default_admin_port=True) as node:
        far = Admin(9100, "192.0.2.1")
        for headers in ({}, basic("default", "any")):
            assert "admin-protected-mode" in far.ask("/api/v1/command", PING, headers).body["error"]
        node.client().call("ACL", "SETUSER", "ops", "on", ">pw", "+@all")
        assert "not allowed" in far.call("DEBUG", "SLEEP", 0, headers=basic("ops", "pw"))["error"]
        node.client().call("CONFIG", "SET", "admin-protected-mode", "no")
        assert far.call("PING") == {"status": "PONG"}


@pytest.mark.full
def test_the_default_port_and_other_machines():
    subprocess.run(["unshare", "-rn", sys.executable, "-c", "from system.node.operator.http.test_admin_port import *; in_a_network_of_its_own()"],
                   cwd=f"{ROOT}/tests", check=True)


def test_tls_follows_renewed_files(tmp_path):
    certs = Certificates(tmp_path)
    with start_with_admin(["--admin-tls", "yes", *certs.args(certs.make("node", "DNS:old"))]) as node:
        admin = Admin(node.admin.port, tls=certs.context())

        def shown():
            with contextlib.closing(admin.connect()) as connection:
                connection.connect()
                return connection.sock.getpeercert()["subjectAltName"][0][1]

        assert admin.call("ECHO", "x" * 300000) == "x" * 300000
        assert admin.ask("/api/v1/session", {"password": ""}).headers["Set-Cookie"].endswith("; Secure")
        assert shown() == "old"
        certs.make("node", "DNS:new")
        until(lambda: shown() == "new", pause=0.1)
        certs.make_expired("node", "DNS:expired")
        until(lambda: shown() == "new" and "has expired" in node.log_tail(), pause=0.1)


# ---- streams

def test_a_websocket_is_one_connection(admin):
    with open_socket(admin) as ws:
        assert say(ws, "SELECT", 2) + say(ws, "SET", "k", "v" * 70000) == [{"reply": OK}] * 2
        assert say(ws, "GET", "k") == [{"reply": admin.call("GET", "k", db=2)}]
        assert say(ws, "SUBSCRIBE", "a", "b", answers=3) == [{"push": ["subscribe", "a", 1]}, {"push": ["subscribe", "b", 2]}, {"reply": OK}]
        admin.call("PUBLISH", "b", "hello")
        assert json.loads(ws.recv()) == {"push": ["message", "b", "hello"]}
        ws.send_frame(websocket.ABNF.create_frame('{"command": ["BLPOP",', websocket.ABNF.OPCODE_TEXT, fin=0))
        ws.ping()
        ws.send_frame(websocket.ABNF.create_frame('"l", 0]}', websocket.ABNF.OPCODE_CONT))
        ws.send("not JSON")
        for _ in range(300):
            say(ws, "INCR", "n", answers=0)
        admin.call("RPUSH", "l", "x", db=2)
        popped, refused, *counts = (json.loads(ws.recv())["reply"] for _ in range(302))
        assert popped == ["l", "x"] and "error" in refused and counts == list(range(1, 301))
        ws.send_binary(b"x")
        assert close_code(ws) == 1003


def test_a_refused_message_leaves_nothing_among_the_unsent_commands(admin):
    with open_socket(admin) as ws:
        messages = [["SET", "k", "a" * 20_000], ["SET", "k", "b" * 50_000, None], ["APPEND", "k", "c" * 20_000]]
        ws.sock.sendall(b"".join(websocket.ABNF.create_frame(json.dumps({"command": words}), websocket.ABNF.OPCODE_TEXT).format() for words in messages))
        first, refused, last = (json.loads(ws.recv())["reply"] for _ in messages)
        assert (first, last) == (OK, 40_000) and "an argument is" in refused["error"]
        assert admin.call("GET", "k") == "a" * 20_000 + "c" * 20_000


def test_monitor_over_a_websocket(admin):
    with open_socket(admin) as ws:
        assert say(ws, "MONITOR") == [{"reply": OK}]
        admin.call("GET", "watched")
        kind, line = json.loads(ws.recv())["push"]
        assert kind == "monitor" and line.endswith('"GET" "watched"')


def test_events_begin_with_the_history(admin):
    admin.call("MSET", "a", 1, "b", 2)
    until(lambda: [sample["keys"] for sample in next(events(admin))[1][-1:]] == [2], pause=0.1)
    stream = events(admin)
    (first, history), (second, sample) = next(stream), next(stream)
    assert (first, second, sample["keys"]) == ("history", "sample", 2) and "cmdstat_mset" in sample["info"]
    assert set(sample) == {*history[0], "info"} and sample["commands"] >= history[-1]["commands"] > 0
    admin.call("DEL", "a")
    assert any(sample["keys"] == 1 for _, sample in stream)


def test_stuck_peers_delay_neither_others_nor_the_stop():
    with start_with_admin() as node, open_socket(node.admin) as deaf, socket.create_connection(("127.0.0.1", node.admin.port)) as half:
        half.sendall(POST)
        say(deaf, "EVAL", "redis.call('SET', 'ran', 1) return string.rep('x', 2e7)", 0, answers=0)
        until(lambda: node.admin.call("GET", "ran"))
        node.process.terminate()
        assert node.process.wait(SECONDS_MAX) == 0
        deaf.shutdown()


def test_silent_connections_do_not_keep_a_probe_out(admin):
    with open_socket(admin) as ws, contextlib.ExitStack() as silent:
        for _ in range(260):
            silent.enter_context(socket.create_connection((admin.host, admin.port)))
        assert admin.ask("/healthz").status == 200
        assert say(ws, "DBSIZE") == [{"reply": 0}]


# ---- probes and metrics

def test_metrics_say_what_happened(admin):
    admin.call("CONFIG", "RESETSTAT")
    admin.ask("/api/v1/batch", {"commands": [["SET", "k", "v", "EX", 9999], ["GET", "k"], ["GET", "k"], ["GET", "no"], ["INCR", "k"],
                                             ["EVAL", r"return {err='A\255\"\\ x'}", 0]]})
    metrics = admin.metrics()
    expected = {'redis_commands_total{cmd="get"}': 3, "redis_keyspace_hits_total": 2, "moon_keyspace_misses_total": 1,
                'moon_command_errors_total{cmd="incr"}': 1, 'redis_db_keys_expiring{db="db0"}': 1, "moon_ready": 1, "moon_primary": 1,
                'moon_command_duration_seconds_count{cmd="get"}': 3, 'moon_info_field{field="admin_port"}': admin.port}
    assert {name: metrics[name] for name in expected} == expected
    buckets = [value for name, value in metrics.items() if '_bucket{cmd="get"' in name]
    assert buckets == sorted(buckets) and buckets[-1] == 3
    assert all(name.isascii() and "\\" not in name for name in metrics)


def test_not_ready_while_writes_are_refused(faulty):
    admin = Admin(free_port())
    faulty(1, "always", ["--admin-port", admin.port]).tell("fail")
    assert "error" in admin.call("SET", "k", "v")
    until(lambda: b"writes are refused" in admin.ask("/readyz").body)
    assert (admin.ask("/readyz").status, admin.ask("/healthz").status, admin.metrics()["moon_ready"]) == (503, 200, 0)


def test_alive_but_not_ready_while_loading(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node:
        node.client().pipeline([("SET", i, i) for i in range(20000)])
    admin = Admin(free_port())
    loading = Server([*node.argv, "--admin-port", str(admin.port), "--key-load-delay", "10000"], node.port, str(tmp_path), False)
    try:
        until(lambda: f":{admin.port}/" in loading.log_tail())
        assert admin.ask("/healthz").status == 200
        assert admin.ask("/readyz")[::2] == (503, b"the data is still being loaded\n")
    finally:
        loading.kill()


def test_a_port_that_was_asked_for_must_be_free(admin):
    with pytest.raises(StartFailed, match="Choose another with --admin-port"):
        start_moon(args=["--admin-port", admin.port], port=free_port())


def test_a_node_without_a_plain_port_opens_none_unasked(tmp_path):
    with Server([moon_binary(), "--port", "0", "--unixsocket", "s", "--appendonly", "no", "--save", ""], 0, str(tmp_path), False) as node:
        until(lambda: "Ready to accept" in node.log_tail())
        assert "metrics" not in node.log_tail()


# ---- projection

def test_a_plane_is_projected_with_its_distances(node, admin):
    admin.call(*"FT.CREATE plane SCHEMA t AS topic TAG v AS vec VECTOR FLAT 6 TYPE FLOAT32 DIM 16 DISTANCE_METRIC L2".split())
    assert admin.ask("/api/v1/projection", {"index": "plane"}).body["points"] == []
    draw = random.Random(1)
    places = {f"doc:{i}": (draw.gauss(5, 3), draw.gauss(0, 1)) for i in range(300)}
    node.client().pipeline([("HSET", key, "t", key[-1], "v", struct.pack("16f", *[x + y, x - y] * 8)) for key, (x, y) in places.items()])
    got = admin.ask("/api/v1/projection", {"index": "plane", "field": "vec", "label": "topic"}).body
    keys, points = got["keys"], got["points"]
    assert sorted(keys) == sorted(places) and got["labels"] == [key[-1] for key in keys]
    assert got["variance"] == pytest.approx([0.9, 0.1, 0], abs=0.03) and max(abs(c) for p in points for c in p) == 1
    before, after = [math.dist(places[keys[0]], places[key]) for key in keys], [math.dist(points[0], p) for p in points]
    assert [d / max(after) for d in after] == pytest.approx([d / max(before) for d in before], abs=0.001)
    one = admin.ask("/api/v1/projection", {"index": "plane", "query": "@topic:{7}", "limit": 1}).body
    assert (one["total"], one["points"], one["labels"]) == (30, [[0, 0, 0]], [None])
    for bad in ({"index": "none"}, {"field": "topic"}, {"limit": 50001}, {"query": "@topic:{"}):
        assert admin.ask("/api/v1/projection", {"index": "plane", **bad}).status == 400

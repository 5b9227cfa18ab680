"""Tests the fields of the server log, and slow commands as OpenTelemetry spans (docs/operating/monitoring.md)."""
import contextlib
import http.server
import json
import pathlib
import re
import ssl
import threading
import time

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import start_cluster
from moonlib.server import ROOT, StartFailed, free_port, start_moon
from moonlib.together import until

ALL_ARE_SLOW = ["--slowlog-log-slower-than", 0]


def log_of(node):
    return pathlib.Path(node.log_path).read_text()


def test_json_lines_carry_fields():
    with start_moon(shards=2, args=["--log-format", "json"]) as node:
        until(lambda: "Ready" in log_of(node))
        with node.client() as browser:
            client_id = browser.call("CLIENT", "ID")
            browser.send(b"POST / HTTP/1.1\r\n")
            browser.read_all()
        lines = [json.loads(line) for line in log_of(node).splitlines()]
    by_event = {line.get("event"): line for line in lines}
    assert by_event["Ready to accept connections on port {port}"]["port"] == node.port
    assert any(line.get("shards") == 2 for line in lines)
    assert any(line.get("client_id") == client_id and line["peer"].startswith("127.0.0.1:") for line in lines)
    assert not any("{" in line["msg"] for line in lines)


def test_events_of_the_cluster_carry_fields():
    with start_cluster(2, args=["--log-format", "json"]) as cluster:
        first, second = cluster.nodes
        until(lambda: any(line.get("node") == other.id and line.get("change") == "has joined"  # Either node may be the one that joins.
                          for node, other in ((first, second), (second, first)) for line in map(json.loads, node.log().splitlines())))
        events = until(lambda: "has joined" in (text := str([node.call("CLUSTER", "EVENTS") for node in cluster.nodes])) and text)
        assert "{" not in events


def test_no_call_names_a_field_twice_or_like_a_fixed_one():
    files = [file for folder in ("cluster", "engines", "node", "raftlog", "shard") for file in pathlib.Path(ROOT, folder).rglob("*.c")]
    calls = [call for file in files for call in re.findall(r"\blog_(?:verbose|notice|warning)\(.*?\);\n", file.read_text(), re.S)]
    assert len(calls) > 100
    for call in calls:
        names = ["ts", "level", "pid", "role", "thread", "room", "event", "msg", *re.findall(r'[sudf"]\{([a-z_]+)\}', call)]
        assert len(set(names)) == len(names), call


class Collector(http.server.BaseHTTPRequestHandler):
    """Answers with the statuses in server.statuses, then with 200. A status may come as (status, headers, body). It waits while server.open is not set."""

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append((self.path, self.headers, body))
        self.server.open.wait()
        status = self.server.statuses.pop(0) if self.server.statuses else 200
        status, headers, reply = status if isinstance(status, tuple) else (status, {}, b"")
        self.server.times.append(time.monotonic())
        if status == 200:
            self.server.spans += body["resourceSpans"][0]["scopeSpans"][0]["spans"]
        with contextlib.suppress(OSError):
            self.send_response(status)
            for header in headers.items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(reply)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def collecting(statuses=(), tls=None, port=None):
    with http.server.HTTPServer(("127.0.0.1", port or free_port()), Collector) as server:
        server.requests, server.spans, server.statuses, server.open = [], [], list(statuses), threading.Event()
        server.url = f"http{'s' if tls else ''}://127.0.0.1:{server.server_port}"
        server.times = []
        server.open.set()
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.open.set()
            server.shutdown()


def attributes(owner):
    return {item["key"]: next(iter(item["value"].values())) for item in owner["attributes"]}


def named(collector, name):
    return [span for span in collector.spans if span["name"] == name]


def counters(client):
    return {name: int(value) for name, value in re.findall(r"otel_spans_(\w+):(\d+)", client.call("INFO", "stats").decode())}


def test_a_slow_command_becomes_a_span_without_its_values():
    with collecting() as collector, start_moon(shards=2, args=["--otel-endpoint", collector.url, "--otel-service-name", 'a"b',
                                                               "--otel-headers", "x-key=a=b, Authorization=Bearer t", *ALL_ARE_SLOW]) as node:
        c, began = node.client(), time.time_ns()
        c.pipeline([("CLIENT", "SETNAME", "shop"), ("SELECT", 3), *(("SET", f"private{n}", "private") for n in range(20))])
        c.call("CONFIG", "SET", "otel-span-keys", "yes")
        c.call("INCR", b"shown\xff")
        until(lambda: named(collector, "INCR") and len(named(collector, "SET")) == 20)
        slowlog = {entry[0]: entry for entry in c.call("SLOWLOG", "GET", -1)}
        for span in named(collector, "SET"):
            said, start, end = attributes(span), int(span["startTimeUnixNano"]), int(span["endTimeUnixNano"])
            assert (said["db.namespace"], said["moon.client.name"], said["client.address"]) == ("3", "shop", "127.0.0.1")
            assert (end - start) // 1000 == slowlog[int(said["moon.slowlog.id"])][2] and began - 10**9 < end < time.time_ns()
            assert re.fullmatch("[0-9a-f]{32} [0-9a-f]{16}", f"{span['traceId']} {span['spanId']}")
        assert len({span["traceId"] for span in collector.spans}) == len(collector.spans)
        assert "private" not in json.dumps(collector.spans) and attributes(named(collector, "INCR")[0])["moon.key"] == "shown\ufffd"
        path, headers, body = collector.requests[0]
        assert (path, headers["x-key"], headers["Authorization"]) == ("/v1/traces", "a=b", "Bearer t")
        assert attributes(body["resourceSpans"][0]["resource"])["service.name"] == 'a"b'


def test_spans_wait_for_a_collector_that_is_absent_or_busy():
    port = free_port()
    with start_moon(args=["--otel-endpoint", f"http://localhost:{port}/own/path", *ALL_ARE_SLOW]) as node:
        node.client().call("INCR", "n")
        until(lambda: "spans cannot be sent" in log_of(node))
        with collecting([503], port=port) as collector:
            until(lambda: "takes spans again" in log_of(node))
            assert len(named(collector, "INCR")) == 1 and collector.requests[0][0] == "/own/path"


def test_a_collector_that_hangs_delays_neither_requests_nor_the_stop():
    with collecting([400]) as collector, start_moon(args=["--otel-endpoint", collector.url, *ALL_ARE_SLOW]) as node:
        c = node.client()
        until(lambda: counters(c)["dropped"] > 0)  # The refused batch is not sent again.
        collector.open.clear()
        assert c.pipeline([("INCR", "n")] * 6000)[-1] == 6000
        assert counters(c)["queued"] <= 2048 and counters(c)["dropped"] > 3000
        node.process.terminate()
        assert node.process.wait(60) == 0


@pytest.mark.parametrize("reply", [b'{"partialSuccess": {"rejectedSpans": "1", "errorMessage": "over quota"}}',
                                   b'{"partial_success": {"rejected_spans": 1, "error_message": "over quota"}}'])
def test_spans_that_the_collector_rejects_count_as_dropped(reply):
    with collecting([(200, {}, reply)]) as collector, start_moon(args=["--otel-endpoint", collector.url, *ALL_ARE_SLOW]) as node:
        c = node.client()
        c.pipeline([("INCR", "n")] * 5 + [("CONFIG", "SET", "slowlog-log-slower-than", -1)])
        until(lambda: counters(c)["queued"] == 0)
        assert counters(c) == {"exported": len(collector.spans) - 1, "dropped": 1, "queued": 0} and "over quota" in log_of(node)


def test_a_collector_gets_the_pause_that_it_asks_for():
    with collecting([(429, {"Retry-After": "2"}, b"")]) as collector, start_moon(args=["--otel-endpoint", collector.url, *ALL_ARE_SLOW]):
        until(lambda: collector.spans, pause=0.05)
        assert collector.times[1] - collector.times[0] >= 2


def test_https_checks_the_certificate(tmp_path):
    certificates, context = Certificates(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificates.make("collector", "IP:127.0.0.1"))
    with collecting(tls=context) as collector:
        with start_moon(args=["--otel-endpoint", collector.url, *ALL_ARE_SLOW]) as node:
            node.client().call("INCR", "n")
            until(lambda: "spans cannot be sent" in log_of(node))
        assert not collector.requests
        with start_moon(args=["--otel-endpoint", collector.url, "--otel-ca-cert-file", certificates.ca, *ALL_ARE_SLOW]) as node:
            node.client().call("INCR", "n")
            until(lambda: named(collector, "INCR"))


def test_it_is_off_by_default_and_checks_its_settings():
    with start_moon() as node:
        assert counters(node.client()) == {}
    for args in (["--otel-endpoint", "localhost:4318"], ["--otel-endpoint", "http://localhost:0"], ["--otel-headers", "a=b\r\nc: d"]):
        with pytest.raises(StartFailed, match=args[0]):
            start_moon(args=args)

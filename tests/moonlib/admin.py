"""A client for a node's admin port."""
import base64
import collections
import http.client
import json

from moonlib.server import free_port, start_moon
from moonlib.together import until

Answer = collections.namedtuple("Answer", "status headers body")
SECONDS_MAX = 60


def basic(user, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


class Admin:
    def __init__(self, port, host="127.0.0.1", tls=None):
        self.host, self.port, self.tls = host, port, tls

    def connect(self):
        if self.tls:
            return http.client.HTTPSConnection(self.host, self.port, timeout=SECONDS_MAX, context=self.tls)
        return http.client.HTTPConnection(self.host, self.port, timeout=SECONDS_MAX)

    def ask(self, path, body=None, headers=(), method=None):
        """Makes an HTTP request. A dict is posted as JSON, and a JSON response is parsed."""
        connection = self.connect()
        try:
            connection.request(method or ("GET" if body is None else "POST"), path, json.dumps(body) if isinstance(body, dict) else body,
                               {"Content-Type": "application/json", **dict(headers)})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        is_json = response.headers["Content-Type"] == "application/json"
        return Answer(response.status, response.headers, json.loads(content) if is_json else content)

    def call(self, *words, headers=(), **more):
        answer = self.ask("/api/v1/command", {"command": words, **more}, headers)
        assert answer.status == 200, answer.body
        return answer.body["reply"]

    def operate(self, headers=(), **body):
        """Runs an operation to its end."""
        answer = self.ask("/api/v1/operation", body, headers)
        assert answer.status == 200, answer.body
        if answer.body["operation"]["state"] != "running":
            return answer.body["operation"]
        return until(lambda: (now := self.ask("/api/v1/operation", headers=headers).body["operation"])["state"] != "running" and now, pause=0.05)

    def newest_backup(self, headers=()):
        return json.loads(self.operate(headers, action="list")["output"])["backups"][-1]["name"]

    def metrics(self, headers=()):
        answer = self.ask("/metrics", headers=headers)
        assert answer.status == 200, answer.body
        samples = [line.rsplit(" ", 1) for line in answer.body.decode().splitlines() if not line.startswith("#")]
        assert len(dict(samples)) == len(samples), f"series come twice: {[name for name, count in collections.Counter(name for name, _ in samples).items() if count > 1]}"
        return {name: float(value) for name, value in samples}


def start_with_admin(args=(), start=start_moon, **more):
    """Works like start_moon(), and sets the node's `admin` to its admin port."""
    port = free_port()
    node = start(args=["--admin-port", port, *args], **more)
    node.admin = Admin(port)
    return node

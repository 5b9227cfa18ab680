"""An S3 bucket on loopback that can fail any chosen request, in any of the ways that S3 and the network fail."""
import base64
import hashlib
import http.server
import threading
import urllib.parse
from xml.etree import ElementTree
from xml.sax.saxutils import escape


def error(code):
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<Error><Code>{code}</Code><Message>As planned.</Message></Error>'.encode()


# Each kind of fault maps the correct response to (whether the request takes effect, status, body, announced length). Status 0 closes the
# connection.
WAYS = {
    "500": lambda body: (False, 500, error("InternalError"), None),
    "500 after the effect": lambda body: (True, 500, error("InternalError"), None),
    "slow down": lambda body: (False, 503, error("SlowDown"), None),
    "timeout": lambda body: (False, 400, error("RequestTimeout"), None),
    "error in a 200": lambda body: (False, 200, b"  \n" + error("InternalError"), None),
    "half a body": lambda body: (True, 200, body[:len(body) // 2], None),
    "empty 200": lambda body: (False, 200, b"", None),
    "a page of a proxy": lambda body: (False, 200, b"<html><body>Sign in</body></html>", None),
    "cut off": lambda body: (True, 200, body[:len(body) // 2], len(body) + 1),
    "closed": lambda body: (False, 0, b"", None),
    "closed after the effect": lambda body: (True, 0, b"", None),
    "denied": lambda body: (False, 403, error("AccessDenied"), None),
    "denied after the effect": lambda body: (True, 403, error("AccessDenied"), None),
    "not found": lambda body: (False, 404, error("NoSuchKey"), None),
}
PASSING = ("500", "500 after the effect", "slow down", "timeout", "error in a 200", "cut off", "closed", "closed after the effect")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version, wbufsize, disable_nagle_algorithm = "HTTP/1.1", -1, True

    def handle_expect_100(self):
        super().handle_expect_100()
        self.wfile.flush()
        return True

    def serve(self):
        acts, status, body, length = self.server.answer(self.command, self.path, self.headers, self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.close_connection = status == 0 or length is not None
        if status != 0:
            self.send_response(status)
            self.send_header("Content-Length", str(len(body) if length is None else length))
            if acts and status == 200 and "?" not in self.path:
                self.send_header("ETag", '"0"')
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_PUT = do_DELETE = do_POST = serve

    def log_message(self, *_):
        pass


class Bucket(http.server.ThreadingHTTPServer):
    """`fault` is (the number of a request, a key of WAYS). If `key_id` is set, all other access keys count as expired. `before` is called
    with the method and the key of each request, and may hold it up. Without `removes_many`, the server lacks DeleteObjects, and without
    `has_conditions` If-None-Match."""

    def __init__(self, page=1000):
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects, self.requests, self.page, self.fault, self.key_id, self.lock = {}, [], page, None, None, threading.Lock()
        self.before, self.removes_many, self.has_conditions = lambda method, key: None, True, True
        self.endpoint = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.server_port}"}
        self.env = {**self.endpoint, "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address):
        """A client may hang up."""

    def listing(self, query):
        prefix, names = query["prefix"], {}
        for key, value in self.objects.items():
            if key.startswith(prefix):
                name, slash, _ = key[len(prefix):].partition("/")
                names[prefix + name + slash] = len(value)
        rest = sorted(name for name in names if name > query.get("continuation-token", ""))
        items = [f"<CommonPrefixes><Prefix>{escape(name)}</Prefix></CommonPrefixes>" if name.endswith("/") else
                 f"<Contents><Key>{escape(name)}</Key><Size>{names[name]}</Size></Contents>" for name in rest[:self.page]]
        token = f"<NextContinuationToken>{escape(rest[self.page - 1])}</NextContinuationToken>" if len(rest) > self.page else ""
        return (f'<?xml version="1.0" encoding="UTF-8"?>\n<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Prefix>{escape(prefix)}</Prefix>'
                f'{token}<IsTruncated>{"true" if token else "false"}</IsTruncated>{"".join(items)}</ListBucketResult>').encode()

    def answer(self, method, target, headers, sent):
        path, _, query = target.partition("?")
        key = urllib.parse.unquote(path).split("/", 2)[2]
        self.before(method, key)
        gone = [key] if method == "DELETE" else []
        with self.lock:
            acts, status, body, length = True, 204 if method == "DELETE" else 200, b"", None
            if method == "GET" and not key:
                body = self.listing(dict(urllib.parse.parse_qsl(query, keep_blank_values=True)))
            elif method == "GET":
                status, body = (200, self.objects[key]) if key in self.objects else (404, error("NoSuchKey"))
            elif method == "POST":
                gone, body = [name.text for name in ElementTree.fromstring(sent).iter("Key")], b"<DeleteResult></DeleteResult>"
                if not self.removes_many:
                    acts, status, body = False, 501, error("NotImplemented")
                elif len(gone) > 1000 or headers["Content-MD5"] != base64.b64encode(hashlib.md5(sent).digest()).decode():
                    acts, status, body = False, 400, error("InvalidRequest")
            elif "If-None-Match" in headers and not self.has_conditions:
                acts, status, body = False, 501, error("NotImplemented")
            elif "If-None-Match" in headers and key in self.objects:
                acts, status, body = False, 412, error("PreconditionFailed")
            if self.key_id is not None and f"={self.key_id}/" not in headers["Authorization"]:
                acts, status, body = False, 400, error("ExpiredToken")
            if self.fault is not None and self.fault[0] == len(self.requests):
                acts, status, body, length = WAYS[self.fault[1]](body)
            self.requests.append((method, key, len(body)))
            if acts and method == "PUT":
                self.objects[key] = sent
            for name in gone if acts else ():
                self.objects.pop(name, None)
            return acts, status, body, length

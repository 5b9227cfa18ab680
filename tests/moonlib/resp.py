"""A plain RESP2 and RESP3 client over a socket: bytes in, bytes out, nothing hidden.

Client.call() is for tests that look at values; Client.pipeline_raw() is for those that compare bytes.
"""
import contextlib
import os
import socket
import ssl
import threading
import time

HANG_SECONDS = 60  # The timeout that detects a hang. Anything that takes longer will never happen, however busy the machine is.
RECV_BYTES = 1 << 16
BLOBS, LINES, ATTRIBUTES = frozenset(b"$!="), frozenset(b"+-:,#_("), ord("|")
BULK, INTEGER, MAP = b"$:%"
VALUES_PER_ITEM = {**dict.fromkeys(b"*~>", 1), **dict.fromkeys(b"%|", 2)}


class ReplyError(Exception):
    """An error reply. `text` excludes the leading '-'."""

    def __init__(self, text):
        super().__init__(text.decode("utf-8", "backslashreplace"))
        self.text = text


class Disconnected(Exception):
    """The server closed the connection, or did not answer in time."""


class Node:
    """One RESP value as it was on the wire: its type byte and its content (bytes, int, None, or a list of nodes). A map is a flat list of
    keys and values. Equality compares both type and content."""

    __slots__ = ("kind", "held")

    def __init__(self, kind, held):
        self.kind, self.held = kind, held

    def __eq__(self, other):
        return isinstance(other, Node) and self.kind == other.kind and self.held == other.held

    def __hash__(self):
        return hash((self.kind, tuple(self.held) if isinstance(self.held, list) else self.held))

    def __repr__(self):
        return f"{self.kind}{self.held!r}"

    @property
    def is_error(self):
        return self.kind in "-!"

    @property
    def is_aggregate(self):
        return isinstance(self.held, list)


def encode_one(arg):
    if isinstance(arg, bytes):
        return arg
    if isinstance(arg, str):
        return arg.encode()
    if isinstance(arg, (int, float)):
        return repr(arg).encode()
    raise TypeError(f"not an argument: {arg!r}")


def encode(args):
    """Encodes a request as an array of bulk strings."""
    parts = [b"*%d\r\n" % len(args)]
    for arg in args:
        kind = type(arg)
        data = arg.encode() if kind is str else arg if kind is bytes else b"%d" % arg if kind is int else encode_one(arg)
        parts.append(b"$%d\r\n%s\r\n" % (len(data), data))
    return b"".join(parts)


def skip(buffer, at, missing):
    """Skips up to `missing` values. Returns the offset where it stopped, and how many values are still missing."""
    find, length = buffer.find, len(buffer)
    while missing:
        line_end = find(b"\r\n", at)
        if line_end < 0:
            break
        kind, end = buffer[at], line_end + 2
        if kind in BLOBS:
            size = int(buffer[at + 1:line_end])
            if size >= 0:
                end += size + 2
                if end > length:
                    break
        elif kind not in LINES:
            if kind not in VALUES_PER_ITEM:
                raise ValueError(f"not RESP: {bytes(buffer[at:at + 60])!r}")
            missing += VALUES_PER_ITEM[kind] * max(0, int(buffer[at + 1:line_end])) + (kind == ATTRIBUTES)
        missing -= 1
        at = end
    return at, missing


def reply_end(buffer, at):
    """Returns the end of the reply that begins at `at`, or -1 if it is incomplete."""
    end, missing = skip(buffer, at, 1)
    return -1 if missing else end


def parse_at(raw, at):
    line_end = raw.index(b"\r\n", at)
    kind, line = chr(raw[at]), raw[at + 1:line_end]
    at = line_end + 2
    if kind in "$!=":
        size = int(line)
        if size < 0:
            return Node(kind, None), at
        return Node(kind, raw[at:at + size]), at + size + 2
    if kind in "*~>%|":
        count = int(line)
        if count < 0:
            return Node(kind, None), at
        items = []
        for _ in range(2 * count if kind in "%|" else count):
            item, at = parse_at(raw, at)
            items.append(item)
        return Node(kind, items), at
    if kind == ":":
        return Node(kind, int(line)), at
    if kind == "_":
        return Node(kind, None), at
    return Node(kind, line), at


def parse(raw):
    """Parses one complete reply into a Node."""
    node, at = parse_at(bytes(raw), 0)
    if at != len(raw):
        raise ValueError(f"more than one reply: {bytes(raw[:80])!r}")
    return node


def to_python(node):
    """Converts a reply to bytes, int, float, bool, None, list, dict or ReplyError."""
    kind, held = node.kind, node.held
    if kind in "$:+_":
        return held
    if node.is_error:
        return ReplyError(held)
    if node.is_aggregate:
        items = [item.held if item.kind in "$:" else to_python(item) for item in held]
        return dict(zip(items[::2], items[1::2])) if kind == "%" else items
    if held is None:
        return None
    if kind == ",":
        return float(held)
    if kind == "#":
        return held == b"t"
    return held[4:] if kind == "=" else held


def take_values(next_line, count):
    """Returns the next `count` values of a reply that was split into lines. It builds no nodes, which take twice as long."""
    values = []
    for _ in range(count):
        line = next_line()
        kind = line[0]
        if kind in BLOBS and (size := int(line[1:])) >= 0:
            data = next_line()
            if len(data) < size:  # The value itself has line ends.
                pieces, length = [data], len(data)
                while length < size:
                    pieces.append(next_line())
                    length += 2 + len(pieces[-1])
                data = b"\r\n".join(pieces)
            values.append(data if kind == BULK else to_python(Node(chr(kind), data)))
        elif kind == INTEGER:
            values.append(int(line[1:]))
        elif kind in VALUES_PER_ITEM and (size := int(line[1:])) >= 0:
            items = take_values(next_line, VALUES_PER_ITEM[kind] * size)
            values.append(dict(zip(items[::2], items[1::2])) if kind == MAP else items)
        else:
            values.append(to_python(parse_at(line + b"\r\n", 0)[0]))
    return values


def value_of(raw):
    """Returns to_python(parse(raw)), but faster."""
    kind = raw[:1]
    if kind == b"+":
        return raw[1:-2]
    if kind == b":":
        return int(raw[1:-2])
    if kind == b"$" and not raw.startswith(b"$-"):
        return raw[raw.index(b"\n") + 1:-2]
    lines = iter(bytes(raw).split(b"\r\n"))
    value, = take_values(lines.__next__, 1)
    if list(lines) != [b""]:
        raise ValueError(f"more than one reply: {bytes(raw[:80])!r}")
    return value


def threads_of(pid):
    """Describes each thread of a process: its name, its state, and the seconds that it has run and waited for a CPU. The state shows
    whether it is starved (R), or waits for a disk (D) or for something else (S)."""
    found = []
    try:
        for task in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{task}/stat", encoding="utf-8", errors="replace") as f:
                name, rest = f.read().split("(", 1)[1].rsplit(")", 1)
            with open(f"/proc/{pid}/task/{task}/schedstat", encoding="ascii") as f:
                ran, waited = (int(word) / 1e9 for word in f.read().split()[:2])
            found.append(f"{name} {rest.split()[0]} {ran:.2f} {waited:.2f}")
    except OSError as error:
        found.append(repr(error))
    return ", ".join(found)


class Client:
    """One connection. A wait longer than `timeout` seconds raises Disconnected. `pid` is the server's process id if it is local, and `tls`
    is an ssl context."""

    def __init__(self, port, host="127.0.0.1", resp=2, timeout=HANG_SECONDS, pid=None, tls=None):
        self.timeout, self.pid, self.thread = timeout, pid, threading.current_thread()
        self.buffer = bytearray()
        self.at = 0  # The bytes of the buffer before this offset have been consumed.
        self.socket = socket.create_connection((host, port), timeout=timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        if resp == 3:
            self.call("HELLO", "3")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    def hang_up(self):
        """Ends the connection from any thread. If its descriptor were closed and reused, its own thread would wait on another's socket."""
        if self.thread is threading.current_thread() or not self.thread.is_alive():
            self.close()
        else:
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_RDWR)

    def wait_at_most(self, seconds):
        """Sets the socket's timeout. That is a system call, so it is left out for a difference of less than a thousandth."""
        now = self.socket.gettimeout()
        if now is None or abs(now - seconds) > seconds / 1000:
            self.socket.settimeout(seconds)

    def send(self, data):
        try:
            self.wait_at_most(self.timeout)
            self.socket.sendall(data)
        except OSError as error:
            raise Disconnected(f"send: {error}") from error

    def fill(self, deadline, tell=False):
        """Reads what has arrived, even after the deadline, since the test itself may have been held up. With `tell`, a missing reply is
        reported with the server's state."""
        left = deadline - time.monotonic()
        self.wait_at_most(max(left, 0))
        try:
            data = self.socket.recv(RECV_BYTES)
        except (socket.timeout, BlockingIOError, ssl.SSLWantReadError) as error:
            if left > 0:
                return
            said = f"no answer in time ({self.timeout} s); so far {bytes(self.buffer[self.at:][:200])!r}"
            raise Disconnected(f"{said}; threads of the server: {threads_of(self.pid)}" if tell and self.pid else said) from error
        except OSError as error:
            raise Disconnected(f"recv: {error}") from error
        if not data:
            raise Disconnected(f"closed by the server; unread {bytes(self.buffer[self.at:][:200])!r}")
        if self.at > RECV_BYTES:
            del self.buffer[:self.at]
            self.at = 0
        self.buffer += data

    def read_raw(self, timeout=None):
        """Returns the raw bytes of the next reply or push."""
        end, missing = skip(self.buffer, self.at, 1)
        if missing:
            deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
            while missing:
                passed = end - self.at  # fill() may move the buffer.
                self.fill(deadline, tell=timeout is None)
                end, missing = skip(self.buffer, self.at + passed, missing)
        raw = bytes(self.buffer[self.at:end])
        self.at = end
        return raw

    def read_bytes(self, count):
        deadline = time.monotonic() + self.timeout
        while len(self.buffer) < self.at + count:
            self.fill(deadline, tell=True)
        self.at += count
        return bytes(self.buffer[self.at - count:self.at])

    def read_all(self):
        """Reads everything until the server closes the connection."""
        deadline = time.monotonic() + self.timeout
        try:
            while True:
                self.fill(deadline)
        except Disconnected as error:
            if "closed" not in str(error) and "reset" not in str(error):
                raise
        data = bytes(self.buffer[self.at:])
        self.at = len(self.buffer)
        return data

    def pipeline_raw(self, commands):
        """Sends all commands, and then reads one raw reply for each."""
        self.send(b"".join(map(encode, commands)))
        return [self.read_raw() for _ in commands]

    def call_raw(self, *args):
        self.send(encode(args))
        return self.read_raw()

    def call_node(self, *args):
        return parse(self.call_raw(*args))

    def call(self, *args):
        """Runs a command and returns its reply as a Python value. An error reply is raised."""
        value = value_of(self.call_raw(*args))
        if isinstance(value, ReplyError):
            raise value
        return value

    def pipeline(self, commands):
        """Runs the commands and returns their replies as Python values. Error replies are returned as ReplyError objects."""
        return [value_of(raw) for raw in self.pipeline_raw(commands)]

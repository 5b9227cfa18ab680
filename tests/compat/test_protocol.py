"""Sends raw valid and invalid bytes to redis-server and to Moon. They must give the same replies and protocol errors, and close the
connection in the same cases. The commands are unknown ones, because that error quotes the arguments and so shows how the bytes were
parsed."""
import contextlib
import random
import socket

import pytest

from moonlib.reference import NEWEST, in_newest_words, reference_version
from moonlib.resp import Client, encode
from moonlib.server import start_moon, start_oracle

REPLY_SECONDS_MAX = 60.0
STREAMS = 400

PIECES = [
    b"*1\r\n", b"*2\r\n", b"*3\r\n", b"*0\r\n", b"*-1\r\n", b"*\r\n", b"*01\r\n", b"*a\r\n", b"*2147483648\r\n",
    b"$1\r\n", b"$3\r\n", b"$0\r\n", b"$-1\r\n", b"$03\r\n", b"$\r\n", b"*1\r\n$536870913\r\n", b"x\r\n", b"zz1\r\n",
    b"\r\n", b"\n", b"\r", b" ", b"\t", b"\x0b", b"\x0c", b'"', b"'", b"\\", b"\\x41", b"\\x4", b"\\n", b'\\"', b"\\'",
    b"zz", b"yy", b"q", b"\x00", b"\xff", b"*", b"$", b"12", b"*2\r\n$2\r\nzz\r\n$1\r\nx\r\n", b"*1\r\n$2\r\nzz\r\n",
    b'"a b" ', b"'c d'", b'zz "x\\x20y"\r\n', b"X" * 300,
]
LONG = [
    b"x" * 70000, b"*" + b"1" * 70000, b"*1\r\n$" + b"1" * 70000, b"*1\r\nx" + b"1" * 70000,
    b"\x00" + b"payload" * 10000, b"*\x00" + b"payload" * 10000, b"$\x00" + b"payload" * 10000,
]
# Before AUTH, a request may have at most 10 arguments of 16384 bytes each.
STRANGERS = [
    b"*11\r\n$1\r\na\r\n", b"*10\r\n", b"*1\r\n$16385\r\n", b"*1\r\n$536870913\r\n", b"*2147483648\r\n",
    b"*2\r\n$4\r\nECHO\r\n$1\r\na\r\n", b"GET a\r\n", b"*1\r\n$16384\r\n" + b"x" * 16384 + b"\r\n",
]


def answer(port, data, half_close=True):
    """Sends `data`, and returns everything that the server sends until it closes the connection."""
    with socket.create_connection(("127.0.0.1", port), timeout=REPLY_SECONDS_MAX) as s:
        said = b""
        with contextlib.suppress(OSError):  # The server may answer and close before everything is sent.
            s.sendall(data)
            if half_close:
                s.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionError):
            while part := s.recv(1 << 16):
                said += part
        return said


def check(oracle, moon, data, **more):
    expected, said = answer(oracle.port, data, **more), answer(moon.port, data, **more)
    assert said == in_newest_words(expected), f"to {data[:300]!r}"


@pytest.fixture(scope="module")
def locked():
    """Starts both servers with a password."""
    with start_oracle(args=["--requirepass", "secret"]) as oracle, start_moon(args=["--requirepass", "secret"]) as moon:
        yield oracle, moon


@pytest.mark.parametrize("shards", [1, 2])
def test_random_streams(oracle, moons, full, shards):
    draw = random.Random(f"streams {shards}")
    for _ in range(STREAMS * (20 if full else 1)):
        data = b"".join(draw.choice(PIECES) for _ in range(draw.randint(1, 14)))
        if reference_version() >= NEWEST and b"*" in data:  # Only Redis 8.8 looks past a NUL in the line before an argument.
            data = data.replace(b"\0", b"\1")
        check(oracle, moons.get(shards), data)


@pytest.mark.parametrize("data", LONG, ids=lambda d: repr(d[:8]))
def test_lines_without_end_are_refused_and_closed(oracle, moons, data):
    """The data is written in parts, so that neither server closes with unread input, which would lose its last reply."""
    def slowly(port):
        with Client(port, timeout=REPLY_SECONDS_MAX) as c:
            for at in range(0, len(data), 16000):
                c.send(data[at:at + 16000])
                if at + 16000 >= 65536:
                    break
            return c.read_all()
    said = slowly(moons.get(1).port)
    assert b"too big" in said
    if reference_version() < NEWEST or not data.startswith(b"*1\r\n"):  # Redis 8.8 goes on waiting for the end of such a length.
        assert said == slowly(oracle.port)


@pytest.mark.parametrize("data", STRANGERS, ids=lambda d: repr(d[:16]))
def test_strangers(locked, data):
    check(*locked, data)


def test_error_closes_without_being_asked(oracle, moons):
    for data in (b"*a\r\n", b"*1\r\nfoo\r\n", b'"abc\r\n', b"*1\r\n$-1\r\n"):
        check(oracle, moons.get(1), data, half_close=False)


def test_a_request_in_single_bytes(moons):
    with moons.get(1).client() as c:
        for byte in encode(["ECHO", "x" * 50]):
            c.send(bytes([byte]))
        assert c.read_raw() == b"$50\r\n" + b"x" * 50 + b"\r\n"


@pytest.mark.parametrize("shards", [1, 2])
def test_a_half_closed_pipeline_is_answered_whole(oracle, moons, shards):
    """A client that closes its output, as `printf … | nc` does, still gets replies to everything that it sent."""
    data = b"".join(b"GET key%d\r\n" % i for i in range(1000))
    for _ in range(20):
        check(oracle, moons.get(shards), data)

"""Tests HyperLogLogs that were written by SET instead of PFADD. Moon must read them as redis-server does, or refuse them with the same
error."""
import random

import pytest

from moonlib.setups import usually
from pair import Pair

HEAD = b"HYLL\x01" + bytes(10)  # This header is sparse. The next byte is 0, or 0x80 if the cached estimate is outdated.
EMPTY = HEAD + b"\x00\x7f\xff"
STALE = HEAD + b"\x80"
DENSE = b"HYLL" + bytes(11) + b"\x80" + bytes(12288)
VALUES = [
    b"", b"12", b"HYLL", HEAD + b"\x00", EMPTY, b"HYLL\x02" + EMPTY[5:], b"HYLL\x00" + bytes(100), b"HILL" + EMPTY[4:],
    STALE + b"\x7f\xff", STALE + b"\x7f\xfe", STALE + b"\x7f\xff\x01", STALE + b"\x40\x00\x80", STALE + b"\x80\x80\x7f\xfd",
    STALE + b"\x80" * 20000, STALE + b"\x00" * 16384, STALE + b"\x83" * 4096, DENSE, DENSE[:-1], DENSE + b"\x00", DENSE[:16] + b"\xff" * 12288,
    DENSE[:15] + b"\x00" + b"\x11" * 12288, b"HYLL\x00" + b"\xff\xfe\xfd" + b"\x05" + bytes(6) + b"\x80" + b"\x41\x10\x04" * 4096,
]
USES = [
    ["PFCOUNT", "k"], ["PFCOUNT", "k", "good"], ["PFDEBUG", "ENCODING", "k"], ["PFDEBUG", "GETREG", "k"], ["PFADD", "k"], ["PFADD", "k", "a", "b", "c"],
    ["PFMERGE", "k"], ["PFMERGE", "good", "k"], ["PFMERGE", "k", "good"],
]


@pytest.mark.parametrize("shards", usually(2, of=(1, 2)))
def test_values_from_elsewhere(oracle, moons, shards):
    pair = Pair(oracle, moons.get(shards), 2)
    try:
        for value in VALUES:
            for use in USES:
                pair.reset()
                commands = [["PFADD", "good", "x", "y"], ["SET", "k", value], use, ["PFCOUNT", "k"], ["GET", "k"], ["GET", "good"]]
                assert pair.run(commands) is None, (value[:40], len(value), use)
    finally:
        pair.close()


def test_random_runs(oracle, moons):
    """Generates random sparse opcodes, truncated or padded so that half of the values are valid."""
    rng = random.Random(1)
    pair = Pair(oracle, moons.get(1), 2)
    try:
        for _ in range(300):
            codes, registers = bytearray(), 0
            while registers < 16384 and rng.random() > 0.005:
                code = rng.randrange(256)
                zeros = 0x40 <= code < 0x80
                run = ((code & 63) << 8) + 1 if zeros else (code & 3) + 1 if code & 0x80 else code + 1
                if registers + run <= 16384:
                    codes += bytes([code, 0] if zeros else [code])
                    registers += run
            pair.reset()
            elements = [str(rng.randrange(10000)) for _ in range(20)]
            commands = [["SET", "k", STALE + codes], ["PFADD", "k", *elements]]
            if registers == 16384:  # Only valid values get a PFADD, because a refused one leaves half of its changes in Redis and none in Moon.
                commands += [["GET", "k"], ["PFCOUNT", "k"], ["PFMERGE", "to", "k"], ["GET", "to"]]
            assert pair.run(commands) is None, bytes(codes)
    finally:
        pair.close()

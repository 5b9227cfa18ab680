"""Generators for DUMP and RESTORE. Each server must read the other's payloads."""
import struct

from moonlib.reference import reference_lacks
from moonlib.resp import encode_one, parse
from pair import shapes_differ

CRC64_REVERSED = 0x95AC9329AC4BC9B5


def crc64_row(byte):
    for _ in range(8):
        byte = byte >> 1 ^ (CRC64_REVERSED if byte & 1 else 0)
    return byte


CRC64 = [crc64_row(byte) for byte in range(256)]


def sealed(body, version):
    crc, body = 0, body + struct.pack("<H", version)
    for byte in body:
        crc = CRC64[(crc ^ byte) & 255] ^ crc >> 8
    return body + struct.pack("<Q", crc)


def text(v):
    data = encode_one(v)
    return (bytes([len(data)]) if len(data) < 64 else struct.pack(">H", 0x4000 | len(data))) + data


def texts(words):
    return bytes([len(words)]) + b"".join(map(text, words))


def payload(d):
    words = d.many_different(d.member, 8)
    body = d.one(
        lambda: b"\x00" + text(d.value()),
        lambda: b"\x00\xc0" + bytes([d.below(256)]),
        lambda: b"\x01" + texts(words),
        lambda: b"\x02" + texts(words),
        lambda: b"\x04" + bytes([len(words)]) + b"".join(text(w) + text(d.value()) for w in words),
        lambda: b"\x05" + bytes([len(words)]) + b"".join(text(w) + struct.pack("<d", d.below(100) / 8) for w in words),
    )()
    if d.chance(0.03):
        return d.one(b"", "abc", sealed(b"\x00", 10), sealed(b"\x30\x01", 10), body + b"\x0a\0" + b"no check",
                     body + b"\x0a\0" + (b"no check" if reference_lacks("zero-checksum") else bytes(8)))
    return sealed(body, d.one(6, 9, 10, 10, 10, 10, 99) if d.chance(0.2) else 10)


def when(d):
    if d.chance(0.6):
        return [0]
    if d.chance(0.1):
        return [d.one("-1", "abc", "", "1.5")]
    d.unique += 1
    return d.one(lambda: [YEARS_MS + 7000 * d.unique], lambda: [ABSOLUTE, d.at_milliseconds])()


YEARS_MS = 100000000000
ABSOLUTE = object()


def restore(d):
    key, time = d.any_key(), when(d)
    options = d.some(["IDLETIME", d.one("0", "1", "-1", "abc")], ["FREQ", d.one("0", "255", "256", "abc")], ["BAD"], probability=0.03)
    if time[0] is ABSOLUTE:
        time, options = [time[1]()], ["ABSTTL", *options]
    return [key, *time, payload(d), *d.maybe(0.8, "REPLACE"), *options]


GENERATORS = {
    "DUMP": [lambda d: [d.any_key()]],
    "RESTORE": [restore],
    "RESTORE-ASKING": [restore],
}

WEIGHTS = {"RESTORE": 0.5, "RESTORE-ASKING": 0.1, "DUMP": 0.5}


def has_readers(client, key):
    """Returns whether the key is a stream with consumers. Its payload then contains times, and the clocks of two servers differ."""
    groups = client.call_raw("XINFO", "GROUPS", key)
    return b"consumers" in groups and any(
        (group[b"consumers"] if isinstance(group, dict) else group[3]) > 0 for group in client.call("XINFO", "GROUPS", key))


def check_dump(pair, command, oracle_raw, moon_raw):
    """Restores each server's DUMP payload on the other, where it must give the value that is already there."""
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    why = shapes_differ(oracle, moon)
    if why or oracle.is_error or oracle.held is None:
        return why
    key, copy = command[1], b"of the other"
    if has_readers(pair.o, key) or has_readers(pair.m, key):
        return None
    for client, other in ((pair.o, moon), (pair.m, oracle)):
        expires = client.call("PTTL", key) > 0
        client.call("RESTORE", copy, YEARS_MS if expires else 0, other.held, "REPLACE")
        digests = [client.call("DEBUG", "DIGEST-VALUE", name)[0] for name in (key, copy)]
        client.call("DEL", copy)
        if digests[0] != digests[1]:
            return f"{'redis-server' if client is pair.o else 'Moon'} reads another value from the other's payload"
    return None


ALONE = {"DUMP": check_dump}
NOT_NESTED = {"DUMP"}
NOT_REPLACED = {"RESTORE", "RESTORE-ASKING"}  # In Redis 7.0 a TTL that overflows counts as past, so the key is gone.
TESTED_ELSEWHERE = {"MIGRATE": "tests/system/node/cluster/migration/test_migrate.py: it needs a second node"}
INFO_DIFFERENCES = {("migrate", "flags"): "others are served meanwhile, so it cannot stand in a transaction or a script"}

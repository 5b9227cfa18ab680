"""A primary that is resumed from a snapshot of its memory keeps its stream, but has forgotten a part of it. Here a proxy gives the replica
that part: records, or answers to heartbeats, that the primary knows nothing of."""
import contextlib
import glob
import socket
import struct
import threading
from pathlib import Path

import pytest

from moonlib.cluster import soon
from moonlib.copies import OPTIONS, Running, call
from moonlib.crc import crc32c
from moonlib.group_replication import assert_equal, caught_up, copies, replication
from moonlib.groups import hand_over, in_sync
from moonlib.resp import encode
from moonlib.server import start_moon
from system.node.data.replication.test_compare import RECORDS, messages, pair

PONG = 13
HOUR_MS = 3600000


def framed(head, body):
    return head + struct.pack("<I", crc32c(head + body)) + body


def whole_messages(data):
    """Returns no messages for the end of a link's handshake, which passes the proxy too."""
    try:
        found = list(messages(data))
    except struct.error:
        return []
    return found if b"".join(framed(head, body) for _, head, body in found) == data else []


def with_more_records(data):
    return b"".join(framed(head, body) + (framed(head, body.replace(b"right", b"wrong")) if kind == RECORDS and b"right" in body else b"")
                    for kind, head, body in whole_messages(data)) or data


def give_later_pongs(primary, replica, proxy):
    """Returns when the replica has read such an answer. All that follow are changed too."""
    stamps = []

    def later(body):
        stamp, offset = struct.unpack("<QQ", body)
        stamps.append(stamp)
        return struct.pack("<QQ", stamp and stamp + HOUR_MS, offset)
    proxy.to_replica = lambda data: b"".join(framed(head, later(body) if kind == PONG else body) for kind, head, body in whole_messages(data)) or data
    soon(lambda: any(stamps))
    primary.call("SET", "key", "kept")
    caught_up(primary, replica)


def kept(node):
    return b"".join(Path(path).read_bytes() for path in glob.glob(f"{node.folder}/aside/*-ahead/log/log-*"))


def test_a_replica_with_more_than_its_primary_sets_it_aside():
    with pair(1, 1) as (primary, replica, proxy):
        full_syncs = copies(replica)[0]
        proxy.to_replica = with_more_records
        primary.call("SET", "key", "right")
        soon(lambda: copies(replica)[0] > full_syncs)
        proxy.to_replica = None
        assert_equal(primary, replica)
        assert b"wrong" in kept(replica)


def test_a_replica_does_not_go_on_with_a_primary_that_has_forgotten_it():
    with pair(1, 2) as (primary, replica, proxy):
        caught_up(primary, replica)
        resyncs, full_syncs = replication(replica)["flow_partial_syncs"], copies(replica)[0]
        proxy.break_flows()
        soon(lambda: replication(replica)["flow_partial_syncs"] > resyncs)
        assert copies(replica)[0] == full_syncs and not kept(replica)
        give_later_pongs(primary, replica, proxy)
        proxy.break_flows()
        soon(lambda: copies(replica)[0] > full_syncs)
        assert_equal(primary, replica)
        assert b"kept" in kept(replica) and "the primary has forgotten" in replica.log()


@pytest.mark.parametrize("has_forgotten", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_former_primary_that_has_forgotten_its_successor_copies_everything(has_forgotten):
    with pair(1, 2) as (primary, replica, proxy):
        primary.call("SET", "key", "kept")
        if has_forgotten:
            give_later_pongs(primary, replica, proxy)
        hand_over(replica)
        in_sync([primary, replica])
        assert_equal(replica, primary)
        assert (copies(primary)[0], b"kept" in kept(primary)) == (has_forgotten, has_forgotten)


def relay(listener, port, sent):
    """Passes connections on to the port. The first that gets the command `sent` also gets a large write that the source lacks, and then ends."""
    once = threading.Lock()

    def pump(source, sink, is_reply):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if is_reply and sent in data and once.acquire(blocking=False):
                    sink.sendall(data[:data.index(sent)] + encode(("SET", "forgotten", "x" * (1 << 20))))
                    break
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)

    with contextlib.suppress(OSError):
        while True:
            near, far = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
            for ends in ((near, far, False), (far, near, True)):
                threading.Thread(target=pump, args=ends, daemon=True).start()


@pytest.mark.full
def test_a_second_site_with_more_than_its_source_sets_it_aside(tmp_path):
    """A source without a WAL is followed through its replication stream. cluster/test_rollbacks.py rolls back one that has a WAL."""
    with start_moon(appendonly="no") as source, start_moon(**OPTIONS) as site, socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=relay, args=(listener, source.port, encode(("SET", "key", "value"))), daemon=True).start()
        with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{listener.getsockname()[1]}", "-p", site.port) as run:
            soon(lambda: "changes follow" in run.said())
            call(source, "SET", "key", "value")
            soon(lambda: call(site, "GET", "key") == b"value")
            assert any(b"forgotten" in Path(path).read_bytes() for path in glob.glob(f"{site.folder}/aside/*-replaced/log/log-*"))
        listener.shutdown(socket.SHUT_RDWR)

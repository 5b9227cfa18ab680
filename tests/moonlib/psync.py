"""Helpers for replication by REPLICAOF, for Moon and redis-server alike. The functions take clients."""
import itertools

from moonlib.contents import contents
from moonlib.together import until

AT_ONCE = ["--repl-diskless-sync-delay", "0"]  # redis-server needs this to sync at once.
MARKS = itertools.count()


def info(client, section="replication"):
    return dict(line.split(":", 1) for line in client.call("INFO", section).decode().splitlines() if ":" in line)


def syncs(primary):
    """Returns the counts of full and of partial syncs."""
    stats = info(primary, "stats")
    return int(stats["sync_full"]), int(stats["sync_partial_ok"])


def is_up(replica):
    return info(replica).get("master_link_status") == "up"


def follow(replica, port):
    assert replica.call("REPLICAOF", "127.0.0.1", port) == b"OK"
    until(lambda: is_up(replica))


def catch_up(primary, *replicas):
    """Waits until the replicas have a new write. It does not use offsets, because those are under test."""
    mark = b"%d" % next(MARKS)
    primary.call("SELECT", 0)
    primary.call("SET", "mark", mark)
    for replica in replicas:
        until(lambda replica=replica: replica.pipeline([("GET", "mark")]) == [mark])


def assert_same(wanted, found, path):
    if isinstance(wanted, dict) and isinstance(found, dict):
        for key in {*wanted, *found}:
            assert_same(wanted.get(key), found.get(key), f"{path} {key}")
    assert wanted == found, f"{path}: {str(found)[:600]}, not {str(wanted)[:600]}"


def assert_equal(primary, *replicas, read=contents):
    catch_up(primary, *replicas)
    wanted = read(primary)
    for number, replica in enumerate(replicas):
        assert_same(wanted, read(replica), f"replica {number}")
        assert info(replica).get("replica_refused_commands", "0") == "0"
        assert info(replica, "stats").get("unexpected_error_replies", "0") == "0"
    return wanted

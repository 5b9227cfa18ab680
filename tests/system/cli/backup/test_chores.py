"""Tests that the archive goes on while `moonctl backup run` makes a backup or prunes, and that a prune deletes in batches."""
import signal
import threading

import pytest

from moonlib.bucket import WAYS, Bucket
from moonlib.cluster import soon, start_cluster
from moonlib.copies import OPTIONS, Anywhere, Running, call, ctl, done, now
from moonlib.groups import groups_of, hand_over, in_sync
from moonlib.server import start_moon
from moonlib.together import let_pass

URL = "s3://b/moon"


def backups(bucket):
    return sorted(key.split("/")[1] for key in list(bucket.objects) if key.endswith("/BACKUP"))


class Gate:
    """Holds up the chosen requests of a bucket until it is opened."""

    def __init__(self, bucket, holds):
        self.holds, self.reached, self.opened = holds, threading.Event(), threading.Event()
        bucket.before = self.before

    def before(self, method, key):
        if self.holds(method, key):
            self.reached.set()
            self.opened.wait(120)


def restored(bucket, *options):
    with start_moon(**OPTIONS) as target:
        done("restore", URL, "-p", target.port, *options, env=bucket.env)
        return call(target, "GET", "k")


def archive(bucket, node, value):
    """Writes the value, and waits until it is in a piece of the archive."""
    call(node, "SET", "k", value)
    soon(lambda: any(value in data for key, data in list(bucket.objects.items()) if "/archive/" in key))


def run_backups(tmp_path, bucket, node, *options):
    return Running(tmp_path / "log", "backup", "run", URL, "--interval", "20ms", "--every", "1s", "--prove-every", 0, "-p", node.port, *options, env=bucket.env)


def test_the_archive_goes_on_while_a_backup_is_made(tmp_path):
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        gate = Gate(bucket, lambda method, key: method == "PUT" and key.endswith("/BACKUP") and len(backups(bucket)) == 1)
        with run_backups(tmp_path, bucket, node) as run:
            soon(gate.reached.is_set)
            archive(bucket, node, b"during the backup")
            moment = now()
            call(node, "BGREWRITEAOF")
            archive(bucket, node, b"after a checkpoint")
            # The new backup is older than the end of the old archive until its own archive has caught up.
            first = backups(bucket)[0]
            own = Gate(bucket, lambda method, key: method == "PUT" and first not in key and not key.endswith("/BACKUP"))
            gate.opened.set()
            soon(own.reached.is_set)
            assert len(backups(bucket)) == 2 and restored(bucket) == b"after a checkpoint"
            own.opened.set()
            archive(bucket, node, b"in the next archive")
            assert run.stop() == 0 and "GAP" not in run.said()
        assert restored(bucket) == b"in the next archive" and restored(bucket, "--at", moment) == b"during the backup"


@pytest.mark.full
def test_a_prune_keeps_the_archive_that_reaches_further_than_the_newest_backup(tmp_path):
    """The archiver is lost just as a scheduled backup is finished."""
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        gate = Gate(bucket, lambda method, key: method == "PUT" and key.endswith("/BACKUP") and len(backups(bucket)) == 1)
        with run_backups(tmp_path, bucket, node) as run:
            soon(gate.reached.is_set)
            archive(bucket, node, b"during the backup")
            archive(bucket, node, b"in a later round")
            run.process.send_signal(signal.SIGSTOP)
            gate.opened.set()
            soon(lambda: len(backups(bucket)) == 2)
        code, _, err = ctl("backup", "prune", URL, "--keep-last", 1, env=bucket.env)
        assert restored(bucket) == b"in a later round" and code == 0 and "is kept" in err, err
        done("backup", "create", URL, "--keep-last", 1, "-p", node.port, env=bucket.env)
        assert len(backups(bucket)) == 1


@pytest.mark.full
def test_a_scaled_week_on_a_slow_store(tmp_path):
    """A day is three seconds, with a backup, a trial restore and a prune, and each request takes 50 ms. The fourth day has a failover."""
    with Bucket() as bucket, start_cluster(2, 1, **OPTIONS) as cluster, Anywhere(cluster.nodes) as client:
        groups, made, moments = groups_of(cluster), set(), []
        bucket.before = lambda *_: let_pass(0.05, "the store is slow")
        with run_backups(tmp_path, bucket, cluster.nodes[0], "--every", "3s", "--prove-every", "3s", "--work-dir", tmp_path, "--keep-last", 3) as run:
            for day in range(1, 9):
                while len(made) < day:
                    assert run.process.poll() is None
                    client.call("SET", "k", len(moments))
                    moments.append(now())
                    made.update(backups(bucket))
                    let_pass(0.05, "paces the load")
                if day == 4:
                    hand_over(in_sync(groups[0])[1])
            soon(lambda: "removed" in run.said())
            assert run.stop() == 0 and not any(word in run.said() for word in ("GAP", "FAILED", "UNPROVEN")), run.said()
        bucket.before = lambda *_: None
        kept = [value for value, moment in enumerate(moments) if moment.replace("-", "").replace(":", "") > backups(bucket)[0]]
        assert len(backups(bucket)) < len(made) and kept
        for value in kept[1::len(kept) // 8 + 1]:
            assert restored(bucket, "--at", moments[value]) == b"%d" % value


def test_the_archive_goes_on_while_backups_are_pruned(tmp_path):
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        gate = Gate(bucket, lambda method, _: method in ("DELETE", "POST"))
        with run_backups(tmp_path, bucket, node, "--keep-last", 1) as run:
            soon(gate.reached.is_set)
            archive(bucket, node, b"during the prune")
            gate.opened.set()
            soon(lambda: "removed" in run.said())
            assert run.stop() == 0 and "GAP" not in run.said()
        assert restored(bucket) == b"during the prune"


@pytest.mark.parametrize("removes_many, requests", [(True, 2), (False, 1)])
def test_a_prune_deletes_in_batches_where_the_server_can(removes_many, requests):
    url = "s3://b/a&<b>"
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        bucket.removes_many = removes_many
        old, new = (done("backup", "create", url, "--full", "-p", node.port, env=bucket.env).split("/")[-1].strip() for _ in range(2))
        bucket.objects.update({f"a&<b>/{old}/archive/{1000000001 + i}-{1798501624128395 + i}": b"" for i in range(1100 if removes_many else 20)})
        done("backup", "prune", url, "--keep-last", 1, env=bucket.env)
        assert {key.split("/")[1] for key in bucket.objects} == {new}
        methods = [request[0] for request in bucket.requests]
        assert methods.count("POST") == requests and (methods.count("DELETE") < 10) == removes_many


def test_a_backup_is_unlisted_before_its_archive_loses_a_piece():
    """A batch is deleted in any order, so a prune that ends in the middle of one would leave a backup with a gap."""
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        old, new = (done("backup", "create", URL, "--full", "-p", node.port, env=bucket.env).split("/")[-1].strip() for _ in range(2))
        bucket.objects.update({f"moon/{old}/archive/{1000000001 + i}-{1798501624128395 + i}": b"" for i in range(3)})
        listed = []
        bucket.before = lambda method, _: method == "POST" and listed.append(backups(bucket))
        done("backup", "prune", URL, "--keep-last", 1, env=bucket.env)
        assert listed[0] == [new]


def test_a_prune_that_fails_after_the_manifest_leaves_no_damaged_backup():
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        old, new = (done("backup", "create", URL, "--full", "-p", node.port, env=bucket.env).split("/")[-1].strip() for _ in range(2))
        bucket.objects[f"moon/{old}/archive/1000000001-1798501624128395"] = b""

        def deny(method, key):
            if method == "DELETE" and key.endswith("/BACKUP"):
                bucket.fault = (len(bucket.requests), "denied after the effect")

        bucket.before = deny
        assert ctl("backup", "prune", URL, "--keep-last", 1, env=bucket.env)[0] == 4 and backups(bucket) == [new]
        assert done("backup", "verify", URL, env=bucket.env).count("is intact") == 1


def test_a_batch_that_fails_in_any_way_is_still_deleted():
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        old, new = (done("backup", "create", URL, "--full", "-p", node.port, env=bucket.env).split("/")[-1].strip() for _ in range(2))
        before = {**bucket.objects, **{f"moon/{old}/archive/{1000000001 + i}-{1798501624128395 + i}": b"" for i in range(3)}}

        def prune(fault):
            bucket.objects, bucket.requests, bucket.fault = dict(before), [], fault
            done("backup", "prune", URL, "--keep-last", 1, env=bucket.env)
            assert {key.split("/")[1] for key in bucket.objects} == {new}, fault
            return [request[0] for request in bucket.requests].index("POST")

        batch = prune(None)
        for way in WAYS:
            prune((batch, way))


def test_an_empty_folder_that_the_server_still_lists_is_no_archive():
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        old, _ = (done("backup", "create", URL, "--full", "-p", node.port, env=bucket.env).split("/")[-1].strip() for _ in range(2))
        bucket.objects[f"moon/{old}/archive/"] = b""
        done("backup", "prune", URL, "--keep-last", 1, env=bucket.env)
        assert [key for key in bucket.objects if old in key] == [f"moon/{old}/archive/"]

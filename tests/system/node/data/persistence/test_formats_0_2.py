"""Reads files written by release 0.2.0, in the formats that it introduced."""
import os
import subprocess

from moonlib.copies import done
from moonlib.server import ROOT, start_moon
from moonlib.together import until


def unpack(name, folder):
    folder.mkdir()
    subprocess.run(["tar", "-xf", os.path.join(ROOT, "tests/fixtures", name), "--no-same-owner", "-C", folder], check=True)
    return str(folder)


def test_a_closed_site_with_its_lineage(tmp_path):
    folder = unpack("lineage-v1/dir.tar.gz", tmp_path / "dir")
    with start_moon(folder=folder, appendonly="yes", args=["--cluster-enabled", "yes"]) as node, node.client() as c:
        until(lambda: c.call_raw("GET", "k") == b"$1\r\nv\r\n")
        until(lambda: {b"site_closed:1", b"site_epoch:1", b"site_peer:other"} <= set(c.call("SITE", "INFO").split()))


def test_a_backup_with_sealed_users(tmp_path):
    key = tmp_path / "key"
    key.write_text(f"{7:064}\n")
    key.chmod(0o600)
    with start_moon() as node, node.client() as c:
        done("restore", unpack("sealed-v1/backups.tar.gz", tmp_path / "backups"), "-p", node.port, "--key-file", key)
        assert c.call("AUTH", "app", "pw") == b"OK" and c.call("GET", "k") == b"v"


def test_an_encrypted_raft_log(tmp_path):
    (key := tmp_path / "key").write_text(f"{7:064}\n")
    with start_moon(folder=unpack("raftlog-v2/dir.tar.gz", tmp_path / "dir"), args=["--cluster-enabled", "yes", "--encryption-key-file", key]) as node:
        until(lambda: node.client().call_raw("AUTH", "app", "pw") == b"+OK\r\n")


def test_a_wal_with_tag_rules(tmp_path):
    """The cluster's own files are left out, as in a backup: the manifest alone must tell where the keys are."""
    with start_moon(shards=3, folder=unpack("journal-v4/dir.tar.gz", tmp_path / "dir"), appendonly="yes") as node, node.client() as c:
        assert c.call("MGET", "bull:a:1", "bull:a:2", "bull:a:3", "bull:b:4", "rq:5", "other") == [None, None, None, b"3", b"5", b"6"]
        assert c.call("DBSIZE") == 3

"""Tests a backup repository: who owns it, what prune may remove, and a store that fails."""
import glob
import itertools
import os
import random
import secrets
import shutil

import pytest

from moonlib.bucket import PASSING, WAYS, Bucket
from moonlib.cluster import soon
from moonlib.copies import OPTIONS, Running, call, ctl, done, now
from moonlib.server import start_moon
from moonlib.setups import FULL
from system.cli.backup.test_restore import await_archive, create, listed, restore

URL = "s3://bucket/r&d <1>"


def test_another_installation_is_refused_until_it_adopts_the_url(tmp_path):
    with start_moon(**OPTIONS) as lost, start_moon(**OPTIONS) as successor:
        call(lost, "SET", "k", "precious")
        good = create(tmp_path / "b", lost)
        for action in ("create", "run"):
            code, _, err = ctl("backup", action, tmp_path / "b", "--keep-last", 1, "--adopt", "another", "-p", successor.port)
            assert code == 5 and f"--adopt {os.path.basename(good)}" in err, err
        assert glob.glob(f"{tmp_path}/b/*") == [good]
        create(tmp_path / "b", successor, "--adopt", os.path.basename(good), "--keep", "30d")
        create(tmp_path / "b", successor)
        assert ctl("backup", "create", tmp_path / "b", "-p", lost.port)[0] == 5
        done("backup", "create", tmp_path / "d", "--dir", lost.folder)
        assert ctl("backup", "create", tmp_path / "d", "--dir", successor.folder, "--keep-last", 1)[0] == 5


def test_prune_keeps_the_last_backup_that_restores(tmp_path):
    with start_moon(**OPTIONS) as node:
        call(node, "SET", "k", 1)
        made = [create(tmp_path, node, "--full") for _ in range(5)]
        os.unlink(glob.glob(f"{made[4]}/log/log-*")[0])
        with open(glob.glob(f"{made[3]}/log/log-*")[0], "r+b") as file:
            file.write(b"?")
        with open(f"{made[2]}/DISPROVEN", "w", encoding="ascii"):
            pass
        code, _, err = ctl("backup", "prune", tmp_path, "--keep-last", 1)
        assert code == 0 and err.count("does not count") == 3 and f"removed {made[0]}" in err
        assert sorted(glob.glob(f"{tmp_path}/*")) == made[1:]


def test_files_stay_while_a_manifest_that_may_name_them_is_damaged():
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        call(node, "SET", "k", 1)
        made = [create(URL, node, *more, env=bucket.env) for more in ((), ())]
        key = made[1].split("/", 3)[3] + "/BACKUP"
        whole, bucket.objects[key] = bucket.objects[key], b"moon"
        create(URL, node, "--full", env=bucket.env)
        first = made[0].split("/", 3)[3] + "/BACKUP"
        del bucket.objects[first]
        bucket.objects = {name.replace(first[:-7], "r&d <1>/20200101T000000.000Z-0000"): value for name, value in bucket.objects.items()}
        before = dict(bucket.objects)
        assert "may share" in ctl("backup", "prune", URL, "--keep-last", 2, env=bucket.env)[2] and bucket.objects == before
        bucket.objects[key] = whole
        assert "that no backup needs" in ctl("backup", "prune", URL, "--keep-last", 2, env=bucket.env)[2]


def test_an_incremental_backup_downloads_no_data():
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        call(node, "SET", "k", secrets.token_hex(100000))
        create(URL, node, env=bucket.env)
        bucket.requests.clear()
        assert "shared" in done("backup", "create", URL, "--keep-last", 1, "-p", node.port, env=bucket.env)
        assert not [key for method, key, _ in bucket.requests if method == "GET" and "/log/" in key]
        assert restore(URL, node, "--replace", env=bucket.env)["keys_restored"] == 1


@pytest.mark.parametrize("form", ["aws_access_key_id = {0}\naws_secret_access_key = s\n",
                                  """credential_process = echo '{{"Version": 1, "AccessKeyId": "{0}", "SecretAccessKey": "s\\/"}}'\n"""], ids=["file", "process"])
def test_credentials_are_renewed(form, tmp_path):
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        env = {**bucket.endpoint, "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "keys")}

        def issue(key_id):
            (tmp_path / "fresh").write_text("[default]\n" + form.format(key_id))
            shutil.move(tmp_path / "fresh", tmp_path / "keys")
            bucket.key_id = key_id

        issue("first")
        with Running(tmp_path / "log", "backup", "run", URL, "--interval", "50ms", "-p", node.port, env=env) as run:
            soon(lambda: "copied" in run.said())
            issue("second")
            call(node, "SET", "k", 1)
            await_archive(URL, now(), env)


@pytest.mark.timeout(3600)
def test_no_failing_request_makes_a_verb_lie_or_delete(tmp_path):
    """Each request of each moonctl verb fails in turn, in each possible way. The usual run tries only a sample."""
    with Bucket(page=2) as bucket, start_moon(shards=1, **OPTIONS) as node, start_moon(shards=1, **OPTIONS) as target:
        env = bucket.env
        call(node, "SET", "a", "backed up")
        create(URL, node, env=env)
        call(node, "SET", "b", "shared")
        create(URL, node, env=env)
        with Running(tmp_path / "log", "backup", "run", URL, "--interval", "1h", "-p", node.port, env=env) as run:
            soon(lambda: any("/archive/" in key for key in list(bucket.objects)))
            call(node, "SET", "c", "archived")
            assert run.stop() == 0
        before, shown = dict(bucket.objects), done("backup", "list", URL, env=env)
        names = [b["name"] for b in listed(URL, env)]

        def restores():
            restore(URL, target, "--replace", env=env)
            return call(target, "MGET", "a", "b", "c") == [b"backed up", b"shared", b"archived"]

        verbs = {  # Each verb has its arguments, and a check of what must hold after exit status 0.
            "list": (("backup", "list", URL), lambda out: out == shown),
            "verify": (("backup", "verify", URL), lambda out: out.count("is intact") == len(names)),
            "keep": (("backup", "prune", URL, "--keep", "2w"), lambda out: bucket.objects == before),
            "prune": (("backup", "prune", URL, "--keep-last", 1), lambda out: [b["name"] for b in listed(URL, env)] == names[-1:]),
            "create": (("backup", "create", URL, "--keep-last", 1, "-p", node.port), lambda out: [b["name"] for b in listed(URL, env)] == [out.split("/")[-1].strip()]),
            "restore": (("restore", URL, "-p", target.port), lambda out: call(target, "DBSIZE") == 3),
        }
        for verb, (words, holds) in verbs.items():
            def attempt(fault, words=words):
                bucket.objects, bucket.requests, bucket.fault = dict(before), [], fault
                call(target, "FLUSHALL")
                result = ctl(*words, env=env)
                bucket.fault = None
                return result

            assert attempt(None)[0] == 0
            faults = list(itertools.product(range(len(bucket.requests)), WAYS))
            for fault in faults if FULL else random.sample(faults, 2):
                code, out, err = attempt(fault)
                assert code == 0 or fault[1] not in PASSING, (verb, fault, err)
                assert code != 0 or holds(out), (verb, fault, out, err)
                if bucket.objects != before:
                    assert ctl("backup", "verify", URL, env=env)[0] == 0 and restores(), (verb, fault, err)


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_no_failing_request_makes_the_archiver_lie(tmp_path):
    with Bucket(page=2) as bucket, start_moon(**OPTIONS) as node, start_moon() as target:
        def rounds():
            return call(node, "INFO", "commandstats").partition(b"backup.note:")[2].partition(b",")[0]

        def attempt(fault):
            bucket.objects, bucket.requests, bucket.fault, had = dict(before), [], fault, rounds()
            with Running(tmp_path / "log", "backup", "run", URL, "--interval", "1h", "-p", node.port, env=bucket.env) as run:
                soon(lambda: rounds() != had or run.process.poll() is not None)
                count = call(node, "INCR", "n")
                code, requests, bucket.fault = run.stop(), list(bucket.requests), None
            assert all(bucket.objects[key] == value for key, value in before.items()), fault
            assert code == 0 or fault[1] not in PASSING, fault
            restore(URL, target, "--replace", env=bucket.env)
            assert code != 0 or call(target, "GET", "n") == b"%d" % count, fault
            return requests

        create(URL, node, env=bucket.env)
        before = dict(bucket.objects)
        attempt(None)
        before = dict(bucket.objects)
        for fault in itertools.product(range(len(attempt(None))), WAYS):
            attempt(fault)

"""What other local users, clients and readers of the screen get from a node with default settings."""
import hashlib
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from moonlib.certs import Certificates
from moonlib.server import Server, StartFailed, free_port, moon_binary, moonctl_binary, start_moon
from moonlib.together import until

USUAL_UMASK = ["sh", "-c", 'umask 022 && exec "$@"', "sh"]


@pytest.fixture(name="top")
def fixture_top() -> Iterator[Path]:
    """A folder that everybody can enter, unlike tmp_path."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


def ctl(node: Server, *words: object) -> str:
    argv = [*USUAL_UMASK, moonctl_binary(), *map(str, words), "-p", str(node.port)]
    return subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout


def test_new_files_are_closed_to_others_except_those_meant_for_them(top):
    args = ["--dir", top / "data", "--logfile", "moon.log", "--pidfile", top / "pid", "--unixsocket", top / "socket"]
    with start_moon(shards=2, appendonly="yes", args=args, prefix=["sh", "-c", 'umask 002 && exec "$@"', "sh"]) as node, node.client() as c:
        c.pipeline([("SET", "k", "v"), ("SAVE",), ("BGREWRITEAOF",), ("ACL", "SETUSER", "app")])
        ctl(node, "backup", "create", top / "backups")
        until(lambda: b"aof_rewrites:1" in c.call("INFO"))
        modes = {str(path.relative_to(top)): path.stat().st_mode & 0o777 for path in top.glob("*")}
        assert modes == {"data": 0o750, "backups": 0o750, "pid": 0o664, "socket": 0o775}
    assert len(inside := list(top.glob("*/**/*"))) > 10 and [path for path in inside if path.stat().st_mode & 0o027] == []


def test_doctor_names_open_files_and_its_advice_closes_them(top):
    for name, text in ("key", "ab" * 32), ("moon.conf", "# requirepass none\nmasterauth secret\n"):
        (top / name).write_text(text)
        (top / name).chmod(0o644)
    (top / "data").mkdir()
    (top / "data").chmod(0o755)
    with start_moon(appendonly="yes", args=["--config", top / "moon.conf", "--dir", top / "data", "--encryption-key-file", top / "key"]) as node:
        for path in top / "data/log", top / "data/log/MANIFEST":
            path.chmod(0o755)
        said = ctl(node, "doctor")
        assert re.findall(r"every local user can read (\S+)", said) == [f"{top}/{name}" for name in ("data/log/MANIFEST", "key", "moon.conf")]
        for advice in re.findall(r"chmod .*", said):
            subprocess.run(advice, shell=True, check=True)
        assert "other local users can read neither data nor keys" in ctl(node, "doctor")


def test_rewrite_copies_no_secret_and_closes_the_file_for_a_new_one(tmp_path):
    config = tmp_path / "moon.conf"
    (tmp_path / "secrets.conf").write_text("masterauth included-secret\n")
    config.write_text(f"include {tmp_path}/secrets.conf\n")
    config.chmod(0o644)
    with start_moon(args=["--config", config], prefix=["env", "MOON_REQUIREPASS=vault-secret", "MOON_OTEL_HEADERS=key=other-secret"]) as node:
        c = node.client()
        c.pipeline([("AUTH", "vault-secret"), ("CONFIG", "SET", "timeout", 77), ("CONFIG", "REWRITE")])
        assert "timeout 77" in config.read_text() and "-secret" not in config.read_text() and config.stat().st_mode & 0o777 == 0o644
        c.pipeline([("CONFIG", "SET", "requirepass", "typed"), ("CONFIG", "REWRITE")])
        assert "requirepass typed" in config.read_text() and config.stat().st_mode & 0o777 == 0o640


def test_the_hash_of_a_password_of_the_environment_is_not_stored_either(tmp_path):
    config = tmp_path / "moon.conf"
    config.write_text("")
    hashed = hashlib.sha256(b"first").hexdigest()
    with start_moon(folder=str(tmp_path), args=["--config", config], prefix=["env", "MOON_REQUIREPASS=first"]) as node, node.client() as c:
        c.pipeline([("AUTH", "first"), ("ACL", "SETUSER", "default", "-flushall")])
        assert "-flushall" in (kept := (tmp_path / "users").read_text()) and hashed not in kept
        c.call("CONFIG", "REWRITE")
        assert "-flushall" in config.read_text() and hashed not in config.read_text()
    with start_moon(folder=str(tmp_path), args=["--config", config], prefix=["env", "MOON_REQUIREPASS=second"]) as node, node.client() as c:
        assert c.call_raw("AUTH", "first").startswith(b"-WRONGPASS") and c.call("AUTH", "second") and c.call_raw("FLUSHALL").startswith(b"-NOPERM")


def test_acl_save_leaves_the_password_of_the_environment_to_the_environment(tmp_path):
    (tmp_path / "users.acl").write_text("")
    for password in ("first", "second"):
        with start_moon(folder=str(tmp_path), args=["--aclfile", "users.acl"], prefix=["env", f"MOON_REQUIREPASS={password}"]) as node:
            assert node.client().pipeline([("AUTH", password), ("ACL", "SAVE"), ("ACL", "LOAD"), ("AUTH", password)]) == [b"OK"] * 4
            assert "#" not in (tmp_path / "users.acl").read_text() and node.client().call_raw("PING").startswith(b"-NOAUTH")


def test_help_lists_what_has_an_effect_and_one_verb_for_each_task():
    settings, verbs = (subprocess.check_output([program, "--help"], text=True) for program in (moon_binary(), moonctl_binary()))
    assert "--maxmemory " in settings and "--activerehashing" not in settings and "\n  health " in verbs and "\n  ping " not in verbs and "pitr" not in verbs
    with start_moon(args=["--activerehashing", "no"]) as node:
        assert ctl(node, "ping") == "PONG\n"


def test_moonctl_hides_what_the_node_calls_secret():
    with start_moon(args=["--otel-headers", "key=first-secret", "--masteruser", "second-secret"]) as node:
        said = ctl(node, "config", "get") + ctl(node, "config", "set", "masteruser", "third-secret")
        assert "noeviction" in said and "-secret\n" not in said and "-secret " not in said.replace("console-auth-secret", "")
        assert "first-secret" in ctl(node, "config", "get", "--show-secrets")


@pytest.mark.parametrize("flood", ["redis.log(redis.LOG_WARNING, i .. string.rep('x', 400))", "redis.call('FLUSHDB')"])
def test_a_flood_is_limited_and_hides_no_other_line(flood):
    with start_moon() as node, node.client() as admin, node.client() as tenant:
        tenant.call("WS", "AUTH", admin.call("WS", "CREATE", "small"))
        tenant.call("EVAL", f"for i = 1, 5000 do {flood} end", 0)
        admin.call("FLUSHALL")
        log = Path(node.log_path).read_text()
        assert len(log) < 200_000 and "lines like the last come too fast" in log and "erase: FLUSHALL" in log
        until(lambda: tenant.call("EVAL", f"local i = 0 {flood}", 0) or Path(node.log_path).stat().st_size > len(log), pause=0.1)


def test_the_errors_of_scripts_crowd_out_none_that_operators_watch():
    with start_moon(shards=4, args=["--shard-threads", "all"]) as node:
        for number, c in enumerate([node.client() for _ in range(8)]):
            c.pipeline([("EVAL", f"return redis.error_reply('OWN{number}X{i} fault')", 0) for i in range(70)])
        c.pipeline([("CONFIG", "SET", "maxmemory", 1), ("SET", "k", "v")])
        assert b"errorstat_OOM:count=1\r" in c.call("INFO", "errorstats")


def test_a_certificate_that_is_not_pem_is_named_so(tmp_path):
    certs = Certificates(tmp_path)
    args = certs.args(certs.make("own", "DNS:own"))
    pem = args[args.index("--tls-cert-file") + 1]
    subprocess.run(["openssl", "x509", "-in", pem, "-outform", "der", "-out", tmp_path / "der"], check=True)
    shutil.copy(tmp_path / "der", pem)
    with pytest.raises(StartFailed, match="it is DER or PFX, and must be PEM"):
        start_moon(args=["--tls-port", free_port(), *args])

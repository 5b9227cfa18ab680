"""Every file that people write is read in the same way, whatever editor and system saved it."""
import pathlib
import subprocess

import pytest

from moonlib.certs import Certificates
from moonlib.resp import ReplyError
from moonlib.server import StartFailed, free_port, moonctl_binary, start_moon

MOONCTL = moonctl_binary()
FORMS = {
    "notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "big-endian-without-mark": lambda text: text.rstrip("\n").encode("utf-16-be"),
    "old-mac": lambda text: text.replace("\n", "\r").encode(),
    "joined": lambda text: b"".join(line.encode("utf-8-sig") for line in text.splitlines(keepends=True)),
}


@pytest.fixture(name="save", params=FORMS)
def fixture_save(request, tmp_path):
    def save(name, text):
        path = tmp_path / name
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(FORMS[request.param](text))
        return path

    return save


def moonctl(*words, stdin=b"", **env):
    return subprocess.run([MOONCTL, *map(str, words), "--timeout", "1m"], input=stdin, capture_output=True, env=env, check=False)


def test_users_settings_and_keys_of_a_node(save, tmp_path):
    users = save("users.acl", "user default on nopass ~* &* +@all\nuser app on >sécret ~app:* +@all \t\n")
    key = "0123456789abcdef" * 4
    included = save("more.conf", "# included\nmaxmemory-samples 7 \n")
    args = ["--config", save("moon.conf", f"include {included}\naclfile {users}\n"), "--encryption-key-file"]
    folder = tmp_path / "data"
    folder.mkdir()
    with start_moon(args=[*args, save("keys", f"# keys\n\t{key} \t\n")], folder=str(folder), appendonly="yes") as node, node.client() as c:
        assert c.call("CONFIG", "GET", "maxmemory-samples")[1] == b"7"
        save("users.acl", "user other on >x\n" + "user default on nopass ~* &* +@all\nuser app on >sécret ~app:* +@all\n")
        c.call("ACL", "LOAD")
        assert sorted(c.call("ACL", "USERS")) == [b"app", b"default", b"other"]
        c.call("AUTH", "app", "sécret".encode())
        c.call("SET", "app:1", "kept")
    (tmp_path / "keys").write_text(key)
    with start_moon(args=[*args, tmp_path / "keys"], folder=str(folder), appendonly="yes") as node, node.client() as c:
        assert c.call("GET", "app:1") == b"kept"


def test_certificates_passwords_and_contexts(save, tmp_path):
    certs, port = Certificates(tmp_path), free_port()
    cert, key = (pathlib.Path(path).read_text(encoding="ascii") for path in certs.make("node", "IP:127.0.0.1"))
    ca = certs.ca.read_text()
    cert, key, ca = save("cert", cert + ca), save("key", key), save("ca", ca)
    save("moon/contexts", f"# mine\nprod \t rediss://127.0.0.1:{port}/2 \t\n")
    with start_moon(args=["--tls-port", port, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", ca, "--requirepass", "sécret"]):
        done = moonctl("shell", "-c", "prod", "--cacert", ca, "--cert", cert, "--key", key, "--password-file", save("password", "sécret\n"),
                       XDG_CONFIG_HOME=str(tmp_path), stdin=b"CLIENT INFO\n")
    assert b" db=2 " in done.stdout, done


@pytest.mark.parametrize("form", ("notepad", "powershell"))
def test_commands_for_the_shell(form):
    with start_moon() as node, node.client() as c:
        assert moonctl("shell", "-p", node.port, stdin=FORMS[form]("SET a é\nSET b 2\n")).returncode == 0
        assert c.call("MGET", "a", "b") == ["é".encode(), b"2"]


def test_what_cannot_be_guessed_is_named(tmp_path):
    users, password = tmp_path / "users.acl", tmp_path / "password"
    users.write_text("user\u00a0app on\n", encoding="utf-8")
    with pytest.raises(StartFailed, match="no-break space"):
        start_moon(args=["--aclfile", users])
    users.write_text("user default on >secret ~* +@all\n")
    password.write_text("secret \r\n")
    with start_moon(args=["--aclfile", users]) as node, node.client() as c:
        assert b"ends with a blank" in moonctl("ping", "-p", node.port, "--password-file", password).stderr
        c.call("AUTH", "secret")
        users.write_text("user app on\n", encoding="utf-32")
        with pytest.raises(ReplyError, match="save the file as UTF-8"):
            c.call("ACL", "LOAD")

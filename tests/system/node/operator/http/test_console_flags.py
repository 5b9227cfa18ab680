"""Tests the flags that guard the console: its secret, its origins and its rate limit."""
import base64
import hmac
import shlex

import pytest

from moonlib.admin import basic, start_with_admin
from moonlib.server import start_moon

PING = {"command": ["PING"]}
GUARDED = shlex.split('--console-auth-required --console-auth-secret "your-secret-key" --console-cors-origin "https://a.example" '
                      "--console-cors-origin https://b.example --console-rate-limit 1000 --console-rate-burst 2000")


def signed(secret, name="admin.1"):
    mac = base64.urlsafe_b64encode(hmac.digest(secret.encode(), name.encode(), "sha256")).decode().rstrip("=")
    return {"Authorization": f"Bearer {name}.{mac}"}


def test_a_guarded_console_takes_only_the_secret_its_tokens_and_passwords():
    with start_with_admin(GUARDED) as node:
        def status(headers=()):
            return node.admin.ask("/api/v1/command", PING, headers).status

        wrong = [{}, signed("another"), basic("default", "anything"), {"Authorization": "Bearer admin."}, {"Authorization": "Bearer "}]
        assert [status(headers) for headers in wrong] == [401] * len(wrong)
        assert node.admin.ask("/api/v1/session").body["user"] is None
        assert node.admin.ask("/api/v1/session", {"password": "anything"}).status == 401
        assert [node.admin.ask(path).status for path in ("/healthz", "/readyz", "/metrics", "/ui/")] == [200] * 4
        session = node.admin.ask("/api/v1/session", {"password": "your-secret-key"}).body["token"]
        node.client().call("ACL", "SETUSER", "ada", "on", ">pw", "+ping")
        right = [*(signed("your-secret-key", f"u.{n}") for n in range(8)), {"Authorization": f"Bearer {session}"}, basic("ada", "pw")]
        assert [status(headers) for headers in right] == [200] * len(right)
        origins = [node.admin.ask("/api/v1/session", headers={"Origin": f"https://{name}.example"}).status for name in "abc"]
        assert origins == [200, 200, 403]
        node.client().call("ACL", "SETUSER", "default", "off")
        assert status(signed("your-secret-key")) == 401


@pytest.mark.parametrize("login", [lambda secret: basic("default", secret), signed], ids=["password", "token"])
def test_the_secret_cannot_be_guessed_faster_than_a_password(login):
    with start_with_admin(GUARDED) as node:
        def status(secret):
            return node.admin.ask("/api/v1/command", PING, login(secret)).status

        session = {"Authorization": "Bearer " + node.admin.ask("/api/v1/session", {"password": "your-secret-key"}).body["token"]}
        # One more try is allowed every 200 ms, so a slow round may let the secret in.
        assert any(status(f"guess {n}") == 429 and status("your-secret-key") == 429 for n in range(500))
        assert node.admin.ask("/api/v1/command", PING, session).status == 200


def test_without_a_secret_no_token_is_valid():
    with start_with_admin(["--console-auth-required"]) as node:
        assert [node.admin.ask("/api/v1/command", PING, headers).status for headers in (signed(""), basic("default", ""))] == [401, 401]
        assert "has no console-auth-secret" in node.log_tail()


def test_the_burst_is_what_may_come_at_once():
    with start_with_admin(["--console-rate-limit", 1, "--console-rate-burst", 10]) as node:
        statuses = [node.admin.ask("/api/v1/session").status for _ in range(100)]
        assert statuses[:10] == [200] * 10 and 429 in statuses


def test_the_console_flags_survive_a_rewrite(tmp_path):
    (tmp_path / "moon.conf").write_text("console-auth-required\n")
    with start_moon(args=["--config", tmp_path / "moon.conf", *GUARDED[1:]]) as node:
        before = node.client().call("CONFIG", "GET", "console-*")
        node.client().call("CONFIG", "REWRITE")
    with start_moon(args=["--config", tmp_path / "moon.conf"]) as node:
        assert node.client().call("CONFIG", "GET", "console-*") == before and b"https://a.example https://b.example" in before

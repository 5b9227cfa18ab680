"""Shared code of the programs in this folder. A check is a function, and each prints one line.

    python PROGRAM PORT TLS_PORT CLUSTER_PORT CERTS [WORD]

CERTS holds ca.pem, client.pem and client.key. Only checks with WORD in their name run, if it is given.
"""
import collections
import sys
import time
import traceback

Server = collections.namedtuple("Server", "port tls_port cluster_port certs")
CHECKS = []


class Skip(Exception):
    """The server is too old for the feature being checked."""


def check(function):
    CHECKS.append(function)
    return function


def restart():
    """Asks the test that started this program to restart the server on the same port and data, and waits until it serves again."""
    print("restart", flush=True)
    assert sys.stdin.readline(), "nobody restarts the server"


def until(truth, seconds=60):
    deadline = time.monotonic() + seconds
    while not (found := truth()):
        assert time.monotonic() < deadline, f"not within {seconds} s"
        time.sleep(0.01)
    return found


def main(prepare):
    """Runs all checks, and calls prepare(server) before each."""
    server = Server(*map(int, sys.argv[1:4]), sys.argv[4])
    word = sys.argv[5] if len(sys.argv) > 5 else ""
    failed = 0
    for function in CHECKS:
        if word not in function.__name__:
            continue
        try:
            prepare(server)
            function(server)
            print("ok", function.__name__, flush=True)
        except Skip as reason:
            print("skip", function.__name__, reason, flush=True)
        except Exception:  # A failing check does not stop the others.
            failed = 1
            print("FAIL", function.__name__, flush=True)
            traceback.print_exc(file=sys.stdout)
    sys.exit(failed)

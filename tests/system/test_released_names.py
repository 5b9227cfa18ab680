"""Every command and setting that the release listed is still there."""
import pathlib

from moonlib.server import ROOT, start_moon


def released(what):
    return set(pathlib.Path(ROOT, "tests/fixtures/released-5717f2e", f"{what}.txt").read_bytes().split())


def test_no_name_is_gone():
    with start_moon() as node, node.client() as c:
        assert released("commands") - set(c.call("COMMAND", "LIST")) == set()
        assert released("settings") - set(c.call("CONFIG", "GET", "*")[::2]) == set()

"""Every command and setting that a release listed is still there."""
import pathlib

import pytest

from moonlib.server import ROOT, start_moon


def released(commit, what):
    return set(pathlib.Path(ROOT, f"tests/fixtures/released-{commit}", f"{what}.txt").read_bytes().split())


@pytest.mark.parametrize("commit", ["5717f2e", "ec9329dc", "7e8e0f1b", "ded2f5aa"])
def test_no_name_is_gone(commit):
    with start_moon() as node, node.client() as c:
        assert released(commit, "commands") - set(c.call("COMMAND", "LIST")) == set()
        assert released(commit, "settings") - set(c.call("CONFIG", "GET", "*")[::2]) == set()

"""A short run of the fault tests in jepsen/ (docs/internals/fault-tests.md)."""
import pytest

from moonlib.network import network
from moonlib.packages import ROOT, run

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]


def test_the_checkers_tell_valid_histories_from_invalid_ones():
    run("go", "test", ".", cwd=ROOT / "jepsen")


@pytest.mark.parametrize("option", ["--minutes=2", "--planted"])
def test_a_run_passes(option):
    with network(0):  # This skips the test, with the reason, where namespaces cannot be made.
        pass
    print(run(ROOT / "jepsen/run.sh", option))

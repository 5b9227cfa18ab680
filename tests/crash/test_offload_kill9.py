"""The crash matrix on nodes that send every value to disk."""
import pytest
import test_kill9
import test_steps

from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401
from moonlib.offload import ALL_COLD

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def all_cold(monkeypatch):
    monkeypatch.setenv("MOON_TEST_ARGS", " ".join(ALL_COLD))


@pytest.mark.timeout(60 + 8 * test_kill9.ROUNDS)
def test_no_acknowledged_write_is_missing(tmp_path):
    test_kill9.test_no_acknowledged_write_is_missing(tmp_path)


@pytest.mark.timeout(60 + 8 * test_steps.ROUNDS)
def test_killed_at_any_step(faulty, monkeypatch, library, tmp_path):
    test_steps.test_killed_at_any_step(faulty, monkeypatch, library, tmp_path)

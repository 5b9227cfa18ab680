"""Repeats the crash tests of this folder on nodes that offload every value to disk. pytest collects the imported tests.
test_it_is_told_when_the_write_ends is left out, because it expects a GET to be answered while the disk hangs."""
# ruff: noqa: F401
import pytest
from test_blocked_kill9 import test_each_element_is_given_to_one_or_kept
from test_halves import (
    test_a_thread_that_is_killed_between_two_logs,
    test_half_a_transaction_is_dropped_for_good,
    test_one_of_two_logs_cannot_be_written,
    test_reads_over_several_shards_tell_nothing_of_a_half,
    test_what_was_dropped_does_not_come_back,
)
from test_kill9 import ROUNDS, test_clean_stop_and_start_keeps_everything, test_killed_after_the_policy_was_always, test_no_acknowledged_write_is_missing
from test_policy_change import test_it_fails_after_the_change, test_what_was_told_survives
from test_standing import test_a_move_that_fails_tells_of_its_target, test_a_read_over_several_shards
from test_steps import test_killed_at_any_step

from moonlib.faulty import fixture_faulty, fixture_library
from moonlib.offload import ALL_COLD

pytestmark = [pytest.mark.full, pytest.mark.timeout(300 + 8 * ROUNDS)]


@pytest.fixture(autouse=True)
def all_cold(monkeypatch):
    monkeypatch.setenv("MOON_TEST_ARGS", " ".join(ALL_COLD))

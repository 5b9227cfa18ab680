"""Storms of faults on a whole cluster, which repeat from their seed (seeded.py). `--seed 1-100` runs a hundred of each."""
import pytest

from moonlib import simulator
from seeded import draw_planned_changes, draw_storm, storm


@pytest.fixture(autouse=True)
def in_simulator():
    simulator.enter()
    if not simulator.IS_INSIDE:
        pytest.skip("these storms run only in the simulator")


def assert_none(anomalies):
    found = list(anomalies)
    assert not found, "\n".join([f"{len(found)} anomalies", *found[:5]])


def test_faults_break_no_promise(tmp_path):
    with storm(draw_storm, tmp_path) as s:
        assert_none(s.anomalies())
        assert s.history.of_kind("push"), "no write has succeeded"


def test_planned_changes_disturb_no_request(tmp_path):
    with storm(draw_planned_changes, tmp_path) as s:
        assert_none(s.anomalies())
        has_failed = [op for op in s.history.ops if op.outcome != "ok" and op.reply is not None and "TXNCONFLICT" not in str(op.reply)]
        assert_none(f"disturbed: {op}" for op in s.history.ops if op in has_failed or op.outcome == "unknown" or op.seconds > 3)

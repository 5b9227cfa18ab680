"""Storms of faults on two sites with declared jobs (two_sites.py). `--seed 1-100` runs a hundred."""
from test_seeded import in_simulator  # noqa: F401 (fixture)
from two_sites import two_sites


def test_a_standby_and_the_backups_outlast_faults(tmp_path):
    with two_sites(tmp_path) as s:
        assert any(s.acknowledged), "no write has succeeded"
        if not s.loses_first_site:
            s.check_backups()
        s.check_standby()

"""Runs the openCypher TCK. Exactly the scenarios listed in tck-failures.txt must fail."""
import re
from pathlib import Path

import pytest

import tck
from moonlib.resp import ReplyError
from moonlib.setups import FULL

LISTED = set(re.sub(r"(?m)^#.*", "", Path(__file__).with_name("tck-failures.txt").read_text(encoding="utf-8")).split())


@pytest.fixture(name="kit", scope="module")
def fixture_kit():
    with tck.open_kit() as kit:
        yield kit


@pytest.mark.timeout(600)  # The first test may have to fetch the kit.
@pytest.mark.parametrize("folder", ["clauses", "expressions", "useCases"])
def test_scenarios(kit, g, folder):
    chosen, failures = list(tck.scenarios(kit, folder))[::1 if FULL else 10], {}
    for name, text, example in chosen:
        steps = tck.read_steps(text, example)
        assert any(" should be" in step.text for step in steps), f"{name} checks nothing"
        try:
            tck.run_scenario(kit, g, steps)
        except (tck.Failed, ReplyError) as why:
            failures[name] = why
    print(f"{folder}: {len(chosen) - len(failures)} of {len(chosen)} scenarios pass")
    surprises = [f"{name}: {failures.get(name, 'passes: take it out of tck-failures.txt')}"
                 for name, _, _ in chosen if (name in failures) != (name in LISTED)]
    assert chosen
    if surprises:
        pytest.fail("\n".join(surprises), pytrace=False)

"""Checks that the four example programs with an embedding model print what their README shows."""
import re

import pytest

from moonlib.cluster import start_cluster
from moonlib.packages import PYTHON_SDK, ROOT, python_with, run, url_of

EXAMPLES = ROOT / "cli/examples"
SHOWN = dict(re.findall(r"```console\n\$ python (\S+)\n(.*?)```", (EXAMPLES / "README.md").read_text(), re.S))


def test_the_readme_shows_every_program_that_needs_the_model():
    assert set(SHOWN) == {str(path.relative_to(ROOT)) for path in EXAMPLES.glob("*.py") if re.search(r"^from common import .*\bembed\b", path.read_text(), re.M)}


@pytest.fixture(name="python", scope="module")
def fixture_python():
    return python_with(ROOT / "build/tutorials", "--upgrade", PYTHON_SDK, "-r", EXAMPLES / "requirements.txt")


@pytest.fixture(name="nodes", scope="module", params=["node", "cluster"])
def fixture_nodes(request, shared_node):
    if request.param == "node":
        shared_node.client().call("FLUSHALL")
        yield [shared_node]
    else:
        with start_cluster(3) as cluster:
            cluster.wait_ok()
            yield cluster.nodes


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("program", SHOWN)
def test_the_program_prints_what_the_readme_shows(python, nodes, program):
    """The first run downloads all-MiniLM-L6-v2."""
    printed = run(python, program, cwd=ROOT, MOON_URL=url_of(nodes[0]))
    assert re.fullmatch(".*".join(map(re.escape, SHOWN[program].split("…"))), printed, re.S), printed
    assert [node.client().call("DBSIZE") for node in nodes] == [0] * len(nodes)

"""Checks the four tutorials: their code must match cli/examples, and their output must be what that code prints with the real model."""
import re
import textwrap

import pytest

from moonlib.cluster import start_cluster
from moonlib.packages import PYTHON_SDK, ROOT, python_with, run, url_of

PAGES = sorted((ROOT / "docs/tutorials").glob("*.md"))
EXAMPLES = ROOT / "cli/examples"
each_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)


def blocks(page, language):
    return re.findall(rf"```{language}\n(.*?)```", page.read_text(), re.S)


@each_page
def test_the_code_is_that_of_the_program(page):
    programs = (EXAMPLES / f"{page.stem.replace('-', '_')}.py").read_text() + (EXAMPLES / "common.py").read_text()
    assert len(PAGES) == 4 and blocks(page, "python")
    for block in blocks(page, "python"):
        assert any(textwrap.indent(block, " " * depth) in programs for depth in (0, 4, 8, 12)), block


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
@each_page
def test_the_program_prints_what_the_page_shows(python, nodes, page):
    """The first run downloads all-MiniLM-L6-v2."""
    command, shown = blocks(page, "console")[0].split("\n", 1)
    printed = run(python, *command.split()[2:], cwd=ROOT, MOON_URL=url_of(nodes[0]))
    assert re.fullmatch(".*".join(map(re.escape, shown.split("…"))), printed, re.S), printed
    assert [node.client().call("DBSIZE") for node in nodes] == [0] * len(nodes)

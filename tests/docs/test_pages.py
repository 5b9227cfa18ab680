"""The generated pages are current, and the index lists every page."""
import os
import re
import subprocess
import sys

from moonlib.server import moon_binary
from pages import ROOT, all_pages

INDEX, INTERNALS = ROOT / "docs/README.md", ROOT / "docs/internals"
MANUAL = [page for page in all_pages() if page.parent != ROOT and INTERNALS not in page.parents]


def test_the_generated_pages_are_fresh(tmp_path):
    done = subprocess.run([sys.executable, ROOT / "deploy/manual/reference", os.path.dirname(os.path.abspath(moon_binary())), tmp_path],
                          capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    for page in ("commands.md", "moon-commands.md", "configuration.md"):
        assert (ROOT / "docs/reference" / page).read_text("utf-8").splitlines() == (tmp_path / page).read_text("utf-8").splitlines(), "run `make docs`"


def test_each_own_command_has_a_reply_and_an_example_that_sends_it():
    entries = re.findall(r"^### (.*)\n((?:(?!## ).*\n)*?)(?=##)", (ROOT / "docs/reference/moon-commands.md").read_text("utf-8"), re.M)
    assert len(entries) > 50
    assert [name for name, text in entries if "**Reply:**" not in text or f"> {name}" not in text] == []


def test_the_benchmarks_page_is_short():
    assert len((ROOT / "docs/reference/benchmarks.md").read_text("utf-8").splitlines()) <= 250


def linked_from(page):
    return {(page.parent / link).resolve() for link in re.findall(r"\]\(([^)#]+)", page.read_text("utf-8"))}


def test_the_index_lists_every_page():
    assert [str(page.relative_to(ROOT)) for page in MANUAL if page not in linked_from(INDEX) | {INDEX}] == []


def test_the_manual_links_to_no_notes_for_maintainers():
    assert [f"{page.name}: {target}" for page in MANUAL for target in linked_from(page)
            if target.name in ("DESIGN.md", "FORMAT.md") or INTERNALS in target.parents] == []

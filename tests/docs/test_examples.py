"""Checks that the examples of every page do what the page says, and that the runner notices when they do not."""
import subprocess
import sys

import pytest

from moonlib import setups
from pages import ROOT, all_pages

HAS_NAMESPACES = subprocess.run(["unshare", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "true"], check=False).returncode == 0
pytestmark = pytest.mark.skipif(not HAS_NAMESPACES, reason="the examples use the default ports, so they need a network namespace")


def run(page):
    argv = [sys.executable, ROOT / "tests/docs/run", *([] if setups.FULL else ["--usual"]), page]
    return subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)


@pytest.mark.parametrize("page", [p for p in all_pages() if "```" in (t := p.read_text("utf-8")) or "\n\n    " in t],
                         ids=lambda page: str(page.relative_to(ROOT)))
def test_page(page):
    result = run(page)
    assert result.returncode == 0, result.stdout


@pytest.mark.full
@pytest.mark.parametrize("name", ["start/application.md", "recipes/exactly-once.md", "recipes/rag.md", "recipes/graph-rag.md"])
def test_the_program_also_runs_on_a_cluster(tmp_path, name):
    page = tmp_path / "page.md"
    page.write_text("<!-- node: cluster -->\n<!-- setup: moonctl health --wait 60s -->\n" + (ROOT / "docs" / name).read_text("utf-8"), "utf-8")
    result = run(page)
    assert result.returncode == 0, result.stdout


RIGHT_AND_WRONG = r'''
<!-- varies: 1-0 -->
```moon
> XADD s * a "b\x21"
"1-0"
# a comment
> XRANGE s 1-0 \
  +
[[1-0, [a, b!]]]
A> BLPOP l 0
(waits)
> RPUSH l 'x y'
A<
1) "l"
2) "x…"
> GET WRONG
"value"
> INCR WRONG arity
> XADD s * WRONG id
"1-0"
```
```sh
export NAME=ada
```
```sh WRONG
false
true
```
```console
$ redis-cli ECHO $NAME
"ada"
$ echo "$(redis-cli ECHO $NAME)"
ada
$ redis-cli WRONG
$ echo WRONG
right
```
```python
print(6 * 7)
```
```output WRONG
41
```
```python WRONG
1 / 0
```
```conf WRONG
maxmemory much
```
```cypher WRONG
RETURN (
```
<!-- node: --maxmemory 1gb -->
```moon
> CONFIG GET maxmemory
[maxmemory, 1073741824]
> DBSIZE
(integer) 0
```
<!-- not run: it is an example of that -->
```sh
false
```
'''


def test_exactly_the_wrong_examples_fail(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(RIGHT_AND_WRONG.replace(" WRONG\n", "\n").replace("GET\n", "GET k\n").replace("redis-cli\n", "redis-cli NO\n"), "utf-8")
    result = run(page)
    failed = [int(line.split(":")[1]) for line in result.stdout.splitlines() if line.startswith("FAIL")]
    assert failed == [n for n, line in enumerate(RIGHT_AND_WRONG.split("\n"), 1) if "WRONG" in line], result.stdout
    assert result.returncode == 1


@pytest.mark.parametrize("text", ["Text.\n\n    PING\n", "```\nPING\n```\n", "```rust\nf();\n```\n", "<!-- not run -->\n```sh\n```\n",
                                  "```sh\ntrue\n", "<!-- until -->\n"])
def test_no_block_is_passed_over_in_silence(tmp_path, text):
    (tmp_path / "page.md").write_text(text)
    assert run(tmp_path / "page.md").stdout.startswith("FAIL")

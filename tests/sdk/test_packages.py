"""The SDKs as users get them: installed outside the checkout, from a built package and from a git URL (the last commit)."""
import re
import shutil
import sys

import pytest

from moonlib.cluster import start_cluster
from moonlib.groups import groups_of, in_sync
from moonlib.packages import PYTHON_SDK, ROOT, RUST_SDK, cargo, python_with, run, url_of
from moonlib.server import start_moon

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]

FRAMEWORKS = ["langchain-core==1.9.6", "langchain-tests==1.1.9", "llama-index-core==0.14.26", "mypy==2.5.0"]
RUST_MAIN = "fn main() { tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(demo()).unwrap() }"


def readme_code(sdk, node):
    return re.search(r"```.*?\n(.*?)```", (sdk / "README.md").read_text(), re.S)[1].replace("6379", str(node.port))


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_python_readme(node, tmp_path, source):
    if source == "wheel":  # The wheel is tested with the oldest redis-py that it accepts.
        run(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", tmp_path, PYTHON_SDK)
        python = python_with(tmp_path, *tmp_path.glob("*.whl"), "redis==6.0.0")
    else:
        python = python_with(tmp_path, f"git+{ROOT.as_uri()}#subdirectory=cli/sdk/python")
    key, score, fields = run(python, "-c", readme_code(PYTHON_SDK, node), cwd=tmp_path).split(" ", 2)
    assert (key, float(score), fields) == ("doc:1", pytest.approx(0, abs=0.01), "{'title': 'Hello'}\n")


def test_vector_stores(node):
    python = python_with(ROOT / "build/frameworks", f"{PYTHON_SDK}[langchain,llamaindex]", *FRAMEWORKS)
    run(python, "-m", "pytest", "-q", "--noconftest", "--asyncio-mode=auto", ROOT / "tests/sdk/stores.py", MOON_URL=url_of(node))
    run(python, "-m", "mypy", "--cache-dir", ROOT / "build/frameworks/mypy", "moondb", cwd=PYTHON_SDK)


@pytest.mark.parametrize("protocol", ["resp2", "resp3"])
def test_rust(node, protocol):
    cargo("test", "--locked", "--test=live", cwd=RUST_SDK, MOON_URL=f"{url_of(node)}?protocol={protocol}")


@pytest.mark.parametrize("protocol", ["resp2", "resp3"])
def test_rust_options(protocol):
    with start_moon(shards=2, appendonly="yes") as node:
        cargo("test", "--locked", "--lib", "--test=options", cwd=RUST_SDK, MOON_URL=f"{url_of(node)}?protocol={protocol}")


def test_rust_follows_a_cluster():
    cargo("test", "--locked", "--no-run", cwd=RUST_SDK)  # Build before the nodes start, because the load would endanger their leases.
    with start_cluster(3, 2, appendonly="yes", args=["--appendfsync", "no"]) as cluster:
        first, _, third = (in_sync(group)[0] for group in groups_of(cluster))
        cluster.wait_ok()
        cargo("test", "--locked", "--test=options", cwd=RUST_SDK, MOON_URL=url_of(first))
        cargo("test", "--locked", "--test=cluster", cwd=RUST_SDK, MOON_URL=url_of(first), MOON_THIRD_URL=url_of(third), MOON_PID=str(first.server.pid))


def test_vector_stores_on_a_cluster():
    python = python_with(ROOT / "build/frameworks", f"{PYTHON_SDK}[langchain,llamaindex]", *FRAMEWORKS)
    with start_cluster(3) as cluster:
        cluster.wait_ok()
        run(python, "-m", "pytest", "-q", "--noconftest", "--asyncio-mode=auto", ROOT / "tests/sdk/stores.py", MOON_URL=url_of(cluster.nodes[0]))


def test_the_oldest_redis_py_follows_a_cluster(tmp_path):
    python = python_with(tmp_path, "redis==6.0.0", "pytest", "pytest-timeout")
    run(python, "-m", "pytest", "-q", *(f"tests/sdk/test_python_{name}.py" for name in ("cluster", "documents", "retries")), cwd=ROOT)


@pytest.mark.parametrize("source", ["crate", "git"])
def test_rust_readme(node, tmp_path, source):
    where = ["--git", ROOT.as_uri()]
    if source == "crate":
        cargo("package", "--no-verify", "--allow-dirty", cwd=RUST_SDK)
        run("tar", "-xf", max(ROOT.glob("build/cargo/package/moondb-*.crate")), cwd=tmp_path)
        where = ["--path", *tmp_path.glob("moondb-*")]
    app = tmp_path / "app"
    cargo("new", "--vcs=none", app)
    (app / "src/main.rs").write_text(readme_code(RUST_SDK, node) + RUST_MAIN)
    shutil.copy(RUST_SDK / "Cargo.lock", app)  # The same lock file keeps the dependencies from being built twice.
    cargo("add", "moondb", *where, cwd=app)
    cargo("add", "tokio", "--features=rt", cwd=app)
    assert cargo("run", cwd=app, CARGO_PROFILE_DEV_DEBUG="false").startswith("doc:1 ")

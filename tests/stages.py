"""The stages of the tests, which tests/run turns into a queue of jobs. To add a stage, add a line to one of the tables."""
import dataclasses
import os
import pathlib
import shlex
import subprocess
import sys
from typing import Optional, Sequence

ROOT = pathlib.Path(__file__).resolve().parent.parent
MODE = os.environ.get("MOON_BUILD") or ("release" if "full" in sys.argv else "dev")
PYTHON = f"{ROOT}/build/venv/bin/python"
LINT_PYTHON = f"{ROOT}/build/lint/venv/bin/python"
CPUS = len(os.sched_getaffinity(0))
SECONDS_MAX = int(os.environ.get("MOON_STAGE_SECONDS_MAX", "3600"))  # This limits a job. Each test has its own, much shorter limit.
FULL_SECONDS_MAX = 4 * SECONDS_MAX


@dataclasses.dataclass(eq=False)
class Stage:
    name: str
    what: str
    argv: Sequence[str]
    # The test files of a pytest stage. Each is a job, unless the stage is `whole`.
    files: Optional[Sequence[str]] = None
    whole: bool = False
    # The builds that must have succeeded first.
    needs: Sequence[str] = ()
    env: dict = dataclasses.field(default_factory=dict)
    # Another name that selects the stage.
    also: Optional[str] = None
    # Jobs that name the same thing here never run at the same time.
    locks: Optional[str] = None
    # How many of the queue's slots a job takes. Six jobs that keep many threads busy would starve a cluster on two CPUs until it has no leader.
    slots: int = 1

    @property
    def is_build(self):
        return self.name.startswith("build-")


def make(name, what, *words, env=None, **more):
    env = env or {}
    return Stage(name, what, ["make", "-s", f"-j{CPUS}", *words], env=env, slots=int(env.get("TEST_JOBS", CPUS)), **more)


def files_of(folder, names):
    """Returns the test files that the names stand for. A name is that of a folder, or of a test file without its prefix and ending."""
    found = []
    for name in names:
        path = ROOT / folder / name
        found += sorted(path.rglob("test_*.py")) if path.is_dir() else [path.with_name(f"test_{path.name}.py")]
    return [str(path.relative_to(ROOT)) for path in found]


def part_of(things, parts):
    """Returns one of that many parts, which the commit chooses."""
    return sorted(things)[PART_NUMBER % parts::parts]


def pytest(name, what, folder, only=("",), without=(), args=(), needs=(), env=None, parts=1, **more):
    files = part_of(set(files_of(folder, only)) - set(files_of(folder, without)), parts)
    # With -v the log names each test when it begins, which shows the one that hangs.
    argv = [PYTHON, "-m", "pytest", "-v", *args]
    if name.endswith(("-asan", "-tsan")):
        argv, more["slots"] = [*argv, "-m", "not speed"], 2
    # Otherwise glibc maps each large reply anew, and the page faults double its cost.
    env = {"MALLOC_MMAP_THRESHOLD_": str(128 << 20), "MALLOC_TRIM_THRESHOLD_": str(256 << 20), **(env or {})}
    return Stage(name, what, argv, files, needs=("build-venv", "build-node", *needs), env=env, **more)


def one_address(name, what, folder, args=(), **more):
    """Most files have few tests to run there, or none, so one pytest runs them all."""
    return pytest(name, what, folder, args=["--one-address", *args], whole=True, **more)


def commit_number():
    """Returns a number that changes with each commit, or 0 without git's history."""
    return int(subprocess.getoutput(f"git -C {shlex.quote(str(ROOT))} rev-parse --short=7 HEAD 2>/dev/null") or "0", 16)


ASAN = ("build-asan",)  # Some tests plant bugs in a node, or need another program of the ASan build.
SEEDED = ("seeded",)
PROBE = ("engines/engine",)
CROWDS = ("cluster/crowds", "node/one_cpu")  # These tests crowd the CPUs themselves, so they need the machine alone.
COMMIT = commit_number()
PART_NUMBER = int(os.environ.get("MOON_TEST_PART") or COMMIT)
PART = ["--part", str(PART_NUMBER)]

USUAL = [
    make("build-node", "moon, moonctl, the simulator, members of a Raft log", f"MODE={MODE}", "all", "simulator", f"build/{MODE}/tests/proc/proc_raft"),
    Stage("build-venv", "the packages of tests/requirements.txt", ["sh", "deploy/setup", "venv"]),
    make("build-asan", "unit tests, simulations, a node to plant mistakes in", "MODE=asan", "unit-programs", "sim-programs", "build/asan/moon",
         "build/asan/tests/proc/proc_engine", needs=("build-node",)),  # Most tests wait for the node, so that is built first.
    make("build-tsan", "tests of threads", "MODE=tsan", "tsan-programs", needs=ASAN),
    Stage("runner", "tests/run counts correctly", [sys.executable, "tests/selftest"]),
    make("unit", "unit tests under ASan and UBSan", "check", needs=ASAN),
    make("tsan", "mailbox and reactor under TSan", "check-tsan", needs=("build-tsan",)),
    make("simulation", "fixed seeds in the simulated world", "sim", needs=ASAN, env={"TEST_TIMEOUT": str(SECONDS_MAX)}),
    pytest("system", "real nodes, real clients", "tests/system", without=PROBE),
    pytest("system-probe", "a node with an engine made for tests", "tests/system", PROBE, also="system", needs=ASAN),
    one_address("one-address", f"a part of the system tests, with --one-address {' '.join(PART)}", "tests/system", PART),
    pytest("crash", "kill -9 and what was promised", "tests/crash", needs=ASAN),
    pytest("history", "concurrent clients, their histories judged", "tests/history", without=SEEDED, needs=ASAN),
    pytest("seeded", "storms of faults on six nodes, in the simulator", "tests/history", SEEDED, args=["--seed", "1-8"]),
    pytest("simulator", "it acts as a kernel, and its seeds repeat", "tests/simulator"),
    pytest("storm", "all commands, settings and events at once", "tests/storm"),
    pytest("storm-real", "the same on a cluster, on the real kernel", "tests/storm", ("storm",), args=["--real", "-k", "cluster"], also="storm"),
    pytest("compat", "same script against redis-server", "tests/compat"),
    pytest("graph", "Cypher against a tenth of the openCypher TCK, and plain references", "tests/graph"),
    pytest("clients", "redis-py does its work", "tests/clients", ("redis_py",)),
    pytest("sdk", "the Python SDK", "tests/sdk", whole=True),
    pytest("console", "the console in a browser", "tests/console", whole=True),
    pytest("docs", "the examples of the manual", "tests/docs"),
]

# `test full` runs the same files in their long form, and so leaves these out. CI runs them on every commit.
HAVE_A_LONG_FORM = {"unit", "simulation", "system", "system-probe", "one-address", "crash", "seeded", "simulator", "storm", "storm-real", "compat", "graph",
                    "clients", "sdk", "console", "docs"}

# `sh deploy/setup lint` runs these in place of the tests.
LINT = [
    Stage("lint-tree", "rules of the tree, clang-tidy, ruff, shellcheck", [LINT_PYTHON, "tests/lint/lint"]),
    Stage("lint-sdk", "linters and type checkers of the console, the SDKs and jepsen/", [LINT_PYTHON, "tests/lint/sdk"]),
]

# Only with MOON_TEST_FULL do tests repeat the same code with more random input, numbers of shards and backends, or for longer.
LONG = {"MOON_TEST_FULL": "1", "PYTEST_TIMEOUT": "900"}
ONE_BY_ONE = {"TEST_JOBS": "1", "TEST_TIMEOUT": str(FULL_SECONDS_MAX)}
NEWEST_REDIS = {"MOON_REFERENCE_BIN": f"{ROOT}/build/tools/newest/redis-server"}
# A node does not free its data before it exits, which is no leak.
UNDER_ASAN = {"MOON_BIN": f"{ROOT}/build/asan/moon", "ASAN_OPTIONS": "detect_leaks=0"}
# ASan's quarantine of freed memory would count against the tests' memory limits.
SMALL_QUARANTINE = {"ASAN_OPTIONS": "detect_leaks=0:quarantine_size_mb=4:thread_local_quarantine_size_kb=64"}
UNDER_TSAN = {"MOON_BIN": f"{ROOT}/build/tsan/moon", "TSAN_OPTIONS": "halt_on_error=1 atexit_sleep_ms=0"}
ASAN_NODE, TSAN_NODE, RELEASED, REFERENCE = ("build-asan-node",), ("build-tsan-node",), ("build-released",), ("build-reference",)
AMPLIFIER = ("amplified", "built_up", "cold", "dense", "planted")
CHART = ("chart",)  # Its tests mostly wait, so they run beside the others of their folder.
IMAGE, SIXTEEN = "the_image", "on_sixteen_cpus"
PLANTED = [patch.stem for patch in ROOT.glob("tests/planted/*.patch")]
PACKAGES = "the folders of downloaded packages"

# `test full` runs these when the builds and the other usual stages have ended.
FULL = [
    Stage("build-reference", "Redis 8.8 and Valkey 9.1, from conda-forge", [PYTHON, "-m", "moonlib.reference"], needs=("build-venv",),
          env={"PYTHONPATH": "tests"}),
    Stage("build-released", "the earlier releases, for upgrades", [PYTHON, "-m", "moonlib.released"], needs=("build-venv",), env={"PYTHONPATH": "tests"}),
    Stage("build-lint-venv", "the linters of Python", ["sh", "deploy/setup", "venv", "lint"]),
    make("build-asan-node", "the node under ASan", "MODE=asan", "all"),
    make("build-tsan-node", "the node under TSan", "MODE=tsan", "all"),
    make("unit-long", "the same, more power losses", "check", needs=ASAN, env={**LONG, **ONE_BY_ONE}),
    make("simulation-long", "the same, more seeds", "sim", needs=ASAN, env={**LONG, "TEST_TIMEOUT": str(FULL_SECONDS_MAX)}),
    make("fuzz", "every parser for five seconds", "fuzz", "FUZZ_SECONDS=5", env=ONE_BY_ONE),
    Stage("aarch64", "unit tests and a differential run for ARM, under qemu", ["tests/aarch64"], needs=("build-venv",), env=ONE_BY_ONE),
    pytest("compat-full", "the same, long, against Redis 8.8", "tests/compat", needs=REFERENCE, env={**LONG, **NEWEST_REDIS}),
    pytest("system-long", "the same, all shards and backends", "tests/system", without=CROWDS, needs=(*ASAN, *RELEASED, *REFERENCE),
           env={**LONG, **NEWEST_REDIS}),
    pytest("system-seeds", "an eighth of the usual form, with another seed and longer stalls", "tests/system", without=PROBE, parts=8,
           args=["--seed", str(COMMIT), "--stall-ms", "100"]),
    make("build-debug", "a node with all assertions, which the simulator can run", "MODE=debug", "all"),
    pytest("seeded-long", "the same, 25 other seeds", "tests/history", SEEDED, args=["--seed", f"{COMMIT}-{COMMIT + 24}"],
           needs=("build-debug",), env={"MOON_BIN": f"{ROOT}/build/debug/moon"}),
    Stage("planted", "the usual tests catch a quarter of the faults of tests/planted", ["tests/planted/run", *part_of(PLANTED, 4)], needs=("build-venv",)),
    pytest("simulator-long", "ten seeds repeat three times", "tests/simulator", env=LONG),
    one_address("one-address-system", "an eighth of tests/system at a cluster's one address", "tests/system", parts=8, also="one-address-all"),
    *(one_address(f"one-address-{name}", f"tests/{name} at a cluster's one address", f"tests/{name}", also="one-address-all") for name in ("sdk", "console")),
    one_address("one-address-amplifier", "the amplifier at a cluster's one address", "tests/storm", only=("amplified",), also="one-address-all"),
    pytest("clients-full", "libraries and frameworks of five languages", "tests/clients", env=LONG, locks=PACKAGES),
    Stage("lint-selftest", "each rule of the lint finds its planted mistakes", [LINT_PYTHON, "tests/lint/selftest"], needs=("build-lint-venv",),
          locks=PACKAGES),
    Stage("lint-sdk-full", "the console's committed build is current", [LINT_PYTHON, "tests/lint/sdk", "prettier", "dist"], needs=("build-lint-venv",),
          locks=PACKAGES),
    pytest("sdk-full", "both SDKs as packages; the example programs; LangChain, LlamaIndex", "tests/sdk", env=LONG, whole=True, locks=PACKAGES),
    pytest("console-full", "every view in a browser", "tests/console", env=LONG, whole=True, locks=PACKAGES, slots=2),
    Stage("suite", "the tests of Redis, if MOON_REDIS_SUITE names their git directory", ["tests/suite/run"], needs=("build-node",), locks=PACKAGES),
    Stage("suite-cluster", "the cluster tests of Redis, likewise", ["tests/suite/cluster"], needs=("build-node",), locks=PACKAGES),
    pytest("packaging", "package, alert rules", "tests/packaging", without=CHART, env=LONG, args=["-k", f"not {IMAGE} and not {SIXTEEN}"], needs=RELEASED,
           whole=True),
    pytest("image", "the container image is built and serves", "tests/packaging", ("package",), env=LONG, args=["-k", IMAGE], also="packaging", whole=True),
    pytest("chart", "the chart and its pods", "tests/packaging", CHART, env=LONG, needs=RELEASED, also="packaging"),
    pytest("amplifier-long", f"two rounds of the amplifier, and a third of the states of a tenant, with {' '.join(PART)}", "tests/storm", AMPLIFIER,
           args=PART, needs=(*ASAN, *RELEASED), env={**LONG, "MOON_AMPLIFY_ROUNDS": "2"}, slots=2),
    pytest("storm-long", "the same, longer and on more seeds", "tests/storm", without=AMPLIFIER, needs=REFERENCE, env={**LONG, "MOON_STORMS": "6"},
           slots=2),
    pytest("failover-full", "30 faults of a cluster under load", "tests/history", ("failover_faults",), env={**LONG, "MOON_FAILOVER_ROUNDS": "30"}, slots=2),
    pytest("history-full", "the same, two minutes", "tests/history", ("history",), env={"MOON_HISTORY_SECONDS": "120"}, slots=2),
    pytest("history-across", "the same at the one address of three groups", "tests/history", ("across_history",), env=LONG, slots=2),
    pytest("docs-full", "the manual's examples with clusters", "tests/docs", env=LONG),
    pytest("crash-long", "the same, more rounds", "tests/crash", needs=ASAN, env={**LONG, "MOON_CRASH_ROUNDS": "30", "MOON_STEP_ROUNDS": "50"}),
    pytest("graph-full", "the whole TCK, more generated queries", "tests/graph", env=LONG),
    pytest("system-asan", "a sixteenth of the system tests, node under ASan", "tests/system", without=CROWDS, parts=16, needs=(*ASAN, *ASAN_NODE),
           env={**UNDER_ASAN, **SMALL_QUARANTINE}),
    pytest("storm-parts-asan", "the other tests of tests/storm, nodes under ASan", "tests/storm", without=("storm",), needs=ASAN_NODE, env=UNDER_ASAN),
    # Tests of time and memory are meaningless at a tenth of the speed, so the TSan stages list the files that they run.
    pytest("system-tsan", "shards, subscribers, searches, TLS and the admin port under TSan", "tests/system", needs=TSAN_NODE, env=UNDER_TSAN,
           only=("node/clients", "node/tls", "node/threads", "node/access/acl", "node/requests/pubsub", "node/operator/config/config",
                 "node/operator/config/race", "node/requests/dispatch/order", "node/operator/http/admin_port", "node/operator/admin/info",
                 "node/operator/admin/slowlog_latency", "node/operator/admin/monitor", "node/operator/admin/telemetry", "node/operator/admin/hotkeys",
                 "engines/shared_jobs", "engines/vset", "engines/search/shared_graph", "engines/search/saved", "shard/script/functions",
                 "shard/exec/budget")),
    pytest("copies-tsan", "backups, restores and imports under TSan", "tests/system", needs=TSAN_NODE, env=UNDER_TSAN,
           only=("node/data/backup", "cli/backup/restore", "cli/copy/follow", "node/data/persistence/encryption", "node/data/persistence/import_modules")),
    pytest("history-tsan", "all of it at once, node under TSan", "tests/history", ("together",), needs=TSAN_NODE,
           env={**UNDER_TSAN, "MOON_TOGETHER_SECONDS": "60"}),
]

# `test full` ends with these, one job at a time. On a share of the CPUs they make no progress, or miss the mix of work that they assert.
ALONE = [
    pytest("crowds", "a hundred nodes; a cluster beside busy loops; two threads on one CPU", "tests/system", CROWDS, env=LONG),
    pytest("storm-asan", "storms, nodes under ASan", "tests/storm", ("storm",), needs=ASAN_NODE, env={**UNDER_ASAN, "MOON_STORMS": "2"}),
    pytest("storm-tsan", "storms, nodes under TSan", "tests/storm", ("storm",), needs=TSAN_NODE, env={**UNDER_TSAN, "MOON_STORMS": "2"}),
    pytest("sixteen-cpus", "a storm on an emulated machine", "tests/packaging", env=LONG, args=["-k", SIXTEEN], needs=RELEASED, whole=True),
    pytest("history-offload", "histories with half or all of the keys on disk", "tests/history", ("offload_history",),
           env={**LONG, "MOON_HISTORY_SECONDS": "60"}),
    pytest("jepsen", "faults, migrations and new members at once; planted mistakes", "tests/history", ("jepsen",), env=LONG, needs=ASAN),
]

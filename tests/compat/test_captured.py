"""Random commands of every family are captured by CDC and applied to another node by the example sink. Both nodes must end equal."""
import subprocess
import sys
from pathlib import Path

from moonlib.contents import contents
from moonlib.pair import DEBUG
from moonlib.psync import assert_same, info
from moonlib.server import ROOT, start_moon
from moonlib.setups import FULL
from moonlib.together import until
from test_replicated import write

OF_ENGINES = ["vectors", "graph", "queue"]


def run_sink(source, target):
    urls = [f"redis://127.0.0.1:{node.port}" for node in (source, target)]
    done = subprocess.run([sys.executable, Path(ROOT, "cli/examples/cdc_sink.py"), *urls, "--once"], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def write_the_rest(c, n):
    """Writes into a database that contents() does not read."""
    for command in [("SELECT", 16), ("VADD", "vectors", "VALUES", 2, n, 1, n), ("GRAPH.QUERY", "graph", f"CREATE (:A {{n: {n}}})"),
                    ("MQ", "CREATE", "queue"), ("MQ", "PUSH", "queue", "n", n), ("SELECT", 0), ("HSET", "fields", "stays", 1),
                    ("HSETEX", "fields", "PX", 1, "FIELDS", 1, "goes", 5), ("XADD", "empty", "MAXLEN", 0, "*", "f", 1),
                    ("EVAL", "redis.call('SET', 'prolonged', 1, 'PX', 1) redis.call('PERSIST', 'prolonged')", 0)]:
        c.call(*command)
    until(lambda: c.call("HGET", "fields", "goes") is None)
    c.call("HINCRBY", "fields", "goes", 1)


def state(node):
    with node.client() as c:
        found = contents(c)
        found.pop("0/cdc-sink:cursor", None)
        for entry in found.values():
            if isinstance(entry, dict) and entry["type"] == "stream":
                for group in entry["value"]["groups"].values():  # The change of an XREADGROUP does not record when it ran.
                    group["pending"] = [[*pending[:2], pending[-1]] for pending in group["pending"]]
        return found | {"engines": c.pipeline([("SELECT", 16), ("DEBUG", "DIGEST-VALUE", *OF_ENGINES)])}


def test_the_sink_ends_equal(tmp_path):
    args = [*DEBUG, "--databases", 17]
    with start_moon(shards=2, args=args) as target:
        for turn in range(20 if FULL else 2):
            images = ["--cdc-before-images", "yes" if turn % 2 else "no"]
            with start_moon(shards=3 - turn % 3, folder=str(tmp_path), appendonly="yes", args=args + images) as source:
                c = source.client()
                write(c, turn)
                write_the_rest(c, turn)
                c.call("BGREWRITEAOF")
                until(lambda c=c: info(c, "persistence")["aof_rewrites"] == "1")
                run_sink(source, target)
                assert_same(state(source), state(target), f"turn {turn}")
                write(c, 100 + turn)
                source.kill()

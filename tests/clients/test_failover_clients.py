"""Cluster clients keep working while primaries change, with no more than timeouts and their own refresh of the slot map set.

Each program adds 0, 1, 2 … to the sets `<library>:<number % 12>` through one client object, prints `ok <number>` or
`error <text>`, and tries a number again after an error."""
import contextlib
import signal
import subprocess
import sys

import pytest
import redis

from built import HERE, command
from moonlib.cluster import soon, start_cluster
from moonlib.groups import groups_of, hand_over, in_sync, set_mode
from moonlib.server import die_with_parent
from moonlib.together import until

KEYS = 12
BUILT = {"ioredis": ("node", "through_failover.mjs"), "go-redis": ("go", "bin/throughfailover"),
         "jedis": ("java", "clients.ThroughFailover"), "lettuce": ("java", "clients.ThroughFailover")}


@contextlib.contextmanager
def running(library, port, output):
    argv, folder = command(*BUILT[library]) if library in BUILT else ([sys.executable, "through_failover.py"], f"{HERE}/python")
    with open(output, "wb") as file, subprocess.Popen([*argv, str(port), library], cwd=folder, stdout=file,
                                                      preexec_fn=die_with_parent) as process:
        try:
            yield
        finally:
            process.kill()
            print(library, "ends with", output.read_text().splitlines()[-2:])


def count(output, word):
    return sum(line.startswith(word) for line in output.read_text().splitlines())


def all_go_on(outputs, after):
    goals = {output: count(output, "ok") + 2 * KEYS for output in outputs}
    soon(lambda: all(count(output, "ok") >= goal for output, goal in goals.items()))
    print(f"errors up to {after}:", {output.name: count(output, "error") for output in outputs})


@pytest.mark.full
@pytest.mark.timeout(1500)  # it may have to build
def test_clients_work_through_failovers(tmp_path):
    outputs = [tmp_path / library for library in ("redis-py", *BUILT)]
    with start_cluster(primaries=3, replicas=1) as cluster, contextlib.ExitStack() as programs:
        groups = groups_of(cluster)
        for members in groups:
            set_mode(members, "sync")
        for output in outputs:
            programs.enter_context(running(output.name, cluster.nodes[0].port, output))
            until(lambda output=output: count(output, "ok"), seconds=300, pause=0.1)
        for members in groups * 2:
            hand_over(in_sync(members)[1])
            all_go_on(outputs, "a planned failover")
        for members in groups:  # the first victim is the only node that the clients were told of
            victim = in_sync(members)[0]
            victim.kill()
            all_go_on(outputs, "SIGKILL")
            victim.start()
            victim = in_sync(members)[0]
            victim.signal(signal.SIGSTOP)
            all_go_on(outputs, "SIGSTOP")
            victim.signal(signal.SIGCONT)
            in_sync(members)
        programs.close()
        with redis.RedisCluster(host="127.0.0.1", port=cluster.nodes[0].port) as reader:
            for output in outputs:
                stored = {int(number) for key in range(KEYS) for number in reader.smembers(f"{output.name}:{key}")}
                assert stored >= set(range(count(output, "ok"))), output.name

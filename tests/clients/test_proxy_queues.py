"""Job queues and other frameworks without cluster support connect to one node of a three-node cluster. Those that store JSON also run with
a cluster client."""
import concurrent.futures
import itertools
import os
import re
import subprocess

import pytest

from built import command
from moonlib.cluster import soon, start_cluster
from moonlib.copies import move_slots
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.server import free_port
from served import Served

pytestmark = [pytest.mark.full, pytest.mark.timeout(1500)]  # The first test builds the programs.


class OneAddress(Served):
    def __init__(self, cluster, certs):
        self.kind, self.certs, self.port, self.tls_port = "proxy", certs, free_port(), 0
        self.all, self.cluster = cluster, cluster.nodes[0]
        self.restart()

    def restart(self):
        assert self.cluster.stop() == 0
        self.cluster.start(args=["--cluster-proxy-port", self.port])
        self.all.settle()
        self.all.wait_ok()


class OwnPort(Served):
    def __init__(self, node, certs):
        self.kind, self.certs, self.port, self.tls_port, self.cluster = "cluster", certs, node.port, 0, node


@pytest.mark.parametrize(("language", "program", "word"), [("python", "frameworks.py", "celery"), ("ruby", "sidekiq_work.rb", "sidekiq")])
def test_queue(certs, language, program, word):
    argv, folder = command(language, program)
    with start_cluster(primaries=3, shards=2, appendonly="yes") as cluster:
        OneAddress(cluster, certs).passes(argv, word=word, cwd=folder)
        assert "txn_across_commits:0" not in cluster.nodes[0].text("INFO", "txn")


def test_sidekiq_while_primaries_are_killed(certs):
    argv, folder = command("ruby", "sidekiq_work.rb")
    with start_cluster(primaries=3, replicas=1, appendonly="yes", args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        groups, front = groups_of(cluster), cluster.add()
        for group in groups:
            set_mode(group, "sync")
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            work = pool.submit(OwnPort(front, certs).passes, argv, cwd=folder)
            for group in itertools.takewhile(lambda _: not work.done(), itertools.cycle(groups)):
                kill_primary(group)
            work.result()


def kill_primary(group):
    killed = in_sync(group)[0]
    killed.kill()
    serving(group)
    killed.start()
    in_sync(group)


class Program:
    """A producer or worker of a job queue. It prints `added N` or `done N` for each job, and `error …` for each error."""

    def __init__(self, path, argv, folder):
        self.path, self.argv, self.folder, self.process = path, argv, folder, None

    def numbers(self, word):
        if self.process is None:
            with open(self.path, "ab") as log:
                self.process = subprocess.Popen(self.argv, cwd=self.folder, stdout=log, stderr=log)
        assert self.process.poll() is None, self.path.read_text()[-2000:]
        return self.said(word)

    def said(self, word):
        output = self.path.read_text()
        assert not re.findall("^error .*", output, re.MULTILINE)
        return [int(number) for number in re.findall(rf"^{word} (\d+)$", output, re.MULTILINE)]

    def stop(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()


@pytest.mark.parametrize("rules", ["bull:*: rq:", ""])
@pytest.mark.parametrize(("language", "program", "tag"), [("node", "bullmq_jobs.mjs", "bull:mail:"), ("python", "rq_jobs.py", "rq:")])
def test_each_job_runs_once(tmp_path, language, program, tag, rules):
    argv, folder = command(language, program)
    args = ["--cluster-mode", "proxy", "--cluster-initial-tag-rules", rules]
    with start_cluster(primaries=3, replicas=1, shards=1, appendonly="yes", args=args) as cluster:
        cluster.wait_ok()
        groups, front = groups_of(cluster), cluster.add()
        for group in groups:
            set_mode(group, "sync")
        slot = front.call("CLUSTER", "KEYSLOT", tag + ("queue:high" if tag == "rq:" else "wait"))
        home = groups[slot * 3 // 16384]
        other = groups[groups.index(home) - 1]
        adder, worker = (Program(tmp_path / role, [*argv, str(front.port), role], folder) for role in ("add", "work"))

        def go_on():
            wanted = len(worker.numbers("done")) + 20
            soon(lambda: adder.numbers("added") and len(worker.numbers("done")) >= wanted)

        try:
            go_on()
            hand_over(in_sync(home)[1])
            go_on()
            move_slots(in_sync(home)[0], in_sync(other)[0], slot, slot)
            go_on()
            for group in groups:
                kill_primary(group)
                go_on()
            move_slots(in_sync(other)[0], in_sync(home)[0], slot, slot)
            go_on()
            adder.stop()
            while left := set(adder.said("added")) - set(worker.numbers("done")):  # On a busy machine, hundreds of jobs wait.
                soon(lambda left=left: left & set(worker.numbers("done")))
            assert len(worker.said("done")) == len(set(worker.said("done")))
        finally:
            adder.stop()
            worker.stop()


def test_frameworks_that_keep_documents(certs):
    argv, folder = command("python", "documents.py")
    with start_cluster(primaries=3, shards=2, appendonly="yes") as cluster:
        OneAddress(cluster, certs).passes(argv, cwd=folder)
        assert all("cmdstat_json.set" in node.text("INFO", "commandstats") for node in cluster.nodes)


def test_frameworks_that_keep_documents_with_a_cluster_client(certs):
    argv, folder = command("python", "documents.py")
    with start_cluster(primaries=3, shards=2) as cluster:
        OwnPort(cluster.nodes[0], certs).passes(argv, cwd=folder, env={**os.environ, "NATIVE_CLUSTER": "1"})
        assert all("cmdstat_json.set" in node.text("INFO", "commandstats") for node in cluster.nodes)

"""Operates the chart with only helm and kubectl, while a client writes. test_chart.py runs one scenario at a time:

    scenarios.py FOLDER SCENARIO [ARGUMENT…]
"""
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import threading
import time

from kubelet import Kubelet
from plane import Plane

from moonlib.admin import Admin, basic
from moonlib.certs import Certificates
from moonlib.faulty import build_library
from moonlib.resp import Client, Disconnected, ReplyError
from moonlib.server import ROOT
from moonlib.together import until

CHART, NAME = f"{ROOT}/deploy/helm", "cache-moon"
SYNC = {"cluster": {"mode": "sync", "zoneFromPodLabel": True}, "auth": {"password": "first"}, "shards": 1}
FROZEN_SECONDS = int(os.environ.get("MOON_FROZEN_SECONDS", "300"))


def say(text):
    print(time.strftime("%H:%M:%S"), text, flush=True)


def run(*argv, **more):
    say(" ".join(argv))
    return subprocess.run(argv, text=True, stdout=subprocess.PIPE, check=more.pop("check", True), **more)


class Lab:
    def __init__(self, folder):
        self.folder, self.certificates = folder, Certificates(folder)
        self.kubelet = Kubelet(Plane(folder), self.certificates)
        self.kubelet.start()
        self.passwords = ["first"]

    def install(self, values, chart=CHART):
        run("helm", "install", "cache", chart, "-f", "-", input=json.dumps(values))
        self.rolled_out()

    def upgrade(self, *settings, check=True):
        done = run("helm", "upgrade", "cache", CHART, "--reuse-values", "--timeout=10m", *(f"--set={s}" for s in settings), check=check)
        self.rolled_out()
        return done.returncode

    def rolled_out(self):
        run("kubectl", "rollout", "status", f"statefulset/{NAME}", "--timeout=10m")

    def moonctl(self, *words, check=True, **more):
        """Runs moonctl as `kubectl exec` would."""
        pod = next(pod for pod in self.kubelet.members() if pod.ready)
        hook = pod.container.get("lifecycle", {}).get("preStop", {}).get("exec", {}).get("command", [])
        tls = [word for word in hook if word.startswith(("--cacert", "--cert", "--key", "--sni"))]
        return pod.inside(subprocess.run, ["moonctl", *words, *tls], stdout=subprocess.PIPE, check=check, **more).stdout

    def nodes(self):
        return json.loads(self.moonctl("cluster", "vitals", "-o", "json"))["nodes"]

    def assert_shape(self, primaries):
        """Waits until the agent has reached this shape without any manual help."""
        def is_reached():
            plan = json.loads(self.moonctl("cluster", "plan", "-o", "json"))
            return plan["primaries"] == primaries and not plan["steps"] and not plan["problems"]
        until(is_reached, seconds=300, pause=1)
        self.moonctl("health", "--wait", "2m")
        nodes = self.nodes()
        assert sorted(node["role"] for node in nodes) == ["primary"] * primaries + ["replica"] * primaries, nodes
        say(f"{primaries} primaries with a replica each")

    def primary(self):
        name = next(node["node"] for node in self.nodes() if node["role"] == "primary")
        return next(pod for pod in self.kubelet.members() if name.startswith(pod.name + "."))


class Load(threading.Thread):
    """A client without cluster support, which writes new keys through any pod that is ready."""

    def __init__(self, lab, port=6380):
        super().__init__(daemon=True)
        self.lab, self.port, self.client, self.turn = lab, port, None, 0
        self.acknowledged, self.longest_wait, self.done = 0, 0, threading.Event()

    def connect(self):
        ready = [pod for pod in self.lab.kubelet.members() if pod.ready] or self.lab.kubelet.members()
        self.turn += 1
        self.client = Client(self.port, ready[self.turn % len(ready)].address, timeout=3)
        self.client.call("AUTH", self.lab.passwords[self.turn // len(ready) % len(self.lab.passwords)])

    def call(self, *words):
        while True:
            with contextlib.suppress(OSError, Disconnected, ReplyError):
                if self.client is None:
                    self.connect()
                return self.client.call(*words)
            if self.client is not None:
                self.client.close()
            self.client = None
            time.sleep(0.05)

    def run(self):
        while not self.done.wait(0.01):
            began = time.monotonic()
            self.call("SET", f"key{self.acknowledged}", self.acknowledged)
            self.acknowledged += 1
            self.longest_wait = max(self.longest_wait, time.monotonic() - began)

    def goes_on(self):
        count = self.acknowledged + 200
        until(lambda: self.acknowledged > count, seconds=120, pause=0.2)

    def __enter__(self):
        self.start()
        self.goes_on()
        return self

    def __exit__(self, kind, *_):
        if kind is not None:
            return
        self.goes_on()
        self.done.set()
        self.join()
        lost = [i for i in range(self.acknowledged) if self.call("GET", f"key{i}") != b"%d" % i]
        assert not lost, f"{len(lost)} of {self.acknowledged} writes are lost, first {lost[:10]}"
        say(f"all {self.acknowledged} writes are there; the slowest took {self.longest_wait:.1f} s")


def restores_by_the_console(lab, password):
    pod = lab.kubelet.members()[0]
    assert pod.inside(subprocess.run, ["test", "-w", "/tmp"], check=False).returncode == 1
    admin, login = Admin(9100, pod.address, lab.certificates.context()), {"headers": basic("default", password), "password": password}
    assert (made := admin.operate(action="backup", **login))["state"] == "done", made
    lab.moonctl("shell", input="SET k0 lost\n")
    assert (restored := admin.operate(action="restore", backup=admin.newest_backup(login["headers"]), existing="replace", **login))["state"] == "done", restored


def restarts(lab, values):
    values = json.loads(values)
    certificate, key = lab.certificates.make("pods", f"DNS:*.{NAME}-headless.shop.svc.cluster.local")
    run("kubectl", "create", "secret", "generic", "certs", f"--from-file=tls.crt={certificate}", f"--from-file=tls.key={key}",
        f"--from-file=ca.crt={lab.certificates.ca}")
    run("kubectl", "create", "secret", "generic", "users", "--from-literal=users.acl=user app on >second ~* +@read")
    run("kubectl", "create", "secret", "generic", "keys", f"--from-literal=keys={os.urandom(32).hex()}")
    run("kubectl", "create", "serviceaccount", "moon")
    lab.install({**values, "metrics": {}})  # The lab has no Prometheus operator.
    lab.moonctl("shell", input="".join(f"SET k{i} {i}\n" for i in range(20)))
    if values.get("tls"):
        restores_by_the_console(lab, values["auth"]["password"])
    # The pods restart in turn, then all at once with new addresses. kubectl's own wait may miss that a pod of the same name is a new one.
    for words in (("rollout", "restart", f"statefulset/{NAME}"), ("delete", "pods", "--all", "--wait=false")):
        before = set(lab.kubelet.members())
        run("kubectl", *words)
        until(lambda before=before: not before & set(lab.kubelet.members()), seconds=600, pause=0.1)
        lab.rolled_out()
        until(lambda: any(pod.ready for pod in lab.kubelet.members()), seconds=120, pause=0.5)
        lab.moonctl("health", "--wait", "2m")
        found = lab.moonctl("shell", "--raw", input="".join(f"GET k{i}\n" for i in range(20))).split()
        assert found == [str(i) for i in range(20)] or not values.get("persistence", {}).get("enabled", True)


def grows_and_shrinks(lab):
    lab.install(SYNC)
    lab.assert_shape(3)
    first = lab.kubelet.members()
    with Load(lab):
        for primaries in (5, 3, 4):  # The last step reuses the volumes of nodes that have left.
            lab.upgrade(f"cluster.primaries={primaries}")
            lab.assert_shape(primaries)
        run("helm", "rollback", "cache", "--timeout=10m")
        lab.rolled_out()
        lab.assert_shape(3)
        assert lab.kubelet.members()[:6] == first, "no pod was restarted"
        assert lab.upgrade("cluster.enabled=false", check=False) != 0
        lab.passwords.append("second")
        lab.upgrade("auth.password=second")
        lab.assert_shape(3)
    for pod in lab.kubelet.members():
        with Client(6379, pod.address) as client:
            assert client.call_raw("AUTH", "first").startswith(b"-WRONGPASS") and client.call_raw("AUTH", "second") == b"+OK\r\n"


def outlasts_faults(lab):
    order = lab.folder / "order"
    lab.kubelet.preload = {"LD_PRELOAD": str(build_library("faulty_disk", lab.folder)), "MOON_FAULT": str(order)}
    lab.install({**SYNC, "config": "io epoll\nappendfsync always"})
    lab.assert_shape(3)
    assert {node["zone"] for node in lab.nodes()} == set("abc")
    with Load(lab) as load:
        emptied = lab.primary()
        run("kubectl", "delete", "pvc", f"data-{emptied.name}", "--wait=false")
        run("kubectl", "delete", "pod", emptied.name, "--wait=false")
        until(lambda: not emptied.is_alive(), seconds=600, pause=0.1)
        lab.rolled_out()
        lab.assert_shape(3)

        say("zone a is stopped")
        lab.kubelet.stopped_machines.add("machine-a")
        time.sleep(30)
        load.goes_on()
        lab.kubelet.stopped_machines.clear()
        lab.assert_shape(3)

        say("a disk is frozen")
        order.write_text(f"stall {lab.primary().paths['/data']}/\n")
        for _ in range(FROZEN_SECONDS // 10):
            time.sleep(10)
            load.goes_on()
        order.unlink()
        lab.assert_shape(3)


def restarts_without_volumes(lab):
    lab.install({**SYNC, "persistence": {"enabled": False}})
    lab.assert_shape(3)
    first = set(lab.kubelet.members())
    with Load(lab):
        run("kubectl", "rollout", "restart", f"statefulset/{NAME}")
        lab.rolled_out()
        assert not first & set(lab.kubelet.members())
        lab.assert_shape(3)


def start_backups(lab, **schedule):
    """Returns the backup pod, and its URL as seen from outside."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    run("kubectl", "create", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": claim}))
    lab.install({"cluster": {"replicas": 0}, "shards": 1, "backup": {"url": "/backup/moon", "existingClaim": "backups", **schedule}})
    lab.moonctl("health", "--wait", "2m")
    run("kubectl", "rollout", "status", f"deployment/{NAME}-backup", "--timeout=5m")
    pod = next(pod for pod in lab.kubelet.pods.values() if "-backup-" in pod.name)
    return pod, pod.own_paths("/backup/moon")


def backs_up_for_a_week(lab):
    """A day is ten seconds. The first trial restore comes after a minute."""
    pod, url = start_backups(lab, every="10s", interval="200ms", keep="20s")
    process, made = pod.process, set()

    def week_is_over():
        lab.moonctl("shell", input="INCR k\n")
        made.update(os.listdir(url) if os.path.isdir(url) else ())
        return sum(".part" not in name for name in made) >= 7 and "backup_proven_age_seconds:-1" not in info()

    def info():
        return lab.moonctl("shell", "--raw", input="INFO persistence\n")

    until(week_is_over, seconds=300, pause=1)
    assert "backup_proof_failed:0" in info() and "backup_archive_gap_age_seconds:-1" in info()
    assert pod.process is process and process.poll() is None and min(name for name in made if ".part" not in name) not in os.listdir(url)


def backs_up(lab):
    pod, url = start_backups(lab, interval="200ms")

    def await_archive():
        moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(time.time() + 1))
        until(lambda: any(b["until"] > moment for b in json.loads(lab.moonctl("backup", "list", url, "-o", "json"))["backups"]), seconds=120, pause=0.5)
        return moment + "Z"

    await_archive()
    pod.process.kill()
    lab.moonctl("shell", input="".join(f"SET k{i} {i}\n" for i in range(20)))
    moment = await_archive()
    lab.moonctl("shell", input="".join(f"SET k{i} lost\n" for i in range(20)))
    lab.moonctl("restore", url, "--at", moment, "--replace", "--yes")
    assert lab.moonctl("shell", "--raw", input="".join(f"GET k{i}\n" for i in range(20))).split() == [str(i) for i in range(20)]


def upgrades(lab, released_chart, released_programs):
    lab.kubelet.images["moon:released"] = released_programs
    lab.install({"image": {"tag": "released"}, "auth": {"password": "first"}, "config": "cluster-proxy-port 6380"}, released_chart)
    lab.moonctl("health", "--wait", "2m")
    for pod in lab.kubelet.members():
        with Client(6379, pod.address) as client:
            client.pipeline_raw([("AUTH", "first"), ("CLUSTER", "GROUP", "MODE", "sync")])
    with Load(lab):
        lab.upgrade("image.tag=new")
        lab.moonctl("cluster", "upgrade", "finish", "--yes")
        lab.assert_shape(3)
        lab.upgrade("cluster.primaries=2")
        lab.assert_shape(2)


def main(folder, scenario, *arguments):
    lab = Lab(pathlib.Path(folder))
    try:
        globals()[scenario](lab, *arguments)
    except BaseException:
        for log in sorted(lab.folder.glob(f"{NAME}*.log")):
            print(f"---- {log.name}", *log.read_text().splitlines()[-25:], sep="\n")
        raise


if __name__ == "__main__":
    main(*sys.argv[1:])

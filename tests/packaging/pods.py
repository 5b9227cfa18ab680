"""A stand-in for the kubelet. Runs the StatefulSet on stdin with its own arguments, variables, volumes, probes and stop
hook. Each pod has a network namespace, and a new address at each start. test_chart.py starts this in namespaces of its
own, where /etc/hosts plays the DNS."""
import base64
import contextlib
import itertools
import os
import pathlib
import re
import shutil
import subprocess
import sys

import yaml

from moonlib.admin import Admin
from moonlib.certs import Certificates
from moonlib.together import until

FOLDER = pathlib.Path(sys.argv[1])
OBJECTS = {(o["kind"], o["metadata"]["name"]): o for o in yaml.safe_load_all(sys.stdin) if o}
NAME, NAMESPACE = "cache-moon", "shop"
SET = OBJECTS["StatefulSet", NAME]["spec"]
CONTAINER = SET["template"]["spec"]["containers"][0]
STOP_HOOK = CONTAINER.get("lifecycle", {}).get("preStop", {}).get("exec", {}).get("command", [])
DOMAIN = f"{SET['serviceName']}.{NAMESPACE}.svc.cluster.local"
CERTS = Certificates(FOLDER)
NUMBERS = itertools.count(10)
HOSTS = {"localhost": "127.0.0.1"}


def sh(script):
    subprocess.run(["sh", "-ec", script], check=True)


class Pod:
    def __init__(self, name):
        self.name, self.root = name, FOLDER / name
        self.mounts = {mount["name"]: mount["mountPath"] for mount in CONTAINER["volumeMounts"]}
        for volume in self.mounts:
            (self.root / volume).mkdir(parents=True)
        (self.root / "data/lost+found").mkdir()
        for file, text in OBJECTS["ConfigMap", NAME]["data"].items():
            (self.root / "config" / file).write_text(self.with_own_paths(text))
        if "tls" in self.mounts:
            for source, file in zip((*CERTS.make("pods", f"DNS:*.{DOMAIN}"), CERTS.ca), ("tls.crt", "tls.key", "ca.crt")):
                shutil.copy(source, self.root / "tls" / file)

    def with_own_paths(self, text):
        for volume, path in self.mounts.items():
            text = re.sub(rf"(?<![^\s=]){path}(?![\w-])", str(self.root / volume), text)
        return text

    def environment(self):
        fields = {"metadata.name": self.name, "metadata.namespace": NAMESPACE, "status.podIP": self.address}
        env = {"PATH": os.environ["PATH"]}
        for variable in CONTAINER["env"]:
            if "value" in variable:
                value = re.sub(r"\$\((\w+)\)", lambda found: env[found[1]], variable["value"])
            elif secret := variable["valueFrom"].get("secretKeyRef"):
                value = base64.b64decode(OBJECTS["Secret", secret["name"]]["data"][secret["key"]]).decode()
            else:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            env[variable["name"]] = value
        return env

    def inside(self, run, argv, **more):
        return run(["nsenter", f"--net=/run/netns/{self.net}", *map(self.with_own_paths, argv)], env=self.environment(), text=True, **more)

    def moonctl(self, *words, **more):
        tls = [word for word in STOP_HOOK if word.startswith(("--cacert", "--cert", "--key", "--sni"))]
        return self.inside(subprocess.check_output, ["moonctl", *words, *tls], **more)

    def start(self):
        number = next(NUMBERS)
        self.net, self.address = f"pod{number}", f"10.77.0.{number}"
        sh(f"""ip netns add {self.net}; ip link add {self.net} up master pods type veth peer eth0 netns {self.net}
               ip -n {self.net} address add {self.address}/24 dev eth0; ip -n {self.net} link set eth0 up; ip -n {self.net} link set lo up""")
        self.process = self.inside(subprocess.Popen, ["moon", *CONTAINER["args"]])
        until(lambda: self.passes("livenessProbe"), pause=0.1)
        HOSTS[f"{self.name}.{DOMAIN}"] = self.address  # names come late, as in Kubernetes
        (FOLDER / "hosts").write_text("".join(f"{address} {name}\n" for name, address in HOSTS.items()))

    def passes(self, probe):
        assert self.process.poll() is None, f"{self.name} has ended"
        get = CONTAINER[probe]["httpGet"]
        port = next(port["containerPort"] for port in CONTAINER["ports"] if port["name"] == get["port"])
        with contextlib.suppress(OSError):
            return Admin(port, self.address, get["scheme"] == "HTTPS" and CERTS.context()).ask(get["path"]).status == 200
        return False

    def stop(self, drain):
        if drain and STOP_HOOK:
            self.inside(subprocess.check_call, STOP_HOOK)
            assert self.moonctl("shell", "--raw", input="ROLE").startswith("slave")
        self.process.terminate()
        assert self.process.wait() == 0
        sh(f"ip netns delete {self.net}")


def start(pods):
    for pod in pods:
        pod.start()
    until(lambda: all(pod.passes("readinessProbe") for pod in pods), seconds=120, pause=0.2)


def assert_data_is_there(pod):
    pod.moonctl("health", "--wait", "2m")
    assert pod.moonctl("shell", "--raw", input="".join(f"GET k{i}\n" for i in range(20))).split() == [str(i) for i in range(20)]


def main():
    sh(f"""touch {FOLDER}/hosts; mount --bind {FOLDER}/hosts /etc/hosts; mount -t tmpfs none /run
           ip link add pods up type bridge; ip address add 10.77.0.1/24 dev pods""")
    pods = [Pod(f"{NAME}-{i}") for i in range(SET["replicas"])]
    start(pods)
    pods[0].moonctl("shell", input="".join(f"SET k{i} {i}\n" for i in range(20)))
    for pod in reversed(pods):  # a rolling update
        pod.stop(drain=True)
        start([pod])
    assert_data_is_there(pods[0])
    for pod in pods:  # all at once: no address stays
        pod.stop(drain=False)
    start(pods)
    assert_data_is_there(pods[-1])
    print(pods[0].moonctl("status"))


if __name__ == "__main__":
    main()

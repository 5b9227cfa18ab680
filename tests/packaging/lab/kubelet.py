"""A stand-in for the kubelet, the DNS and a provisioner of volumes. A pod is a process in a network namespace, with the
arguments, variables, probes and stop hook of its manifest. A volume is a folder, whose path replaces its mount path.
The rest of the file system is read-only if the manifest says so. /etc/hosts is the DNS."""
import base64
import contextlib
import itertools
import os
import re
import subprocess
import threading
import time

from plane import sh

from moonlib.admin import Admin
from moonlib.resp import Disconnected


class Pod(threading.Thread):
    numbers = itertools.count(2)

    def __init__(self, kubelet, manifest):
        super().__init__(daemon=True)
        self.kubelet, self.manifest, self.spec = kubelet, manifest, manifest["spec"]
        self.name, self.container, self.machine = manifest["metadata"]["name"], self.spec["containers"][0], self.spec["nodeName"]
        self.number = next(self.numbers)
        self.address, self.folder = f"10.77.{self.number // 200}.{self.number % 200 + 2}", kubelet.folder / f"pod{self.number}"
        self.ready, self.deleted, self.process, self.paths, self.env = None, False, None, {}, {}

    def get(self, kind, name):
        return self.kubelet.plane.api("GET", f"/namespaces/shop/{kind}/{name}")

    def secret(self, name):
        return {key: base64.b64decode(value).decode() for key, value in self.get("secrets", name)["data"].items()}

    def own_paths(self, text):
        for path, folder in self.paths.items():
            text = re.sub(rf"(?<![^\s=]){path}(?![\w-])", str(folder), text)
        return text

    def mount_volumes(self):
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", ())}
        mounts = {mount["mountPath"]: volumes[mount["name"]] for mount in self.container.get("volumeMounts", ())}
        for path, volume in mounts.items():
            claim = volume.get("persistentVolumeClaim")
            uid = claim and self.get("persistentvolumeclaims", claim["claimName"])["metadata"]["uid"]
            self.paths[path] = self.kubelet.folder / uid if claim else self.folder / volume["name"]
            (self.paths[path] / "lost+found").mkdir(parents=True, exist_ok=True)
        for path, volume in mounts.items():
            files = self.get("configmaps", volume["configMap"]["name"])["data"] if "configMap" in volume else {}
            for name, text in (self.secret(volume["secret"]["secretName"]) if "secret" in volume else files).items():
                (self.paths[path] / name).write_text(self.own_paths(text))

    def set_environment(self):
        fields = {"metadata.name": self.name, "metadata.namespace": "shop", "status.podIP": self.address, "spec.nodeName": self.machine,
                  **{f"metadata.labels['{name}']": value for name, value in self.manifest["metadata"].get("labels", {}).items()}}
        self.env = {"PATH": self.kubelet.images.get(self.container["image"], "/nonexistent") + ":" + os.environ["PATH"]}
        for variable in self.container.get("env", ()):
            if "value" in variable:
                value = re.sub(r"\$\((\w+)\)", lambda found: self.env[found[1]], variable["value"])
            elif secret := variable["valueFrom"].get("secretKeyRef"):
                value = self.secret(secret["name"])[secret["key"]]
            else:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            self.env[variable["name"]] = self.own_paths(value)

    def confinement(self):
        """Returns the command prefix that lets a process write only to the pod's writable volumes."""
        if not self.container.get("securityContext", {}).get("readOnlyRootFilesystem"):
            return []
        writable = [self.paths[mount["mountPath"]] for mount in self.container.get("volumeMounts", ()) if not mount.get("readOnly")]
        steps = [f"mount --bind {folder} {folder}" for folder in writable]
        steps += [f"mount -o remount,bind,ro $(findmnt -n -o TARGET -T {path} | tail -1)" for path in ("/", "/tmp", "/var/tmp", "/run", self.kubelet.folder)]
        return ["unshare", "-m", "sh", "-ec", "; ".join([*steps, 'exec "$@"']), "sh"]

    def inside(self, run, argv, env=None, **more):
        return run(["nsenter", f"--net=/run/netns/pod{self.number}", *self.confinement(), *map(self.own_paths, argv)],
                   env={**self.env, **(env or {})}, text=True, **more)

    def logged(self, run, argv, **more):
        with open(self.kubelet.folder / f"{self.name}.log", "a", encoding="utf-8") as log:
            return self.inside(run, argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **more)

    def launch(self):
        self.mount_volumes()
        self.set_environment()
        self.process = self.logged(subprocess.Popen, self.container.get("command") or ["moon", *self.container["args"]], env=self.kubelet.preload)

    def report(self, ready, phase="Running"):
        if ready == self.ready and phase == "Running":
            return
        self.ready = ready
        self.kubelet.publish_names()
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}],
                  "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": now}]}
        self.kubelet.plane.api("PATCH", f"/namespaces/shop/pods/{self.name}/status", {"status": status})

    def passes(self, probe):
        if probe not in self.container:
            return True
        get = self.container[probe]["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == get["port"])
        with contextlib.suppress(OSError, Disconnected):
            admin = Admin(port, self.address, get["scheme"] == "HTTPS" and self.kubelet.certificates.context())
            return admin.ask(get["path"]).status == 200
        return False

    def serve(self):
        """Keeps the container running until the pod is deleted."""
        while not self.deleted:
            if self.machine in self.kubelet.stopped_machines:
                self.process.kill()
                self.report(False)
            elif self.process.poll() is not None:
                self.report(False)
                self.launch()
            else:
                self.report(self.passes("readinessProbe"))
            time.sleep(1)
        self.report(False)
        if hook := self.container.get("lifecycle", {}).get("preStop"):
            self.logged(subprocess.run, hook["exec"]["command"])
        self.process.terminate()
        self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def run(self):
        net = f"pod{self.number}"
        sh(f"""ip netns add {net}; ip link add {net} up master pods type veth peer eth0 netns {net}
               ip -n {net} address add {self.address}/16 dev eth0; ip -n {net} link set eth0 up; ip -n {net} link set lo up""")
        self.launch()
        if self.spec["restartPolicy"] == "Never":
            self.report(False, "Succeeded" if self.process.wait() == 0 else "Failed")
        else:
            time.sleep(1)  # Names resolve late, as in Kubernetes.
            self.serve()
        self.ready = None
        self.kubelet.publish_names()
        sh(f"ip link delete {net}; ip netns delete {net}")
        while not self.deleted:
            time.sleep(0.2)
        self.kubelet.plane.api("DELETE", f"/namespaces/shop/pods/{self.name}",
                               {"gracePeriodSeconds": 0, "preconditions": {"uid": self.manifest["metadata"]["uid"]}})


class Kubelet(threading.Thread):
    def __init__(self, plane, certificates):
        super().__init__(daemon=True)
        self.plane, self.folder, self.certificates = plane, plane.folder, certificates
        self.pods, self.lock = {}, threading.Lock()
        self.images = {}  # This maps an image's name to the folder with its programs. Other images use those on PATH.
        self.preload = {}  # These variables are added to each container.
        self.stopped_machines = set()

    def members(self):
        return sorted((pod for pod in list(self.pods.values()) if pod.ready is not None and "subdomain" in pod.spec), key=lambda pod: pod.name)

    def publish_names(self):
        with self.lock, open(self.folder / "hosts", "r+", encoding="ascii") as hosts:
            lines = ["127.0.0.1 localhost"]
            for pod in self.members():
                lines.append(f"{pod.address} {pod.name}.{pod.spec['subdomain']}.shop.svc.cluster.local")
                lines += [f"{pod.address} {pod.spec['subdomain'].removesuffix('-headless')}.shop.svc.cluster.local"] * pod.ready
            hosts.write("\n".join(lines).ljust(4000, "\n"))  # Pods read the file concurrently, so it is written in one piece and never shrinks.

    def provide_volumes(self):
        for claim in self.plane.api("GET", "/persistentvolumeclaims")["items"]:
            name, uid = claim["metadata"]["name"], claim["metadata"]["uid"]
            if claim["status"]["phase"] == "Pending":
                spec = {"capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": str(self.folder / uid)},
                        "storageClassName": claim["spec"].get("storageClassName", ""), "claimRef": {"namespace": "shop", "name": name, "uid": uid}}
                self.plane.api("POST", "/persistentvolumes", {"metadata": {"name": uid}, "spec": spec})

    def run(self):
        while True:
            manifests = {pod["metadata"]["uid"]: pod for pod in self.plane.api("GET", "/pods")["items"]}
            for uid, manifest in manifests.items():
                if not manifest["spec"].get("nodeName"):
                    self.provide_volumes()
                elif uid not in self.pods:
                    self.pods[uid] = Pod(self, manifest)
                    self.pods[uid].start()
            for uid, pod in self.pods.items():
                pod.deleted = uid not in manifests or "deletionTimestamp" in manifests[uid]["metadata"]
            time.sleep(0.5)

"""A real Kubernetes control plane: etcd, the API server, the controllers and the scheduler. It must be started inside its own network,
mount and process namespaces, and it ends when they do."""
import json
import os
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request

from moonlib.together import until

SERVER = "https://127.0.0.1:6443"
GATEWAY = "10.77.0.1"
ZONES = "abc"


def sh(script):
    subprocess.run(["sh", "-ec", script], check=True)


class Plane:
    def __init__(self, folder):
        self.folder, self.token = folder, secrets.token_hex()
        self.tls = ssl.create_default_context()
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE  # The server signs its own certificate.
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            del os.environ[name]
        os.environ.update(KUBECONFIG=str(folder / "kubeconfig"), HOME=str(folder))
        (folder / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        (folder / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": {"server": SERVER, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "lab", "user": {"token": self.token}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab", "namespace": "shop"}}]}))
        sh(f"""cd {folder}; chmod 600 kubeconfig; openssl genrsa -out key 2048; mount -t tmpfs none /run
               echo 'hosts: files' >nsswitch.conf; mount --bind nsswitch.conf /etc/nsswitch.conf; touch hosts; mount --bind hosts /etc/hosts
               ip link set lo up; ip link add pods up type bridge; ip address add {GATEWAY}/16 dev pods""")
        self.start_servers()
        self.api("POST", "/namespaces", {"metadata": {"name": "shop"}})
        room = {"cpu": "64", "memory": "256Gi", "pods": "110"}
        for zone in ZONES:
            labels = {"kubernetes.io/hostname": f"machine-{zone}", "topology.kubernetes.io/zone": zone}
            self.api("POST", "/nodes", {"metadata": {"name": f"machine-{zone}", "labels": labels},
                                        "status": {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}})

    def start_servers(self):
        self.start("etcd", "--data-dir=/run/etcd", "--listen-client-urls=http://127.0.0.1:2379", "--advertise-client-urls=http://127.0.0.1:2379",
                   "--listen-peer-urls=http://127.0.0.1:2380")
        self.start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", f"--advertise-address={GATEWAY}",
                   "--cert-dir=certs", "--token-auth-file=tokens", "--service-account-key-file=key", "--service-account-signing-key-file=key",
                   "--service-account-issuer=https://lab.invalid", "--service-cluster-ip-range=10.96.0.0/16", "--authorization-mode=RBAC",
                   "--disable-admission-plugins=TaintNodesByCondition", "--feature-gates=PodTopologyLabelsAdmission=true")
        until(lambda: subprocess.run(["kubectl", "get", "--raw", "/readyz"], capture_output=True, check=False).returncode == 0, seconds=300, pause=1)
        common = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
        self.start("kube-controller-manager", *common,
                   "--controllers=statefulset,deployment,replicaset,job,serviceaccount,pvc-protection,persistentvolume-binder,garbagecollector")
        self.start("kube-scheduler", *common)

    def start(self, *argv):
        with open(self.folder / f"{argv[0]}.log", "w", encoding="utf-8") as log:
            subprocess.Popen(argv, cwd=self.folder, stdout=log, stderr=log)

    def api(self, method, path, body=None):
        """Calls the Kubernetes API. Returns None if the object is gone or already exists."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        request = urllib.request.Request(f"{SERVER}/api/v1{path}", body and json.dumps(body).encode(), method=method,
                                         headers={"Authorization": f"Bearer {self.token}", "Content-Type": kind})
        try:
            with urllib.request.urlopen(request, context=self.tls, timeout=60) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            if error.code in (404, 409):
                return None
            raise

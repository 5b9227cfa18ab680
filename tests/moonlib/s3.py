"""A real S3 server on loopback: SeaweedFS, with one user whose signature it checks."""
import contextlib
import json
import os
import shutil
import subprocess

from moonlib.server import ROOT, dying_with_us, free_port
from moonlib.together import until

KEY_ID, SECRET = "moon-tests", "not/a+real=secret"


def weed_binary():
    """Returns the SeaweedFS program: MOON_WEED_BIN, one on the PATH, or conda-forge's build if micromamba is installed. Otherwise returns
    None."""
    folder = os.path.join(ROOT, "build", "seaweedfs")
    own = os.path.join(folder, "bin", "weed")
    if found := os.environ.get("MOON_WEED_BIN") or shutil.which("weed") or shutil.which(own):
        return found
    if shutil.which("micromamba"):
        subprocess.run(["micromamba", "create", "-y", "-q", "-p", folder, "-c", "conda-forge", "seaweedfs"], check=True, capture_output=True)
    return shutil.which(own)


class S3:
    def __init__(self, binary, folder):
        self.folder, self.process = str(folder), None
        os.makedirs(self.folder, exist_ok=True)
        ports = {name: free_port() for part in ("master", "volume", "filer", "s3") for name in (f"{part}.port", f"{part}.port.grpc")}
        self.endpoint = f"http://127.0.0.1:{ports['s3.port']}"
        self.env = {"AWS_ENDPOINT_URL": self.endpoint, "AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
        user = {"name": "tests", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Admin", "Read", "Write", "List"]}
        with open(f"{self.folder}/users.json", "w", encoding="ascii") as file:
            json.dump({"identities": [user]}, file)
        self.argv = [binary, f"-logdir={self.folder}", "server", f"-dir={self.folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
                     "-master.volumeSizeLimitMB=256", "-volume.max=40", "-volume.minFreeSpace=1MiB", "-s3", f"-s3.config={self.folder}/users.json",
                     "-s3.port.iceberg=0", *(f"-{name}={port}" for name, port in ports.items())]

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        with open(f"{self.folder}/weed.log", "ab") as log:
            self.process = subprocess.Popen(dying_with_us(self.argv), cwd=self.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until(lambda: self.request("PUT", "backups") in (200, 409) and self.request("PUT", "backups/ready", b"yes") == 200, seconds=120, pause=0.2)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def request(self, method, path, body=b""):
        """Returns the HTTP status, or 0 if the server does not answer."""
        argv = ["curl", "-s", "-m", "20", "--noproxy", "*", "-o", os.devnull, "-w", "%{http_code}", "-X", method, "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{KEY_ID}:{SECRET}",
                "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "content-type: application/octet-stream", "--data-binary", "@-", f"{self.endpoint}/{path}"]
        with contextlib.suppress(ValueError):
            return int(subprocess.run(argv, input=body, capture_output=True, check=False).stdout)
        return 0

"""Checks that the Helm chart and the kustomize base are valid for Kubernetes, and that they work on a real control plane (lab/)."""
import functools
import json
import os
import pathlib
import re
import subprocess
import sys
import zipfile

import pytest
import yaml

from moonlib.released import PREVIOUS, released_binary
from moonlib.server import ROOT

pytestmark = [pytest.mark.timeout(1800), pytest.mark.usefixtures("tools")]
CHART = f"{ROOT}/deploy/helm"
VALUES = {
    "defaults": {},
    "one-open-node": {"cluster": {"enabled": False}, "auth": {"enabled": False}, "persistence": {"enabled": False}},
    "everything": {"cluster": {"primaries": 1, "replicas": 2}, "auth": {"password": 'a "b" #c:\\', "aclSecret": "users"},
                   "config": "hz 20\r\ntimeout 300\n", "encryption": {"existingSecret": "keys"}, "serviceAccountName": "moon",
                   "tls": {"existingSecret": "certs", "clientCertificates": True}, "persistence": {"storageClass": "fast"},
                   "podAnnotations": {"a": "b"}, "tolerations": [{"operator": "Exists"}], "admin": {"hosts": ["moon.example"]},
                   "metrics": {"serviceMonitor": True, "rules": True, "dashboard": True, "login": True, "scrapeSecret": "s", "labels": {"a": "b"}}},
}


def helm(*words, values):
    return subprocess.check_output(["helm", *words, CHART, "-n", "shop", "-f", "-"], input=json.dumps(values), text=True)


@pytest.fixture(scope="module", name="conform")
def fixture_conform(tools, tmp_path_factory):
    folder = tmp_path_factory.mktemp("schemas")
    with zipfile.ZipFile(next(pathlib.Path(ROOT, "build/packaging/schemas").glob("*.whl"))) as wheel:
        for name in (n for n in wheel.namelist() if "/v1.37.0-local-strict/" in n):
            schema = json.loads(wheel.read(name).replace(b"/api/_definitions.json#", b"_definitions.json#"))
            schema.pop("$id", None)  # Without $id, references are resolved relative to the file.
            (folder / os.path.basename(name)).write_text(json.dumps(schema))
    # These kinds are not part of Kubernetes, so they have no schema.
    argv = ["kubeconform", "-strict", "-summary", "-skip", "ServiceMonitor,PrometheusRule",
            "-schema-location", f"{folder}/" + "{{.ResourceKind}}{{.KindSuffix}}.json"]
    return lambda objects: subprocess.run(argv, input=objects, text=True, check=False).returncode == 0


@pytest.mark.parametrize("name", VALUES)
def test_helm_and_kubeconform_accept_it(name, conform):
    helm("lint", "--strict", values=VALUES[name])
    objects = helm("template", "cache", values=VALUES[name])
    assert conform(objects) and not conform(objects.replace("readinessProbe", "readyProbe"))


@pytest.mark.parametrize("backup", [{"url": "s3://acme/moon", "existingSecret": "s3"}, {"url": "/backup/moon", "existingClaim": "backups"}], ids=str)
@pytest.mark.parametrize("name", ["one-open-node", "everything"])
def test_kubeconform_accepts_the_backup_pod(name, backup, conform):
    objects = helm("template", "cache", values={**VALUES[name], "backup": backup})
    assert conform(objects) and "kind: Deployment" in objects


@pytest.mark.parametrize("name", ["one-open-node", "everything"])
def test_a_hook_declares_the_jobs(name, conform):
    jobs = {"backup": {"url": "s3://acme/moon", "existingSecret": "s3", "declared": True}, "standby": {"source": "rediss://first:6379", "existingSecret": "first"}}
    objects = helm("template", "cache", values={**VALUES[name], **jobs})
    (hook,) = (o for o in yaml.safe_load_all(objects) if o and o["metadata"]["name"].endswith("-jobs"))
    assert {"--backup=s3://acme/moon", "--follow=rediss://first:6379"} <= set(hook["spec"]["template"]["spec"]["containers"][0]["command"])
    assert conform(objects) and "kind: Deployment" not in objects


def test_the_pods_have_the_secrets_that_their_settings_name():
    objects = {o["kind"]: o for o in yaml.safe_load_all(helm("template", "cache", values={**VALUES["everything"], "backup": {"url": "s3://acme"}})) if o}
    for kind, named_in in ("StatefulSet", helm("template", "cache", values=VALUES["everything"])), ("Deployment", str(objects["Deployment"])):
        pod = objects[kind]["spec"]["template"]["spec"]
        closed = {volume["name"] for volume in pod["volumes"] if volume.get("secret", {}).get("defaultMode") == 0o440}
        mounted = {mount["mountPath"] for mount in pod["containers"][0]["volumeMounts"] if mount["name"] in closed}
        assert {"/etc/moon-keys"} <= set(re.findall(r"(/etc/moon-\w+)/", named_in)) <= mounted and pod["serviceAccountName"] == "moon"


@pytest.mark.parametrize("values", [{"replicaCount": 3}, {"maxmemory": "2Gi"}, {"cluster": {"primaries": 0}}, {"backup": {"url": "/backup"}},
                                    {"cluster": {"minInSync": 2}}, {"cluster": {"replicas": 0}, "persistence": {"enabled": False}}], ids=str)
def test_the_schema_refuses_mistakes(values):
    with pytest.raises(subprocess.CalledProcessError):
        helm("template", "cache", values=values)


def paths_in(values):
    for name, value in values.items():
        yield [name]
        if isinstance(value, dict) and name not in ("resources", "podSecurityContext"):
            yield from ([name, *rest] for rest in paths_in(value))


def test_a_value_left_empty_is_the_default_or_is_refused_by_name():
    """Helm treats `name:` without a value as deleting the default. Only for two of Kubernetes' own values is that intended."""
    def render(values):
        done = subprocess.run(["helm", "template", "cache", CHART, "-f", "-"], input=json.dumps(values), capture_output=True, text=True, check=False)
        return done.stderr or without_nothing(list(yaml.safe_load_all(re.sub(r"password: .*", "", done.stdout))))

    def without_nothing(value):
        if isinstance(value, list):
            return [without_nothing(each) for each in value]
        return {name: without_nothing(each) for name, each in value.items() if each not in (None, [], {})} if isinstance(value, dict) else value

    usual, wrong = render({}), []
    for path in paths_in(yaml.safe_load(pathlib.Path(CHART, "values.yaml").read_text())):
        found = render(functools.reduce(lambda value, name: {name: value}, reversed(path), None))
        if found != usual and not (isinstance(found, str) and "schema" in found and path[-1] in found):
            wrong.append(".".join(path))
    assert wrong == ["resources", "podSecurityContext"]


def test_the_kustomize_base_is_the_chart_in_any_namespace(conform):
    def by_name(objects):
        return {(o["kind"], o["metadata"]["name"]): o for o in yaml.safe_load_all(objects) if o}

    base = subprocess.check_output(["kustomize", "build", f"{ROOT}/deploy/kustomize"], text=True)
    assert conform(base)
    assert by_name(base) == by_name(helm("template", "moon", "--no-hooks", values={"auth": {"existingSecret": "moon"}})), "run `make kustomize`"


def in_lab(folder, scenario, *arguments):
    """Runs a scenario in the lab's own namespaces, from which nothing outside can be reached."""
    subprocess.run(["unshare", "-rnmp", "--kill-child", "--mount-proc", sys.executable, f"{ROOT}/tests/packaging/lab/scenarios.py",
                    folder, scenario, *arguments], check=True, env={**os.environ, "PYTHONPATH": f"{ROOT}/tests"})


@pytest.mark.parametrize("name", VALUES)
def test_its_pods_keep_the_data_over_restarts(name, tmp_path):
    in_lab(tmp_path, "restarts", json.dumps(VALUES[name]))


@pytest.mark.parametrize("scenario", ["grows_and_shrinks", "outlasts_faults", "restarts_without_volumes"])
def test_no_write_is_lost_and_no_step_is_by_hand(scenario, tmp_path):
    in_lab(tmp_path, scenario)


def test_its_backup_pod_outlasts_a_kill(tmp_path):
    in_lab(tmp_path, "backs_up")


def test_its_backup_pod_makes_proves_and_prunes_for_a_scaled_week(tmp_path):
    in_lab(tmp_path, "backs_up_for_a_week")


def test_a_released_cluster_is_upgraded(tmp_path):
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", PREVIOUS, "deploy/helm"])
    subprocess.run(["tar", "-x", "-C", tmp_path], input=archive, check=True)
    in_lab(tmp_path, "upgrades", tmp_path / "deploy/helm", os.path.dirname(released_binary(PREVIOUS)))

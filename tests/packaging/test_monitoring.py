"""Uses promtool to check the metrics of real nodes, the alert rules and the dashboard."""
import json
import pathlib
import re
import subprocess

import pytest
import yaml

from moonlib.admin import Admin
from moonlib.certs import Certificates
from moonlib.cluster import soon, start_cluster
from moonlib.server import ROOT, free_port

pytestmark = [pytest.mark.timeout(1800), pytest.mark.usefixtures("tools")]
ALERTS, DASHBOARD = (pathlib.Path(ROOT, "deploy/helm/files", name) for name in ("alerts.yaml", "dashboard.json"))

# The metrics of a node that is healthy for half an hour, and for each alert the change that makes it fire.
HEALTHY = {"up": 1, "moon_ready": 1, "moon_start_time_seconds": 1, "moon_backup_age_seconds": -1, "moon_site_standby": 1,
           **{f'moon_command_duration_seconds_bucket le="{edge}"': "0+15x120" for edge in ("0.001", "1", "+Inf")}}
FAULTS = {
    "MoonDown": {"up": 0}, "MoonNotReady": {"moon_ready": "0 0 0 1 " * 31}, "MoonRestarting": {"moon_start_time_seconds": "1+15x120"},
    "MoonSlowCommands": {'moon_command_duration_seconds_bucket le="0.001"': 0}, "MoonNeverBackedUp": {"moon_site_standby": 0},
    "MoonOutage": {'moon_problem code="memory-full",severity="critical"': 1}, "MoonDegraded": {'moon_problem code="link",severity="warning"': 1},
    "MoonNeedsAttention": {'moon_problem code="aside",severity="notice"': 1},
}


def test_promtool_accepts_metrics_that_have_all_names_in_use(tmp_path):
    certs = Certificates(tmp_path)
    tls = [*certs.args(certs.make("node", "DNS:node")), "--tls-cluster", "no"]
    with start_cluster(primaries=1, replicas=1, appendonly="yes") as cluster:
        admins = [Admin(free_port()) for _ in cluster.nodes]
        for node, admin in zip(cluster.nodes, admins):
            node.stop()
            node.start(args=["--admin-port", admin.port, "--tls-port", free_port(), *tls])
            node.error("NOSUCH")
        used = set(re.findall(r"moon_\w+", ALERTS.read_text() + DASHBOARD.read_text()))
        soon(lambda: used <= {series.split("{")[0] for admin in admins for series in admin.metrics()})
        for admin in admins:
            subprocess.run(["promtool", "check", "metrics"], input=admin.ask("/metrics").body, check=True)


def test_each_alert_fires_for_its_fault_alone(tmp_path):
    def series(name, values):
        metric, _, label = name.partition(" ")
        return {"series": f'{metric}{{job="moon",{label}}}', "values": values.strip() if isinstance(values, str) else f"{values}+0x120"}

    assert set(FAULTS) == {rule["alert"] for rule in yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]}
    cases = [{"interval": "15s", "input_series": [series(*item) for item in {**HEALTHY, **fault}.items()],
              "promql_expr_test": [{"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "30m",
                                    "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}]}]} for alert, fault in FAULTS.items()]
    (tmp_path / "cases.yaml").write_text(yaml.dump({"rule_files": [str(ALERTS)], "tests": cases}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "cases.yaml"], check=True)


def test_an_outage_alerts_when_a_node_is_scraped_once_a_minute(tmp_path):
    case = {"interval": "1m", "input_series": [{"series": 'moon_problem{code="disk-full",severity="critical"}', "values": "1x10"}],
            "promql_expr_test": [{"expr": 'count(ALERTS{alertname="MoonOutage",alertstate="firing"})', "eval_time": "5m45s",
                                  "exp_samples": [{"labels": "{}", "value": 1}]}]}
    (tmp_path / "case.yaml").write_text(yaml.dump({"rule_files": [str(ALERTS)], "evaluation_interval": "15s", "tests": [case]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "case.yaml"], check=True)


def test_promtool_accepts_the_rules_and_the_queries_of_the_dashboard(tmp_path):
    queries = [target["expr"] for panel in json.loads(DASHBOARD.read_text())["panels"] for target in panel["targets"]]
    rules = [{"record": f"query{i}", "expr": query.replace("$__rate_interval", "1m")} for i, query in enumerate(queries)]
    (tmp_path / "queries.yaml").write_text(yaml.dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", ALERTS, tmp_path / "queries.yaml"], check=True)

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
HEALTHY = {"up": 1, "moon_ready": 1, "moon_start_time_seconds": 1, "moon_aof_last_write_status": 1, "moon_rdb_last_bgsave_status": 1,
           "moon_used_memory_bytes": 95, "moon_max_memory_bytes": 0, "moon_eviction_disabled": 1, "moon_connected_clients": 5,
           "moon_max_clients": 100, "moon_primary_link_up": 1, "moon_replication_lag_bytes": 1000, "moon_cluster_state": 1,
           "moon_tls_certificate_expires_in_seconds": 10**7, "moon_cluster_raft_has_leader": 1, "moon_cluster_nodes_slow": 0,
           "moon_cluster_groups_short": 0, "moon_cluster_groups_in_one_place": 0, "moon_cluster_shape_met": 1,
           "moon_cluster_nodes_with_bad_links": 0, "moon_cluster_groups_refusing": 0,
           "moon_backup_age_seconds": 3600, "moon_backup_archive_age_seconds": -1, "moon_cdc_slots_broken": 0,
           "moon_backup_archive_gap_age_seconds": -1, "moon_backup_proof_failed": 0, "moon_backup_proven_age_seconds": 3600,
           "moon_disk_free_bytes": 50, "moon_disk_total_bytes": 100, "moon_disk_low": 0, "moon_aside_copies": 0, "moon_site_lag_seconds": 0,
           "moon_scrub_damage_left": 0, "moon_scrub_offload_blocks_damaged": 0, "moon_compare_slots_left": 0,
           "moon_txn_across_in_doubt": 0, "moon_site_slots_incomplete": 0, "moon_cdc_lag_seconds": 0, "moon_cdc_lag_bytes": 0, "moon_tls_ca_expires_in_seconds": 10**8,
           **{f'moon_command_duration_seconds_bucket le="{edge}"': "0+60x30" for edge in ("0.001", "1", "+Inf")}}
FAULTS = {
    "MoonDown": {"up": 0}, "MoonNotReady": {"moon_ready": "0 0 0 1 " * 8}, "MoonRestarting": {"moon_start_time_seconds": "1+60x30"},
    "MoonWritesRefused": {"moon_aof_last_write_status": 0}, "MoonSaveFailing": {"moon_rdb_last_bgsave_status": 0},
    "MoonMemoryNearlyFull": {"moon_max_memory_bytes": 100}, "MoonTooManyClients": {"moon_connected_clients": 95},
    "MoonSlowCommands": {'moon_command_duration_seconds_bucket le="0.001"': 0}, "MoonReplicaDisconnected": {"moon_primary_link_up": 0},
    "MoonReplicaLagging": {"moon_replication_lag_bytes": 10**9}, "MoonClusterDown": {"moon_cluster_state": 0},
    "MoonCertificateExpiring": {"moon_tls_certificate_expires_in_seconds": 86400},
    "MoonNoRaftLeader": {"moon_cluster_raft_has_leader": 0}, "MoonNodeSlow": {"moon_cluster_nodes_slow": 1},
    "MoonLinkBad": {"moon_cluster_nodes_with_bad_links": 1}, "MoonGroupRefusesWrites": {"moon_cluster_groups_refusing": 1},
    "MoonGroupShort": {"moon_cluster_groups_short": 1}, "MoonCopiesInOnePlace": {"moon_cluster_groups_in_one_place": 1},
    "MoonShapeNotMet": {"moon_cluster_shape_met": 0}, "MoonBackupOld": {"moon_backup_age_seconds": 10**6},
    "MoonArchiveBehind": {"moon_backup_archive_age_seconds": 400}, "MoonChangeSlotBroken": {"moon_cdc_slots_broken": 1},
    "MoonNeverBackedUp": {"moon_backup_age_seconds": -1},
    "MoonArchiveGap": {"moon_backup_archive_gap_age_seconds": 5}, "MoonBackupUnproven": {"moon_backup_proof_failed": 1},
    "MoonDiskNearlyFull": {"moon_disk_free_bytes": 1},
    "MoonFilesSetAside": {"moon_aside_copies": 1}, "MoonCopyDamaged": {"moon_compare_slots_left": 1},
    "MoonTransactionInDoubt": {"moon_txn_across_in_doubt": 1},
    "MoonSecondSiteBehind": {"moon_site_lag_seconds": 100},
    "MoonChangeConsumerBehind": {"moon_cdc_lag_seconds": 1000},
    "MoonCAExpiring": {"moon_tls_ca_expires_in_seconds": 86400},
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
        return {"series": f'{metric}{{job="moon",{label}}}', "values": values.strip() if isinstance(values, str) else f"{values}+0x30"}

    assert set(FAULTS) == {rule["alert"] for rule in yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]}
    cases = [{"interval": "1m", "input_series": [series(*item) for item in {**HEALTHY, **fault}.items()],
              "promql_expr_test": [{"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "30m",
                                    "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}]}]} for alert, fault in FAULTS.items()]
    (tmp_path / "cases.yaml").write_text(yaml.dump({"rule_files": [str(ALERTS)], "tests": cases}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "cases.yaml"], check=True)


def test_promtool_accepts_the_rules_and_the_queries_of_the_dashboard(tmp_path):
    queries = [target["expr"] for panel in json.loads(DASHBOARD.read_text())["panels"] for target in panel["targets"]]
    rules = [{"record": f"query{i}", "expr": query.replace("$__rate_interval", "1m")} for i, query in enumerate(queries)]
    (tmp_path / "queries.yaml").write_text(yaml.dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", ALERTS, tmp_path / "queries.yaml"], check=True)

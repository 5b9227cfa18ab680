"""Tests what the admin port does for the console: keys and figures of other nodes, operations, the timeline, traces and settings."""
import base64
import contextlib
import json
import os
import random
import socket
import struct

import pytest
import websocket

from moonlib.across import keys_on
from moonlib.admin import Admin, basic, start_with_admin
from moonlib.cluster import start_cluster
from moonlib.server import free_port
from moonlib.together import until
from moonlib.workspaces import Workspace

KEYS = [f"key:{n}" for n in range(60)]
ARGS = ["--appendonly", "yes", "--busy-reply-threshold", 4000]


@pytest.fixture(name="cluster", scope="module")
def fixture_cluster():
    """Two primaries, and a replica of the first that has the admin port."""
    with start_cluster(primaries=2, shards=2, args=ARGS) as cluster:
        port = free_port()
        cluster.add(cluster.primaries[0], args=[*ARGS, "--admin-port", port, "--enable-protected-configs", "local"])
        cluster.admin = Admin(port)
        cluster.settle()
        cluster.wait_ok()
        assert cluster.admin.call("MSET", *(word for key in KEYS for word in (key, key))) == {"status": "OK"}
        yield cluster


def test_keys_are_forwarded_and_other_commands_cover_the_cluster_only_if_asked(cluster):
    admin, first = cluster.admin, cluster.primaries[0]
    assert admin.ask("/api/v1/batch", {"commands": [["GET", key] for key in KEYS]}).body["replies"] == KEYS
    assert admin.ask("/api/v1/batch", {"commands": [["MULTI"], ["GET", "a"], ["STRLEN", "a"], ["EXEC"]]}).body["replies"][3] == [None, 0]
    until(lambda: admin.call("DBSIZE") == first.call("DBSIZE") < len(KEYS))
    assert admin.call("DBSIZE", scope="cluster") == len(KEYS)
    assert sorted(admin.call("KEYS", "*", scope="cluster")) == sorted(KEYS)
    for query, size in ("", first.call("DBSIZE")), ("?scope=cluster", len(KEYS)):
        with contextlib.closing(websocket.create_connection(f"ws://127.0.0.1:{admin.port}/api/v1/ws{query}", timeout=60, http_no_proxy=["*"])) as ws:
            for command, reply in [(["DBSIZE"], size), *((["GET", key], key) for key in KEYS[:8])]:
                ws.send(json.dumps({"command": command}))
                assert json.loads(ws.recv()) == {"reply": reply}
    assert "unknown command" in first.error("@SCOPE", "cluster")


def test_a_workspace_uses_keys_of_several_nodes_at_once(cluster):
    tenant, admin, login = Workspace(cluster.primaries[0].server, "SPREAD"), cluster.admin, basic("tenant", "p")
    admin.call("ACL", "SETUSER", "tenant", "on", ">p", "+@all", "~*", f"workspace={tenant.id.decode()}")
    empty, jobs = *keys_on(tenant, 0), *keys_on(tenant, 1)
    until(lambda: admin.call("RPUSH", jobs, "job", headers=login) == 1)
    assert admin.call("BLMPOP", 1, 2, empty, jobs, "LEFT", headers=login) == [jobs, ["job"]]


def test_a_member_exports_each_series_once(cluster):
    assert "moon_cluster_current_epoch" in cluster.admin.metrics()  # metrics() also checks the format.


def test_a_node_as_the_scope(cluster):
    admin = cluster.admin
    for node in cluster.nodes:
        assert f"tcp_port:{node.port}\r" in admin.call("INFO", "server", scope=node.id)
        with node.client() as listener:
            listener.call("SUBSCRIBE", node.id)
            assert admin.call("PUBSUB", "CHANNELS", node.id[:8] + "*", scope=node.id) == [node.id]
        assert "families" in dict(admin.call("CLUSTER", "TAGRULES", "LIST", scope=node.id)["map"])
        for command in ["GET", "a"], ["FLUSHALL"], ["SHUTDOWN"], ["MULTI"], ["CLUSTER", "RESET"], ["CLUSTER", "TAGRULES", "ADD", "a:"]:
            assert "only commands about that node" in admin.call(*command, scope=node.id)["error"]
    for scope in "0" * 40, "everywhere", 7:
        assert admin.ask("/api/v1/command", {"command": ["PING"], "scope": scope}).status == 400


def test_a_forwarded_request_does_not_count_as_local(cluster):
    port = free_port()
    other = cluster.add(args=["--admin-port", port])
    cluster.settle()
    assert "protected" in Admin(port).call("CONFIG", "SET", "dbfilename", "x.rdb", scope=cluster.nodes[2].id)["error"]
    assert cluster.admin.operate(action="remove", node=other.id)["state"] == "done"
    cluster.nodes.remove(other)
    assert other.id not in cluster.primaries[0].view()


def test_rights_and_workspaces_hold_on_other_nodes(cluster):
    admin, far = cluster.admin, cluster.primaries[1]
    workspace = admin.call("WS", "CREATE", "acme")
    admin.call("ACL", "SETUSER", "reader", "on", ">pw", "~key:1*", "+@read", "+info")
    admin.call("ACL", "SETUSER", "tenant", "on", ">pw", "~*", "+@all", f"workspace={workspace}")
    reader, tenant = basic("reader", "pw"), basic("tenant", "pw")
    for key in KEYS:
        reply = admin.call("GET", key, headers=reader)
        assert reply == key if key.startswith("key:1") else "NOPERM" in reply["error"]
    assert "tcp_port" in admin.call("INFO", "server", scope=far.id, headers=reader)
    assert "NOPERM" in admin.call("SLOWLOG", "GET", scope=far.id, headers=reader)["error"]
    assert admin.call("KEYS", "*", scope="cluster", headers=tenant) == []
    assert admin.ask("/api/v1/command", {"command": ["INFO"], "scope": far.id}, tenant).status == 403
    for headers in reader, tenant:
        assert admin.ask("/api/v1/operation", headers=headers).status == 403
        assert admin.ask("/api/v1/operation", {"action": "list", "password": "pw"}, headers).status == 403


def test_an_operation_runs_as_its_user(cluster):
    admin, ops = cluster.admin, basic("ops", "a:b c")
    admin.call("ACL", "SETUSER", "ops", "on", ">a:b c", "~*", "+@all", "-backup.read")
    assert admin.ask("/api/v1/operation", {"action": "backup", "password": "wrong"}, ops).status == 403
    refused = admin.operate(ops, action="backup", password="a:b c")
    assert refused["state"] == "failed" and "ops" in refused["messages"], refused
    assert admin.operate(ops, action="rebalance", dry_run=True, password="a:b c")["state"] == "done"


@pytest.mark.parametrize("body", [
    {}, {"action": "shell"}, {"action": "failover"}, {"action": "drain", "node": "127.0.0.1:1"}, {"action": "backup", "dry_run": True},
    {"action": "rebalance", "dry_run": "yes"}, {"action": "restore", "backup": "../x"}, {"action": "verify", "backup": "--help"},
    {"action": "restore", "backup": "x", "existing": "burn"}, {"action": "restore", "backup": "x", "prefix": "a\0b"},
    {"action": "restore", "backup": "x", "prefix": 5}])
def test_an_operation_takes_nothing_but_its_own_words(cluster, body):
    assert cluster.admin.ask("/api/v1/operation", body).status == 400


def test_back_up_and_restore(cluster):
    admin = cluster.admin
    assert admin.operate(action="backup")["state"] == "done"
    [backup] = json.loads(admin.operate(action="list")["output"])["backups"]
    assert backup["keys"] == len(KEYS) and os.path.isdir(f"{cluster.nodes[2].folder}/backups/{backup['name']}")
    admin.call("DEL", *KEYS[:30])
    assert admin.operate(action="restore", backup=backup["name"], dry_run=True)["state"] == "failed"
    assert admin.operate(action="restore", backup=backup["name"], existing="replace", dry_run=True)["state"] == "done"
    assert admin.call("DBSIZE", scope="cluster") == 30
    assert admin.operate(action="restore", backup=backup["name"], existing="replace")["state"] == "done"
    assert admin.call("MGET", *KEYS) == KEYS


def test_vitals_name_a_blocked_node_and_its_latency(cluster):
    near, far = cluster.primaries

    def vitals(field):
        rows = [dict(row["map"]) for row in cluster.admin.call("CLUSTER", "VITALS")]
        return next(row[field] for row in rows if row["id"] == far.id)

    until(lambda: far.call("GET", "a") is None and far.error("INCRBY", "a", "x") and vitals("p99") > 0 and vitals("errors") > 0, pause=0.05)
    samples = cluster.admin.call("LATENCY", "TIMELINE", scope=far.id)
    time, length, commands, errors, p50, p99, most, memory, keys = next(sample for sample in reversed(samples) if sample[3] and sample[4])
    assert time % 5000 == 0 and length > 0 and commands >= errors and 0 < p50 <= p99 <= most and memory > 0 and keys <= len(KEYS)
    assert all(sample[0] > time for sample in cluster.admin.call("LATENCY", "TIMELINE", time, scope=far.id))
    assert "Unix milliseconds" in near.error("LATENCY", "TIMELINE", "soon")
    with contextlib.closing(far.client()) as sleeper:
        sleeper.send(b'EVAL "while true do end" 0\r\n')
        until(lambda: vitals("waiting") >= 1000, pause=0.05)
        with far.client() as killer:
            until(lambda: killer.call_raw("SCRIPT", "KILL").startswith(b"+"), pause=0.05)
    until(lambda: vitals("waiting") == 0, pause=0.05)


def test_an_operation_is_cancelled_and_ends_with_its_node():
    """The backup store is a socket of this test that never answers, so moonctl keeps waiting."""
    with socket.create_server(("127.0.0.1", 0)) as store:
        variables = ["env", f"AWS_ENDPOINT_URL=http://127.0.0.1:{store.getsockname()[1]}", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"]
        store.settimeout(60)
        with start_with_admin(["--appendonly", "yes", "--admin-backup-url", "s3://bucket/moon"], prefix=variables) as node:
            assert node.admin.ask("/api/v1/operation", {"action": "backup"}).body["operation"]["state"] == "running"
            first = store.accept()[0]
            assert node.admin.ask("/api/v1/operation", {"action": "backup"}).status == 409
            node.admin.ask("/api/v1/operation", method="DELETE")
            until(lambda: node.admin.ask("/api/v1/operation").body["operation"]["state"] == "cancelled", pause=0.05)
            assert node.admin.ask("/api/v1/operation", {"action": "backup"}).status == 200
            second = store.accept()[0]
        for connection in first, second:
            with connection:
                connection.settimeout(60)
                while connection.recv(4096):  # recv() returns nothing once moonctl has exited.
                    pass


def check_trace(trace, nearest):
    """Checks the trace of a vector search: layers only descend, every step starts from an earlier one, and the walk visits the nearest
    vector."""
    steps = dict(trace["map"])["steps"]
    assert steps[0][1] > 0 and steps[0][2] == -1 and steps[-1][1] == 0
    for at, (name, layer, origin, _, _) in enumerate(steps[1:], 1):
        assert layer <= steps[at - 1][1] and origin < at
        if origin >= 0:
            assert steps[origin][4] and (steps[origin][1] == layer or (steps[origin][1], steps[origin][0]) == (layer + 1, name))
    assert min((float(step[3]["double"]), step[0]) for step in steps if step[1] == 0)[1] == nearest


def test_traces_and_settings_of_one_node():
    draw = random.Random(1)
    vectors = [struct.pack("<8f", *(draw.gauss(0, 1) for _ in range(8))) for _ in range(4500)]
    with start_with_admin(shards=1) as node:
        client, admin = node.client(), node.admin
        workspace, tenant = admin.call("WS", "CREATE", "acme"), basic("tenant", "pw")  # A workspace's keys must be shown without its prefix.
        admin.call("ACL", "SETUSER", "tenant", "on", ">pw", "~*", "+@all", f"workspace={workspace}")
        admin.call("ACL", "SETUSER", "narrow", "on", ">pw", "~other:*", "+@all", f"workspace={workspace}")
        client.call("AUTH", "tenant", "pw")
        client.call("FT.CREATE", "ix", "SCHEMA", "t", "TAG", "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 8, "DISTANCE_METRIC", "L2")
        query = {"base64": base64.b64encode(vectors[7]).decode()}
        assert dict(admin.call("FT.TRACE", "ix", "v", query, headers=tenant)[0]["map"])["steps"] == []
        assert "NOPERM" in admin.call("FT.TRACE", "ix", "v", query, headers=basic("narrow", "pw"))["error"]
        assert "Unknown Index" in admin.call("FT.TRACE", "ix", "v", query)["error"]
        client.pipeline([command for n, v in enumerate(vectors) for command in (("HSET", f"d{n}", "v", v), ("VADD", "set", "FP32", v, f"d{n}"))])
        for command in ["FT.TRACE", "ix", "v", query], ["VSIM", "set", "ELE", "d7", "TRACE"]:
            def trace(command=command):
                reply = admin.call(*command, headers=tenant)
                return reply[0] if isinstance(reply, list) else reply
            until(lambda: dict(trace()["map"])["linked"] == len(vectors), pause=0.05)
            check_trace(trace(), "d7")
        for command, error in [(["FT.TRACE", "no", "v", query], "Unknown Index"), (["FT.TRACE", "ix", "t", query], "no such vector field"),
                               (["FT.TRACE", "ix", "v", "short"], "DIM"), (["FT.TRACE", "ix", "v", query, "EF_RUNTIME", 0], "1 to 200"),
                               (["VSIM", "set", "ELE", "d7", "TRACE", "TRUTH"], "neither")]:
            assert error in admin.call(*command, headers=tenant)["error"]

        settings = {row["name"]: row for row in admin.ask("/api/v1/settings").body["settings"]}
        assert settings["appendfsync"]["default"] == "everysec" and "always" in settings["appendfsync"]["choices"]
        assert {row["mode"] for row in settings.values()} >= {"live", "start", "ignored"}
        assert all(row["meaning"] for row in settings.values() if row["mode"] in ("live", "start"))
        assert admin.ask("/api/v1/command", {"command": ["PING"], "scope": "0" * 40}).status == 400


def test_a_renamed_command_does_not_open_the_operations_to_everybody():
    with start_with_admin(["--rename-command", "BACKUP.STATE", ""]) as node:
        node.admin.call("ACL", "SETUSER", "guest", "on", ">pw", "+ping")
        assert node.admin.ask("/api/v1/operation", {"action": "list"}, basic("guest", "pw")).status == 403

"""Tests the console of a replica in a cluster of three groups. It must reach all keys, report problems, and operate the cluster."""
import signal

import pytest
from playwright.sync_api import expect

from driver import attach
from moonlib.across import PROXY, apart
from moonlib.cluster import start_cluster
from moonlib.resp import encode
from moonlib.server import free_port
from moonlib.together import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

ARGS = ["--appendonly", "yes", "--cluster-node-timeout", 15000]
# Records when a text first appears, by the page's own clock, so that a slow test process does not distort the time.
WATCH = """text => new MutationObserver(() => { if (document.body.textContent.includes(text)) window.shownAt ??= Date.now(); })
    .observe(document.body, {subtree: true, childList: true, characterData: true})"""


@pytest.fixture(name="cluster")
def fixture_cluster(ui):
    with start_cluster(primaries=3, shards=1, args=ARGS) as cluster:
        for primary in cluster.primaries[1:]:
            cluster.add(primary)
        ui.node = attach(cluster.add(cluster.primaries[0], args=[*ARGS, "--admin-port", free_port()]).server)
        cluster.settle()
        until(lambda: all(node.info()["copies_min"] == "2" for node in cluster.nodes), pause=0.1)
        yield cluster
        ui.page.close()


def address(node):
    return f"127.0.0.1:{node.port}"


def everywhere(ui, *words):
    return ui.node.admin.call(*words, scope="cluster")


def test_all_keys_and_the_figures_of_all_nodes(ui, cluster):
    third = cluster.primaries[2]
    everywhere(ui, "MSET", "a", "far away", *(word for n in range(300) for word in (f"tmp:{n}", n)))
    ui.open("browser?match=a")
    ui.main.get_by_role("treeitem").click()
    expect(ui.main.get_by_label("Value")).to_have_value("far away")
    ui.fill("Value", "edited")
    ui.click("Save")
    ui.sees("Saved")
    assert third.call("GET", "a") == b"edited"
    third.call("EXPIRE", "a", 9000)
    ui.click("Rename")
    ui.submit("Rename", {"New name": "b"})
    assert cluster.primaries[0].call("TTL", "b") > 8000 and third.call("EXISTS", "a") == 0
    ui.open("browser?match=tmp")
    ui.sees("300 keys · scan complete")
    ui.main.get_by_role("tree").press("Space")
    ui.click("Delete…")
    ui.submit("Delete 300 keys")
    assert everywhere(ui, "DBSIZE") == 1

    third.call("MQ", "CREATE", "{a}mail")
    third.call("GRAPH.QUERY", "{a}sky", "CREATE (:Moon {name: 'Io'})")
    for view, text in ("queues", "{a}mail"), ("graph", "(:Moon {name: Io})"):
        ui.open(view)
        ui.sees(text)
    ui.open("console")
    ui.run("SET a 1\nDBSIZE")
    ui.sees("(integer) 4")

    ui.open("overview")
    expect(ui.card("Nodes").get_by_role("row")).to_have_count(7)
    until(lambda: third.error("LPUSH", "a", 1) and "µs" in ui.card("Nodes").get_by_role("row", name=address(third)).inner_text(), pause=0.2)
    ui.sees("has joined", card="Events")
    ui.audit("cluster-overview")
    ui.open("memory")
    ui.click("Track for 30 s")
    ui.sees("tracking since")
    until(lambda: third.call("GET", "a") and address(third) in ui.card("Hot keys").inner_text(), pause=0.2)
    ui.open(f"settings?filter=slower-than&node={third.id}")
    ui.click("Edit slowlog-log-slower-than")
    ui.submit("Apply", {"slowlog-log-slower-than": "0"})
    third.call("STRLEN", "a")
    third.call("CONFIG", "SET", "slowlog-log-slower-than", 10_000_000)
    ui.open("activity")
    expect(ui.card("Slow log").get_by_role("row", name="STRLEN a")).to_contain_text(address(third))
    ui.open("changes")
    ui.click("New slot")
    ui.submit("Create", {"Name": "audit"})
    ui.sees("auditthe cluster", card="Slots")
    until(lambda: third.call("SET", "a", "streamed") and "streamed" in ui.card("Live changes").inner_text(), pause=0.3)


def test_trouble_is_named_on_every_page(ui, cluster):
    _, second, third = cluster.primaries
    health = ui.page.get_by_role("status", name="Health")
    ui.open("help")
    expect(health).to_have_text("Healthy")
    with second.client() as busy, second.client() as killer:
        busy.send(b'EVAL "while true do end" 0\r\n')
        ui.sees(f"{address(second)} has been blocked", card="Problems")
        until(lambda: killer.call_raw("SCRIPT", "KILL").startswith(b"+"), pause=0.1)
    expect(health).to_have_text("Healthy")

    second.call("CONFIG", "SET", "maxmemory", 1, "LOCAL")
    expect(ui.card("Problems")).to_contain_text(f"{address(second)}: memory is full and writes are refused (memory-full)", timeout=30000)
    expect(health).to_have_text("Outage")
    second.call("CONFIG", "SET", "maxmemory", 0, "LOCAL")
    expect(health).to_have_text("Healthy")

    [replica] = cluster.replicas_of(third)
    replica.signal(signal.SIGSTOP)
    ui.sees(f"{address(replica)} does not answer", card="Problems")
    expect(health).to_have_text("Degraded")
    ui.page.evaluate(WATCH, f"Primary {address(third)} does not answer")
    third.kill()
    killed = ui.page.evaluate("Date.now()")
    shown = ui.page.wait_for_function("() => window.shownAt").json_value()
    print(f"the killed primary showed after {shown - killed} ms")
    ui.sees("No replica can take over", card="Problems")
    expect(health).to_have_text("Outage")
    ui.open("cluster")
    ui.sees("4 of 6", card="Nodes online")
    ui.audit("cluster-outage")
    ui.open("activity")
    ui.sees("Without", card="Slow log")
    # Bound the delay by the number of the page's polls. A wall-clock limit would fail at random on a machine that withholds its CPUs.
    assert ui.page.evaluate("""([from, to]) => performance.getEntriesByType('resource')
        .filter(e => e.name.endsWith('/batch') && e.startTime + performance.timeOrigin > from && e.startTime + performance.timeOrigin < to).length""",
                            [killed, shown]) <= 4


def test_rebalance_fail_over_and_change_the_shape(ui, cluster):
    first, second, third = cluster.primaries
    everywhere(ui, "MSET", *(word for n in range(500) for word in (f"key:{n}", n)))
    fourth = cluster.add()
    cluster.settle()
    ui.open("cluster")
    ui.click("Rebalance")
    expect(ui.dialog.get_by_role("group", name="Plan")).to_contain_text(address(fourth))
    assert fourth.call("DBSIZE") == 0
    ui.audit("cluster-plan")
    ui.submit("Rebalance")
    ui.sees("Rebalance: done", card="Operation")
    expect(ui.card("Nodes").get_by_role("cell", name="4,096", exact=True)).to_have_count(4)
    assert fourth.call("DBSIZE") > 50
    ui.audit("cluster")

    for button, primary, shown in ("Fail over", second, "Failover: done"), ("Drain", third, "Drain: done"):
        ui.click(f"{button} {address(primary)}")
        ui.submit(button)
        ui.sees(shown, card="Operation")
        until(lambda primary=primary: primary.call("ROLE")[0] == b"slave")

    ui.click("Change the shape")
    ui.fill("Primaries", "3", ui.dialog)
    ui.click("Show the plan", ui.dialog)
    expect(ui.dialog.get_by_role("group", name="Plan")).to_contain_text("slots")
    ui.submit("Declare this shape")
    ui.sees("done", card="Jobs of the agent")
    until(lambda: first.info()["size"] == "3", pause=0.2)
    assert everywhere(ui, "DBSIZE") == 500


def test_back_up_and_restore_as_a_user_with_a_password(ui, cluster):
    everywhere(ui, "MSET", *(word for n in range(500) for word in (f"key:{n}", n)))
    cluster.primaries[0].call("ACL", "SETUSER", "ops", "on", ">sesame", "~*", "&*", "+@all")
    until(lambda: ui.node.admin.call("ACL", "GETUSER", "ops"))
    ui.open("backups")
    ui.click("default", ui.page)
    ui.submit("Log in", {"User": "ops", "Password": "sesame"})
    ui.sees("Log out")
    ui.click("Back up")
    expect(ui.dialog.get_by_role("group", name="Plan")).to_contain_text(address(cluster.primaries[2]))
    ui.submit("Back up", {"Your password": "sesame"})
    ui.sees("Backup: done", card="Operation")
    ui.sees("3 groups500", card="Kept backups")
    ui.audit("backups")
    everywhere(ui, "DEL", *(f"key:{n}" for n in range(100)))
    ui.click("Restore")
    ui.submit("Show the plan", {"Your password": "sesame"}, refused="--replace")
    ui.dialog.get_by_label("Keys that are there now").select_option("replace")
    ui.click("Show the plan", ui.dialog)
    expect(ui.dialog.get_by_role("group", name="Plan")).to_contain_text("a cluster of 3 primaries")
    assert everywhere(ui, "DBSIZE") == 400
    ui.submit("Restore")
    ui.sees("Restore: done", card="Operation")
    assert everywhere(ui, "DBSIZE") == 500


def test_transactions_across_nodes(ui):
    with start_cluster(primaries=3, shards=1, args=[*ARGS, *PROXY]) as cluster:
        front = cluster.add(args=[*ARGS, *PROXY, "--admin-port", free_port()])
        ui.node = attach(front.server)
        cluster.settle()
        cluster.wait_ok()
        ui.open("transactions")
        ui.sees("No part is waiting")
        for node in cluster.nodes:
            node.call("DEBUG", "HOLD-COMMITS", "APPLY" if node is front else "ASK")
        with front.client() as client:
            client.send(encode(["MSET", *(word for key in apart() for word in (key, 1))]))
            ui.sees("prepared", card="Unfinished parts")
            ui.sees("shows the way out", card="Unfinished parts")
            ui.audit("transactions-across")
            for node in cluster.nodes:
                node.call("DEBUG", "HOLD-COMMITS", "NONE")
            client.read_raw()
            client.call("SUNIONSTORE", *(f"jobs:{n}" for n in range(10)))
        ui.sees("No part is waiting")
        ui.sees("jobs:", card="Keys that cross nodes")
        ui.page.close()

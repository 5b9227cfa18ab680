"""The views of transactions, workspaces, queues, history and the change stream."""
import pytest
import redis
from playwright.sync_api import expect

from driver import start_node
from moonlib.together import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_node("--appendonly", "yes") as node:
        yield node


def test_transactions(ui, db):
    with redis.Redis("127.0.0.1", ui.node.port, client_name="checkout", single_connection_client=True, socket_timeout=100) as app:
        app.execute_command("TXN BEGIN")
        app.incr("stock")
        db.set("stock", 5)
        with pytest.raises(redis.ResponseError, match="TXNCONFLICT"):
            app.execute_command("TXN COMMIT")
        app.execute_command("TXN BEGIN")
        app.incr("stock")
        ui.open("transactions")
        ui.sees("100 %", card="Conflicts")
        ui.sees("checkout", card="Open transactions")
        ui.sees("60 s", card="Limits")
        ui.audit("transactions")
        ui.click("Disconnect")
        ui.submit("Disconnect")
        ui.sees("No transaction is open")
    assert db.get("stock") == b"5"
    ui.main.get_by_role("link", name="Try one").click()
    ui.click("Run")
    ui.sees("(integer) 3")
    assert not db.exists("example:stock")


def test_workspaces(ui, db):
    ui.open("workspaces")
    ui.click("New workspace")
    ui.submit("Create", {"Name": "<b>acme", "Token": "hunter2", "Keys": "1,000", "Memory": "64 MiB"})
    [(acme, _, _)] = db.execute_command("WS LIST")
    db.pipeline(transaction=False).execute_command("WS AUTH", acme, "hunter2").set("plan", "pro").execute()
    db.connection_pool.disconnect()
    ui.sees("1 of 1,000")
    ui.click("Quotas")
    ui.submit("Save", {"Keys": "many"}, refused="ERR")
    ui.submit("Save", {"Keys": "2", "Commands a second": "500"})
    ui.sees("of 64 MiB500/s")
    ui.audit("workspaces")
    ui.main.get_by_role("link", name="<b>acme").click()
    ui.sees("<b>acme ▸", card="Key list")
    db.pipeline(transaction=False).execute_command("WS AUTH", acme, "hunter2").execute_command("GRAPH.QUERY", "g", "RETURN 7").execute()
    db.connection_pool.disconnect()
    ui.open("activity")
    ui.sees("GRAPH.QUERY g RETURN ?<b>acme", card="Costliest queries")
    ui.open("console")
    ui.run(f"WS AUTH {acme.decode()} hunter2\nSTRLEN plan")
    ui.sees("(integer) 3")
    assert "hunter2" not in ui.page.evaluate("JSON.stringify(localStorage) + document.body.innerText")
    ui.open("workspaces")
    ui.click("Drop")
    ui.submit("Drop")
    ui.sees("No workspace found")
    assert not db.keys("*plan")


def test_queues(ui, db):
    ui.open("queues")
    ui.click("New queue")
    ui.submit("Create", {"Name": "mail", "Deliveries (0: no limit)": "1", "Lease in ms": "3600000"})
    ui.click("Push")
    ui.submit("Push", {"Fields": "note a lamp"}, refused="quotes")
    ui.submit("Push", {"Fields": 'note "a lamp\\xff" delay 5'})
    ui.sees("a lamp\\xff", card="Next messages")
    [(sent, fields)] = db.execute_command("MQ POP mail")
    assert fields == [b"note", b"a lamp\xff", b"delay", b"5"]
    db.execute_command("MQ NACK mail", sent)
    db.execute_command("MQ PUSH mail order 18")
    ui.sees("a lamp", card="Dead letters")
    ui.audit("queues")
    ui.click("Replay")
    ui.submit("Replay")
    ui.open("browser?key=mail")
    ui.main.get_by_label("Type").select_option("queue")
    ui.sees("2 ready", card="Next messages")
    ui.click("Settings")
    ui.submit("Save", {"Length (0: no limit)": "2"})
    ui.audit("browser-queue")
    ui.click("Push")
    ui.submit("Push", {"Fields": "order 19"}, refused="QUEUEFULL")
    ui.open("queues")
    ui.click("Drop")
    ui.submit("Drop")
    ui.sees("No queue found")


def test_history(ui, db):
    ui.open("history")
    ui.click("New rule")
    ui.submit("Save", {"Prefix": "price:*", "Keep for": "3 h"}, refused="not a pattern")
    ui.submit("Save", {"Prefix": "price:"})
    ui.sees("price:3 h")
    times = []
    for command in ("HSET price:tea cup cheap", "HSET price:tea cup dear", "DEL price:tea"):
        db.execute_command(command)
        times.append(db.execute_command("TEMPORAL.SNAPSHOT_AT"))
    ui.open("browser?key=price:tea")
    ui.main.get_by_role("link", name="History").click()
    ui.click("After")
    ui.sees("did not exist", card="Value")
    ui.click("Before")
    ui.sees("dear", card="Value")
    ui.sees("for 1 key")
    ui.audit("history")
    ui.fill("Time", str(times[0]))
    ui.click("Read")
    ui.sees("cheap", card="Value")
    ui.click("Read")  # The field now shows the time as a date.
    ui.click("Restore")
    ui.submit("Restore")
    assert db.hgetall("price:tea") == {b"cup": b"cheap"}
    ui.click("Remove")
    ui.submit("Remove")
    ui.sees("No history is kept")


def test_change_stream(ui, db):
    ui.open("changes")
    ui.click("New slot")
    ui.submit("Create", {"Name": "warehouse"})
    ui.sees("warehouse", card="Slots")
    ui.fill("Key prefix", "cart:")
    ui.click("Filter")
    ui.sees("Waiting for a write to cart:")
    db.set("unrelated", 1)
    db.hset("cart:1", "item", b"<b>\xff")
    ui.sees("<b>\\xff", card="Live changes")
    expect(ui.main).not_to_contain_text("unrelated")
    ui.audit("changes")
    ui.click("JSON")
    ui.sees('"command": "HSET"')
    ui.submit("Close")
    for _ in range(100):
        db.mset({f"cart:n{n}": n for n in range(200)})
    ui.sees("falling behind")
    ui.click("Skip to now")
    ui.sees("Waiting for a write")
    db.set("cart:last", 1)
    ui.sees("cart:last")
    ui.click("Drop")
    ui.submit("Drop")
    assert db.execute_command("CDC.SLOT LIST") == []


def test_channels_are_listed_heard_and_published_to(ui, db):
    with db.pubsub(ignore_subscribe_messages=True) as theirs:
        theirs.subscribe("news.sky")
        theirs.ssubscribe("orders")
        ui.open("pubsub")
        ui.sees("2 channels, 0 patterns", card="Channels")
        ui.fill("Channel, or a pattern such as news.*", "news.*")
        ui.click("Listen")
        ui.sees("Waiting for a message")
        db.publish("news.sea", b"<b>tide</b>\xff")
        ui.sees(r"<b>tide</b>\xff", card="Messages")
        ui.click("Publish", ui.card("Channels"))
        ui.submit("Publish", {"Message": '{"moon": "full"}'})
        assert next(theirs.listen())["data"] == b'{"moon": "full"}'
        ui.sees("2 received")
        ui.audit("pubsub")
        ui.click("Listen", ui.card("Channels").get_by_role("row", name="orders"))
        ui.sees("Waiting for a message")
        for n in range(300):
            db.spublish("orders", n)
        ui.sees("300 received, the last 200 kept")
        ui.click("Stop")
        until(lambda: db.pubsub_shardnumsub("orders") == [(b"orders", 1)])


def test_an_example_of_the_manual_can_be_pasted(ui, db):
    ui.open("console")
    ui.run("> RPUSH pasted a \\\n  b")
    ui.sees("(integer) 2")
    assert db.lrange("pasted", 0, -1) == [b"a", b"b"] and db.delete("pasted")

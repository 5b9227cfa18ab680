"""Every view shows the node's data and writes to it, without and with a login."""
import urllib.request

import pytest
from playwright.sync_api import expect
from shop_data import load

from driver import start_node
from moonlib.packages import CONSOLE
from moonlib.together import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

VIEWS = {"overview": "XADD", "cluster": "not in a cluster", "browser?key=orders": "shipping", "search": "Vector map", "backups": "keeps no WAL",
         "memory": "product:*", "activity": "shop", "settings": "appendfsync", "help": "ACL SETUSER",
         "queues": "No queue found", "history": "No history is kept", "changes": "appendonly yes", "transactions": "No transaction is open",
         "workspaces": "No workspace found", "pubsub": "No channel has a subscriber"}


def test_overview_is_small_and_live(ui, db):
    ui.open("overview")
    ready = ui.page.wait_for_function("() => document.querySelector('.tile') && performance.now()").json_value()
    first = ui.page.evaluate("performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0)")
    files = [path.relative_to(CONSOLE / "dist") for path in (CONSOLE / "dist").rglob("*.*")]
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    total = sum(len(opener.open(urllib.request.Request(f"{ui.node.url}/ui/{file}", headers={"Accept-Encoding": "br"})).read()) for file in files)
    print(f"first view: {first / 1024:.0f} KiB, figures after {ready:.0f} ms; all files: {total / 1024:.0f} KiB")
    assert 0 < first < 150 * 1024 and total <= 600 * 1024
    db.set("one more", 1)
    ui.sees(f"{db.dbsize():,}", card="Keys")
    until(lambda: db.get("one more") and "p99" in ui.card("Latency").inner_text(), pause=0.3)
    ui.audit("overview")
    ui.click("Table", ui.card("Throughput"))
    expect(ui.card("Throughput").get_by_role("table")).to_be_visible()


def test_browser(ui):
    ui.open("browser?key=orders")
    ui.sees("shipping")
    ui.main.get_by_role("treeitem", name="category:").click()
    ui.sees("setcategory:books")
    ui.audit("browser")
    ui.click("New key")
    ui.audit("dialog")


def test_the_console_keeps_no_secret(ui):
    ui.open("console")
    secret = ["WS CREATE x TOKEN hush ID none", "WS CREATE x TOKN hush", "ACL DRYRUN default AUTH hush", "AUHT hush", "CONFIG SET requirepas hush"]
    plain = ["CONFIG SET hz 10", "ECHO token"]
    ui.run("\n".join(secret + plain))
    until(lambda: "ECHO token" in ui.page.evaluate("JSON.stringify(localStorage)"))
    stored = ui.page.evaluate("JSON.stringify(localStorage)")
    assert "hush" not in stored and all(line in stored for line in plain)
    ui.sees("WS CREATE x ••••••")


def test_console(ui, db):
    ui.open("console")
    ui.run('# a comment\r\n1798188825.000001 [0 127.0.0.1:5] "SET" "a b" "\\xff\\n\\"é"\r\n  INCRBY \'it\\\'s\' 9223372036854775807')
    ui.sees("(integer) 9223372036854775807")
    assert db.get("a b") == b'\xff\n"\xc3\xa9' and db.exists("it's")
    ui.run('SET a "b')
    ui.sees("A quote is not closed")
    ui.run('FT.EXPLAIN products "tent @price:[1 50]"\nFT.SEARCH products tent RETURN 2 title price LIMIT 0 3')
    expect(ui.main.get_by_role("columnheader", name="price")).to_be_visible()
    editor = ui.main.get_by_label("Command", exact=True)
    editor.press_sequentially("hge")
    ui.sees("HGETALL")
    ui.audit("console")
    editor.press("Tab")
    ui.sees("HGET key field")
    ui.run("AUTH nobody hunter2\nSUBSCRIBE news")
    until(lambda: db.publish("news", "<b>bold</b>"))
    ui.sees("<b>bold</b>", card="Messages")
    assert "hunter2" not in ui.page.evaluate("JSON.stringify(localStorage) + document.body.innerText")
    editor.press("ArrowUp")
    expect(editor).to_have_text("SUBSCRIBE news")
    ui.run("SELECT 3\nBLPOP nothing 0")
    ui.sees("db 3 ›")
    ui.click("Stop")
    ui.run("CLIENT INFO")
    ui.sees(" db=3 ")
    ui.run("flushall")
    ui.submit("Cancel")
    assert db.dbsize()


def test_search(ui, db):
    ui.open("search")
    ui.sees("2,000 of 2,000", card="Vector map")
    ui.click("Similar")
    expect(ui.card("Vector").get_by_role("link")).to_have_count(10)
    ui.main.evaluate("main => main.scrollTo(0, 0)")
    ui.audit("search")
    db.hset("product:7", "title", "Orrery")
    ui.main.get_by_label("Query").fill("orrery")
    ui.click("Search")
    ui.sees("Orreryproduct:7", card="Words")
    ui.click("Table")
    ui.sees("1–1 of 1", card="Documents")
    db.hset("doc:1", "title", "Hello")
    ui.click("New index")
    ui.submit("Create", {"Name": "second"})
    ui.sees("Hello", card="Documents")
    ui.click("Drop")
    ui.submit("Drop")
    assert len(db.execute_command("FT._LIST")) == 1 and db.exists("doc:1")


def test_graph(ui, db):
    ui.open("graph")
    ui.sees("30 nodes · 29 edges")
    ui.click("Saturn")
    ui.sees("← ORBITSTitan", card="Node")
    ui.audit("graph")
    ui.click("Only its neighbours")
    ui.sees("9 nodes · 8 edges")
    ui.fill("Cypher query", "CREATE (n:Comet {name: '<i>Halley'}) RETURN n")
    ui.click("Run")
    expect(ui.main.get_by_role("alert")).to_be_visible()
    ui.click("Allow writes")
    ui.click("Run")
    ui.sees("(:Comet {name: <i>Halley})", card="Rows")


def test_memory(ui, db):
    ui.open("memory")
    ui.sees("product:*2,000", card="Prefixes")
    ui.click("Track for 30 s")
    ui.sees("tracking since")
    db.zrange("bestsellers", 0, -1)
    ui.sees("bestsellers", card="Hot keys")
    ui.audit("memory")
    ui.click("category:*")
    ui.click("category:books")
    ui.sees("category:books", card="Key")


def test_slow_log_and_clients(ui, db):
    ui.node.client().call("CLIENT", "SETNAME", "idler")
    db.config_set("slowlog-log-slower-than", 0)
    db.sunion("category:books", "category:optics")
    db.config_set("slowlog-log-slower-than", 10_000)
    ui.open("activity")
    ui.sees("SUNION category:books", card="Slow log")
    ui.audit("activity")
    ui.click("Disconnect", ui.main.get_by_role("row", name="idler"))
    ui.submit("Disconnect")
    until(lambda: "idler" not in str(db.client_list()))


def test_settings_users_and_help(ui, db):
    ui.open("help")
    ui.fill("Filter commands", "expiration")
    ui.sees("key [EX seconds | PX milliseconds |")
    ui.audit("help")
    ui.page.keyboard.press("Control+k")
    ui.page.keyboard.type("maxmem")
    expect(ui.dialog).to_contain_text("maxmemory-policy")
    ui.page.keyboard.press("Enter")
    ui.click("Edit maxmemory")
    ui.submit("Apply", {"maxmemory": "much"}, refused="maxmemory")
    ui.submit("Apply", {"maxmemory": " 1GB "})
    assert db.info()["maxmemory"] == 2**30
    ui.sees("1 GiB0", card="Settings")
    ui.audit("settings")
    ui.fill("Filter settings", "")
    ui.click("Without effect")
    expect(ui.main.get_by_role("row", name="activerehashing")).to_contain_text("no effect")
    ui.click("Users")
    ui.click("New user")
    ui.submit("Save", {"Name": "reports", "Password": "two words"})
    ui.click("Edit", ui.main.get_by_role("row", name="reports"))
    ui.submit("Save", {"Rules": "on ~cart:* +get (~orders +xlen)"})
    reports = ui.node.client()
    reports.call("AUTH", "reports", "two words")
    assert reports.call("XLEN", "orders") == 2000 and "NOPERM" in str(reports.call_raw("GET", "other"))
    ui.audit("users")


def test_login(ui):
    with start_node() as ui.node:
        load(ui.node.db, 50)
        ui.node.db.execute_command("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")
        ui.node.db.config_set("requirepass", "sesame")
        ui.open("overview")
        ui.log_in("", "wrong")
        expect(ui.main.get_by_role("alert")).to_be_visible()
        ui.audit("login")
        ui.log_in("", "sesame")
        ui.sees("Healthy")
        for address, text in VIEWS.items():
            ui.open(address)
            ui.sees(text)
        ui.open("console")
        ui.run("INCR visits")
        ui.sees("(integer) 1")
        assert len(ui.problems) == 1 and "401" in ui.problems.pop()  # The wrong password caused this problem.

        ui.click("Log out", ui.page)
        ui.log_in("reader", "pw")
        ui.sees("reader")  # The page has reloaded.
        ui.open("overview")
        ui.sees("may not see the figures")
        ui.open("browser?key=visits")
        ui.click("Save")
        ui.sees("NOPERM")
        ui.node.db.acl_deluser("reader")
        ui.sees("Log in to")
        ui.page.close()
        ui.problems = [problem for problem in ui.problems if "status of 40" not in problem]


def test_the_console_reconnects_after_a_restart(ui):
    with start_node() as ui.node:
        ui.open("overview")
        ui.sees("Healthy")
    ui.sees("Disconnected")
    with start_node("--admin-port", ui.node.url.rpartition(":")[2]) as again:
        ui.sees(f"primary on port {again.port}")
        ui.page.close()
    ui.problems = [problem for problem in ui.problems if "Failed to load resource" not in problem]

"""Tests the console's Browser view. An edit must change what was intended and nothing else."""
import json

import pytest
from playwright.sync_api import expect

from driver import start_node
from moonlib.together import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

SCROLL = """async tree => {
    const frames = [];
    for (let i = 0, last = performance.now(); i < 120; i++) {
        tree.scrollTop += 120;
        await new Promise(requestAnimationFrame);
        frames.push(-last + (last = performance.now()));
    }
    return frames.sort((a, b) => a - b);
}"""


@pytest.mark.parametrize("value", [b"\xff\x00\\x41\"", b"a\r\nb", "\ufeff007 é\n".encode()])
def test_saving_a_string_keeps_its_bytes_and_ttl(ui, db, value):
    db.set("text", value, ex=9000)
    ui.open("browser?key=text")
    ui.fill("Value", ui.main.get_by_label("Value").input_value() + "!")
    ui.click("Hex")
    ui.click("Save")
    ui.sees("Saved")
    assert db.get("text") == value + b"!" and db.ttl("text") > 0


def test_json_keeps_its_digits_and_a_concurrent_write_is_not_lost(ui, db):
    db.set("json", '{"id":12345678901234567890,"a, b":[]}')
    ui.open("browser?key=json")
    ui.click("Format JSON")
    expect(ui.main.get_by_label("Value")).to_have_value('{\n  "id": 12345678901234567890,\n  "a, b": []\n}')
    db.set("json", "theirs")
    ui.click("Save")
    ui.sees("the value has changed")
    assert db.get("json") == b"theirs"


def test_a_document_is_created_and_edited_by_path(ui, db):
    ui.open("browser?match=new")
    ui.click("New key")
    ui.click("json", ui.dialog)
    ui.submit("Create", {"Name": "new:document", "Value": '{"id":12345678901234567890,"a":[1]}'})
    expect(ui.main.get_by_label("Value")).to_have_value('{\n  "id": 12345678901234567890,\n  "a": [\n    1\n  ]\n}')
    ui.fill("Path", "$.a[0]")
    ui.click("Open")
    expect(ui.main.get_by_label("Value")).to_have_value("1")
    ui.fill("Value", '"two"')
    ui.click("Save")
    ui.sees("Saved")
    assert db.eval("return redis.call('JSON.GET', KEYS[1])", 1, "new:document") == b'{"id":12345678901234567890,"a":["two"]}'
    expect(ui.main.get_by_role("button", name="Save")).to_be_enabled()
    db.execute_command("JSON.SET", "new:document", "$.a[0]", 3)
    ui.click("Save")
    ui.sees("the value has changed")
    db.delete("new:document")


def test_a_long_value_comes_as_a_file(ui, db):
    value = bytes(range(256)) * 12_000
    db.set("long", value)
    ui.open("browser?key=long")
    expect(ui.main.get_by_role("button", name="Save")).to_be_disabled()
    with ui.page.expect_download() as download:
        ui.click("Download")
    assert download.value.path().read_bytes() == db.getdel("long")


@pytest.mark.parametrize(("kind", "first", "change", "read", "expected"), [
    ("hash", {"Field": "f", "Value": "1"}, {"Value": "007"}, "HGET {} f", b"007"),
    ("list", {"Element": "a"}, {"Element": "b"}, "LINDEX {} 0", b"b"),
    ("set", {"Member": "a"}, {"Member": "b"}, "SMISMEMBER {} a b", [0, 1]),
    ("zset", {"Member": "a", "Score": "1"}, {"Score": " 2.5\n"}, "ZCOUNT {} 2.5 2.5", 1),
    ("stream", {"Fields and values": 'f "a b"'}, None, "XLEN {}", 1),
    ("vectorset", {"Element": "a", "Vector": "[1, 0.5]"}, {"Attributes": '{"n":1}'}, "VGETATTR {} a", b'{"n":1}'),
    ("array", {"Index": "18446744073709551614", "Value": "a"}, {"Value": "b"}, "ARGET {} 18446744073709551614", b"b"),
])
def test_create_edit_and_remove(ui, db, kind, first, change, read, expected):
    key = f"new:{kind}"
    ui.open("browser?match=new")
    ui.click("New key")
    ui.click(kind, ui.dialog)
    ui.submit("Create", {"Name": key, **first, "Time to live": "2 H"})
    if change:
        ui.click("Edit")
        ui.submit("Save", change)
        expect(ui.main.get_by_role("cell", name=next(iter(change.values())).strip(), exact=True)).to_be_visible()
    assert db.execute_command(*read.format(key).split()) == expected and db.ttl(key) > 3600
    ui.click("Remove")
    ui.submit("Remove")
    assert (db.xlen(key) if kind == "stream" else db.exists(key)) == 0


@pytest.mark.parametrize(("create", "theirs", "label"), [
    ("HSET edited f 1", "HSET edited f 2", "Value"),
    ("RPUSH edited 1", "LPUSH edited 2", "Element"),
    ("SADD edited 1 2", "SREM edited 1", "Member"),
    ("ZADD edited -inf m", "ZADD edited 1e300 m", "Score"),
    ("ZADD edited 0.1 m 5 n", "ZREM edited m", "Score"),
    ("VADD edited VALUES 2 1 0 e", 'VSETATTR edited e {"n":2}', "Attributes"),
    ("ARSET edited 3 a", "ARSET edited 3 b", "Value"),
    ("TS.ADD edited 5 1e-7", "TS.ADD edited 5 2 ON_DUPLICATE LAST", "Value"),
])
def test_an_edit_fails_if_the_item_has_changed_or_the_key_is_gone(ui, db, create, theirs, label):
    mine = {label: "{}" if label == "Attributes" else "7"}
    db.execute_command(*create.split())
    ui.open("browser?key=edited")
    ui.click("Edit")
    db.execute_command(*theirs.split())
    before = db.dump("edited")
    ui.submit("Save", mine, refused="has changed")
    assert db.dump("edited") == before
    db.delete("edited")
    ui.submit("Save", refused="has expired or was deleted")
    assert not db.exists("edited")
    db.execute_command(*create.split())
    ui.submit("Save")
    db.delete("edited")


def test_adding_brings_no_key_back(ui, db):
    db.hset("session", "user", 1)
    ui.open("browser?key=session")
    ui.click("Add field")
    db.delete("session")
    ui.submit("Add", {"Field": "role", "Value": "admin"}, refused="has expired or was deleted")
    assert not db.exists("session")


def test_the_tree_of_a_document(ui, db):
    def row(path):
        return ui.card("Tree").get_by_role("group", name=path, exact=True)

    odd = r'$["a \"b\", [c]:\\"]'
    db.execute_command("JSON.SET", "tree", "$", r'{"id":12345678901234567890,"a \"b\", [c]:\\":[1,{"x":"<b>"}],"":{},"n":1}')
    ui.open("browser?key=tree")
    expect(row('$["id"]')).to_contain_text("12345678901234567890")
    row(odd).get_by_role("button", expanded=False).click()
    ui.click("Edit", row(f"{odd}[0]"))
    db.execute_command("JSON.NUMINCRBY", "tree", "$.n", 1)
    ui.submit("Save", {"JSON": "one"}, refused="This is not JSON")
    ui.submit("Save", {"JSON": '"one"'})
    expect(row(f"{odd}[0]")).to_contain_text('"one"')
    ui.click("Add", row(odd))
    ui.submit("Add", {"JSON": "null"})
    ui.click("Add", row('$[""]'))
    ui.submit("Add", {"Name": "é.*", "JSON": "[]"})
    expect(row('$[""]')).to_contain_text("1 member")
    ui.audit("json-tree")
    ui.click("Add", row("$"))
    ui.submit("Add", {"Name": "n", "JSON": "0"}, refused="exists already")
    ui.click("Cancel", ui.dialog)
    ui.click("Remove", row(f"{odd}[1]"))
    ui.submit("Remove")
    expect(row(odd)).to_contain_text("2 elements")
    assert db.eval("return redis.call('JSON.GET', KEYS[1])", 1, "tree").decode() == (
        r'{"id":12345678901234567890,"a \"b\", [c]:\\":["one",null],"":{"é.*":[]},"n":2}')
    ui.click("Remove", row(f"{odd}[0]"))
    db.execute_command("JSON.ARRINSERT", "tree", odd, 0, 0)
    ui.submit("Remove", refused="the value has changed")
    db.delete("tree")


def test_the_tree_of_a_large_document_is_read_in_pieces(ui, db):
    def row(path):
        return ui.card("Tree").get_by_role("group", name=path, exact=True)

    def stored(path):
        return json.loads(db.eval("return redis.call('JSON.GET', KEYS[1], ARGV[1])", 1, "large", path))

    orders = [{"id": n, "note": f"{n:0100}"} for n in range(20_000)]
    document = {'o"rders': orders, "some": orders[:200], "blob": "x" * 600_000, "id": 12345678901234567890}
    db.execute_command("JSON.SET", "large", "$", json.dumps(document))
    received, array = [], r'$["o\"rders"]'
    ui.page.on("response", lambda response: response.url.endswith("/batch") and received.append(response))
    ui.open("browser?key=large")
    expect(row('$["id"]')).to_contain_text("12345678901234567890")
    expect(row('$["blob"]')).to_contain_text("string")
    row('$["some"]').get_by_role("button", expanded=False).click()
    expect(row('$["some"]')).to_contain_text("200 elements")
    row('$["some"]').get_by_role("button", expanded=True).click()
    row(array).get_by_role("button", expanded=False).click()
    ui.click("Show more of 20,000")
    row(f"{array}[150]").get_by_role("button", expanded=False).click()
    ui.click("Edit", row(f'{array}[150]["note"]'))
    ui.submit("Save", {"JSON": '"changed"'})
    expect(row(f'{array}[150]["note"]')).to_contain_text('"changed"')
    assert stored(f"{array}[149,150].note") == [orders[149]["note"], "changed"]
    ui.click("Add", row("$"))
    ui.submit("Add", {"Name": "new", "JSON": "true"})
    expect(row('$["new"]')).to_contain_text("true")
    ui.audit("json-large")
    ui.click("Remove", row(f"{array}[0]"))
    db.execute_command("JSON.ARRINSERT", "large", array, 0, 0)
    ui.submit("Remove", refused="the value has changed")
    assert max(len(response.body()) for response in received) < 100_000
    db.delete("large")


def test_the_heading_of_a_key_stays_clear_on_a_small_screen(ui, db):
    """The buttons beside a long name take a second line, and the editor below is higher than the window."""
    key = "shop:customers:europe:2026:document"
    db.execute_command("JSON.SET", key, "$", json.dumps({f"member{n}": n for n in range(50)}))
    ui.page.set_viewport_size({"width": 1280, "height": 800})
    ui.open(f"browser?key={key}")
    expect(ui.card("Tree")).to_contain_text("member49")
    ui.audit("json-small-screen")
    history, path = ui.card("Key").get_by_role("link", name="History").bounding_box(), ui.main.get_by_label("Path").bounding_box()
    assert history["y"] + history["height"] <= path["y"]
    db.delete(key)


def test_a_sorted_set_in_both_orders(ui, db):
    db.zadd("ranks", {f"player-{n}": n for n in range(150)})
    ui.open("browser?key=ranks")
    first = ui.card("Key").locator("tbody td").first
    expect(first).to_have_text("player-0")
    ui.click("Next")
    ui.click("Highest first")
    expect(first).to_have_text("player-149")
    ui.audit("sorted-set")
    ui.click("Next")
    expect(first).to_have_text("player-49")
    db.delete("ranks")


def test_pending_entries_are_acknowledged_and_claimed(ui, db):
    for n in range(1, 53):
        db.xadd("work", {"job": n}, id=f"{n}-0")
    db.xgroup_create("work", "packers", 0)
    db.xreadgroup("packers", "first", {"work": ">"})
    db.xdel("work", "3-0")
    ui.open("browser?key=work")
    ui.sees("(deleted from the stream)", card="Pending entries")
    ui.audit("pending-entries")
    ui.click("Acknowledge")
    ui.submit("Acknowledge")
    expect(ui.card("Pending entries").locator("tbody td").first).to_have_text("2-0")
    ui.click("Claim")
    ui.submit("Claim", {"New consumer": "second"})
    assert [(entry["message_id"], entry["consumer"]) for entry in db.xpending_range("work", "packers", "-", "+", 1)] == [(b"2-0", b"second")]
    ui.click("Next", ui.card("Pending entries"))
    expect(ui.card("Pending entries").locator("tbody td").first).to_have_text("52-0")
    ui.click("Claim")
    db.xack("work", "packers", "52-0")
    ui.submit("Claim", {"New consumer": "second"}, refused="Not claimed")
    db.delete("work")


def test_a_list_that_moved_is_not_edited_by_index(ui, db):
    db.rpush("jobs", *(f"job-{n}" for n in range(150)))
    ui.open("browser?key=jobs")
    ui.click("Next")
    ui.sees("job-149")
    ui.click("Remove")
    db.lpop("jobs")
    ui.submit("Remove", refused="the element has changed")
    assert db.llen("jobs") == 149


def test_expiry_rename_and_delete(ui, db):
    db.set("old", 1, ex=7 * 86400)
    ui.open("browser?key=old")
    ui.click("Expires in 7 d")
    ui.submit("Save", {"Time to live": "0"}, refused="deletes at once")
    ui.submit("Save", {"Time to live": "none"})
    assert db.ttl("old") == -1
    ui.click("Rename")
    ui.submit("Rename", {"New name": "orders"}, refused="exists already")
    name = "<img src=x> /../?#%&\\"
    ui.submit("Rename", {"New name": name})
    ui.sees(name, card="Key")
    ui.click("Delete")
    ui.submit("Delete")
    assert db.exists("old", name) == 0


def test_deleting_a_folder_takes_its_name_literally(ui, db):
    db.mset({**{f"tmp*:{n}": 1 for n in range(1200)}, b"tmp*:\xff": 1, "tmpx:1": 1})
    ui.open("browser?match=tmp")
    ui.sees("1,202 keys")
    ui.main.get_by_role("tree").press("Space")
    ui.click("Delete…")
    ui.submit("Delete 1,201 keys")
    assert db.keys("tmp*") == [b"tmpx:1"]


def test_a_hundred_thousand_keys(ui):
    with start_node("--enable-debug-command", "yes") as ui.node:
        ui.node.db.execute_command("DEBUG", "POPULATE", 100_000)
        ui.open("browser")
        ui.click("Scan more")
        ui.sees("100,000 keys · scan complete")
        tree = ui.main.get_by_role("tree")
        frames = tree.evaluate(SCROLL)
        print(f"frames while scrolling: median {frames[60]:.1f} ms, p95 {frames[114]:.1f} ms")
        tree.press("End")
        tree.press("Enter")
        expect(ui.main.get_by_label("Value")).to_have_value("value:99999")
        until(lambda: 0 < tree.get_by_role("treeitem").count() < 60)
        assert "cmdstat_keys" not in ui.node.db.info("commandstats")
        ui.page.close()

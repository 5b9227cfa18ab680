"""The view Browser: an edit changes what was meant and nothing else."""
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


def test_a_list_that_moved_is_not_edited_by_index(ui, db):
    db.rpush("jobs", *(f"job-{n}" for n in range(150)))
    ui.open("browser?key=jobs")
    ui.click("Next")
    ui.sees("job-149")
    ui.click("Remove")
    db.lpop("jobs")
    ui.submit("Remove", refused="the list has changed")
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

"""The only browser test of the usual run. It covers the event stream, the WebSocket and the JSON API, each through its view."""
import pytest


@pytest.mark.timeout(600)
def test_a_key_is_written_in_the_console_and_edited_in_the_browser(ui, db):
    ui.open("overview")
    ui.sees(f"primary on port {ui.node.port}")
    ui.open("console")
    ui.run('HSET greeting text "hello moon"')
    ui.sees("(integer) 1")
    ui.open("browser?key=greeting")
    ui.sees("hello moon")
    ui.click("Edit")
    ui.submit("Save", {"Value": "good night"})
    assert db.hget("greeting", "text") == b"good night"

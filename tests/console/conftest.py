"""The fixture `ui` is a fresh console page on a node with the data of shop_data.py. A test fails if its page logs an error or makes a
request to another host."""
import os
import shutil

import pytest
from playwright.sync_api import sync_playwright
from shop_data import load

from driver import Driver, start_node
from moonlib import setups


@pytest.fixture(name="browser", scope="session")
def fixture_browser():
    path = os.environ.get("MOON_CHROMIUM") or shutil.which("chromium")
    assert path, "no chromium on PATH or in MOON_CHROMIUM: `sh deploy/setup deps test` installs it"
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=path, args=["--disable-gpu", "--disable-quic", "--disable-software-rasterizer"])


@pytest.fixture(name="node", scope="session")
def fixture_node():
    with start_node() as node:
        if setups.FULL:
            load(node.db)
        yield node


@pytest.fixture(name="db")
def fixture_db(node):
    return node.db


@pytest.fixture(name="ui")
def fixture_ui(browser, node):
    with browser.new_context(viewport={"width": 1440, "height": 900}, color_scheme="dark", reduced_motion="reduce") as context:
        ui = Driver(context.new_page(), node)
        yield ui
        assert not ui.problems, "\n".join(ui.problems)

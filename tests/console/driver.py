"""A page of the console, driven as a user would: by roles, labels and visible text."""
import os

import redis
from playwright.sync_api import expect

from moonlib.admin import Admin, start_with_admin
from moonlib.packages import node_modules

WAIT_MS = 100_000  # This timeout only detects a hang.
expect.set_options(timeout=WAIT_MS)


def attach(node):
    """Adds attributes to the node: the client `db`, and `admin` and `url` for its admin port."""
    node.db = redis.Redis("127.0.0.1", node.port, client_name="shop", socket_timeout=100)
    node.admin = Admin(node.db.info()["admin_port"])
    node.url = f"http://127.0.0.1:{node.admin.port}"
    return node


def start_node(*args):
    return attach(start_with_admin(args, shards=2))


class Driver:
    """Drives one page. `problems` collects the page's errors and its requests to other hosts."""

    def __init__(self, page, node):
        self.page, self.node, self.problems = page, node, []
        self.main, self.dialog = page.get_by_role("main"), page.get_by_role("dialog")
        page.set_default_timeout(WAIT_MS)
        page.on("pageerror", lambda error: self.problems.append(error.stack or str(error)))
        page.on("console", lambda message: message.type == "error" and self.problems.append(message.text))
        page.on("request", lambda request: request.url.startswith(self.node.url) or self.problems.append(f"foreign: {request.url}"))

    def open(self, address):
        self.page.goto(f"{self.node.url}/ui/#{address}")

    def card(self, name):
        return self.page.get_by_role("region", name=name, exact=True)

    def sees(self, text, card=None):
        expect(self.card(card) if card else self.page.locator("body")).to_contain_text(text)

    def click(self, name, within=None):
        (within or self.main).get_by_role("button", name=name, exact=True).first.click()

    def fill(self, label, text, within=None):
        (within or self.main).get_by_label(label, exact=True).fill(text)

    def submit(self, button, values=(), refused=None):
        """Fills in the open dialog. `refused` is the error that is expected in place of success."""
        for label, text in dict(values).items():
            self.fill(label, text, self.dialog)
        self.click(button, self.dialog)
        if refused:
            expect(self.dialog.get_by_role("alert")).to_contain_text(refused)
        else:
            expect(self.dialog).to_be_hidden()

    def run(self, commands):
        """Runs the commands in the Console view."""
        self.fill("Command", commands)
        self.click("Run")

    def log_in(self, user, password):
        self.fill("User", user)
        self.fill("Password", password)
        self.click("Log in")

    def audit(self, name):
        """Checks that axe finds no serious accessibility problem in either theme. If MOON_SCREENSHOTS names a folder, it saves screenshots
        there."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate((node_modules() / "axe-core/axe.min.js").read_text())
        for _ in range(2):
            theme = self.page.locator("html").get_attribute("data-theme")
            if folder := os.environ.get("MOON_SCREENSHOTS"):
                self.page.screenshot(path=f"{folder}/{name}-{theme}.png")
            found = self.page.evaluate("axe.run({resultTypes: ['violations']}).then(result => result.violations)")
            self.problems += [f"{name}, {theme}: {one['id']} at {one['nodes'][0]['html'][:200]}"
                              for one in found if one["impact"] in ("serious", "critical")]
            self.page.evaluate("document.querySelector('[aria-label^=Switch]')?.click()")

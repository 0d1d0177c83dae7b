"""The browser that the tests of dashboard and explorer share; test_dashboard.py describes the variables."""

import os
import shutil
from contextlib import contextmanager
from pathlib import Path

import pytest
from chain import wait_until
from playwright.sync_api import sync_playwright

REGISTRY = os.environ.get("AXOLOTL_REGISTRY_URL", "")
PICTURES = Path(os.environ.get("AXOLOTL_SCREENSHOTS", "screenshots"))


@pytest.fixture(scope="session")
def browser():
    PICTURES.mkdir(parents=True, exist_ok=True)
    with sync_playwright() as playwright:
        # Chromium has no sandbox for root, which tests run as in containers.
        arguments = ["--no-sandbox", "--no-proxy-server"]
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=arguments)
        yield browser
        browser.close()


@contextmanager
def pages(browser):
    """Opens pages; none of them may log an error, except for refusals that a test expects."""
    errors, interrupted, contexts = [], [], []

    def note(message):
        # Containers of other tests come and go, and with them networks of this machine: the browser then drops what it loads.
        if "ERR_NETWORK_CHANGED" in message.text:
            interrupted.append(message.location["url"])
        elif message.type == "error" and not message.location["url"].endswith("/scale"):
            errors.append(f"{message.text} ({message.location['url']})")

    def open_one(view="", answers=None, **options):
        desktop = {"locale": "en-US", "viewport": {"width": 1320, "height": 1000}}
        context = browser.new_context(**{**desktop, **options})
        contexts.append(context)
        page = context.new_page()
        page.on("console", note)
        page.on("pageerror", lambda error: errors.append(str(error)))
        for path, answer in (answers or {}).items():
            page.route(f"{REGISTRY}/{path}", lambda route, _, answer=answer: route.fulfill(**answer))
        page.goto(f"{REGISTRY}/#/{view}")

        def is_live():
            if interrupted:
                interrupted.clear()
                page.reload()
            return page.locator("#connection.live").count() == 1

        # Tests that load the page again wait for this too.
        page.until_live = lambda: wait_until("the page is not live", is_live)
        page.until_live()
        return page

    yield open_one
    for context in contexts:
        context.close()
    assert not errors, errors


@pytest.fixture
def open_page(browser):
    with pages(browser) as open_one:
        yield open_one


def picture(page, name):
    page.screenshot(path=PICTURES / f"{name}.png", full_page=True)

"""Dashboard and explorer behind a proxy that serves registry and gateway on one origin; test_dashboard.py describes the variables."""

import base64
import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
import requests
from chain import URLS
from conftest import REGISTRY
from playwright.sync_api import expect

SLOW_MS = 30_000
USER = {"username": "ann", "password": "made-up"}
BASIC = "Basic " + base64.b64encode(b"ann:made-up").decode()
COOKIE = "session=made-up"


class Proxy(BaseHTTPRequestHandler):
    """Wants a password or a cookie. It passes on no stream, so the page polls."""

    def answer(self, status, body=b"", kind="text/plain"):
        self.send_response(status)
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(body)))
        if status == 401:
            self.send_header("www-authenticate", 'Basic realm="pond"')
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.headers.get("authorization") != BASIC and COOKIE not in self.headers.get("cookie", ""):
            return self.answer(401)
        if self.path == "/live":
            return self.answer(404)
        if self.path == "/dashboard/settings.json":
            return self.answer(200, json.dumps({"gateway_url": f"http://{self.headers['host']}/rpc/"}).encode())
        url = URLS[0].rstrip("/") + self.path.removeprefix("/rpc") if self.path.startswith("/rpc/") else REGISTRY + self.path
        headers = {name: self.headers[name] for name in ("authorization", "content-type") if name in self.headers}
        found = requests.request(self.command, url, data=body, headers=headers, timeout=20)
        return self.answer(found.status_code, found.content, found.headers.get("content-type", "text/plain"))

    do_POST = do_GET


@pytest.fixture
def proxy():
    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize("sign_in", ["password", "cookie"])
def test_the_page_works_behind_a_sign_in(browser, proxy, sign_in):
    with browser.new_context(locale="en-US", http_credentials=USER if sign_in == "password" else None) as context:
        if sign_in == "cookie":
            context.add_cookies([{"name": "session", "value": "made-up", "url": proxy}])
        page = context.new_page()
        page.goto(proxy)
        expect(page.locator("#connection.polling")).to_be_attached(timeout=SLOW_MS)
        expect(page.locator("#gateway .badge")).to_have_text("ready", timeout=SLOW_MS)
        page.locator("#views a[data-view=explorer]").click()
        expect(page.locator("#explorer a[href^='#/block/']").first).to_be_visible(timeout=SLOW_MS)
        expect(page.locator("[data-code=no_settings], [data-problem=no_gateway]")).to_have_count(0)


def test_unreadable_settings_are_named(browser):
    with browser.new_context(locale="en-US") as context:
        page = context.new_page()
        page.route("**/dashboard/settings.json", lambda route: route.fulfill(status=403))
        # Nothing of these tests runs at the address that the page then guesses.
        page.route(lambda url: not url.startswith(REGISTRY), lambda route: route.abort())
        page.goto(f"{REGISTRY}/#/explorer")
        expect(page.locator("[data-code=no_settings]")).to_contain_text("settings.json (HTTP 403)", timeout=SLOW_MS)

"""Explorer and dashboard on a chain that has moved in, at heights above 2^32.

AXOLOTL_RPC_URLS: the gateway, and a node.
AXOLOTL_ORIGIN: the height of the genesis block.
AXOLOTL_CONTRACT: a token with many transfers in the last blocks of the old chain, and one on the new chain.
"""

import json
import os
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from chain import NODES, URLS
from conftest import picture
from playwright.sync_api import Page, Route, expect
from test_explorer import PAGE, column, field, turn, visit

ORIGIN = int(os.environ.get("AXOLOTL_ORIGIN", "0"))
TOKEN = os.environ.get("AXOLOTL_CONTRACT", "")
# What a client from before Berlin lacks.
NEWER_FIELDS = {"baseFeePerGas", "blockTimestamp", "effectiveGasPrice", "type", "accessList", "maxFeePerGas", "maxPriorityFeePerGas"}
NEWER_METHODS = ("ots_", "debug_", "axolotl_getCommitCertificate")
LISTS = [f"blocks?before={ORIGIN + 2}.0", "transactions", f"token/{TOKEN}"]


@pytest.fixture
def page(open_page: Callable[..., Page]) -> Iterator[Page]:
    expect.set_options(timeout=30_000)
    page = open_page("abis", reduced_motion="reduce")
    yield page
    page.unroute_all(behavior="ignoreErrors")
    expect.set_options(timeout=None)


def intercept(page: Page, handle: Callable[[Route], None]) -> None:
    page.route(f"http://*:{URLS[0].rstrip('/').rsplit(':', 1)[1]}/", handle)


def as_foreign_client(route: Route) -> None:
    """Makes the old node look like another client."""

    def strip(item: dict[str, Any]) -> dict[str, Any]:
        height = item.get("blockNumber") or item.get("number")
        is_old = isinstance(height, str) and int(height, 16) < ORIGIN
        return {name: value for name, value in item.items() if not (is_old and name in NEWER_FIELDS)}

    call = route.request.post_data_json
    if isinstance(call, dict) and call["method"].startswith(NEWER_METHODS):
        route.fulfill(json={"jsonrpc": "2.0", "id": call["id"], "error": {"code": -32601, "message": "Method not found"}})
    else:
        route.fulfill(json=json.loads(route.fetch().text(), object_hook=strip))


def heights(page: Page) -> list[int]:
    return [int(text.replace(",", "")) for text in column(page, "block").locator("a").all_text_contents()]


def test_lists_are_paged_across_the_origin(page: Page) -> None:
    intercept(page, as_foreign_client)
    for view in LISTS:
        expect(visit(page, view).locator("[data-problem]")).to_have_count(0)
        first = heights(page)
        assert len(first) == PAGE and first == sorted(first, reverse=True) and first[0] > ORIGIN > first[-1], view
        expect(column(page, "age").locator("time")).to_have_count(PAGE)
        assert turn(page, "older") and heights(page)[0] <= first[-1], view
        assert turn(page, "newer") and heights(page) == first, view
    visit(page, LISTS[0])
    assert heights(page) == list(range(ORIGIN + 1, ORIGIN + 1 - PAGE, -1))
    expect(column(page, "proposer")).to_have_text(["node1", ""] + ["Old chain"] * (PAGE - 2))
    picture(page, "explorer-origin")


def test_the_genesis_links_to_the_old_head(page: Page) -> None:
    visit(page, f"block/{ORIGIN}")
    expect(field(page, "Validators")).to_have_text("node1")
    expect(field(page, "Signers")).to_have_count(0)
    parent = field(page, "Parent").inner_text()
    field(page, "Parent").locator("a").click()
    expect(field(page, "Hash")).to_have_text(parent)


def test_old_pages_need_only_the_standard_methods(page: Page) -> None:
    blocks = (NODES[0].eth.get_block(height) for height in range(ORIGIN - 1, 0, -1))
    block = next(block for block in blocks if block["transactions"])
    intercept(page, as_foreign_client)
    for name in (block["number"], block["hash"].to_0x_hex()):
        shown = visit(page, f"block/{name}")
        expect(shown).to_contain_text(f"This chain begins at block {ORIGIN:,}")
        expect(shown.locator("[data-problem]")).to_have_count(0)
        expect(shown.locator(".mark.succeeded")).to_have_count(len(block["transactions"]))
    time = field(page, "Time").locator("time").get_attribute("datetime")
    shown = visit(page, f"tx/{block['transactions'][0].to_0x_hex()}")
    expect(field(page, "Time").locator("time")).to_have_attribute("datetime", time)
    expect(field(page, "Type")).to_contain_text("legacy")
    expect(field(page, "Fee")).to_contain_text("per gas")
    expect(shown.locator("[data-problem]")).to_have_attribute("data-problem", "no_old_trace")
    expect(shown.locator("[data-section=proof]")).to_have_count(0)


def check_lists_end_at_the_origin(page: Page, reason: str) -> None:
    for view in [*LISTS, "blocks?after=0.-1", "transactions?after=0.-1"]:
        expect(visit(page, view).locator(f"[data-problem={reason}]")).to_contain_text("HISTORY_URL")
        assert min(heights(page)) >= ORIGIN, view
    expect(visit(page, f"block/{ORIGIN - 1}").locator(f"[data-problem={reason}]")).to_be_visible()
    expect(visit(page, "explorer").locator("[data-list]")).to_have_count(2)


def test_without_history_the_setting_is_named(page: Page) -> None:
    # A gateway without HISTORY_URL answers as its nodes do.
    intercept(page, lambda route: route.fulfill(json=page.request.post(URLS[1], data=route.request.post_data_json).json()))
    check_lists_end_at_the_origin(page, "block_not_held")


def test_new_rows_are_shown_while_the_old_node_is_down(page: Page) -> None:
    check_lists_end_at_the_origin(page, "history_unavailable")


def test_the_overview_has_room_for_the_height(open_page: Callable[..., Page]) -> None:
    page = open_page()
    figure = page.locator("#figures dd").first
    assert int(figure.inner_text().replace(",", "")) > ORIGIN
    assert figure.evaluate("(figure) => figure.scrollWidth <= figure.clientWidth")
    text, circle = (page.locator(f"#network .{name}").bounding_box() for name in ("height", "core"))
    assert text["width"] < circle["width"]

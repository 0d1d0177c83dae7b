"""A swap in Vyper with an unmodified titanoboa, which executes everything itself, too, and compares what calls return."""

import warnings
from pathlib import Path

import boa
import pytest

from chain import NODES, URLS, new_account

CONTRACTS = Path(__file__).parents[2] / "tools/bench/src/contracts"


@pytest.fixture
def trader():
    account = new_account(NODES[0])
    with boa.set_network_env(URLS[0]):
        boa.env.add_account(account)
        yield account.address


# Nothing takes a chain back to where it was before the test.
@pytest.mark.ignore_isolation
def test_a_swap_at_the_price_of_the_pool(trader):
    nobody = "0x" + "00" * 20
    with warnings.catch_warnings():
        # Else it would go on with what the chain returned.
        warnings.filterwarnings("error", message="local fork did not match node")
        paid, sold = (boa.load(CONTRACTS / "token.vy") for _ in range(2))
        pool = boa.load(CONTRACTS / "pool.vy", paid.address, sold.address)
        paid.mint([trader, pool.address], 1_000_000, nobody)
        sold.mint([pool.address], 4_000_000, nobody)
        pool.sync()
        paid.transfer(pool.address, 1_000)
        bought = pool.swap(trader)
        assert bought == 997_000 * 4_000_000 // (1_000_000 * 1_000 + 997_000)
        assert (sold.balanceOf(trader), pool.sold_reserve()) == (bought, 4_000_000 - bought)
        with boa.reverts("nothing was paid"):
            pool.swap(trader)

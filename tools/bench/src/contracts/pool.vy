# pragma version 0.4.3
# pragma evm-version prague
"""
@notice A pool that sells one token for another at a constant product of its reserves, less 0.3 %. The buyer pays into the pool first.
"""

interface Token:
    def transfer(receiver: address, amount: uint256) -> bool: nonpayable
    def balanceOf(holder: address) -> uint256: view

event Swap:
    receiver: indexed(address)
    paid: uint256
    bought: uint256

PAID: immutable(Token)
SOLD: immutable(Token)

paid_reserve: public(uint256)
sold_reserve: public(uint256)


@deploy
def __init__(paid: address, sold: address):
    PAID = Token(paid)
    SOLD = Token(sold)


@external
def sync():
    """
    @notice Takes what the pool holds as its reserves.
    """
    self.paid_reserve = staticcall PAID.balanceOf(self)
    self.sold_reserve = staticcall SOLD.balanceOf(self)


@external
def swap(receiver: address) -> uint256:
    """
    @notice Sells for what came in since the last call, and sends it to `receiver`.
    """
    balance: uint256 = staticcall PAID.balanceOf(self)
    paid: uint256 = balance - self.paid_reserve
    less_fee: uint256 = paid * 997
    bought: uint256 = less_fee * self.sold_reserve // (self.paid_reserve * 1000 + less_fee)
    assert bought > 0, "nothing was paid"
    self.paid_reserve = balance
    self.sold_reserve -= bought
    assert extcall SOLD.transfer(receiver, bought)
    log Swap(receiver=receiver, paid=paid, bought=bought)
    return bought

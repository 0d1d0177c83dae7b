# pragma version 0.4.3
# pragma evm-version prague
"""
@notice Swaps a token through two pools, one after the other.
"""

interface Token:
    def transferFrom(sender: address, receiver: address, amount: uint256) -> bool: nonpayable

interface Pool:
    def swap(receiver: address) -> uint256: nonpayable

PAID: immutable(Token)
FIRST: immutable(Pool)
SECOND: immutable(Pool)


@deploy
def __init__(paid: address, first: address, second: address):
    PAID = Token(paid)
    FIRST = Pool(first)
    SECOND = Pool(second)


@external
def swap(amount: uint256, least: uint256) -> uint256:
    """
    @notice Pays `amount` and returns what the sender gets for it; reverts when that is below `least`.
    """
    assert extcall PAID.transferFrom(msg.sender, FIRST.address, amount)
    extcall FIRST.swap(SECOND.address)
    bought: uint256 = extcall SECOND.swap(msg.sender)
    assert bought >= least, "the price has moved"
    return bought

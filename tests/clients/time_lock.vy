# pragma version 0.4.3
"""
@notice Holds its creator's tokens for a number of blocks. It stays closed if heights or timestamps fall.
"""

from ethereum.ercs import IERC20

owner: address
opens_at: uint256
created: uint256


@deploy
def __init__(blocks: uint256):
    self.owner = msg.sender
    self.opens_at = block.number + blocks
    self.created = block.timestamp


@external
def release(token: IERC20) -> uint256:
    assert block.number >= self.opens_at and block.timestamp >= self.created, "locked"
    amount: uint256 = staticcall token.balanceOf(self)
    assert extcall token.transfer(self.owner, amount)
    return amount

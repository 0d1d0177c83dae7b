# pragma version 0.4.3
"""
@notice For the explorer's tests: the balances of ERC-1155, and of ERC-721 if no ID is given.
"""

event Transfer:
    sender: indexed(address)
    receiver: indexed(address)
    id: indexed(uint256)

event TransferSingle:
    operator: indexed(address)
    sender: indexed(address)
    receiver: indexed(address)
    id: uint256
    value: uint256

holder: address


@deploy
def __init__(holder: address):
    self.holder = holder
    # More transfers than one search reads, of more IDs than one page lists.
    for i: uint256 in range(2010):
        log TransferSingle(operator=msg.sender, sender=empty(address), receiver=holder, id=i % 30 + 1, value=i % 30 + 1)
    for id: uint256 in [7, 8]:
        log Transfer(sender=empty(address), receiver=holder, id=id)


@view
@external
def balanceOf(owner: address, id: uint256 = 0) -> uint256:
    if owner != self.holder:
        return 0
    return 2 if id == 0 else 67 * id

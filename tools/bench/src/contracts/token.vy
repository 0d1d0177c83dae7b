# pragma version 0.4.3
# pragma evm-version prague
"""
@notice The ERC-20 token (EIP-20) that `axolotl bench` transfers. It has no value: everybody can mint.
"""

event Transfer:
    sender: indexed(address)
    receiver: indexed(address)
    value: uint256

event Approval:
    owner: indexed(address)
    spender: indexed(address)
    value: uint256

name: public(constant(String[16])) = "Axolotl Bench"
symbol: public(constant(String[8])) = "BENCH"
decimals: public(constant(uint8)) = 18

totalSupply: public(uint256)
balanceOf: public(HashMap[address, uint256])
allowance: public(HashMap[address, HashMap[address, uint256]])


@external
def transfer(receiver: address, amount: uint256) -> bool:
    self._move(msg.sender, receiver, amount)
    return True


@external
def approve(spender: address, amount: uint256) -> bool:
    self._approve(msg.sender, spender, amount)
    return True


@external
def transferFrom(sender: address, receiver: address, amount: uint256) -> bool:
    self.allowance[sender][msg.sender] -= amount
    self._move(sender, receiver, amount)
    return True


@external
def mint(holders: DynArray[address, 500], amount: uint256, spender: address):
    """
    @notice Gives `amount` to each holder, and lets `spender`, if it is not zero, move all of it.
    """
    for holder: address in holders:
        self.balanceOf[holder] += amount
        log Transfer(sender=empty(address), receiver=holder, value=amount)
        if spender != empty(address):
            self._approve(holder, spender, max_value(uint256))
    self.totalSupply += amount * len(holders)


@internal
def _approve(owner: address, spender: address, amount: uint256):
    self.allowance[owner][spender] = amount
    log Approval(owner=owner, spender=spender, value=amount)


@internal
def _move(sender: address, receiver: address, amount: uint256):
    self.balanceOf[sender] -= amount
    self.balanceOf[receiver] += amount
    log Transfer(sender=sender, receiver=receiver, value=amount)

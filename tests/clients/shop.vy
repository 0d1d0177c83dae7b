# pragma version 0.4.3
"""
@notice For the explorer's tests: a token that has any name, reverts with any data and emits any log.
"""

event Transfer:
    sender: indexed(address)
    receiver: indexed(address)
    value: uint256

event Ordered:
    buyer: indexed(address)
    memo: String[100]

name: public(String[200])
symbol: public(String[32])
decimals: public(constant(uint8)) = 6
totalSupply: public(constant(uint256)) = 10**12


@deploy
def __init__(name: String[200], symbol: String[32]):
    self.name = name
    self.symbol = symbol


@external
def transfer(receiver: address, amount: uint256) -> bool:
    log Transfer(sender=msg.sender, receiver=receiver, value=amount)
    return True


@external
def airdrop(receiver: address, count: uint256):
    for i: uint256 in range(count, bound=100):
        log Transfer(sender=msg.sender, receiver=receiver, value=(i + 1) * 10**6)


@external
@payable
def order(courier: address, memo: String[100]):
    raw_call(courier, b"", value=msg.value)
    log Ordered(buyer=msg.sender, memo=memo)


@external
def withdraw(amount: uint256):
    raw_revert(abi_encode(amount, msg.sender, method_id=method_id("OverLimit(uint256,address)")))


@external
def fail(data: Bytes[400]):
    raw_revert(data)


@external
def announce(topics: bytes32[4], data: Bytes[400]):
    raw_log([topics[0], topics[1], topics[2], topics[3]], data)

# pragma version 0.4.3
"""
@notice A token whose balances are votes, with checkpoints by block number. It stops working if heights ever fall.
"""

event Transfer:
    sender: indexed(address)
    receiver: indexed(address)
    value: uint256

struct Checkpoint:
    height: uint256
    votes: uint256

balanceOf: public(HashMap[address, uint256])
checkpoints: HashMap[address, DynArray[Checkpoint, 100]]


@deploy
def __init__():
    self._set(msg.sender, 10**18)


@external
def transfer(receiver: address, amount: uint256) -> bool:
    self._move(receiver, amount)
    log Transfer(sender=msg.sender, receiver=receiver, value=amount)
    return True


@external
def drip(receiver: address, amount: uint256):
    """
    @notice Transfers with a log for each unit.
    """
    self._move(receiver, amount)
    for _: uint256 in range(amount, bound=1000):
        log Transfer(sender=msg.sender, receiver=receiver, value=1)


@external
@view
def getPastVotes(holder: address, height: uint256) -> uint256:
    assert height < block.number, "not yet mined"
    votes: uint256 = 0
    for checkpoint: Checkpoint in self.checkpoints[holder]:
        if checkpoint.height <= height:
            votes = checkpoint.votes
    return votes


@internal
def _move(receiver: address, amount: uint256):
    self._set(msg.sender, self.balanceOf[msg.sender] - amount)
    self._set(receiver, self.balanceOf[receiver] + amount)


@internal
def _set(holder: address, votes: uint256):
    count: uint256 = len(self.checkpoints[holder])
    assert count == 0 or self.checkpoints[holder][count - 1].height <= block.number, "checkpoints out of order"
    self.checkpoints[holder].append(Checkpoint(height=block.number, votes=votes))
    self.balanceOf[holder] = votes

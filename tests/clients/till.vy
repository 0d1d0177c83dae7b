# pragma version 0.4.3
# A contract for use behind a proxy, with an event, view functions and a console.log.

event Paid:
    payer: indexed(address)
    amount: uint256
    memo: String[64]

struct Item:
    name: String[16]
    price: uint256

CONSOLE: constant(address) = 0x000000000000000000636F6e736F6c652e6c6f67

total: public(uint256)
paid: public(HashMap[address, uint256])


@external
def pay(amount: uint256, memo: String[64]):
    self.total += amount
    self.paid[msg.sender] += amount
    log Paid(payer=msg.sender, amount=amount, memo=memo)
    template: String[16] = "paid %d for"
    raw_call(CONSOLE, abi_encode(template, amount, memo, method_id=method_id("log(string,uint256,string)")), is_static_call=True)


@external
@pure
def price(items: DynArray[Item, 4], discount: int16) -> int256:
    assert len(items) > 0, "no items"
    sum: uint256 = 0
    for item: Item in items:
        sum += item.price
    return convert(sum, int256) + convert(discount, int256)

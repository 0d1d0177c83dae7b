"""The contracts of `axolotl bench`: the checked-in code is that of the sources beside it."""

from pathlib import Path

import pytest
import vyper

CONTRACTS = Path(__file__).parents[2] / "tools/bench/src/contracts"


@pytest.mark.parametrize("name", ["token", "pool", "router"])
def test_code_is_that_of_its_source(name):
    source = (CONTRACTS / f"{name}.vy").read_text()
    compiled = vyper.compile_code(source, output_formats=["bytecode"])
    code = (CONTRACTS / f"{name}.hex").read_text().strip()
    assert code == compiled["bytecode"], f"run: vyper {name}.vy > {name}.hex"

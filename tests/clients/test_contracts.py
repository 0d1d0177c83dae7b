"""The contracts of `axolotl bench` and of the tests in Rust: the checked-in code is that of the sources beside it."""

from pathlib import Path

import pytest
import vyper

HERE = Path(__file__).parent
BENCH = HERE.parents[1] / "tools/bench/src/contracts"


@pytest.mark.parametrize(("directory", "name"), [(BENCH, "token"), (BENCH, "pool"), (BENCH, "router"), (HERE, "votes"), (HERE, "time_lock")])
def test_code_is_that_of_its_source(directory, name):
    source = (directory / f"{name}.vy").read_text()
    compiled = vyper.compile_code(source, output_formats=["bytecode"])
    code = (directory / f"{name}.hex").read_text().strip()
    assert code == compiled["bytecode"], f"run: vyper {name}.vy > {name}.hex"

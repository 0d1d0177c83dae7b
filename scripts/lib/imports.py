"""Measures `axolotl genesis import` on generated state dumps.

    imports.py AXOLOTL SIZE...

Each size is imported as a dump of anvil, which has no state root, and then as one of geth, which is checked against the root
that the first import reported. The last size is also imported as the slots of one account. Prints a table, and fails when an
import takes too much memory, or the time for an account grows too much with the size.
"""

import hashlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

MAX_MB = 200
# A quadratic import of four times as many accounts takes four times as long for each.
MAX_SLOWDOWN = 2
EMPTY_ROOT = "0x56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421"
EMPTY_CODE = "0xc5d2460186f7233c927e7db2dcc703c0e500b653ca82273b7bfad8045d85a470"


def scattered(number: int, digits: int) -> str:
    return "0x" + hashlib.sha256(number.to_bytes(8)).hexdigest()[:digits]


def anvil(size: int) -> Iterator[str]:
    yield '{"accounts":{'
    for i in range(size):
        comma = "," if i else ""
        yield f'{comma}"{scattered(i, 40)}":{{"nonce":{i % 9},"balance":"{10**18 + i:#x}","code":"0x","storage":{{}}}}'
    yield "}}"


def geth(size: int, root: str) -> Iterator[str]:
    yield f'{{"root":"{root}"}}\n'
    hashes = f'"root":"{EMPTY_ROOT}","codeHash":"{EMPTY_CODE}"'
    for i in reversed(range(size)):
        yield f'{{"balance":"{10**18 + i}","nonce":{i % 9},{hashes},"address":"{scattered(i, 40)}"}}\n'


def one_contract(size: int) -> Iterator[str]:
    yield f'{{"accounts":{{"{scattered(0, 40)}":{{"nonce":1,"balance":"0x0","code":"0x00","storage":{{'
    for i in range(size):
        comma = "," if i else ""
        yield f'{comma}"{scattered(i, 64)}":"{i + 1:#066x}"'
    yield "}}}}"


def measure(program: str, name: str, size: int, parts: Iterator[str]) -> tuple[float, str]:
    """Imports a dump and prints its row. Returns the seconds for each account or slot, and the state root."""
    with tempfile.TemporaryDirectory() as directory:
        dump, template, report = (Path(directory, file) for file in ("dump", "template", "report"))
        with dump.open("w") as out:
            out.writelines(parts)
        command = [program, "genesis", "import", "--chain-id=4242", f"--state={dump}", f"--out={template}", "--json"]
        began = time.monotonic()
        with report.open("w") as out, subprocess.Popen(command, stdout=out) as process:
            _, status, usage = os.wait4(process.pid, 0)
        seconds, megabytes = time.monotonic() - began, usage.ru_maxrss * 1024 / 1e6
        if status != 0:
            sys.exit(f"{name}: the import failed")
        state = json.loads(report.read_text())["state"]
        if size not in (state["accounts"], state["slots"]):
            sys.exit(f"{name}: expected {size} accounts or slots, imported {state}")
        checked = "checked" if state["root_checked"] else "computed"
        print(
            f"| {name} | {size:,} | {dump.stat().st_size / 1e6:.0f} MB | {checked} | {seconds:.1f} s | {megabytes:.0f} MB |",
            flush=True,
        )
    if megabytes > MAX_MB:
        sys.exit(f"{name}: more than {MAX_MB} MB")
    return seconds / size, state["root"]


def main() -> None:
    program, sizes = sys.argv[1], [int(size) for size in sys.argv[2:]]
    print("| Dump | Accounts or slots | File | State root | Time | Peak RSS |\n|---|---|---|---|---|---|")
    each = []
    for size in sizes:
        _, root = measure(program, "anvil", size, anvil(size))
        each.append(measure(program, "geth", size, geth(size, root))[0])
    measure(program, "one contract", sizes[-1], one_contract(sizes[-1]))
    slowdown = each[-1] / each[0]
    print(f"\nTime for an account of geth's, the last size over the first: {slowdown:.2f}")
    if slowdown > MAX_SLOWDOWN:
        sys.exit(f"more than {MAX_SLOWDOWN}: the time is not linear")


if __name__ == "__main__":
    main()

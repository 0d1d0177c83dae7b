#!/usr/bin/env python3
"""Finds the tests that filters match by reading the sources, so that only their binaries need building.

Usage: select_tests.py quick|system FILTER...   prints Cargo's arguments, then one test name per line
       select_tests.py quick|system --list      prints every test, as `cargo nextest list` does

It relies on rustfmt's layout. check_tiers in tests.sh compares its list with nextest's.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

MODULE = re.compile(r"( *)(?:pub(?:\(.*\))? )?mod (\w+)(;| \{)")
TEST = re.compile(r" *#\[(?:tokio::)?test\b")
FUNCTION = re.compile(r" *(?:async )?fn (\$?\w+)")
# A row in the table of a macro that writes tests.
MACRO_ROW = re.compile(r"^ +([a-z]\w*): [A-Z].*;$", re.MULTILINE)

# The tiers, as in .config/nextest.toml. Searches are in both.
SYSTEM_TEST = re.compile(r"(system|timed)::")
SEARCH = re.compile(r"::(simulation|mutants|model|every_decoder) |damage_tests::")


@dataclass(frozen=True)
class Test:
    package: str
    kind: str
    target: str
    name: str

    def __str__(self) -> str:
        suffix = {"lib": "", "bin": f"::bin/{self.target}", "test": f"::{self.target}"}
        return f"{self.package}{suffix[self.kind]} {self.name}"

    def is_in(self, tier: str) -> bool:
        is_system = SYSTEM_TEST.search(self.name) is not None
        return is_system == (tier == "system") or SEARCH.search(str(self)) is not None

    def matches(self, pattern: str) -> bool:
        return pattern in self.name or pattern in (self.package, self.target)


def test_names(file: Path, directory: Path, prefix: str) -> Iterator[str]:
    """Yields the tests of a file and of its modules, whose files are in `directory`."""
    text = file.read_text(encoding="utf-8")
    inline: list[str] = []
    is_test = False
    for line in text.splitlines():
        if inline and line == "    " * (len(inline) - 1) + "}":
            inline.pop()
        elif TEST.match(line):
            is_test = True
        elif is_test and (found := FUNCTION.match(line)):
            is_test = False
            names = MACRO_ROW.findall(text) if found[1].startswith("$") else [found[1]]
            yield from (prefix + "::".join([*inline, name]) for name in names)
        elif (found := MODULE.fullmatch(line)) and found[3] != ";":
            inline.append(found[2])
        elif found:
            nested = directory.joinpath(*inline, found[2])
            module = nested.with_suffix(".rs")
            if not module.exists():
                module = nested / "mod.rs"
            # Cargo reports a missing file better.
            if module.exists():
                below = prefix + "::".join([*inline, found[2], ""])
                yield from test_names(module, nested, below)


def workspace_tests() -> Iterator[Test]:
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    for package in json.loads(subprocess.check_output(command))["packages"]:
        for target in package["targets"]:
            if target["test"]:
                root = Path(target["src_path"])
                for name in test_names(root, root.parent, ""):
                    yield Test(package["name"], target["kind"][0], target["name"], name)


def cargo_arguments(tests: list[Test]) -> str:
    # With this package, features are those of the whole workspace; see its manifest.
    arguments = {"--package axolotl"}
    for test in tests:
        arguments.add(f"--package {test.package}")
        arguments.add("--lib" if test.kind == "lib" else f"--{test.kind} {test.target}")
    return " ".join(sorted(arguments))


def main(tier: str, *patterns: str) -> None:
    tests = list(workspace_tests())
    if patterns == ("--list",):
        print(*(test for test in tests if test.is_in(tier)), sep="\n")
        return
    selected: list[Test] = []
    for pattern in patterns:
        matching = [test for test in tests if test.matches(pattern)]
        if not matching:
            sys.exit(f"error: no test, test binary or package matches {pattern!r}")
        in_tier = [test for test in matching if test.is_in(tier)]
        if not in_tier:
            advice = "add --system" if tier == "quick" else "leave out --system"
            sys.exit(f"error: {pattern!r} matches no test of the {tier} tier; {advice}")
        selected += in_tier
    print(cargo_arguments(selected), *sorted({test.name for test in selected}), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])

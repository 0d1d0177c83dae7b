"""Runs the chosen parts for each program in turn, saves each sample, and prints the table."""

import argparse
import hashlib
import json
import os
import re
import resource
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from .chain import Options, new_chain
from .client import MeasurementError
from .parts import DEFAULT_PARTS, PARTS
from .table import table

DESCRIPTION = """Measures the figures of docs/benchmarks.md through the gateway, each part on a new chain.
Prints medians and ranges. Exits with 1 if a run failed; no figure has a bound."""
ENVIRONMENT = """environment:
  AXOLOTL_BIN      directory with a program built elsewhere (default: build it here)
  AXOLOTL_PROFILE  Cargo profile of that build (default: dist)
  TMPDIR           where the chains are stored"""


def arguments() -> argparse.Namespace:
    parts = "".join(f"  {name:<11} {part.__doc__}\n" for name, part in PARTS.items())
    parser = argparse.ArgumentParser("./scripts/figures.sh", description=DESCRIPTION, epilog=f"parts:\n{parts}\n{ENVIRONMENT}",
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", default=DEFAULT_PARTS, help=f"or `all` (default: {' '.join(DEFAULT_PARTS)})")
    add("--runs", type=int, default=5, metavar="N", help="runs of each part (default: 5); 0 only prints the table of --out")
    add("--baseline", type=Path, metavar="PROGRAM", help="alternate with chains of this program, and print ratios")
    add("--scale", type=float, default=1.0, metavar="FACTOR", help="multiplies durations and sizes (default: 1)")
    add("--accounts", type=int, metavar="N", help="accounts of the parts `grown` and `resync` (default: a million times --scale)")
    add("--cache", type=Path, metavar="DIR", default=Path(tempfile.gettempdir()), help="keep the chains of `grown`, `resync`, `state`, `backfill` and `restore` here, for later calls")
    add("--out", type=Path, metavar="FILE", default=Path(os.environ["CARGO_TARGET_DIR"], time.strftime("figures-%F-%H%M%S.jsonl")),
        help="append the samples here; the table includes earlier ones of the same setup (default: a new file in CARGO_TARGET_DIR)")
    add("--program", type=Path, help=argparse.SUPPRESS)
    add("--commit", help=argparse.SUPPRESS)
    args = parser.parse_intermixed_args()
    if args.parts == ["all"]:
        args.parts = list(PARTS)
    if unknown := [name for name in args.parts if name not in PARTS]:
        parser.error(f"unknown part {unknown[0]}; choose from {', '.join(PARTS)}")
    if args.runs < 0 or not 0.01 <= args.scale <= 100:
        parser.error("expected --runs from 0, and --scale from 0.01 to 100")
    if args.accounts is None:
        args.accounts = round(1_000_000 * args.scale)
    if args.accounts < 1:
        parser.error("expected --accounts from 1")
    if args.baseline and not (args.baseline.is_file() and os.access(args.baseline, os.X_OK)):
        parser.error(f"--baseline {args.baseline}: expected a program")
    return args


def describe(programs: dict[str, Path], options: Options) -> str:
    """Returns what samples must have in common to share a table."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    sizes = f"scale {options.scale:g}; grown to {options.accounts:,} accounts"
    lines = [f"{model[1] if model else os.uname().machine}, {len(os.sched_getaffinity(0))} cores; {sizes}"]
    lines += [f"{side}: {path}, SHA-256 {hashlib.sha256(path.read_bytes()).hexdigest()[:12]}" for side, path in programs.items()]
    return "\n".join(lines)


def read_samples(path: Path, setup: str) -> list[Any]:
    return [sample for sample in map(json.loads, path.read_text().splitlines()) if sample["setup"] == setup]


def main() -> None:
    args = arguments()
    if not args.program:
        return
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))
    programs = {side: path.resolve() for side, path in [("baseline", args.baseline), ("current", args.program)] if path}
    options = Options(programs["current"], args.scale, args.accounts, args.cache.resolve())
    setup = describe(programs, options)
    print(f"Checkout at commit {args.commit}; {setup}\nSamples: {args.out}\n", flush=True)
    args.out.parent.mkdir(parents=True, exist_ok=True)
    args.out.touch()
    # The order changes with each run, so that a machine that drifts favours neither program.
    turns = [(run, part, side) for run in range(args.runs) for part in args.parts for side in sorted(programs, reverse=run % 2 == 1)]
    for run, part, side in turns:
        began = time.monotonic()
        sample = {"setup": setup, "commit": args.commit, "part": part, "side": side}
        earlier = (old["figures"] for old in read_samples(args.out, setup) if old["part"] == part and "figures" in old)
        with new_chain(programs[side], options, next(earlier, {})) as chain:
            figures = {}
            try:
                for name, value in PARTS[part](chain):
                    figures[name] = round(value, 3)
                sample["figures"] = figures
            except (MeasurementError, OSError) as error:
                sample |= {"error": str(error), "partial": figures}
                chain.save_diagnostics()
            with args.out.open("a") as out:
                print(json.dumps(sample | {"details": chain.details}), file=out)
        result = sample.get("figures") or f"FAILED: {sample['error']}"
        print(f"run {run + 1}, {part}, {side}, {time.monotonic() - began:.0f} s: {result}", file=sys.stderr)
    samples = read_samples(args.out, setup)
    print(table(samples, list(programs)))
    if failures := [f"FAILED: {sample['part']}, {sample['side']}: {sample['error']}" for sample in samples if "error" in sample]:
        sys.exit("\n".join(failures))


try:
    main()
except KeyboardInterrupt:
    sys.exit(130)

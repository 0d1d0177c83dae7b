"""Medians, ranges and ratios of samples, as Markdown."""

from statistics import median
from typing import Any


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def cell(values: list[float]) -> str:
    return f"{number(median(values))} ({number(min(values))}–{number(max(values))})" if values else "-"


def table(samples: list[Any], sides: list[str]) -> str:
    figures: dict[tuple[str, str], list[list[float]]] = {}
    for sample in samples:
        for name, value in sample.get("figures", {}).items():
            figures.setdefault((sample["part"], name), [[] for _ in sides])[sides.index(sample["side"])].append(value)
    compares = len(sides) == 2
    head = ["Part", "Figure", *(["Baseline", "Current", "Current / baseline"] if compares else ["Median (range)"]), "Runs"]
    rows = [head, ["---"] * len(head)]
    for names, columns in figures.items():
        row = [*names, *map(cell, columns)]
        if compares:
            before, after = columns
            row.append(number(median(after) / median(before)) if before and after and median(before) else "-")
        rows.append([*row, ", ".join(str(len(values)) for values in columns)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)

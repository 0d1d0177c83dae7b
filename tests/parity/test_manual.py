"""The manual lists exactly the differences that the comparisons allow."""

from pathlib import Path

from differences import DIFFERENCES

PAGE = Path(__file__).parents[2] / "docs/followers.md"
HEADING = "### Differences from the gateway\n"


def test_the_table_has_a_row_for_each_difference_and_no_other():
    section = PAGE.read_text().split(HEADING)[1].split("\n#")[0]
    _header, *rows = [line for line in section.splitlines() if line.startswith("| ")]
    assert [row.split("|")[1].strip() for row in rows] == [difference.subject for difference in DIFFERENCES]

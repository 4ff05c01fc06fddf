"""One figure of the overview over time, such as a storage's highest use."""

from typing import NamedTuple

from .table_lines import NO_DATA


class Cell(NamedTuple):
    """A figure in one line of the table. Without a `value`, the text says why there is none."""

    text: str
    value: float | None = None


NO_DATA_CELL = Cell(NO_DATA)


class Series(NamedTuple):
    """A column that the table can have.

    Attributes:
        cells: One for each interval. At least one of them has a value.
        has_varied: Whether the cells differ by enough to be worth a column.
        summary: The highest figure with its subject, as an item in a sentence.
        footnote: A sentence without which the column would mislead.
    """

    heading: str
    cells: list[Cell]
    has_varied: bool
    summary: str = ""
    footnote: str = ""

    @property
    def highest(self) -> float:
        return max(cell.value or 0 for cell in self.cells)

"""The blocks of docs/reference/benchmarks.md that `tests/bench/all` writes. These functions only work on text."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

END = "<!-- end -->"


@dataclass(frozen=True)
class Table:
    """A table as `kit.table` records it."""

    title: str
    header: Sequence[str]
    rows: Sequence[Sequence[str]]

    def markdown(self) -> str:
        header, *rows = (f"| {' | '.join(cells)} |" for cells in [self.header, *self.rows])
        return "\n".join([f"{self.title}:", "", header, "|---" * len(self.header) + "|", *rows])


@dataclass(frozen=True)
class Stamp:
    """How a block was measured. It stands in a comment, so that a later run can describe the blocks that it leaves alone."""

    # A digest of the programs and the machine.
    build: str
    # The CPU time of other programs, in percent of one core.
    others_percent: int

    def comment(self) -> str:
        return f"<!-- build {self.build}, other programs {self.others_percent} % -->"


def _body(page: str, name: str) -> slice:
    marker = f"<!-- tests/bench/all writes this block: {name} -->"
    found = re.search(f"{re.escape(marker)}(.*?){END}", page, re.DOTALL)
    # Without this check, a lost end would let one block overwrite the text up to the end of the next.
    if not found or "<!-- tests/bench/all" in found[1]:
        raise ValueError(f"the page needs a line {marker}, and after it a line {END}")
    return slice(*found.span(1))


def with_block(page: str, name: str, paragraphs: Sequence[str]) -> str:
    body = _body(page, name)
    return "\n\n".join([page[: body.start], *paragraphs, page[body.stop :]])


def stamp_of(page: str, name: str) -> Stamp | None:
    found = re.search(r"<!-- build (\w+), other programs (\d+) % -->", page[_body(page, name)])
    return Stamp(found[1], int(found[2])) if found else None

#!/usr/bin/env python3
"""Reads the code blocks of the manual.

    tests/recipes/manual.py PAGE WORDS

prints the first block of a page, such as `start/clients.md`, that contains WORDS.
"""

import re
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
README = "README.md"
UNTESTED = DOCS.parent / "tests/UNTESTED.md"
# A row of that file: a page, and words of one of its blocks or `all`.
UNTESTED_ROW = re.compile(r"^\| `(\S+\.md)` \| (?:`([^`]+)`|all) \|", re.MULTILINE)
FENCE = re.compile(r"^ *```(\S*)[^\n]*\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
PROMPT = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)


@dataclass(frozen=True)
class Block:
    line: int
    language: str
    text: str
    is_untested: bool

    def commands(self) -> list[str]:
        """What a reader enters in one go: each command of a `console` block, or the whole of another block."""
        return PROMPT.findall(self.text) if self.language == "console" else [self.text]

    def output(self) -> str:
        """The lines that a `console` block shows as the answers."""
        return PROMPT.sub("", self.text) if self.language == "console" else ""


def untested() -> list[tuple[str, str]]:
    """The page and the words of each block that cannot run here. Empty words stand for all blocks."""
    return UNTESTED_ROW.findall(UNTESTED.read_text())


def file_of(page: str) -> Path:
    """A page is a file of docs/, one of the runbook, or the README of the repository."""
    if page.startswith("runbook/"):
        return DOCS.parent / "ops" / page
    return DOCS.parent / page if page == README else DOCS / page


def blocks(page: str) -> list[Block]:
    text = file_of(page).read_text()
    listed = [words for named, words in untested() if named == page]
    return [
        Block(
            line=text.count("\n", 0, found.start()) + 1,
            language=found[1],
            text=textwrap.dedent(found[2]),
            is_untested=any(words in found[2] for words in listed),
        )
        for found in FENCE.finditer(text)
    ]


def block(page: str, words: str) -> Block:
    found = [each for each in blocks(page) if words in each.text]
    assert found, f"{file_of(page)} has no block with {words!r}"
    return found[0]


if __name__ == "__main__":
    print(block(sys.argv[1], sys.argv[2]).text, end="")

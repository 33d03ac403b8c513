"""Parses a page of the manual into commands and their expected output."""

from __future__ import annotations

import re
import textwrap
from dataclasses import dataclass

FENCE = re.compile(r"^( *)```(.*)\n((?:.*\n)*?)\1```$", re.MULTILINE)
NOT_COMMANDS = {"hcl", "hcl policy", "json", "sh skip"}


class PageError(Exception):
    """A page that cannot be followed as it is written."""


@dataclass
class Step:
    """One step of a documentation page: a `sh` block, and the `text` block with its expected output."""

    line: int
    script: str
    expected: str | None = None


def steps(markdown: str) -> list[Step]:
    """The page's steps in order. An unknown fence is an error, so that a typing mistake cannot leave a block out."""
    if re.search(r"^[ >]*(```|~~~)", FENCE.sub("", markdown), re.MULTILINE):
        raise PageError("a fence is not closed, is quoted, or is not made of three backticks")
    found: list[Step] = []
    previous = ""
    for match in FENCE.finditer(markdown):
        kind, body = match[2], textwrap.dedent(match[3])
        line = markdown.count("\n", 0, match.start()) + 1
        if kind == "sh":
            found.append(Step(line, body))
        elif kind == "text":
            if previous != "sh":
                raise PageError(f"line {line}: a `text` block must follow the `sh` block that prints it")
            found[-1].expected = body
        elif kind not in NOT_COMMANDS:
            raise PageError(f"line {line}: unknown fence `{kind}`; use sh, text or one of {sorted(NOT_COMMANDS)}")
        previous = kind
    if not found:
        raise PageError("the page has no `sh` block")
    return found


def lines(text: str) -> list[str]:
    """The lines that are not blank, with single spaces between words."""
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def matches(expected: str, printed: str) -> bool:
    """Whether output matches `expected`, in which `...` is any text within a line or, on its own line, any lines."""
    pattern = "".join(
        r"(?:.*\n)*" if line == "..." else ".*".join(map(re.escape, line.split("..."))) + r"\n" for line in lines(expected)
    )
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in lines(printed))) is not None

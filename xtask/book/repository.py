"""An mdBook preprocessor that turns the repository's Markdown into the site.

It adds the changelog and the security policy as chapters. A link to any other file of the repository becomes text with the file's path,
because the site does not contain that file. It fails if a page is missing from SUMMARY.md.

It also makes a dotted key in a table searchable by its last parts, because mdBook's index does not split words at dots.
"""

import json
import posixpath
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterator

ADDED = {"SECURITY.md": ("Security policy", "security-policy.md"), "CHANGELOG.md": ("Changelog", "changelog.md")}
"""The title and site path of each file that becomes a chapter."""
# Match code first, so that link syntax inside code is left alone.
LINK = re.compile(r"```.*?```|`[^`\n]*`|\[(?P<text>[^\]]*)\]\((?![a-z]+:|#)(?P<path>[^)#\s]+)(?P<anchor>#[^)]*)?\)", re.DOTALL)
DOTTED_KEY = re.compile(r"^\| `(\w+(?:\.\w+)+)`", re.MULTILINE)

type Chapter = dict[str, Any]


def chapters(items: list[Any]) -> Iterator[Chapter]:
    """The chapters among a book's items, at any depth."""
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def relink(content: str, source: str, place: str) -> str:
    """Rewrites the links in the repository file `source` for its site path `place`."""

    def replace(link: re.Match[str]) -> str:
        if link["path"] is None:
            return link[0]
        text, target = link["text"], posixpath.normpath(posixpath.join(posixpath.dirname(source), link["path"]))
        if target in ADDED:
            page = ADDED[target][1]
        elif target.startswith("docs/"):
            page = target.removeprefix("docs/").replace("README.md", "index.md")
        else:
            return text if target in text else f"{text} (`{target}`)"
        return f"[{text}]({posixpath.relpath(page, posixpath.dirname(place) or '.')}{link['anchor'] or ''})"

    return LINK.sub(replace, content)


def index_keys(content: str) -> str:
    """Makes key suffixes searchable: adds `b.c` and `c` as hidden text to a table row that starts with `a.b.c`."""

    def replace(row: re.Match[str]) -> str:
        parts = row[1].split(".")
        endings = " ".join(f"`{'.'.join(parts[start:])}`" for start in range(1, len(parts)))
        return f"{row[0]}<span hidden> {endings}</span>"

    return DOTTED_KEY.sub(replace, content)


def main() -> None:
    """Reads the book from stdin and writes it to stdout."""
    if sys.argv[1:2] == ["supports"]:
        return
    context, book = json.load(sys.stdin)
    root = Path(context["root"])
    pages = [chapter for chapter in chapters(book["items"]) if chapter["path"]]
    listed = {chapter["source_path"] for chapter in pages} | {"SUMMARY.md"}
    # A page that has moved keeps a line with a link, for readers of the repository.
    listed |= {old.removeprefix("/").removesuffix(".html") + ".md" for old in context["config"]["output"]["html"]["redirect"] if "#" not in old}
    if unlisted := {str(path.relative_to(root / "docs")) for path in (root / "docs").rglob("*.md")} - listed:
        sys.exit(f"docs/SUMMARY.md lacks {', '.join(sorted(unlisted))}")
    for chapter in pages:
        chapter["content"] = index_keys(relink(chapter["content"], f"docs/{chapter['source_path']}", chapter["path"]))
    book["items"].append("Separator")
    for source, (name, place) in ADDED.items():
        content = relink((root / source).read_text(encoding="utf-8"), source, place)
        added = {"name": name, "content": content, "path": place, "source_path": place}
        book["items"].append({"Chapter": added | {"number": None, "sub_items": [], "parent_names": []}})
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()

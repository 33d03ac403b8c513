#!/usr/bin/env python3
"""Checks that each link to a released page or heading still leads somewhere, on the built site and in the repository."""

import argparse
import posixpath
import re
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# One page per line: its path below docs/, then the anchors of its headings.
RELEASED = Path(__file__).with_name("released.txt")


def site_path(page: str) -> str:
    """The path of a page's HTML, as the redirects write it."""
    return "/" + page.replace("README.md", "index.md").removesuffix(".md") + ".html"


def headings(site: Path, path: str) -> set[str] | None:
    """The anchors of a page of the site. `None` if it is missing, or only a redirect."""
    file = site / path.lstrip("/")
    found = set(re.findall(r'<h\d id="([^"]+)"', file.read_text())) if file.exists() else set()
    return found or None


def resolves(site: Path, redirects: dict[str, str], link: str) -> bool:
    """Follows at most one redirect, as a browser would."""
    path, _, anchor = link.partition("#")
    if target := redirects.get(link) or (redirects.get(path) if headings(site, path) is None else None):
        new_path, _, new_anchor = target.partition("#")
        # A redirect of a whole page passes the reader's anchor on.
        anchor = new_anchor if link in redirects else anchor or new_anchor
        path = posixpath.normpath(posixpath.join(posixpath.dirname(path), new_path))
    found = headings(site, path)
    return found is not None and (not anchor or anchor in found)


def main() -> None:
    """Checks the list, or extends it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("site", type=Path, nargs="?", default=ROOT / "target/manual", help="what `.ci/manual` has built")
    parser.add_argument("--record", action="store_true", help="add the site's pages and headings to the list, for a release")
    args = parser.parse_args()
    released = {page: set(anchors) for page, *anchors in map(str.split, RELEASED.read_text().splitlines())}
    if args.record:
        for page in (str(file.relative_to(ROOT / "docs")) for file in (ROOT / "docs").rglob("*.md")):
            if found := headings(args.site, site_path(page)):
                released.setdefault(page, set()).update(found)
        RELEASED.write_text("".join(f"{' '.join((page, *sorted(anchors)))}\n" for page, anchors in sorted(released.items())))
    redirects = tomllib.loads((ROOT / "book.toml").read_text())["output"]["html"]["redirect"]
    links = {site_path(page) + anchor for page, anchors in released.items() for anchor in ("", *(f"#{one}" for one in anchors))}
    broken = [f"{link} needs a redirect in book.toml that works" for link in sorted(links | redirects.keys()) if not resolves(args.site, redirects, link)]
    broken += [f"docs/{page} must stay, with a link to its new place" for page in released if not (ROOT / "docs" / page).exists()]
    if broken:
        sys.exit("\n".join(broken))


if __name__ == "__main__":
    main()

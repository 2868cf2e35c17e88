"""An mdBook preprocessor that adds linked files from outside docs/ to the book, so that those links work offline.

It also fails the build if the table of contents omits a page. `cargo xtask tidy` checks links and anchors.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
# Code is matched first, so that text in it is never taken for a link.
CODE_OR_LINK = re.compile(r"(`+).*?\1|\]\((?P<path>[^\s:#)]+)(?=[#)])", re.DOTALL)

Chapter = dict[str, Any]


def chapters(items: list[Any]) -> Iterator[Chapter]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def is_in_manual(source: Path) -> bool:
    return source.is_relative_to(DOCS) and source.is_file()


def book_path(source: Path) -> Path:
    if is_in_manual(source):
        return source.relative_to(DOCS)
    # Web servers often hide directories whose names start with a dot.
    name = str(source.relative_to(ROOT)).lstrip(".").removesuffix(".md")
    return Path("repository", f"{name}.md")


def new_chapter(source: Path) -> Chapter:
    name = str(source.relative_to(ROOT))
    if source.is_dir():
        content = f"# {name}\n\n" + "".join(f"- `{entry.name}`\n" for entry in sorted(source.iterdir()))
    else:
        content = source.read_text(encoding="utf-8")
        if source.suffix != ".md":
            content = f"# {name}\n\n````{source.suffix[1:] or 'text'}\n{content}````\n"
    return {"name": name, "content": content, "sub_items": [], "parent_names": []}


def relocate(chapter: Chapter, source: Path) -> list[Path]:
    """Sets the chapter's path in the book and rewrites its links. Returns the link targets outside the manual."""
    outside = []
    path = book_path(source)

    def rewrite(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = (source.parent / match["path"]).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            sys.exit(f"{source.relative_to(ROOT)} links to {match['path']}, which is not in the repository")
        if not is_in_manual(target):
            outside.append(target)
        return "](" + os.path.relpath(book_path(target), path.parent)

    chapter["path"] = chapter["source_path"] = str(path)
    chapter["content"] = CODE_OR_LINK.sub(rewrite, chapter["content"])
    return outside


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    _, book = json.load(sys.stdin.buffer)
    pages = {(DOCS / chapter["path"]).resolve(): chapter for chapter in chapters(book["items"])}
    for page in DOCS.rglob("*.md"):
        if page.resolve() not in pages:
            sys.exit(f"{page.relative_to(ROOT)} is not in the table of contents: add it to docs/README.md")
    book["items"].append({"PartTitle": "Files from the repository"})
    pending = list(pages)
    while pending:
        source = pending.pop(0)
        for target in relocate(pages[source], source):
            if target not in pages:
                pages[target] = new_chapter(target)
                book["items"].append({"Chapter": pages[target]})
                pending.append(target)
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()

"""Adapts pages that are written for the repository to the site."""

import logging
import re
from pathlib import Path

log = logging.getLogger("mkdocs.hooks")

LINK = re.compile(r"\[([^\]]+)\]\(([^)#:]+)(#[^)]*)?\)")

# A search should find the pages that teach a subject before those that specify it or describe its code.
SEARCH_WEIGHTS = {"concepts.md": 8, "guides/": 4, "tutorial/": 4, "internals/": 0.2}


def on_config(config):
    """Makes the navigation from the headings and links of the index."""
    config.nav = section = [{"Contents": "README.md"}]
    for line in Path(config.docs_dir, "README.md").read_text().splitlines():
        if line.startswith("##"):
            section = []
            config.nav.append({line.lstrip("# "): section})
        elif re.match(r"-|\d+\.", line):
            pages = [(title, path) for title, path, _ in LINK.findall(line) if path.endswith(".md") and not path.startswith("..")]
            section.extend({title: path} for title, path in pages)

    config.nav = [entry for entry in config.nav if all(entry.values())]


def on_page_markdown(markdown, page, config, files):
    """Sets the page's weight in searches, and points links to directories and to files outside docs/ at the repository."""
    for prefix, weight in SEARCH_WEIGHTS.items():
        if page.file.src_uri.startswith(prefix):
            page.meta["search"] = {"boost": weight}

    docs = Path(config.docs_dir).resolve()

    def rewrite(link):
        title, path, anchor = link.groups(default="")
        target = (docs / page.file.src_uri).parent.joinpath(path).resolve()
        if target.is_relative_to(docs) and not target.is_dir():
            return link[0]
        if not target.exists():
            log.warning("%s links to %s, which does not exist", page.file.src_uri, path)
            return link[0]
        return f"[{title}]({config.repo_url}/blob/main/{target.relative_to(docs.parent)}{anchor})"

    return LINK.sub(rewrite, markdown)

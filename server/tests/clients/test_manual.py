"""The links of the manual, and the settings that its guide shows."""

import re
import unittest
from pathlib import Path

from containers import REPOSITORY
from harness import Case, until

DOCS = REPOSITORY / "docs"
PAGES = [*DOCS.rglob("*.md"), *REPOSITORY.glob("*.md")]


def prose(page):
    return re.sub(r"(?s)```.*?```", "", page.read_text())


def links(page):
    found = re.findall(r"\]\(([^):#]*)#?([^):]*)\)", prose(page))
    return [((page.parent / path).resolve() if path else page, anchor) for path, anchor in found]


def is_alive(target, anchor):
    if not anchor or not target.exists():
        return target.exists()
    titles = re.findall(r"(?m)^#+ (.*)", prose(target))
    return anchor in [re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles]


class Links(unittest.TestCase):
    maxDiff = None

    def test_each_link_has_its_target(self):
        self.assertEqual(
            [(str(page), link) for page in PAGES for link in links(page) if not is_alive(*link)], []
        )

    def test_the_index_has_each_page(self):
        self.assertEqual({*DOCS.glob("*/*.md")} - {target for target, _ in links(DOCS / "README.md")}, set())


class Guide(Case):
    def test_its_topics_are_created(self):
        file = Path(self.cluster.home, "stonelogd.toml")
        file.write_text(re.search(r"(?s)```toml\n(.*?)```", (DOCS / "server/GUIDE.md").read_text())[1])
        self.cluster.start(1, "--config", file)
        admin, wanted = self.cluster.admin(), {"orders": 6, "prices": 1}
        until(
            "they exist",
            lambda: {name: len(it.partitions) for name, it in admin.list_topics().topics.items()} == wanted,
        )

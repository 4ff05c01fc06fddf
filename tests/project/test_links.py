"""Test the links and anchors of the pages."""

import re
from urllib.parse import urlsplit

import pytest

from tests.support.pages import PAGES
from tests.support.process import ROOT


def read_prose(path):
    return re.sub(r"(?s)```.*?```", "", path.read_text(encoding="utf-8"))


def list_anchors(path):
    """Derive an anchor from each heading, as GitHub does."""
    headings = re.findall(r"(?m)^#+ (.+)", read_prose(path))
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


def list_local_links(path):
    """Return the file and the anchor of each link within the repository."""
    urls = map(urlsplit, re.findall(r"\]\(([^)]+)\)", read_prose(path)))
    return [
        ((path.parent / (url.path or path.name)).resolve(), url.fragment)
        for url in urls
        if not url.scheme
    ]


@pytest.mark.parametrize("page", PAGES)
def test_every_link_leads_to_a_file_and_to_one_heading(page):
    links = list_local_links(ROOT / page)
    assert links
    for target, anchor in links:
        assert target.exists()
        if anchor:
            assert list_anchors(target).count(anchor) == 1


@pytest.mark.parametrize("page", ["README.md", "src/SETUP.md", "src/README.md"])
def test_the_other_pages_link_to_the_reference(page):
    assert ((ROOT / "src/REFERENCE.md").resolve(), "") in list_local_links(ROOT / page)

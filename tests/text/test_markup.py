"""Test that notes lose their decoration, and nothing else."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from src.text.markup import strip_markup
from tests.support.random_values import HYPOTHESIS_SETTINGS

TYPED = [
    "?orgId=1&region=eu&timestamp=now",
    "Zebra&micro7",
    "&region;",
    "<del>Can be deleted</del>",
    "<s>192.0.2.50</s>",
    "<Port>8989</Port>",
    "<KEEP onboot=0>",
    "<a free port>",
    "mysqldump db <table>",
    "[PROD](ne pas arrêter en journée)",
    "[Web page](http://10.0.0.45:5000/)",
    "**Keep** ~~on~~",
    "make --all | less",
]
# No tag or entity can be spelled with these characters, and an image or a comment needs a "!".
OTHER_TEXT = st.text("xyZé09 \n\t<>/&;=[]()*_`'\".,:|")


@pytest.mark.parametrize("text", TYPED)
def test_what_is_not_decoration_stays_as_typed(text):
    assert strip_markup(text) == text


@HYPOTHESIS_SETTINGS
@given(st.lists(st.sampled_from(TYPED) | OTHER_TEXT).map("".join))
def test_text_without_decoration_changes_only_in_its_white_space(text):
    assert strip_markup(text) == " ".join(text.split())


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        ("| IP | Use |\r\n|:-----|----:|\r\n| - | - |", "| IP | Use | | - | - |"),
        ("<div align='center'>DNS", "DNS"),
        ("<TABLE><tr><td>DNS</td><td>DHCP</td></tr></TABLE>", "DNS DHCP"),
        ("a<!-- old\n<b>password</b> -->b<script>if (1 < 2) {}</script>c", "ab c"),
        ("[<img src='a.png'>](https://example.com)DNS", "DNS"),
        ("[![Logo](a.png) wiki](https://example.com)", "[ wiki](https://example.com)"),
        ("&lt;b&gt; &amp;amp; &#233;&#xe9;", "<b> &amp; éé"),
    ],
)
def test_decoration_is_removed(written, shown):
    assert strip_markup(written) == shown

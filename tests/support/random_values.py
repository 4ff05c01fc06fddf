"""Shared Hypothesis settings, and a strategy for text with unusual characters."""

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st

HYPOTHESIS_SETTINGS = settings(
    derandomize=True, deadline=None, max_examples=100, suppress_health_check=[HealthCheck.too_slow]
)
# Line breaks, control characters, non-Latin digits and a right-to-left override. The alphabet is
# fixed because Hypothesis takes 2.5 s per process to index all of Unicode.
ALPHABET = "aZ09 .,:;/%=!#\"'`-_({[\0\n\r\t\x1b\x7f\x85\xa0\xad\xb2\u0663\u2028\u202e\U0001f600"
UNUSUAL_TEXT = st.text(ALPHABET)

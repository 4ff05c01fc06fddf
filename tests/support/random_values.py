"""What the tests with random values share: how many to try, and texts of odd characters."""

from hypothesis import settings
from hypothesis import strategies as st

QUICK = settings(derandomize=True, deadline=None, max_examples=100)
# Ends of lines, control characters, other scripts' digits, what turns the direction of reading.
# Hypothesis needs 2.5 s to list all of Unicode, in each process.
CHARACTERS = "aZ09 .,:;/%=!#\"'`-_({[\0\n\r\t\x1b\x7f\x85\xa0\xad\xb2\u0663\u2028\u202e\U0001f600"
TEXT = st.text(CHARACTERS)

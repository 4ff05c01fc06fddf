"""The pages of the documentation."""

PAGES = (
    "README.md",
    "src/SETUP.md",
    "src/REFERENCE.md",
    "src/README.md",
    "src/CHANGELOG.md",
    "tests/README.md",
)

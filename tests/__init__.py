import src  # noqa: F401 - stops an older Python before it meets newer syntax

"""The token secret of all tests. The mocked tests import it without the fake cluster's packages."""

SECRET = "0badc0de-5ec7-4e70-8e11-600dfe110w42"

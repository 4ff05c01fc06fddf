"""Fakes, scenarios and assertions that the tests share."""

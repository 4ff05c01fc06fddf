"""Conversion of a model into the text and structured content of a tool result."""

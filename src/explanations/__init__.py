"""Sentences about causes, shared by the rules, the reports and the power actions."""

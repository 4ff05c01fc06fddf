"""Text that explains the causes of problems, shared by the rules, reports and power actions."""

"""When each storage will be full, or else how its usage has changed."""

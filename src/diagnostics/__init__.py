"""What the facts mean: health checks, the timeline and past usage."""

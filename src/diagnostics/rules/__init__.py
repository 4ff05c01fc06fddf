"""Health checks, one module per subject."""

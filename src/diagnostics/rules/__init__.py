"""Health checks, one package per subject."""

"""Resource usage in a past period, from RRD data: averages, peaks, rankings and tables."""

"""Storages: their status, space, past and growth, and the pools, disks and servers behind them."""

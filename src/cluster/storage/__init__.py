"""Storages: their status, space and past, and the pools, disks and servers behind them."""

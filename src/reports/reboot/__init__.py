"""The advice on rebooting a node. It gives good news only for set-ups that its checks cover."""

"""An auction whose three sites take bids during a network partition, agree on one winner, and announce it once."""

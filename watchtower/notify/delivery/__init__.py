"""From a claim to its outcome: who sends when, one attempt at a channel, and what became of it."""

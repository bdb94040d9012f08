"""The connections between peers, and the messages on them."""

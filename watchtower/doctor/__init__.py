"""`watchtower doctor`: tests from each peer, their exchange over HTTP, and the rules that evaluate them."""

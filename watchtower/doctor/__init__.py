"""`watchtower doctor`: tests from each peer, their exchange over HTTP, and the pure rules that judge them."""

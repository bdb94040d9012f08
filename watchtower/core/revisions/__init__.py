"""What a change of the configuration would do. core/rollout.py accepts or refuses it."""

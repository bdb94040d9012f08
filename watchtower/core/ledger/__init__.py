"""What each command of the log does to the replicated state. Start at state_machine.py."""

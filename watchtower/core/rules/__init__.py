"""What follows from the settings: who matches, who is on call, what is due and who has access."""

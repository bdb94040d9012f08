"""What status pages publish that must outlast a change of the configuration."""

"""Mail by SMTP and through Microsoft Graph. Start at channel.py."""

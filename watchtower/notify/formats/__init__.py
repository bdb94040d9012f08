"""How a Message looks as plain text, Markdown or an SMS, and what it keeps within a limit."""

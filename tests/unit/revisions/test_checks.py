"""What a peer refuses on behalf of others."""

from __future__ import annotations

TEXT = "notify: {hook: 'json://hook.test/'}\nservices:\n  db: tcp://db.test:1\n"

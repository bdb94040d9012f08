"""The HTML pages for operators. views.py has what they share."""

"""What follows from `needs:`: the causes of an outage, and what a further failure would affect."""

"""History: this peer's probe results (`store`), and the cluster's uptime and incidents (`shared`)."""

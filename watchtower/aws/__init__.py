"""Read-only access to AWS, and the model of its resources as read from the API or from Terraform."""

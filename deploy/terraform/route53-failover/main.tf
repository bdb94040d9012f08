# A Route 53 failover pair in front of two load balancers. How to use it: docs/operations/route53-failover.md.
# There is no provider block, so this folder also works as a module.

terraform {
  required_version = ">= 1.5"
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.100"
    }
  }
}

# Each check asks its load balancer, not var.name: after a failover that name leads to the secondary.
resource "aws_route53_health_check" "primary" {
  type               = var.check.type
  fqdn               = var.primary.dns_name
  port               = var.check.port
  resource_path      = var.check.path
  request_interval   = var.check.interval_s
  failure_threshold  = var.check.failures
  invert_healthcheck = var.drill
  tags               = { Name = "${var.name} primary" }
}

resource "aws_route53_health_check" "secondary" {
  type              = var.check.type
  fqdn              = var.secondary.dns_name
  port              = var.check.port
  resource_path     = var.check.path
  request_interval  = var.check.interval_s
  failure_threshold = var.check.failures
  tags              = { Name = "${var.name} secondary" }
}

resource "aws_route53_record" "primary" {
  zone_id         = var.zone_id
  name            = var.name
  type            = "A"
  set_identifier  = "${var.name}-primary"
  health_check_id = var.use_peers ? one(aws_route53_health_check.majority[*].id) : aws_route53_health_check.primary.id

  failover_routing_policy {
    type = "PRIMARY"
  }

  alias {
    name                   = var.primary.dns_name
    zone_id                = var.primary.zone_id
    evaluate_target_health = true
  }

  lifecycle {
    precondition {
      condition     = !var.use_peers || var.peers != null
      error_message = "Set peers and apply, before you set use_peers."
    }
  }
}

resource "aws_route53_record" "secondary" {
  zone_id         = var.zone_id
  name            = var.name
  type            = "A"
  set_identifier  = "${var.name}-secondary"
  health_check_id = aws_route53_health_check.secondary.id

  failover_routing_policy {
    type = "SECONDARY"
  }

  alias {
    name                   = var.secondary.dns_name
    zone_id                = var.secondary.zone_id
    evaluate_target_health = true
  }
}

output "health_checks" {
  description = "The ID of each side's health check."
  value = {
    primary   = aws_route53_health_check.primary.id
    secondary = aws_route53_health_check.secondary.id
  }
}

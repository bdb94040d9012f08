apiVersion: v2
name: watchtower
description: Monitoring by redundant peers that agree on what is down
type: application
version: 0.21.0
kubeVersion: ">=1.30.0-0"

# The long tests, the promised times, the planted faults and fresh seeds.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    # The tests use the servers of Debian 12, and network namespaces.
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # One test builds the release from the last commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The newer database servers, Kubernetes and Helm come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run long

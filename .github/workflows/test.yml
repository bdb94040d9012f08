# Every push and pull request: the README's two commands, and all of .ci/run.
name: test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # The oldest and the newest Python that pyproject.toml names.
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: python3 -m venv .venv && .venv/bin/pip install --quiet . && .venv/bin/watchtower demo --tour
      - run: tests/run

  macos:
    runs-on: macos-15
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: python3 -m venv .venv && .venv/bin/pip install --quiet . && .venv/bin/watchtower demo --tour
      - name: Commands that need no peers
        run: |
          printf 'services:\n  here: tcp://127.0.0.1:8080\n' > watchtower.yaml
          .venv/bin/watchtower check
          .venv/bin/watchtower audit

  all:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests use the servers of Debian 12, and network namespaces.
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/run

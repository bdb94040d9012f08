# The release check, with a job for each part, and the search. A release runs only the check.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(tests/run parts | sed -n 's/^release //p' | jq -cnR '[inputs]')" >>"$GITHUB_OUTPUT"

  release-check:
    needs: parts
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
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
      # Kubernetes and Helm come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run release ${{ matrix.part }}

  search:
    if: github.workflow == 'nightly'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:3.11-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/run search 1h
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: saved-cases
          path: |
            tests/simulation/seeds
            tests/property/saved_walks.txt
            tests/property/examples

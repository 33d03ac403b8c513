# Checks a pull request with .ci/run. actionlint accepts this file, but it has not run.
name: check

on:
  pull_request:
  # Pull requests can read the cache of the main branch only, so that branch is built too.
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The system tests need Debian, root and namespaces.
    container:
      image: rust:bookworm
      options: --privileged --init
    env:
      # The tests' Kubernetes node needs cgroup v1, which GitHub's runners do not have.
      PRAETOR_TEST_OPTIONAL: kubernetes
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install
      - uses: actions/setup-go@v7
        with: { go-version: "1.27", cache-dependency-path: tests/conformance/go.sum }
      - uses: actions/setup-node@v7
        with: { node-version: 26 }
      # .ci/tools installs Python with it. The builds of setup-python need the glibc of the runner, not of the container.
      - uses: mamba-org/setup-micromamba@v3
        with: { init-shell: none, generate-run-shell: false }
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
          cache-on-failure: true
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: failed-tests, path: target/failed-tests, if-no-files-found: ignore }

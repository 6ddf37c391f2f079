name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  cargo:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: cargo clippy --locked --workspace --all-targets -- --deny warnings
      - run: cargo test --locked --workspace

  ordinary-user:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - uses: actions/setup-go@v6
        with: {go-version-file: tests/client_tools/sdk/go/go.mod}
      # With CI=true, the suites that need root would count as failures.
      - run: CI=false cargo xtask test
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: logs-ordinary-user, path: target/xtask/logs}

  test:
    # This job runs the commit's code as root on a self-hosted runner, so it runs only code that has been merged.
    if: github.event_name == 'push'
    runs-on: [self-hosted, cairn-test]
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: logs, path: target/xtask/logs}

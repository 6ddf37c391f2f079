name: long

on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: cargo xtask test --only advisories

  suites:
    runs-on: [self-hosted, cairn-test]
    timeout-minutes: 1380
    strategy:
      fail-fast: false
      # A push to main then waits for only one of these jobs.
      max-parallel: 1
      matrix:
        # xtask/src/runner/groups.rs divides the suites.
        group: [1, 2, 3]
    steps:
      # The upgrade suites build released commits.
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      # --long draws new seeds.
      - run: cargo xtask test --long --group ${{ matrix.group }}
      # The logs also have the figures of the benchmarks.
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ matrix.group }}
          path: target/xtask/logs

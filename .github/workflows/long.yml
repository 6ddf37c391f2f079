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

  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - id: list
        shell: bash
        run: |
          suites=$(cargo xtask test --list | jq -Rcn '[inputs | split(" ")[0]] - ["advisories"]')
          echo "suites=$suites" >> "$GITHUB_OUTPUT"

  suite:
    needs: list
    runs-on: [self-hosted, cairn-test]
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    env:
      SUITE: ${{ matrix.suite }}
    steps:
      # The upgrade suites build released commits.
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      # --long draws new seeds.
      - run: cargo xtask test --long --only "$SUITE"
      # The logs also have the figures of the benchmarks.
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ matrix.suite }}
          path: target/xtask/logs

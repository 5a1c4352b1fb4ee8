# The steps of a default `.ci/run`, in parallel jobs. Each job has enough time for all of its test cases.
name: checks

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # The step `faults` creates network namespaces and tun devices.
      options: --privileged
    strategy:
      fail-fast: false
      matrix:
        steps:
          - format scripts package lint
          - test
          - console released differs faults
          - ensemble kills
          - compat
          - planted sim
          - counts
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: .ci/run --minutes 60 ${{ matrix.steps }}

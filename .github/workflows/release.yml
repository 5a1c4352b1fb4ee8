# Builds and checks a release on a machine of each target, and attaches the files to the run. Nothing is published.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  linux:
    name: ${{ matrix.target }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The image takes its libraries from this distribution.
    container: rust:1.100-bookworm
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: linux-amd64, runner: ubuntu-24.04, artefacts: tar deb rpm image wheel jar }
          - { target: linux-arm64, runner: ubuntu-24.04-arm, artefacts: tar deb rpm image wheel }
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y python3-venv libkrb5-dev libclang-dev pkg-config default-jdk-headless maven
      - run: rustup component add llvm-tools
      - run: packaging/release --target ${{ matrix.target }} --into dist ${{ matrix.artefacts }}
      - run: .ci/check-release dist
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: dist
          if-no-files-found: error

  macos:
    name: macos-arm64
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: packaging/release --target macos-arm64 --into dist wheel
      - run: .ci/check-release dist
      - uses: actions/upload-artifact@v4
        with:
          name: macos-arm64
          path: dist
          if-no-files-found: error

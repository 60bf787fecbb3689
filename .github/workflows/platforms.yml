# Tests the systems that .ci/run cannot. The logic is in scripts/runners, which you can also run on
# a spare machine. No job needs a secret: each one that uses a fleet starts its own.
name: Platforms

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: platforms-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  CGO_ENABLED: "0"
  # go.mod names the oldest release that can build fleet. The jobs use the newest patch release.
  GO_SERIES: "1.27"

jobs:
  system:
    name: ${{ matrix.script }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, windows-2025]
        script: [test, acceptance]
    steps:
      - name: Keep line endings
        run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_SERIES }}
          check-latest: true
      - run: scripts/runners/${{ matrix.script }}.sh

  packages:
    name: packages on ${{ matrix.image }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        image: ["rockylinux/rockylinux:9", "amazonlinux:2023", "opensuse/leap:15.6"]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_SERIES }}
          check-latest: true
      # The images have neither Go nor the tools that a checkout needs, so the runner builds.
      - run: scripts/runners/packages.sh build
      - run: docker run --rm --init --volume "$PWD:/src" "${{ matrix.image }}" /src/scripts/runners/packages.sh tools test scan

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_SERIES }}
          check-latest: true
      - run: go install golang.org/x/vuln/cmd/govulncheck@v1.10.0
      - name: Check fleet on each system
        run: for system in linux darwin windows; do GOOS=$system govulncheck .; done
      - name: Check the packaging tool
        run: govulncheck -C scripts/packages .

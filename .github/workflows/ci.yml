name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # for the whole test matrix, the planted bugs, and for new vulnerabilities in code that has not changed

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # Together, these jobs and the next one do what .ci/run does.
  test:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        targets:
          - test
          - lint-go lint-shell lint-console lint-site docs
          - test-cluster
          - test-e2e
          - test-sdks
          - test-goroutines
          - test-others
          - test-modules
          - test-simulated
    runs-on: ubuntu-24.04
    # The runner's own image has MySQL, which conflicts with MariaDB, and its Chromium is a snap.
    container: &container
      image: golang:1.27-bookworm
      options: --init --shm-size 1g
    timeout-minutes: 60
    steps:
      - &checkout
        uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.targets }}
      - run: make ${{ matrix.targets }}
      - if: startsWith(matrix.targets, 'test-')
        uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.targets }}
          path: bin/timings
          if-no-files-found: error
          overwrite: true

  # No job above can tell that a test belongs to none of them.
  every-test-ran:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - *checkout
      - &setup-go
        uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
      - uses: actions/download-artifact@v6
        with:
          path: bin/timings
          merge-multiple: true
      - run: make check-integration-tier

  weekly:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    container: *container
    timeout-minutes: 120
    steps:
      - *checkout
      - uses: ./.github/actions/setup
        with:
          cache: test-matrix
      - run: make --keep-going test-matrix mutants

  check:
    strategy:
      fail-fast: false
      matrix:
        target: [vuln, cover]
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - *checkout
      - *setup-go
      - run: make ${{ matrix.target }}

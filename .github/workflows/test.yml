name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  # `ops/set-up` keeps RocksDB and the tools below this folder. The cache has them, and the compiled dependencies.
  XDG_CACHE_HOME: /var/cache/ci

# `ops/set-up` installs Debian's packages, so the jobs run on Debian.
jobs:
  lint:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('Cargo.toml', 'ops/set-up', 'ops/dev/rocksdb', 'ops/dev/crc32c.cc') }}
          cache-directories: ${{ env.XDG_CACHE_HOME }}/holdfast
          cache-on-failure: true
      - run: ops/dev/lint

  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # The tests make their own namespaces and loop disks.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('Cargo.toml', 'ops/set-up', 'ops/dev/rocksdb', 'ops/dev/crc32c.cc') }}
          cache-directories: ${{ env.XDG_CACHE_HOME }}/holdfast
          cache-on-failure: true
      - run: ops/test all --no-lints
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: test-results
          path: |
            target/nextest/all/junit.xml
            target/pictures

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
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
      - run: rustup component add clippy rustfmt
      - run: apt-get update --quiet=2 && apt-get install --yes --quiet=2 --no-install-recommends shellcheck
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
      image: rust:1.100-bookworm
      # The tests make their own namespaces, loop disks and control groups. Without the host's /dev, the container
      # would not see the loop devices that the kernel adds.
      options: --privileged --volume /dev:/dev --cgroupns host
    steps:
      - uses: actions/checkout@v6
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('Cargo.toml', 'ops/set-up', 'ops/dev/rocksdb', 'ops/dev/crc32c.cc') }}
          cache-directories: ${{ env.XDG_CACHE_HOME }}/holdfast
          cache-on-failure: true
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: ops/test all --no-lints --ci
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: test-results
          path: |
            target/nextest/all/junit.xml
            target/pictures

name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  XDG_CACHE_HOME: /var/cache/ci

jobs:
  # The log of a failure ends with the command that repeats it on the same commit.
  search:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    container:
      image: rust:1.100-bookworm
      # The disks of simulated hosts are in memory.
      options: --shm-size 8g
    steps:
      - uses: actions/checkout@v6
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('Cargo.toml', 'ops/set-up', 'ops/dev/rocksdb', 'ops/dev/crc32c.cc') }}
          cache-directories: ${{ env.XDG_CACHE_HOME }}/holdfast
          cache-on-failure: true
      - run: ops/dev/simulate 240m

  # What the release gate leaves out: all mutants, and each test of CI alone, where its seconds are judged.
  soak:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # As in test.yml.
      options: --privileged --volume /dev:/dev --cgroupns host
    steps:
      - uses: actions/checkout@v6
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('Cargo.toml', 'ops/set-up', 'ops/dev/rocksdb', 'ops/dev/crc32c.cc') }}
          cache-directories: ${{ env.XDG_CACHE_HOME }}/holdfast
          cache-on-failure: true
      # The soak asks git for the commit, and the checkout belongs to another user.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: ops/soak 0 /tmp/soak
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: soak
          path: |
            /tmp/soak/report.md
            /tmp/soak/*.log

  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('Cargo.toml', 'ops/set-up', 'ops/dev/rocksdb', 'ops/dev/crc32c.cc') }}
          cache-directories: ${{ env.XDG_CACHE_HOME }}/holdfast
          cache-on-failure: true
      - run: ops/dev/advisories

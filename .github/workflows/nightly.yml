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
      image: rust:1.95-bookworm
      # The disks of simulated hosts are in memory.
      options: --shm-size 8g
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('Cargo.toml', 'ops/set-up', 'ops/dev/rocksdb', 'ops/dev/crc32c.cc') }}
          cache-directories: ${{ env.XDG_CACHE_HOME }}/holdfast
          cache-on-failure: true
      - run: ops/dev/simulate 240m

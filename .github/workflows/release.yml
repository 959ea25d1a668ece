name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # A program that is built on Debian 12 runs on later versions too.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - run: ops/release/check-tag "$GITHUB_REF_NAME"
      - run: ops/release/gather /tmp/release
        env:
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - run: ops/release/try /tmp/release/*.deb bookworm
      - run: ops/release/try /tmp/release/*.deb trixie
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: /tmp/release

  publish:
    needs: [test, build]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: release
      - run: ops/release/publish "$GITHUB_REF_NAME" release
        env:
          GH_TOKEN: ${{ github.token }}

name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      # As in test.yml.
      options: --privileged --volume /dev:/dev --cgroupns host
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The previous release, 0.6.0.
      - run: ops/upgrade-from 668ab6ed

  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # A program that is built on Debian 12 runs on later versions too.
    container:
      image: rust:1.100-bookworm
      # As in test.yml.
      options: --privileged --volume /dev:/dev --cgroupns host
    steps:
      - uses: actions/checkout@v6
      - run: ops/release/check-tag "$GITHUB_REF_NAME"
      - run: ops/release/gather /tmp/release
        env:
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - run: ops/release/try /tmp/release/*.deb bookworm
      - run: ops/release/try /tmp/release/*.deb trixie
      - uses: actions/upload-artifact@v6
        with:
          name: release-${{ matrix.architecture }}
          path: /tmp/release

  publish:
    needs: [test, upgrade, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          pattern: release-*
          merge-multiple: true
          path: release
      - name: Push the image, and make the draft
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          ops/release/push release "$image"
          ops/release/publish "$GITHUB_REF_NAME" release "$image"

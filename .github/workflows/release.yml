name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {arch: x86_64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: ./scripts/release.sh --images dist
      - uses: actions/upload-artifact@v4
        with:
          name: axolotl-${{ matrix.arch }}
          path: dist
          if-no-files-found: error

  chart:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: ./tests/kubernetes/helm.sh package deploy/helm/axolotl --destination dist
      - uses: actions/upload-artifact@v4
        with:
          name: axolotl-chart
          path: dist
          if-no-files-found: error

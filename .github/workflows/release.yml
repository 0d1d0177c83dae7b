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
    continue-on-error: ${{ matrix.arch == 'arm64' }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: ./scripts/release.sh --images dist
      - uses: actions/upload-artifact@v7
        with:
          name: axolotl-${{ matrix.arch }}
          path: dist
          if-no-files-found: error

  publish:
    needs: packages
    # Also runs if arm64 failed or timed out. Without x86_64, the first download fails and nothing is published.
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/download-artifact@v8
        with:
          name: axolotl-x86_64
          path: built/x86_64
      - uses: actions/download-artifact@v8
        id: arm64
        continue-on-error: true
        with:
          name: axolotl-arm64
          path: built/arm64
      - if: steps.arm64.outcome != 'success'
        run: |
          rm -rf built/arm64
          echo "::warning::No arm64 packages; publishing x86_64 only"
      - run: ./scripts/publish.sh built/*
        env:
          GH_TOKEN: ${{ github.token }}
      # Checksums beside the files prove nothing to a user if both are replaced.
      - uses: actions/attest@v4
        with:
          subject-checksums: subjects.txt
      - run: gh release edit "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft=false
        env:
          GH_TOKEN: ${{ github.token }}

name: Test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      # Without nextest, the test groups would not limit how many clusters run at once.
      - run: |
          source scripts/lib/conda.sh
          prefix=$(nextest_environment)
          echo "$prefix/bin" >>"$GITHUB_PATH"
      - run: ./scripts/test.sh

name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: extractions/setup-just@v3
      - uses: azure/setup-helm@v4
      - run: rustup update stable
      - run: just install-release-tools release
        env:
          TAG: ${{ github.ref_name }}
      - uses: actions/upload-artifact@v4
        with:
          name: cairnfs-${{ runner.arch }}
          path: target/dist/
          if-no-files-found: error

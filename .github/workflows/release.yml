# Builds and checks the files of a release, and keeps them as an artifact of the run. It publishes nothing.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  advisories:
    uses: ./.github/workflows/ci.yml
    with:
      part: advisories

  program:
    runs-on: ubuntu-24.04
    # A program that is linked here needs only glibc 2.28.
    container: quay.io/pypa/manylinux_2_28_x86_64
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: echo "RUSTUP_TOOLCHAIN=$(cat .ci/rust-version)" >> "$GITHUB_ENV"
      - run: curl -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain "$RUSTUP_TOOLCHAIN"
      - run: MERGANSER_COMMIT=${GITHUB_SHA:0:8} ~/.cargo/bin/cargo build --release --locked --package merganser
        shell: bash
      - uses: actions/upload-artifact@v6
        with:
          name: program
          path: target/release/merganser

  packages:
    needs: [advisories, program]
    # This image has rustup and Helm.
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/download-artifact@v7
        with:
          name: program
          path: target/manylinux
      - run: echo "RUSTUP_TOOLCHAIN=$(cat .ci/rust-version)" >> "$GITHUB_ENV"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: packaging/build release target/manylinux/merganser
      - run: packaging/check-release target/packaging
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: target/packaging

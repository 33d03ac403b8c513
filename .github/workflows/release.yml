# Builds a tag for every platform, tests each binary natively, and drafts a release. actionlint accepts this file, but it has not run.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include: &platforms
          - { target: x86_64-unknown-linux-gnu, builder: ubuntu-24.04, tester: ubuntu-24.04 }
          - { target: x86_64-unknown-linux-musl, builder: ubuntu-24.04, tester: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, builder: ubuntu-24.04, tester: ubuntu-24.04-arm }
          - { target: aarch64-unknown-linux-musl, builder: ubuntu-24.04, tester: ubuntu-24.04-arm }
          - { target: x86_64-pc-windows-gnu, builder: ubuntu-24.04, tester: windows-2025 }
          - { target: aarch64-apple-darwin, builder: macos-15, tester: macos-15 }
    runs-on: ${{ matrix.builder }}
    env:
      TRIPLE: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v7
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install --yes gcc-mingw-w64-x86-64-win32
          pip install --requirement packaging/requirements.txt
      - run: |
          rustup toolchain install
          rustup target add "$TRIPLE"
          cargo xtask build --target "$TRIPLE"
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: target/${{ matrix.target }}/release/praetor*

  test:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        include: *platforms
    runs-on: ${{ matrix.tester }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      - uses: actions/download-artifact@v8
        with: { name: "${{ matrix.target }}", path: built }
      - run: rustup toolchain install && cargo test --locked -p platform
      - run: chmod +x built/* && python tests/platforms/native.py built/praetor
        env: { PYTHONPATH: tests/mesh }

  release:
    needs: test
    runs-on: ubuntu-24.04
    # The image takes its tools from Debian, whose sources have both architectures.
    container: rust:1.100.1-bookworm
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { path: built }
      - run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install --yes gh rpm zip
          chmod +x built/*/*
          cargo xtask dist --binaries built
      - run: gh release create --draft --notes "See CHANGELOG.md." "$GITHUB_REF_NAME" target/artifacts/*
        env: { GH_TOKEN: "${{ github.token }}" }

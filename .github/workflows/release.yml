name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  macos:
    runs-on: macos-latest
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - run: brew install protobuf && make cli-macos
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: target/x86_64-apple-darwin/release/dcos-etcd
  release:
    needs: macos
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container: rust:bookworm
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/rust
      - uses: actions/download-artifact@v4
        with:
          name: macos
          path: target/macos
      - run: make setup dist MACOS_CLI=target/macos/dcos-etcd
        env:
          URL: ${{ vars.DCOS_REPOSITORY_URL }}
      - run: apt-get install -y gh && gh release create --draft --notes-file CHANGELOG.md "$GITHUB_REF_NAME" target/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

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
      - name: Take the notes from this release's section of the changelog
        run: |
          files=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { inside = ($2 == version); next } inside' CHANGELOG.md |
            sed "s|](docs/|]($files/docs/|g" >target/notes.md
          test -s target/notes.md
      - run: |
          archives=
          for version in $ETCD_VERSION; do
            archive=etcd-v$version-linux-amd64.tar.gz
            curl -fsSL -o "target/$archive" "https://github.com/etcd-io/etcd/releases/download/v$version/$archive"
            archives="$archives target/$archive"
          done
          make preflight dist MACOS_CLI=target/macos/dcos-etcd ETCD_ARCHIVE="$archives"
        env:
          ETCD_VERSION: ${{ vars.ETCD_VERSION }}
          ETCD_SHA256: ${{ vars.ETCD_SHA256 }}
          URL: ${{ vars.DCOS_REPOSITORY_URL }}
      - run: apt-get install -y gh && gh release create --draft --notes-file target/notes.md "$GITHUB_REF_NAME" target/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

name: Rust
description: Installs the Rust version of packages/toolchain
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        . packages/toolchain
        rustup toolchain install "$RUST" --profile minimal --component clippy,rustfmt
        rustup default "$RUST"

name: Nightly
on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
permissions:
  contents: read
env:
  ALLOWED_SKIPS: .github/allowed-skips
jobs:
  long:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    container:
      image: rust:bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/rust
      - uses: mamba-org/setup-micromamba@v2
      - run: cargo install --locked cargo-deny
      # CI keeps fixed seeds.
      - run: echo "PROPTEST_RNG_SEED=$GITHUB_RUN_ID" | tee -a "$GITHUB_ENV"
      - run: echo "ETCD_MATRIX_SEED=$GITHUB_RUN_NUMBER" | tee -a "$GITHUB_ENV"
      - run: echo "ETCD_SIMULATION_FIRST_SEED=$((GITHUB_RUN_NUMBER * 1000))" | tee -a "$GITHUB_ENV"
      # It ends with make deny.
      - run: git config --global --add safe.directory "$PWD" && make test-long

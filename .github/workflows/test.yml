# This workflow has never run. Only actionlint has checked it.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  lints:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 45
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v7
      - run: rustup update stable --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          workspaces: |
            .
            openraft
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-python@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Formatting
        run: |
          cargo fmt --all -- --check
          for package in benches/kafka benches/peers benches/streams openraft python server/fuzz; do
            cargo fmt --manifest-path "$package/Cargo.toml" -- --check
          done
      - run: cargo clippy --workspace --all-targets -- -D warnings
      - run: cargo clippy --manifest-path openraft/Cargo.toml --all-targets -- -D warnings
      - run: cargo doc --workspace --no-deps
        env:
          RUSTDOCFLAGS: -D warnings
      - run: .ci/lint
      - name: The hosted workflows
        run: |
          source .ci/setup
          from_conda actionlint actionlint
          actionlint .github/workflows/*.yml
      - run: sha256sum --check --quiet .ci/released.sha256
      - run: python3 tests/interface check rust
      - name: The C header has each released declaration
        run: |
          python3 c/tests/declarations.py > declarations.txt
          if grep -vxFf declarations.txt c/tests/released/*.txt; then exit 1; fi

  # Each run has new seeds. Its output has the command that repeats each failure.
  search:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
      - run: rustup update stable --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
          workspaces: |
            .
            openraft
      - uses: actions/setup-python@v7
      - run: .ci/search 120
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: search
          path: |
            target/search
            tests/fuzz/artifacts

  test:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: 0
      STONELOG_SLOW: 1
    steps:
      - uses: actions/checkout@v7
      - run: rustup update stable --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          workspaces: |
            .
            openraft
      - if: runner.os != 'Windows'
        run: |
          cargo run --example crash
          cargo run --example cluster
          cargo test --workspace --no-fail-fast
          cargo test --manifest-path openraft/Cargo.toml --all-features --no-fail-fast
      # These are the packages and features that .ci/foreign builds for Windows.
      - if: runner.os == 'Windows'
        run: >-
          cargo test --no-default-features --no-fail-fast -p stonelog-unit -p stonelog-tests
          -p log-repair --features stonelog-unit/core --tests

  wheel:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      # On Linux, the action builds in a container with an old C library.
      - uses: PyO3/maturin-action@v1
        with:
          args: --release --locked --manifest-path python/Cargo.toml --out dist
          manylinux: auto
          sccache: true
      - run: pip install pytest flask gunicorn gevent
      - run: pip install --no-index --find-links dist stonelog
      - run: >-
          pytest python/tests --ignore python/tests/test_rust.py
          --ignore python/tests/celery_broker --ignore python/tests/django_backend
      - uses: actions/upload-artifact@v7
        with:
          name: wheel-${{ matrix.os }}
          path: dist

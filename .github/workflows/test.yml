# This workflow has never run. Only actionlint has checked it.
name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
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
      - uses: actions/checkout@v4
      - run: rustup update stable --no-self-update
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
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      # On Linux, the action builds in a container with an old C library.
      - uses: PyO3/maturin-action@v1
        with:
          args: --release --locked --manifest-path python/Cargo.toml --out dist
          manylinux: auto
      - run: pip install pytest flask gunicorn gevent
      - run: pip install --no-index --find-links dist stonelog
      - run: >-
          pytest python/tests --ignore python/tests/test_rust.py
          --ignore python/tests/celery_broker --ignore python/tests/django_backend
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-${{ matrix.os }}
          path: dist

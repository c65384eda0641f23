# This workflow has never run. Only actionlint has checked it. CONTRIBUTING has the owner's steps.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - name: The tag names the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-python@v7
      - run: rustup update stable --no-self-update
      - run: |
          sudo apt-get update
          sudo apt-get install -y binutils-aarch64-linux-gnu pkg-config python3-venv qemu-user
      - name: Allow the user namespace of .ci/qemu
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/release
      - uses: actions/upload-artifact@v7
        with:
          name: linux
          path: dist

  others:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: macos-latest, name: macos-aarch64, programs: log-repair stonelogd }
          # The server is not built for Windows.
          - { os: windows-latest, name: windows-x86_64, programs: log-repair }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    env:
      NAME: ${{ matrix.name }}
      PROGRAMS: ${{ matrix.programs }}
      CARGO_PROFILE_RELEASE_STRIP: true
    steps:
      # The packages link to the licences.
      - run: git config --global core.symlinks true && git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: rustup update stable --no-self-update
      - name: The wheel
        run: |
          pip install maturin==1.17.3
          python .ci/releasing/notices.py "$(rustc --print host-tuple)" python/Cargo.toml \
            stonelog-python > python/LICENSE-THIRD-PARTY
          maturin build --release --locked --manifest-path python/Cargo.toml --out dist
      - name: The programs
        run: |
          read -ra programs <<< "$PROGRAMS"
          folder=stonelog-$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)-$NAME
          cargo build --release --locked "${programs[@]/#/--package=}"
          mkdir "$folder"
          cp "${programs[@]/#/target/release/}" LICENSE-* "$folder"
          python .ci/releasing/notices.py "$(rustc --print host-tuple)" Cargo.toml \
            "${programs[@]}" > "$folder/LICENSE-THIRD-PARTY"
          tar -czf "dist/$folder.tar.gz" "$folder"
      - name: Try them
        run: |
          pip install dist/*.whl pytest
          pytest python/tests/test_log.py python/tests/test_queue.py
          mkdir unpacked && cd unpacked
          tar -xzf ../dist/*.tar.gz --strip-components 1
          ./log-repair demo orders flipped-byte
          # A finished repair exits with 1.
          ./log-repair repair orders --apply || [ $? = 1 ]
          ./log-repair check orders
      - name: A record through the server
        if: contains(matrix.programs, 'stonelogd')
        timeout-minutes: 5
        working-directory: unpacked
        run: |
          ./stonelogd &
          until ./stonelogd health; do sleep 1; done
          echo "paid 42" | ./stonelogd produce orders
          ./stonelogd consume orders | grep -Fx "paid 42"
          kill $!
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.name }}
          path: dist

  # Each place has its own job, so that the owner can repeat the one that has failed.
  publish:
    if: github.ref_type == 'tag' && vars.PUBLISH == 'true'
    needs: [linux, others]
    strategy:
      fail-fast: false
      matrix:
        place: [github, pypi, crates]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - if: matrix.place == 'github'
        working-directory: dist
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum --check SHA256SUMS
          sha256sum -- *.whl *.tar.gz *.crate > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." ./*
      - if: matrix.place == 'pypi'
        run: mkdir pypi && cp dist/*.whl "dist/stonelog-${GITHUB_REF_NAME#v}.tar.gz" pypi
      - if: matrix.place == 'pypi'
        uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: pypi
          skip-existing: true
      # The job for Linux has built these packages, so no build script runs beside the token.
      - if: matrix.place == 'crates'
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
        run: |
          rustup update stable --no-self-update
          rm dist/stonelog-openraft-*.crate
          mapfile -t crates < <(basename --suffix "-${GITHUB_REF_NAME#v}.crate" dist/*.crate)
          cargo publish --locked --no-verify "${crates[@]/#/--package=}"
          # It has its own workspace, and needs the published library.
          cargo publish --locked --no-verify --manifest-path openraft/Cargo.toml

# The gate for each change; the full tier daily, on request and before a release; a release for each tag (deploy/RELEASING.md).
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v[0-9]*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

env:
  # The forge's own registry, unless the repository's variable CONTAINER_REGISTRY names it.
  HOST: ${{ vars.CONTAINER_REGISTRY || 'ghcr.io' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    container: &debian
      # This pins the toolchain. The tests need Debian, and root for their namespaces, mounts and Docker engines.
      image: rust:1.100.1-bookworm
      options: --privileged --init
      # Docker's overlays need a real file system below them.
      volumes: [/tmp, /var/tmp]
    steps:
      - &checkout
        uses: actions/checkout@v6
        with:
          # The upgrade test builds the previous release.
          fetch-depth: 0
          persist-credentials: false
      - &micromamba
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          generate-run-shell: false
      - &node
        uses: actions/setup-node@v6
        with:
          node-version: 26
      - &tools
        name: Install tools
        run: |
          git config --system --add safe.directory '*'
          rustup component add clippy rustfmt
          micromamba create --yes --prefix /opt/nextest --override-channels --channel conda-forge cargo-nextest==0.9.132
          ln -s /opt/nextest/bin/cargo-nextest /usr/local/bin/
      - run: .ci/run

  # The part `advisories` is `cargo deny check advisories`.
  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    strategy:
      fail-fast: false
      matrix:
        part: [slow, deployment, long, seeds, simulation, upgrades, bare, kernel-tls, shares, kubernetes, fuzz, idle, advisories]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: read
    container: *debian
    steps:
      - *checkout
      - *micromamba
      - *node
      - *tools
      - run: tests/run --all ${{ matrix.part }}

  release:
    if: github.ref_type == 'tag' && github.event_name == 'push'
    needs: [gate, full]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions:
      contents: read
    container: *debian
    steps:
      - *checkout
      - *micromamba
      - *node
      - *tools
      - name: Make and test the release
        run: |
          # The image gets this machine's C library and busybox.
          apt-get update && apt-get upgrade --yes
          rustup component add llvm-tools
          rustup target add aarch64-unknown-linux-gnu
          tests/setup --release
          deploy/release --image "$HOST/${GITHUB_REPOSITORY,,}"
      - uses: actions/upload-artifact@v7
        with:
          name: release-files
          path: target/release-files
          if-no-files-found: error

  # The only job that may write. It builds and runs nothing of the repository.
  publish:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          sparse-checkout: CHANGELOG.md
          sparse-checkout-cone-mode: false
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: release-files
          path: files
      - name: Publish the image, the chart and the files
        working-directory: files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum --check SHA256SUMS
          version="${GITHUB_REF_NAME#v}"
          repository="$HOST/${GITHUB_REPOSITORY,,}"
          skopeo login --username "$GITHUB_ACTOR" --password-stdin "$HOST" <<<"$GH_TOKEN"
          skopeo copy --all --preserve-digests "oci-archive:roadstead-$version-image.tar" "docker://$repository:$version"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin "$HOST" <<<"$GH_TOKEN"
          helm push "roadstead-$version.tgz" "oci://$repository/charts"

          # The notes link to other files of the repository.
          pages="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
          awk '/^## / { releases++; next } releases == 1' ../CHANGELOG.md |
            sed -E "s|\]\(([A-Za-z0-9/-]+\.md)|]($pages/\1|g" >../notes.md
          prerelease=false
          [[ "$version" != *-* ]] || prerelease=true
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$prerelease" --title "Roadstead $version" \
            --notes-file ../notes.md ./*

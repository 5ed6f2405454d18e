# The quick tests for each change; a release for each tag (deploy/RELEASING.md).
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v[0-9]*"]

permissions: {}

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

env:
  # The forge's own registry, unless the repository's variable CONTAINER_REGISTRY names it.
  HOST: ${{ vars.CONTAINER_REGISTRY || 'ghcr.io' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.ref_type == 'tag' && 360 || 60 }}
    permissions:
      contents: read
    container:
      # This pins the toolchain. The tests need Debian, and root for their namespaces, mounts and Docker engines.
      image: rust:1.95.0-bookworm
      options: --privileged --init
      # Docker's overlays need a real file system below them.
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade test builds the previous release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          generate-run-shell: false
      - name: Install tools
        run: |
          git config --system --add safe.directory '*'
          rustup component add clippy rustfmt
          micromamba create --yes --prefix /opt/nextest --override-channels --channel conda-forge cargo-nextest==0.9.132
          ln -s /opt/nextest/bin/cargo-nextest /usr/local/bin/
      - name: Quick tests
        if: github.ref_type != 'tag'
        run: tests/run --quick
      - name: Make and test the release
        if: github.ref_type == 'tag'
        run: |
          # The image gets this machine's C library and busybox.
          apt-get update && apt-get upgrade --yes
          rustup component add llvm-tools
          rustup target add aarch64-unknown-linux-gnu
          tests/setup --release
          deploy/release --image "$HOST/${GITHUB_REPOSITORY,,}"
      - uses: actions/upload-artifact@v7
        if: github.ref_type == 'tag'
        with:
          name: release-files
          path: target/release-files
          if-no-files-found: error

  # The only job that may write. It builds and runs nothing of the repository.
  publish:
    if: github.ref_type == 'tag'
    needs: test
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
          sed -E "s|\]\(([A-Za-z0-9/-]+\.md)|]($pages/\1|g" ../CHANGELOG.md >../notes.md
          prerelease=false
          [[ "$version" != *-* ]] || prerelease=true
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$prerelease" --title "Roadstead $version" \
            --notes-file ../notes.md ./*

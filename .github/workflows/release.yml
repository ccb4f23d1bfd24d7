# A tag such as v0.3.0 publishes the packages and the image, with checksums and attestations.
# The tagged commit must pass CI, and have passed the soak.
# Only the last job can publish anything.
name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  ci:
    uses: ./.github/workflows/ci.yml
    permissions:
      contents: read

  # The tag names the version, the new public items are marked as released, and every step of the
  # soak has passed with this source.
  gate:
    uses: ./.github/workflows/ci.yml
    with:
      command: >-
        grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml &&
        ! grep -r '^+ ' ops/api &&
        cargo xtask soak --status
    permissions:
      contents: read

  build:
    needs: [ci, gate]
    strategy:
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-24.04, tools: musl-tools }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm, tools: musl-tools }
          - { target: x86_64-pc-windows-gnu, runner: ubuntu-24.04, tools: gcc-mingw-w64-x86-64 nasm }
          - { target: aarch64-apple-darwin, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - if: matrix.tools
        run: sudo apt-get update && sudo apt-get install -y --no-install-recommends ${{ matrix.tools }}

      - run: ops/packaging/build.sh ${{ matrix.target }}

      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: target/programs/${{ matrix.target }}
          if-no-files-found: error

  package:
    needs: build
    strategy:
      matrix:
        include:
          - { architecture: x86_64, runner: ubuntu-24.04 }
          - { architecture: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v5
        with:
          pattern: ${{ matrix.architecture }}-*
          path: target/programs

      # In the Dockerfile's build image, from which our image takes its libraries.
      - name: Check and package the programs
        run: |
          chmod +x target/programs/*/*
          mkdir target/publish
          builder=$(sed -n 's/^FROM \(.*\) AS build$/\1/p' Dockerfile)
          docker run --rm --volume "$PWD:/source" --workdir /source "$builder" sh -ec '
            apt-get update
            apt-get install -y --no-install-recommends busybox jq mingw-w64-common musl tzdata zip
            ops/packaging/release.sh "$0" target/publish target/programs/*' "$GITHUB_REF_NAME"

      - name: Build and try the image
        run: |
          docker build --build-context build=target/publish/image --tag conclave \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
          docker run --detach --rm --name dev conclave
          timeout 60 sh -c 'until docker exec dev vault kv put secret/test a=b; do sleep 1; done'
          docker stop dev
          docker save --output target/publish/image-${{ matrix.architecture }}.tar conclave

      - uses: actions/upload-artifact@v4
        with:
          name: publish-${{ matrix.architecture }}
          path: |
            target/publish/packages
            target/publish/image-*.tar
          if-no-files-found: error

  publish:
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v5
        with:
          pattern: publish-*
          merge-multiple: true
          path: target/publish

      - name: Write the checksums and join the images
        id: image
        run: |
          digest=$(ops/packaging/collect.sh target/publish)
          printf '%s\n' "digest=$digest" "name=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_OUTPUT"

      - uses: actions/attest-build-provenance@v3
        with:
          subject-path: target/publish/packages/*

      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}

      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          IMAGE: ${{ steps.image.outputs.name }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          ops/packaging/publish.sh "$GITHUB_REF_NAME" target/publish "$IMAGE"

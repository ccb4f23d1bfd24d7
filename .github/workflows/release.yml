# A tag such as v0.3.0 pushes the image and drafts a release with the packages, an SBOM and checksums.
# The tagged commit must first pass CI and the soak.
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

  soak:
    uses: ./.github/workflows/soak.yml
    permissions:
      contents: read

  release:
    needs: [ci, soak]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      # In the Dockerfile's build image, whose glibc is the oldest that the packages support.
      - name: Build the packages and the SBOM
        run: |
          builder=$(sed -n 's/^FROM \(.*\) AS build$/\1/p' Dockerfile)
          docker run --rm --volume "$PWD:/source" --workdir /source "$builder" sh -ec '
            apt-get update && apt-get install -y --no-install-recommends busybox jq
            ops/packaging/release.sh "$0"' "$GITHUB_REF_NAME"

      - name: Build and try the image
        run: |
          docker build --build-context build=target/image --tag conclave \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
          docker run --detach --rm --name dev conclave
          timeout 60 sh -c 'until docker exec dev vault kv put secret/test a=b; do sleep 1; done'
          docker stop dev

      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker tag conclave "$image"
          docker push "$image"
          digest=$(docker inspect --format '{{index .RepoDigests 0}}' "$image")
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag \
            --notes "The image is \`$digest\`. CHANGELOG.md lists the changes." target/packages/*

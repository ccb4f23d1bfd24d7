#!/bin/bash
# Builds what a release consists of, on Debian: the packages, an SBOM and their checksums in
# target/packages, and the image's file system in target/image.
set -euo pipefail
tag=${1:?usage: release.sh TAG [PROGRAM_DIRECTORY]}
programs=${2:-}
cd "$(dirname "$0")/../.."

version=$(cargo pkgid conclave-server | sed 's/.*@//')
if [ "$tag" != "v$version" ]; then
  echo "release.sh: the tag is $tag, but Cargo.toml has the version $version" >&2
  exit 1
fi

rm -rf target/packages target/image
cargo xtask dist --output target/packages ${programs:+--programs "$programs"}
mkdir target/image
ops/docker/rootfs.sh "${programs:-${CARGO_TARGET_DIR:-target}/dist}" target/image/rootfs

sbom=conclave-$version.cdx.json
ops/packaging/sbom.sh "$version" >"target/packages/$sbom"
cd target/packages
sha256sum "$sbom" >>SHA256SUMS

#!/bin/bash
# Prints the licence texts and copyright notices of the third-party crates that the two programs
# link, including those of the C libraries inside them. A text that repeats is printed once.
set -euo pipefail
cd "$(dirname "$0")/../.."

crates=$(ops/packaging/crates.sh)
manifests=$(cargo metadata --locked --format-version 1 --filter-platform host-tuple |
  grep -o '"manifest_path":"[^"]*"' | cut -d '"' -f 4)
declare -A first_use

echo "Conclave's programs contain the Rust standard library (MIT OR Apache-2.0) and the following crates."
while IFS='|' read -r name version licence; do
  manifest=$(grep -F -m 1 "/$name-$version/Cargo.toml" <<<"$manifests") ||
    { echo "notices.sh: the source of $name $version is missing" >&2; exit 1; }
  directory=${manifest%/*}
  printf '\n==== %s %s (%s)\n' "$name" "$version" "$licence"
  files=$(find "$directory" -type f -regextype posix-extended \
    -iregex '.*/(licen[cs]e|copying|copyright|notice|unlicense)[^/]*' ! -name '*.rs' \
    -exec sha256sum {} + | sort -k 2)
  if [ -z "$files" ]; then
    echo "The crate has no licence file. Its manifest says:"
    sed -n '/^authors = \[$/,/^]/p; /^authors = \[.*]/p; /^repository = /p' "$manifest"
    continue
  fi
  while read -r digest file; do
    title="$name $version, ${file#"$directory"/}"
    if [ -n "${first_use[$digest]:-}" ]; then
      printf -- '\n---- %s: the same as %s\n' "$title" "${first_use[$digest]}"
    else
      first_use[$digest]=$title
      printf -- '\n---- %s\n\n' "$title"
      cat "$file"
    fi
  done <<<"$files"
done <<<"$crates"

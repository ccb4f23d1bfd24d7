# The long tests, every night with new seeds.
name: Soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    strategy:
      fail-fast: false
      matrix:
        part: [faults, compatibility, platforms, deployments]
    uses: ./.github/workflows/ci.yml
    with:
      command: cargo xtask ${{ matrix.part }} --restart --install

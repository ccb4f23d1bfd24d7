# The long tests, every night with new seeds.
name: Soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  soak:
    uses: ./.github/workflows/ci.yml
    with:
      command: cargo xtask soak --once --install

  deployments:
    uses: ./.github/workflows/ci.yml
    with:
      command: cargo xtask soak --once --install deployments

# Everything that a change must pass. The soak workflow runs its own commands in this environment.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
    inputs:
      command:
        description: The command to run instead of .ci/run
        type: string

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.command && 300 || 90 }}
    # The tests install Debian packages, create namespaces and leave orphans to be reaped.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          # Earlier releases are built from the history.
          fetch-depth: 0
          persist-credentials: false

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - name: Trust the checkout and allow user namespaces
        run: |
          git config --system --add safe.directory '*'
          echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns

      - name: Test
        env:
          COMMAND: ${{ inputs.command || '.ci/run' }}
          # The runner's disk is small.
          CARGO_INCREMENTAL: 0
        run: sh -c "$COMMAND"

      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ job.container.id }}
          path: |
            target/logs
            target/jepsen
            target/guest/logs
          if-no-files-found: ignore

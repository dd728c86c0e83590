name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      long:
        description: Also run the long tests
        type: boolean

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.long && 360 || 120 }}
    # The tests use Debian's packages, and need root for loop devices, mounts and namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
      volumes: ["/dev:/dev"]
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Podman's storage is on this container's overlay, where the kernel's overlayfs cannot write.
      - run: apt-get update && apt-get install -y --no-install-recommends fuse-overlayfs python3-venv
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run ${{ inputs.long && '--long' || '' }}

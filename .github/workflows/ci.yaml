name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      long-stages:
        description: Run the stages of `.ci/run --long` that match this pattern
        type: string
      long-tests:
        description: In those stages, run the end-to-end tests that pytest's option -k selects
        type: string

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.long-stages && 360 || 120 }}
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/debian
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: sudo install "$(command -v micromamba)" /debian/usr/local/bin
      - if: ${{ !inputs.long-stages }}
        run: sudo .ci/in-debian /debian .ci/run
      - name: Prepare the long tests
        if: inputs.long-stages
        run: |
          # Ubuntu denies user namespaces to rootless Podman.
          sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
          sudo .ci/in-debian /debian .ci/install-tools --long
          # .ci/run downloads neither of these, because a package mirror may lack them.
          sudo .ci/in-debian /debian target/ci-deny/bin/cargo-deny fetch db
          sudo .ci/in-debian /debian env GOBIN=/usr/local/bin target/ci-go/bin/go install github.com/minio/warp@v1.3.1
      - name: Run the long tests
        if: inputs.long-stages
        env:
          STAGES: ${{ inputs.long-stages }}
          TESTS: ${{ inputs.long-tests }}
        run: sudo .ci/in-debian /debian env PYTEST_ADDOPTS="-k '$TESTS'" .ci/run --long "$STAGES"

name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - name: Check that the repository variable REGISTRY is set
        run: test -n "$REGISTRY"
      - name: Check that the tag names the version in Cargo.toml and CHANGELOG.md
        run: |
          grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -xF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md

  # A job may take six hours, so the long tests are in four jobs.
  test:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - {stages: "!(*-long)", tests: ""}
          - {stages: "!(end-to-end)-long", tests: ""}
          - {stages: end-to-end-long, tests: test_simulation}
          - {stages: end-to-end-long, tests: not test_simulation}
    uses: ./.github/workflows/ci.yaml
    with:
      long-stages: ${{ matrix.stages }}
      long-tests: ${{ matrix.tests }}

  # Each server is trained on its own architecture. The runner's own glibc is too new for it.
  programs:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/debian
      - run: sudo .ci/in-debian /debian env ONLY="tar static" packaging/build
      - name: Check that the static programs serve on another system than Debian
        working-directory: ${{ runner.temp }}
        run: |
          tar -xzf "/debian$GITHUB_WORKSPACE"/target/packages/holdfast-static-*.tar.gz --strip-components 1
          export HOLDFAST_ROOT_USER=release HOLDFAST_ROOT_PASSWORD=release-check HOLDFAST_ENDPOINT=http://localhost:9000
          ./holdfastd --address 127.0.0.1:9000 &
          curl --fail --retry 30 --retry-delay 2 --retry-all-errors "$HOLDFAST_ENDPOINT/_health/ready"
          ./adminctl cluster info
          kill $! && wait $!
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.arch }}
          path: /debian${{ github.workspace }}/target/packages/*.tar.gz
          if-no-files-found: error

  publish:
    needs: [test, programs]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    defaults:
      run:
        # Unlike the default, this sets pipefail.
        shell: bash
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: target/programs
      - uses: ./.github/actions/debian
      # Helm, skopeo and gh are the runner's own.
      - name: Build the packages, the images and the chart
        run: |
          for directory in target/programs/*; do
            tar -xzf "$directory"/holdfast-[0-9]*.tar.gz -C "$directory" --strip-components 1
            mkdir "$directory/usr/bin/static"
            tar -xzf "$directory"/holdfast-static-*.tar.gz -C "$directory/usr/bin/static" --strip-components 1
          done
          sed -i "s|^  repository: .*|  repository: $REGISTRY/${GITHUB_REPOSITORY,,}|" \
            packaging/helm/holdfast/values.yaml
          sudo install "$(command -v helm)" /debian/usr/local/bin
          sudo .ci/in-debian /debian apt-get update
          sudo .ci/in-debian /debian apt-get install -y --no-install-recommends binutils-aarch64-linux-gnu mmdebstrap
          sudo .ci/in-debian /debian packaging/build amd64=target/programs/amd64/usr/bin arm64=target/programs/arm64/usr/bin
          cp -r "/debian$PWD/target/packages" target
      - name: Publish them
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY_AUTH_FILE: ${{ runner.temp }}/registry.json
        run: |
          version=${GITHUB_REF_NAME#v}
          skopeo login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for tag in "$version" "$version-nonroot"; do
            skopeo copy --all "oci-archive:target/packages/holdfast-$tag.oci.tar" \
              "docker://$REGISTRY/${GITHUB_REPOSITORY,,}:$tag"
          done
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "target/packages/holdfast-$version.tgz" \
            "oci://$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}/charts"
          source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME
          awk -v heading="## $version" '/^## /{ found = $0 == heading; next } found' CHANGELOG.md |
            sed "s|](docs/|]($source/docs/|g; s|](#|]($source/CHANGELOG.md#|g" |
            gh release create "$GITHUB_REF_NAME" --notes-file - target/packages/*

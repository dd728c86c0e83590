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
      - uses: actions/checkout@v4
      - name: Check that the repository variable REGISTRY is set
        run: test -n "$REGISTRY"
      - name: Check that the tag names the version in Cargo.toml and CHANGELOG.md
        run: |
          grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -xF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md

  test:
    needs: version
    uses: ./.github/workflows/ci.yaml
    with:
      long: true

  # Each server is trained on its own architecture. The runner's own glibc is too new for it.
  programs:
    needs: version
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: ONLY=tar packaging/build
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/packages/*.tar.gz

  publish:
    needs: [test, programs]
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      options: --privileged
    permissions:
      contents: write
      packages: write
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: target/programs
      - uses: azure/setup-helm@v4
      - name: Build the packages, the images and the chart
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install -y --no-install-recommends binutils-aarch64-linux-gnu gh mmdebstrap skopeo
          for directory in target/programs/*; do
            tar -xzf "$directory"/*.tar.gz -C "$directory" --strip-components 1
          done
          sed -i "s|^  repository: .*|  repository: $REGISTRY/${GITHUB_REPOSITORY,,}|" \
            packaging/helm/holdfast/values.yaml
          packaging/build amd64=target/programs/amd64/usr/bin arm64=target/programs/arm64/usr/bin
      - name: Publish them
        env:
          GH_TOKEN: ${{ github.token }}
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
          awk -v heading="## $version" '/^## /{ found = $0 == heading; next } found' CHANGELOG.md |
            sed "s#](docs/#]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/#g" |
            gh release create "$GITHUB_REF_NAME" --notes-file - target/packages/*

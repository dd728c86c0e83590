name: Debian
description: Unpacks Debian 12 with Rust in /debian, for .ci/in-debian

runs:
  using: composite
  steps:
    # A runner promises 14 GB, and not every runner has a second disk. The long tests fill about 25 GB, and a disk cache
    # stores nothing unless a fifth of its disk is free.
    - name: Remove the runner's software that no job uses
      shell: bash
      run: |
        sudo rm -rf /opt/{az,google,hostedtoolcache,microsoft} /usr/lib/{google-cloud-sdk,jvm,llvm-*} \
          /usr/local/{.ghcup,julia*,lib/android,share/chromium,share/powershell} /usr/share/{dotnet,miniconda,swift} \
          ~/.rustup
    - name: Unpack the image
      shell: bash
      run: |
        container=$(docker create rust:1.95-bookworm)
        sudo mkdir /debian
        docker export "$container" | sudo tar --extract --numeric-owner --directory /debian
        docker system prune --all --force
        df -h /debian

name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  packages:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, packages: "tarball,deb,image,symbols,chart"}
          - {runner: ubuntu-24.04-arm, packages: "tarball,deb,image,symbols"}
    runs-on: ${{ matrix.runner }}
    env:
      PACKAGES: ${{ matrix.packages }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: mamba-org/setup-micromamba@v3
      - name: Check that the tag names this version
        run: test "v$(cargo pkgid --package cairn | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - run: cargo xtask dist --only "$PACKAGES"
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.runner }}
          path: |
            target/dist
            !target/dist/SHA256SUMS

  publish:
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with: {pattern: "dist-*", merge-multiple: true}
      - name: Publish the packages with their checksums
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum cairn* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." cairn* SHA256SUMS
      - name: Push the images
        if: vars.IMAGE != ''
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          buildah login --username "$REGISTRY_USER" --password-stdin "${IMAGE%%/*}" <<< "$REGISTRY_PASSWORD"
          buildah manifest create cairn
          for archive in cairn-*.docker.tar; do buildah manifest add cairn "docker-archive:$archive"; done
          # Only Docker's format keeps the image's health check.
          buildah manifest push --all --format v2s2 cairn "docker://$IMAGE:${GITHUB_REF_NAME#v}"

  manual:
    needs: publish
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      pages: write
      id-token: write
    # By default this environment refuses tags. docs/development/publishing.md has the rule that admits them.
    environment: github-pages
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: mamba-org/setup-micromamba@v3
      - run: cargo xtask manual
      - uses: actions/upload-pages-artifact@v5
        with: {path: target/manual}
      - uses: actions/deploy-pages@v5

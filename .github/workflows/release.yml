# Publishes a release when its tag is pushed. docs/releasing.md lists the secrets and variables.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

# A second run for a tag waits for the first, and is then refused by scripts/checks/release.
concurrency:
  group: release-${{ github.ref }}
  cancel-in-progress: false

env:
  GH_REPO: ${{ github.repository }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      actions: read
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/tools/rust
      - run: scripts/checks/release "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}

  ci:
    needs: check
    uses: ./.github/workflows/ci.yml

  soak:
    needs: check
    uses: ./.github/workflows/soak.yml

  build:
    needs: check
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, triple: x86_64-unknown-linux-musl }
          - { runner: ubuntu-24.04-arm, triple: aarch64-unknown-linux-musl }
          # Homebrew has no bottles for Intel Macs, so this one is cross-compiled.
          - { runner: macos-15, triple: x86_64-apple-darwin }
          - { runner: macos-15, triple: aarch64-apple-darwin }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - if: runner.os == 'macOS'
        run: brew install protobuf
      # scripts/checks/static starts each binary in an empty root directory, as root of a user namespace.
      - if: runner.os == 'Linux'
        run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          scripts/release/build programs ha-agent ${{ matrix.triple }}
      - run: scripts/release/build programs terraform-provider-ha ${{ matrix.triple }}
      - uses: actions/upload-artifact@v6
        with:
          name: programs-${{ matrix.triple }}
          path: programs/
          if-no-files-found: error

  assemble:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/tools/rust
      - uses: actions/download-artifact@v7
        with:
          pattern: programs-*
          merge-multiple: true
          path: programs
      - name: Pack and sign
        env:
          GPG_PRIVATE_KEY: ${{ secrets.GPG_PRIVATE_KEY }}
          GPG_PASSPHRASE: ${{ secrets.GPG_PASSPHRASE }}
        run: |
          : "${GPG_PRIVATE_KEY:?set this secret as docs/releasing.md describes}"
          gpg --batch --import <<<"$GPG_PRIVATE_KEY"
          fingerprint=$(gpg --list-secret-keys --with-colons | awk -F : '$1 == "fpr" && !seen++ { print $10 }')
          GPG_FINGERPRINT=${fingerprint:?GPG_PRIVATE_KEY holds no private key} scripts/release/assemble programs
          mv "target/dist/${GITHUB_REF_NAME#v}" release
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: release/
          if-no-files-found: error

  smoke-test:
    needs: assemble
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: release
      - run: |
          for name in terraform tofu; do
            engine=$(scripts/tools/engine "$name")
            scripts/checks/smoke-test "$engine" release
          done

  publish:
    needs: [ci, soak, smoke-test]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      actions: read
      attestations: write
      contents: write
      id-token: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/tools/rust
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: release
      # Checked again, because this job can be rerun alone.
      - run: scripts/checks/release "$GITHUB_REF_NAME" >notes.md
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/attest-build-provenance@v3
        with:
          subject-path: release/*
      # gh uploads the files to a draft and then publishes it, so a registry never sees half a release.
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          [[ $GITHUB_REF_NAME == *-* ]] && prerelease=true || prerelease=false
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$prerelease" --notes-file notes.md release/*

  module:
    needs: publish
    if: vars.MODULE_REPOSITORY != ''
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/tools/rust
      - uses: actions/checkout@v5
        with:
          repository: ${{ vars.MODULE_REPOSITORY }}
          ssh-key: ${{ secrets.MODULE_DEPLOY_KEY }}
          fetch-depth: 0
          path: exported
      - name: Export and push
        run: |
          git -C exported config user.name "$(git log -1 --format=%an)"
          git -C exported config user.email "$(git log -1 --format=%ae)"
          scripts/release/export-module exported "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          git -C exported push --atomic origin HEAD "$GITHUB_REF_NAME"

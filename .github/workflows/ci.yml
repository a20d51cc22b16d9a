name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The release workflow runs these jobs first.
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          # The story begins with a build of the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/lab-runner
      # Caches the tools, the binaries and the images of the lab. An archive keeps the owners of their files, which this user cannot read.
      - uses: actions/cache@v4
        with:
          path: ~/tools.tar
          key: tools-${{ hashFiles('scripts/**', 'tests/tools/**', 'tests/fixtures/released/last', 'Cargo.lock') }}
      - run: test ! -e ~/tools.tar || sudo tar -xf ~/tools.tar -C /root
      - run: sudo --set-home env "PATH=$PATH" .ci/run
      - run: test -e ~/tools.tar || sudo tar -cf ~/tools.tar -C /root .cache/terraform-provider-ha

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: brew install protobuf cargo-zigbuild opentofu
      - name: make install, with the bash 3.2 and the tools of macOS
        run: PATH=/bin:/usr/bin:$PATH make install
      - run: scripts/checks/smoke-test tofu

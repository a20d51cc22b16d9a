# All parts of `make soak`, each on a runner of its own.
name: Soak

on:
  schedule:
    - cron: "41 3 * * 1"
  workflow_dispatch:
  # The release workflow requires these jobs.
  workflow_call:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "parts=$(scripts/soak parts | jq --raw-input --null-input --compact-output '[inputs]')" >>"$GITHUB_OUTPUT"

  soak:
    name: ${{ matrix.part }}
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          # Some parts build released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/lab-runner
      - run: sudo --set-home env CI=true "PATH=$PATH" make soak PART=${{ matrix.part }}

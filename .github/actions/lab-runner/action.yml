name: Prepare a runner for the lab
description: Frees disk space for the builds and images, and installs the keys that verify Debian's packages.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet /opt/ghc /usr/local/.ghcup
        sudo apt-get update -qq
        sudo apt-get install -qq -y debian-archive-keyring
        # The lab runs as root, in a checkout that belongs to the runner's user.
        sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
        # Docker drops forwarded packets, which can include those between hosts on the lab's bridge.
        sudo iptables --policy FORWARD ACCEPT
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache: false

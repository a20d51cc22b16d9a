# Shared by the scripts: where things are, and how they speak. Sourced, never run.
# shellcheck shell=bash

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck disable=SC2034 # read by the scripts that source this file
cache=${XDG_CACHE_HOME:-$HOME/.cache}/terraform-provider-ha
target=${CARGO_TARGET_DIR:-$root/target}
[[ $target == /* ]] || target=$root/$target
cd "$root" || exit 1

say() { printf '%s\n' "$*"; }

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

have() { command -v "$1" >/dev/null 2>&1; }

# at_least WANTED FOUND: FOUND is the same version or a newer one.
at_least() { [[ $(printf '%s\n%s\n' "$1" "$2" | sort -V | head -n 1) == "$1" ]]; }

# platform: the system and architecture, named as Go names them.
platform() {
    local os arch
    os=$(uname -s | tr '[:upper:]' '[:lower:]')
    arch=$(uname -m)
    case $arch in
    x86_64) arch=amd64 ;;
    aarch64) arch=arm64 ;;
    esac
    say "${os}_${arch}"
}

# processes PATH…: the ids of processes that have one of these in their command line.
processes() {
    local process line path
    for process in /proc/[0-9]*; do
        # It may have ended meanwhile.
        line=$({ tr '\0' '\n' <"$process/cmdline"; } 2>/dev/null) || continue
        for path in "$@"; do
            [[ $line != *"$path"* ]] || printf '%s ' "${process#/proc/}"
        done
    done
}

# provider_version: the one in Cargo.toml.
provider_version() {
    local id
    id=$(cargo pkgid)
    say "${id##*[@#]}"
}

# image_entry NAME ENTRYPOINT [ARGUMENTS]: adds an image whose one layer is ./layer.tar. The last two are strings of JSON.
images=()
image_entry() {
    local config=config-${#images[@]}.json system layer
    system=$(platform)
    layer=$(sha256sum layer.tar)
    printf '{"os":"linux","architecture":"%s","config":{"Entrypoint":[%s],"Cmd":[%s],"Env":["PATH=/usr/local/bin:/usr/bin","IMAGE=%s"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "${system#*_}" "$2" "${3:-}" "$1" "${layer%% *}" >"$config"
    images+=("{\"Config\":\"$config\",\"RepoTags\":[\"$1\"],\"Layers\":[\"layer.tar\"]}")
}

# pack_images FILE: those images, in the format of `docker save`.
pack_images() {
    (IFS=, && say "[${images[*]}]") >manifest.json
    tar -cf "$1" -- *.json layer.tar
}

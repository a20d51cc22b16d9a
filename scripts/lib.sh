# Paths and helper functions shared by the scripts. Source this file; do not execute it.
# This file and the scripts behind `make install` also run on macOS, with bash 3.2 and BSD tools.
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

# build_briefly COMMAND…: runs a build with cargo, which would print a line for each of 300 libraries. Prints one line for every 50.
build_briefly() {
    local line count=0
    CARGO_TERM_COLOR=never "$@" 2>&1 | while IFS= read -r line; do
        case $line in
        *' Compiling '*"($root"*) say "${line% (*}" ;;
        *' Compiling '*) ((++count % 50)) || say "   Compiling library number $count" ;;
        *' Download'*) ;;
        *) say "$line" ;;
        esac
    done
}

# use_tools: puts the tools of `make test` and the agent for tests into the environment. Installs the tools if necessary.
use_tools() {
    [[ -e $target/tools.env ]] || scripts/setup
    # shellcheck source=/dev/null
    source "$target/tools.env"
    export HA_AGENT_DIRECTORY=$target/agents
}

# last_release: prints the commit of the last release.
last_release() { cat "$root/tests/fixtures/released/last"; }

# engine_version PROGRAM: prints the version of a Terraform or OpenTofu binary.
engine_version() {
    CHECKPOINT_DISABLE=1 TF_CLI_CONFIG_FILE=/dev/null "$1" version -json 2>/dev/null |
        sed -n 's/.*"terraform_version": *"\([^"]*\)".*/\1/p'
}

print_engines() { say "engines: Terraform $(engine_version "$TERRAFORM"), OpenTofu $(engine_version "$TOFU")"; }

# entries FILE: prints the lines of a table without its comments and empty lines.
entries() { sed -e '/^#/d' -e '/^$/d' "$1"; }

print_known_failures() { entries "$root/.config/known-failures.txt" | sed 's/^/KNOWN FAILURE: /'; }

# with_test_ids: joins the last two words of each line, nextest's binary ID and a test's name, to the form BINARY/TEST.
with_test_ids() {
    sed -E 's,(^| )terraform-provider-ha::([^ ]+ [^ ]+)$,\1\2,; s,(^| )terraform-provider-ha ([^ ]+)$,\1provider \2,; s, ([^ ]+)$,/\1,'
}

# filter_of TEST…: prints the nextest filter that selects tests of the form BINARY/TEST.
filter_of() {
    local test binary separator=
    for test in "$@"; do
        binary=${test%/*}
        [[ $binary != provider ]] || binary=terraform-provider-ha
        printf '%s(binary_id(/^(terraform-provider-ha::)?%s$/) & test(=%s))' "$separator" "${binary//\//\\/}" "${test##*/}"
        separator=' | '
    done
}

# version_of TOOL [LABEL|VERSION]: prints a version from tests/tools/versions.txt, by default the one that most tests run.
version_of() {
    if [[ $1 == kubernetes && -z ${2:-} ]]; then
        "$root/scripts/tools/kubernetes-version"
        return
    fi
    awk -v tool="$1" -v wanted="${2:-}" '
        $1 != tool { next }
        wanted == "" || wanted == $2 || wanted == $3 { print $3; found = 1; exit }
        { known = known (known ? ", " : "; it has ") $2 " (" $3 ")" }
        END { if (!found) { print "error: tests/tools/versions.txt has no " tool " " wanted known > "/dev/stderr"; exit 1 } }
    ' "$root/tests/tools/versions.txt"
}

# go_module TOOL VERSION: prints the directory of the Go module that pins the dependencies of a tool, if there is one.
go_module() {
    local directory
    for directory in "tests/tools/$1"{"/$2","/${2%.*}",}; do
        if [[ -e $directory/go.mod ]]; then
            say "$directory"
            return
        fi
    done
}

# print_kubernetes: prints which Kubernetes runs, and how to choose the newest.
print_kubernetes() {
    local version newest
    version=$(version_of kubernetes) newest=$(version_of kubernetes newest)
    if [[ $version == "$newest" ]]; then
        say "Kubernetes: $version, the newest supported release"
    else
        say "Kubernetes: $version; KUBERNETES=newest selects $newest, which is compiled if its release site is unreachable"
    fi
}

# at_least WANTED FOUND: succeeds if version FOUND is WANTED or newer.
at_least() { [[ $(printf '%s\n%s\n' "$1" "$2" | sort -V | head -n 1) == "$1" ]]; }

# platform: prints the operating system and architecture with Go's names, such as linux_amd64.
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

# rust_target TRIPLE: installs the standard library for a target. If Rust was not installed by rustup, it must already be installed.
rust_target() { [[ -d $(rustc --print sysroot)/lib/rustlib/$1/lib ]] || rustup target add "$1" >&2; }

# default_agents: prints the architectures for which `make install` builds the agent. That of a Mac says nothing about the hosts.
default_agents() {
    case $(platform) in
    linux_*) platform | sed 's/.*_//' ;;
    *) say 'amd64 arm64' ;;
    esac
}

# processes PATH…: prints the IDs of the processes whose command line contains one of the paths.
processes() {
    local process line path
    for process in /proc/[0-9]*; do
        # The process may have exited in the meantime.
        line=$({ tr '\0' '\n' <"$process/cmdline"; } 2>/dev/null) || continue
        for path in "$@"; do
            [[ $line != *"$path"* ]] || printf '%s ' "${process#/proc/}"
        done
    done
}

# provider_version: prints the version from Cargo.toml.
provider_version() {
    local id
    id=$(cargo pkgid)
    say "${id##*[@#]}"
}

# need_qemu MACHINE PACKAGE: installs the tools for a virtual machine of this architecture, unless they are there.
need_qemu() {
    [[ -c /dev/net/tun ]] || fail 'the virtual machine needs /dev/net/tun'
    if ! have "qemu-system-$1" || ! have mkfs.ext4; then
        say "lab: Debian packages $2 e2fsprogs" >&2
        apt-get update -qq >&2
        DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "$2" e2fsprogs >/dev/null
    fi
}

# The part of a recipe for scripts/lab/layer that lets a virtual machine on amd64 boot.
# shellcheck disable=SC2034 # read by the scripts that source this file
kernel_recipe='mkdir -p /etc/initramfs-tools/conf.d /usr/share/initramfs-tools/modules.d
echo MODULES=list >/etc/initramfs-tools/conf.d/lab
printf "%s\n" virtio_pci virtio_blk ext4 >/usr/share/initramfs-tools/modules.d/lab
install_packages udev kmod zstd initramfs-tools linux-image-cloud-amd64
cp -L /boot/vmlinuz-* /boot/kernel
cp -L /boot/initrd.img-* /boot/initrd'

# image_entry NAME ENTRYPOINT [ARGUMENTS]: adds a container image whose only layer is ./layer.tar. ENTRYPOINT and ARGUMENTS are
# comma-separated JSON strings.
images=()
image_entry() {
    local config=config-${#images[@]}.json system layer
    system=$(platform)
    layer=$(sha256sum layer.tar)
    printf '{"os":"linux","architecture":"%s","config":{"Entrypoint":[%s],"Cmd":[%s],"Env":["PATH=/usr/local/bin:/usr/bin","IMAGE=%s"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "${system#*_}" "$2" "${3:-}" "$1" "${layer%% *}" >"$config"
    images+=("{\"Config\":\"$config\",\"RepoTags\":[\"$1\"],\"Layers\":[\"layer.tar\"]}")
}

pause_image=registry.k8s.io/pause:3.10.1

# pause_entry: adds a stand-in for the image of pause. Process 1 ignores SIGTERM unless it has a handler, so a plain `sleep` would delay
# each reboot of a node by 90 seconds.
pause_entry() { image_entry "$pause_image" '"sh","-c","trap exit TERM; sleep inf & wait"'; }

# pack_images FILE: writes the images added by image_entry to FILE, in the format of `docker save`.
pack_images() {
    (IFS=, && say "[${images[*]}]") >manifest.json
    tar -cf "$1" -- *.json layer.tar
}

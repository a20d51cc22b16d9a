# Helpers for the demos: they set up the engine (Terraform or OpenTofu) in a temporary directory, and print, run and check commands.
# Source this file after lib.sh; do not execute it.
# shellcheck shell=bash

engine_name=${ENGINE:-terraform}
case $engine_name in
terraform | tofu) ;;
*) fail "ENGINE must be terraform or tofu, not $engine_name" ;;
esac

# Symlink to the directory of the demo that is running or has left processes behind. Only one demo can exist at a time, because its
# addresses are fixed.
# shellcheck disable=SC2034,SC2154 # the scripts that source this file use it; lib.sh sets $cache
demo_mark=$cache/demo

# demo_begin: creates the demo's directory $work. On exit, runs `demo_end` if it is defined, and removes the directory.
demo_begin() {
    local name
    engine=$(scripts/tools/engine "$engine_name")
    work=$(mktemp -d)
    # The paths of local hosts are passed to binaries as arguments, so they must not contain special characters.
    if [[ ! $work =~ ^[A-Za-z0-9/._-]+$ ]]; then
        rmdir "$work"
        work=$(mktemp -d /tmp/demo.XXXXXX)
    fi
    trap 'demo_leave' EXIT
    trap 'exit 130' INT TERM
    mkdir "$work/bin"
    # Put the engine on PATH, so that the printed commands look as a user would type them.
    ln -s "$engine" "$work/bin/$engine_name"
    cat >"$work/cli.tfrc" <<END
provider_installation {
  filesystem_mirror { path = "$work/mirror" }
}
END
    # undemo finds the demo's processes by this variable, even after the demo script was killed.
    export DEMO_DIRECTORY=$work
    # The caller's settings would change the output.
    for name in $(compgen -e | grep -E '^(TF|HA|PROBE|ETCDCTL)_' || true); do unset "$name"; done
    export PATH=$work/bin:$PATH TF_CLI_CONFIG_FILE=$work/cli.tfrc CHECKPOINT_DISABLE=1
    export TF_CLI_ARGS=-no-color
    # shellcheck disable=SC2154 # lib.sh sets $target
    transcript=$target/${0##*/}.log demo_began=$SECONDS
    : >"$transcript"
}

demo_leave() {
    if declare -F demo_end >/dev/null; then demo_end; fi
    rm -rf "$work"
}

# demo_offer TYPE VERSION PROGRAM FILE…: installs a provider in the demo's mirror, with the FILEs next to it. Each FILE is NAME=PATH
# or PATH.
demo_offer() {
    local type=$1 version=$2 program=$3 file host place
    shift 3
    for host in registry.terraform.io registry.opentofu.org; do
        place=$work/mirror/$host/terraform-ha/$type/$version/$(platform)
        mkdir -p "$place"
        # Strip the debug information, because the engine hashes the whole binary.
        install -s -m 0755 "$program" "$place/terraform-provider-${type}_v$version"
        for file in "$@"; do
            install -s -m 0755 "${file#*=}" "$place/$(basename "${file%%=*}")"
        done
    done
}

step=0
if [[ -t 1 ]]; then bold=$'\e[1m' plain=$'\e[0m'; else bold='' plain=''; fi
narrate() {
    step=$((step + 1))
    printf '\n%s%s%s\n' "$bold" "$(fmt -w 120 <<<"$step. $*")" "$plain"
    printf '\n%s. %s\n' "$step" "$*" >>"$transcript"
}

is_short() { [[ $(wc -l <"$work/last.txt") -le 7 ]]; }
indent() { awk 'NF { sub(/^ +/, ""); print "    " $0 }'; }

# step_failed REASON: shows the end of the last command's output, and exits.
step_failed() {
    is_short || tail -n 40 "$work/last.txt"
    fail "step $step: $1. The whole output is in $transcript"
}

# run STATUS COMMAND…: prints and runs the command, and fails unless it exits with STATUS. The whole output goes to the transcript. Of a
# long output, only the lines that `prints` selects are shown.
run() {
    local expected=$1 status=0
    shift
    say "  \$ $*" | tee -a "$transcript"
    "$@" 2>&1 </dev/null | tee "$work/last.txt" >>"$transcript" || status=$?
    ! is_short || indent <"$work/last.txt"
    [[ $status -eq $expected ]] || step_failed "expected exit status $expected, got $status"
}

# prints PATTERN: shows the first line of the last command's output that matches PATTERN, and fails if there is none.
prints() {
    local line
    line=$(grep -m 1 -E -- "$1" "$work/last.txt") || step_failed "no line of the output matches: $1"
    is_short || indent <<<"$line"
}

tf() {
    local expected=$1
    shift
    run "$expected" "$engine_name" "$@"
}

# plan_is_empty [ARGUMENT…]: fails if a plan finds a change.
plan_is_empty() {
    tf 0 plan -detailed-exitcode "$@"
    prints '^No changes'
}

demo_went_well() {
    printf '\n%sThe demo succeeded: %s steps in %s s.%s ' "$bold" "$step" $((SECONDS - demo_began)) "$plain"
    say "The whole output is in $transcript."
}

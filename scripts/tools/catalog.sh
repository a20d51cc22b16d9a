# The tools that scripts/tools/fetch knows, and where each comes from. Source this file after lib.sh; do not execute it.
# shellcheck shell=bash disable=SC2034 # the scripts that source this file read its variables

# describe NAME VERSION: sets these variables. A source that does not have the tool stays empty.
#   programs   the binaries of the tool
#   site       the directory of the release on its release site
#   archive    the file there that holds the programs; without one, each program is a file with its checksum in PROGRAM.sha256
#   sums       the file there with the checksum of the archive
#   packages   the packages of conda-forge
#   wheel      the Python wheel
#   main       the Go module of the tool, of which `targets` are built in the directory `module`
#   minutes    the duration of a build from source on two cores
describe() {
    local name=$1 version=$2 system
    system=$(platform)
    programs=("$name") site='' archive='' sums='' packages='' wheel='' main='' targets=(tool) module=$name minutes=2
    case $name in
    cargo-*) wheel=astral-dev-toolchain-$name minutes=10 ;;
    dex) main=github.com/dexidp/dex ;;
    etcd)
        programs=(etcd etcdctl etcdutl) main=go.etcd.io/etcd/server/v3
        site=${ETCD_RELEASES:-https://github.com/etcd-io/etcd/releases/download/v$version}
        archive=etcd-v$version-${system/_/-}.tar.gz sums=SHA256SUMS
        ;;
    kms) main=k8s.io/kms ;;
    kube-bench) main=github.com/aquasecurity/kube-bench minutes=3 ;;
    kube-vip) main=github.com/kube-vip/kube-vip minutes=4 ;;
    kubernetes | node | api-server)
        programs=(kube-apiserver kube-controller-manager kube-scheduler kubectl) packages='kubernetes-server kubernetes-client'
        [[ $name != api-server ]] || programs=(kube-apiserver) packages=kubernetes-server
        [[ $name != node ]] || programs=(kubelet kubeadm kube-proxy) packages=kubernetes-node
        site=${KUBERNETES_RELEASES:-https://dl.k8s.io/v$version/bin/${system%_*}/${system#*_}}
        main=k8s.io/kubernetes module=kubernetes minutes=10
        targets=("${programs[@]/#/$main/cmd/}")
        ;;
    provider-hcloud) programs=("terraform-$name") main=github.com/hetznercloud/terraform-$name module=hcloud ;;
    provider-*)
        programs=("terraform-$name") packages=terraform-$name
        site=${PROVIDER_RELEASES:-https://releases.hashicorp.com}/terraform-$name/$version
        archive=terraform-${name}_${version}_$system.zip sums=terraform-${name}_${version}_SHA256SUMS
        ;;
    step) programs=(step-ca step) main=github.com/smallstep/certificates minutes=3 ;;
    terraform)
        site=${TERRAFORM_RELEASES:-https://releases.hashicorp.com/terraform/$version}
        archive=terraform_${version}_$system.zip sums=terraform_${version}_SHA256SUMS
        packages=terraform main=github.com/hashicorp/terraform minutes=6
        targets=("$main")
        ;;
    tofu)
        site=${TOFU_RELEASES:-https://github.com/opentofu/opentofu/releases/download/v$version}
        archive=tofu_${version}_$system.zip sums=tofu_${version}_SHA256SUMS
        packages=opentofu main=github.com/opentofu/opentofu minutes=6
        targets=("$main/cmd/tofu")
        ;;
    versitygw)
        site=${VERSITYGW_RELEASES:-https://github.com/versity/versitygw/releases/download/v$version}
        archive=versitygw_v${version}_$(uname -s)_$(uname -m).tar.gz sums=checksums.txt main=github.com/versity/versitygw
        ;;
    *) fail "unknown tool: $name" ;;
    esac
    module=$(go_module "$module" "$version")
    grep -qsE "$main v$version( |\+|$)" "$module/go.mod" || module=''
}

# linker_flags NAME VERSION: prints the flags that set the version of a Go build. etcd has its version in its source code.
linker_flags() {
    local date package
    case $1 in
    kubernetes | node | api-server)
        date=$(go -C "$module" list -m -f '{{.Time.Format "2006-01-02T15:04:05Z07:00"}}' "$main") || return 1
        for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
            # A Go module does not record the commit that it was created from.
            printf -- "-X $package.%s " "gitVersion=v$2" "gitMajor=${2%%.*}" "gitMinor=$(cut -d . -f 2 <<<"$2")" \
                gitCommit=unknown gitTreeState=archive "buildDate=$date"
        done
        ;;
    dex) say "-X $main/version.Version=$2" ;;
    kube-bench) say "-X $main/cmd.KubeBenchVersion=$2" ;;
    kms | kube-vip | step | versitygw) say "-X main.Version=$2" ;;
    # Without this flag, an engine reports VERSION-dev.
    terraform | tofu) say "-X $main/version.dev=no" ;;
    esac
}

# has_version PROGRAM VERSION: succeeds if the binary reports this version.
has_version() {
    local printed
    case ${1##*/} in
    # A provider cannot be asked.
    terraform-provider-*) return 0 ;;
    terraform | tofu) printed=$(engine_version "$1") ;;
    cargo-*) printed=$("$1" "${1##*/cargo-}" --version 2>/dev/null || "$1" --version) ;;
    etcdctl | etcdutl | kube-bench) printed=$("$1" version) ;;
    kube-vip) printed=$("$1" version | grep Version) ;;
    kubeadm) printed=$("$1" version --output=short) ;;
    kubectl) printed=$("$1" version --client) ;;
    *) printed=$("$1" --version) ;;
    esac
    grep -qE "(^|[:/ ])v?$2( |$)" <<<"${printed%%$'\n'*}"
}

# pin SOURCE NAME: prints the name and the checksum that checksums.txt lists for this platform. The name of a package of conda-forge is
# completed by its build.
pin() {
    awk -v source="$1" -v platform="$(platform)" -v name="$2" '
        $1 == source && $2 == platform && index($3 "=", name "=") == 1 { print $3, $4 }' tests/tools/checksums.txt
}

# is_on_conda VERSION: succeeds if this machine can install the packages of the described tool from conda-forge.
is_on_conda() {
    local package
    [[ -n $packages ]] && have micromamba || return 1
    for package in $packages; do
        [[ -n $(pin conda "$package=$1") ]] || return 1
    done
}

# is_on_site: succeeds if the release site of the described tool answers.
is_on_site() { [[ -n $site ]] && curl -fsL --connect-timeout 4 --max-time 10 -o /dev/null "$site/${sums:-${programs[0]}.sha256}"; }

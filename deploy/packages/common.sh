# shellcheck shell=bash
# Sourced in the repository's root by `deb`, `tar`, deploy/image/build and deploy/release.
# shellcheck disable=SC2034 # These scripts use the variables.

target="$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")"
packages="$target/packages"

# The oldest glibc that Rust supports.
glibc=2.17

# The Debian packages from which the image has programs and libraries.
image_packages=(bash busybox-static libc6 libcrypt1 libtinfo6 netcat-traditional toybox)

# Of the archive and the image. The tests choose 1, which is three times as fast.
gzip_level="${GZIP_LEVEL:-6}"

fail() {
    printf '%s: %s\n' "$0" "$*" >&2
    exit 1
}

# options ARGUMENT...: sets `program` and `version`, and builds the program if none is given.
options() {
    program=
    version=
    while [ $# -gt 0 ]; do
        case "$1" in
        --program) program="${2:-}" ;;
        --version) version="${2:-}" ;;
        *) fail "unknown option $1: $0 [--program PATH] [--version VERSION]" ;;
        esac
        [ -n "${2:-}" ] || fail "$1 needs a value"
        shift 2
    done
    [ -n "$program" ] || build
    use_program "$program"
    [ -n "$version" ] || version="$(current_version)"
}

build() {
    if command -v cargo-zigbuild >/dev/null; then
        zigbuild "$(uname -m)"
        program="$(zigbuilt "$(uname -m)")"
    else
        printf '%s: without cargo-zigbuild (docs/installing.md), the package runs only with the glibc of this machine, or a later one\n' "$0" >&2
        cargo build --locked --profile dist --package roadstead >&2
        program="$target/dist/roadstead"
    fi
}

# zigbuild MACHINE: a program needs the glibc that it was linked with, or a later one. zig can link with an older one than this
# machine's, and for another processor.
zigbuild() { cargo zigbuild --locked --profile dist --package roadstead --target "$1-unknown-linux-gnu.$glibc" >&2; }

zigbuilt() { printf '%s\n' "$target/$1-unknown-linux-gnu/dist/roadstead"; }

# machine_of PROGRAM: the processor in its ELF header, as `uname -m` names it.
machine_of() {
    case "$(od --address-radix=n --format=x1 --skip-bytes=18 --read-bytes=2 "$1")" in
    " 3e 00") echo x86_64 ;;
    " b7 00") echo aarch64 ;;
    *) uname -m ;;
    esac
}

# architecture MACHINE: its name in Debian packages and in images.
architecture() {
    case "$1" in
    x86_64) echo amd64 ;;
    aarch64) echo arm64 ;;
    *) dpkg --print-architecture ;;
    esac
}

# use_program PATH: sets `program`, its `machine`, the `strip` and the `emulator` for it, and the `root` of its libraries.
use_program() {
    program="$1"
    [[ -f "$program" && -x "$program" ]] || fail "$program is not an executable file"
    machine="$(machine_of "$program")"
    root='' strip=strip emulator=()
    [ "$machine" != "$(uname -m)" ] || return 0
    strip="$machine-linux-gnu-strip"
    hash "qemu-$machine" "$strip" 2>/dev/null ||
        fail "$program is for $machine: apt install qemu-user binutils-${machine/_/-}-linux-gnu"
    root="$(deploy/packages/root "$(architecture "$machine")")"
    emulator=("qemu-$machine" -L "$root")
}

run() { "${emulator[@]}" "$program" "$@"; }

# The files of the shared libraries that the program loads, below `root`. Each line of the loader names a file, after an arrow or
# alone, except for `linux-vdso`.
libraries() {
    if [ -z "$root" ]; then ldd "$program"; else QEMU_SET_ENV=LD_TRACE_LOADED_OBJECTS=1 run; fi | grep --only-matching '/[^ ]*'
}

needed_glibc() {
    readelf --version-info "$program" | grep --only-matching 'GLIBC_[0-9][0-9.]*' | cut -d _ -f 2 | sort --version-sort | tail -n 1
}

# A repository further up is another project's.
own_git() { git --git-dir .git "$@" 2>/dev/null; }

# The time of all packed files: that of the commit, so that equal content gives equal packages.
packing_time() { printf '%s\n' "${SOURCE_DATE_EPOCH:-$(own_git log -1 --format=%ct || date +%s)}"; }

# The program's version, in the order of dpkg: 1.0.0~TIME.COMMIT before the tag v1.0.0, 1.0.0 at it, 1.0.0+TIME.COMMIT after it.
# Without the repository, the number alone.
current_version() {
    local printed number commit=HEAD stamp tagged suffix=
    printed="$(run --version)"
    printed="${printed##* }"
    number="${printed%%+*}"
    [ "$number" = "$printed" ] || commit="${printed#*+}"
    if stamp="$(TZ=UTC own_git log -1 --abbrev=7 --date=format-local:%Y%m%d%H%M%S --format=%cd.%h "$commit" --)"; then
        suffix="~$stamp"
        if tagged="$(own_git rev-parse --verify "refs/tags/v$number^{commit}")" &&
            own_git merge-base --is-ancestor "$tagged" "$commit"; then
            suffix="+$stamp"
            [ "$tagged" != "$(own_git rev-parse "$commit")" ] || suffix=
        fi
    fi
    printf '%s%s\n' "$(debian_version "$number")" "$suffix"
}

# 1.1.0-rc.1 comes before 1.1.0.
debian_version() { printf '%s\n' "${1/-/\~}"; }

# documents DIRECTORY: copies the README, the changelog and the manual, with mdBook also as a site. Their links to the
# samples lead to the package's examples, and those to other files of the repository become text.
documents() {
    cp -r README.md CHANGELOG.md docs "$1/"
    ! command -v mdbook >/dev/null || deploy/site "$1/docs/html" >/dev/null
    sed -i -E -e 's#]\(\.\./deploy/samples#](../examples#g' \
        -e 's#]\(\.\./deploy/(helm/monitoring/)?(local-cluster|alerts\.yml|dashboard\.json)#](../examples/\2#g' "$1"/docs/*.md
    # shellcheck disable=SC2016 # the variables are Perl's
    perl -0pi -e 's{\[([^]]*)\]\((?:\.\./)?((?:deploy|gateway|nodes|proto|tests|\.config|\.github)(?:/[^)#]*)?|[A-Za-z]+\.toml|(?:ARCHITECTURE|CONTRIBUTING|SECURITY)\.md)(?:#[^)]*)?\)}
        {$1 eq $2 ? "`$2` in the source" : "$1 (`$2` in the source)"}ge' "$1"/{README,CHANGELOG}.md "$1"/docs/*.md
}

# manuals SHARE [ZSH]: writes the manual pages and the completions below a directory like /usr/share. ZSH is the directory for zsh
# there.
manuals() {
    local zsh="$1/zsh/${2:-site-functions}"
    mkdir -p "$1/man/man1" "$1/bash-completion/completions" "$zsh" "$1/fish/vendor_completions.d"
    run manual "$1/man/man1" >/dev/null
    run completions bash >"$1/bash-completion/completions/roadstead"
    run completions zsh >"$zsh/_roadstead"
    run completions fish >"$1/fish/vendor_completions.d/roadstead.fish"
}

# shellcheck shell=bash
# Sourced by `deb` and `tar` in the repository's root.

# shellcheck disable=SC2034 # The scripts that source this file use it.
packages="$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/packages")"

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
    [ -x "$program" ] || fail "$program is not an executable file"
    [ -n "$version" ] || version="$(current_version)"
}

# The oldest glibc that Rust supports.
glibc=2.17

# A program needs the glibc that it was linked with, or a later one. zig can link with an older one than this machine's.
build() {
    local target
    target="$(uname -m)-unknown-linux-gnu"
    if command -v cargo-zigbuild >/dev/null; then
        cargo zigbuild --locked --profile dist --package roadstead --target "$target.$glibc" >&2
        program="${CARGO_TARGET_DIR:-target}/$target/dist/roadstead"
    else
        printf '%s: without cargo-zigbuild (docs/installing.md), the package runs only with the glibc of this machine, or a later one\n' "$0" >&2
        cargo build --locked --profile dist --package roadstead >&2
        program="${CARGO_TARGET_DIR:-target}/dist/roadstead"
    fi
}

# The program's version, with the time and id of the commit, so that a package of a later commit is an upgrade.
current_version() {
    local number commit
    number="$("$program" --version)"
    commit="$(TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=+%cd.%h 2>/dev/null || true)"
    printf '%s%s\n' "${number##* }" "$commit"
}

# manual FILE: the help texts of all commands as a manual page.
manual() {
    local commands command
    commands="$("$program" help | sed -n '/^Commands:/,/^$/s/^  \([a-z][a-z-]*\) .*/\1/p' | grep -vx help)"
    {
        printf '.TH ROADSTEAD 1 "" "roadstead %s"\n.SH NAME\nroadstead \\- container registry\n' "$version"
        section roadstead help
        for command in $commands; do section "roadstead $command" help "$command"; done
    } >"$1"
}

# section TITLE ARGUMENT...: the output of the program, as it is.
section() {
    printf '.SH "%s"\n.nf\n' "$1"
    shift
    "$program" "$@" | sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e "s/^[.']/\\\\\&&/"
    printf '.fi\n'
}

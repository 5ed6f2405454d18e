# shellcheck shell=bash disable=SC2034,SC2154 # the caller sets `target`, and reads the other variables
# Builds the program of a commit, for deploy/release and tests/run.

# The commit or tag that upgrades are tested from: that of OLDEST_PEER in nodes/util/src/release.rs.
previous_release=1978eb52

# install_from_git REVISION: sets `installed`. Not optimized, which takes a quarter of the time; both revisions share libraries.
install_from_git() {
    local commit source="file://$PWD" builds="$target/from-git"
    commit="$(git rev-parse "$1^{commit}")"
    # Cargo would reuse this project's crates from another commit of the same version.
    rm -rf "$builds"/target/debug/build/roadstead{,-*}
    (cd / && CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 cargo install --locked --debug --git "$source" --rev "$commit" \
        --root "$builds/$commit" --target-dir "$builds/target" roadstead)
    installed="$builds/$commit/bin/roadstead"
}

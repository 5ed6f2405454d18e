#!/usr/local/libexec/roadstead-entrypoint
# shellcheck shell=sh disable=SC1008
# The first line is the program under another name, so no shell runs before it. The last is for `sh /entrypoint.sh …`.
exec /entrypoint.sh "$@"

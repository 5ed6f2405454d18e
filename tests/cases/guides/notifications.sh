# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

start_service
configure top
push team/app:v1
digest team/app:v1
push team/app:v2
eventually grep --quiet '"tag": "v2"' /guide/requests
summary='select(.body) | "\(.path) \(.authorization) \(.body.events[] | .action + " " + .target.tag)"'
events=$(jq --raw-output "$summary" /guide/requests)
same "$events" $'/events Bearer change-me push v1\n/events Bearer change-me push v2'

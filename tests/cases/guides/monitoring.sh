# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

settings=
configure top.2
image=$(push team/app:v1 localhost:5000)
follow top
printed "Pulls and pushes work"
follow health-checks

eventually grep "audit=push.*$image\|$image.*audit=push" /guide/log

cp /guide/alerts.yml .
cat - <(yaml prometheus-and-grafana) >prometheus.yml <<<"global: {scrape_interval: 2s}"
prometheus --config.file prometheus.yml --storage.tsdb.path series --web.listen-address 127.0.0.1:9090 >>/guide/log 2>&1 3>&- &
prometheus_has() { grep "$2" <<<"$(curl --silent "http://127.0.0.1:9090/api/v1/$1")"; }
eventually prometheus_has "query?query=roadstead_build_info" '"job":"registry"'
eventually prometheus_has rules RoadsteadStorageLow

# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# Prints the path of each POST.
python3 -u - >/guide/traces 2>&1 3>&- <<END &
from http.server import BaseHTTPRequestHandler, HTTPServer
class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
HTTPServer(("127.0.0.1", 4318), Collector).serve_forever()
END
eventually curl --silent http://localhost:4318/

cat - <(yaml top.2) >config.yml <<<$'version: 0.1\nstorage: {filesystem: {rootdirectory: /var/lib/registry}}'
follow_serving traces
image=$(push team/app:v1 localhost:5000)
eventually grep "POST /v1/traces" /guide/traces
follow top
printed "Pulls and pushes work"
follow health-checks

# shellcheck disable=SC2317 # The block calls it; this machine has no systemd.
journalctl() { cat /guide/log; }
eventually follow audit-log
printed "$image"

cp /guide/alerts.yml .
cat - <(yaml prometheus-and-grafana) >prometheus.yml <<<"global: {scrape_interval: 2s}"
prometheus --config.file prometheus.yml --storage.tsdb.path series --web.listen-address 127.0.0.1:9090 >>/guide/log 2>&1 3>&- &
prometheus_has() { grep "$2" <<<"$(curl --silent "http://127.0.0.1:9090/api/v1/$1")"; }
eventually prometheus_has "query?query=roadstead_build_info" '"job":"registry"'
eventually prometheus_has rules RoadsteadStorageLow

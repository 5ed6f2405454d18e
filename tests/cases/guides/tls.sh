# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# Pebble stands for Let's Encrypt.
cat >pebble.json <<END
{"pebble": {"listenAddress": "$service:14000", "managementListenAddress": "$service:15000", "httpPort": 80, "tlsPort": 443,
  "certificate": "/guide/domain.crt", "privateKey": "/guide/domain.key"}}
END
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json >/guide/pebble.log 2>&1 3>&- &
eventually curl --silent --fail --output pebble.crt https://builds.example.com:15000/roots/0
settings="http: {tls: {letsencrypt: {directoryurl: 'https://builds.example.com:14000/dir', directoryca: /guide/ca.crt}}}"

follow_typing top
follow_with_package top.2
configure top.3
export SSL_CERT_FILE=$PWD/pebble.crt
eventually curl --silent --show-error --cacert pebble.crt "https://$registry/v2/"
denied push team/app:v1
log_in ann ann-secret
image=$(push team/app:v1)

settings=
(cd "$etc" && follow self-signed)
follow_with_package files.2
configure files
refused "unknown authority" digest team/app:v1
export SSL_CERT_FILE=$etc/cert.pem
same "$(digest team/app:v1)" "$image"

# The files as certbot leaves them.
live=/etc/letsencrypt/live/$registry
install --directory --mode 700 /etc/letsencrypt/{live,archive}
mkdir /etc/letsencrypt/{live,archive}/$registry
install --mode 644 /guide/domain.crt /etc/letsencrypt/archive/$registry/fullchain1.pem
install --mode 600 /guide/domain.key /etc/letsencrypt/archive/$registry/privkey1.pem
for name in fullchain privkey; do ln --symbolic ../../archive/$registry/${name}1.pem $live/$name.pem; done
follow_with_package certbot
[ "$installation" != compose ] || add_volume /etc/letsencrypt:/etc/letsencrypt:ro
add_settings <<<"http: {tls: {certificate: $live/fullchain.pem, key: $live/privkey.pem}}"
restart
same "$(SSL_CERT_FILE=ca.crt digest team/app:v1)" "$image"

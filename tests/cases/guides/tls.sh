# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

cannot top "it needs Let's Encrypt; the cases of acme order certificates from Pebble"
follow self-signed

# The files as certbot leaves them. The page creates the user.
install --directory --mode 700 /etc/letsencrypt/{live,archive}
mkdir /etc/letsencrypt/{live,archive}/$registry
install --mode 644 cert.pem /etc/letsencrypt/archive/$registry/fullchain1.pem
install --mode 600 key.pem /etc/letsencrypt/archive/$registry/privkey1.pem
for name in fullchain privkey; do
    ln --symbolic ../../archive/$registry/${name}1.pem /etc/letsencrypt/live/$registry/$name.pem
done
userdel roadstead
follow certbot
chown roadstead: /var/lib/registry

settings=$'version: 0.1\nstorage: {filesystem: {rootdirectory: /var/lib/registry}}'
REGISTRY_HTTP_ADDR=:443 configure files
refused "unknown authority" push team/app:v1
export SSL_CERT_FILE=cert.pem
image=$(push team/app:v1)
same "$(digest team/app:v1)" "$image"

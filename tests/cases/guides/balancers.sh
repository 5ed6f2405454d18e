# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

settings=
$program htpasswd -bc $etc/htpasswd ann ann-secret >/guide/out 2>&1
give_to_registry $etc/htpasswd
configure top
log_in ann ann-secret

# try_proxy NAME COMMAND...: an image passes it, and the registry sees the client's address whatever the client claims.
try_proxy() {
    local proxy
    "${@:2}" >>/guide/log 2>&1 3>&- &
    proxy=$!
    eventually curl --silent --show-error --fail "https://$registry/livez"
    push "team/$1:v1"
    crane validate --remote "$registry/team/$1:v1"
    crane manifest "$registry/team/$1:v1" >manifest.json
    curl --silent --show-error --fail --user ann:ann-secret --upload-file manifest.json \
        --header 'Content-Type: application/vnd.oci.image.manifest.v1+json' --header 'Forwarded: for=192.0.2.1' \
        --header 'X-Real-IP: 192.0.2.1' --header 'X-Forwarded-For: 192.0.2.1' "https://$registry/v2/team/$1/manifests/by-$1"
    eventually grep "audit=push.*by-$1" /guide/log
    cp /guide/tried /guide/out
    printed 'remoteaddr="?192\.168\.1\.177'
    kill "$proxy"
    wait "$proxy"
}

# Caddy takes its certificate from this machine's authority, in place of a public one.
cat - <(conf caddy) >Caddyfile <<END
{
    admin off
    local_certs
    skip_install_trust
    pki {
        ca local {
            root {
                cert ca.crt
                key /guide/ca.key
            }
        }
    }
}
END
try_proxy caddy caddy run

cat - <(yaml traefik) >traefik.yml <<END
global: {checkNewVersion: false, sendAnonymousUsage: false}
providers: {file: {filename: $PWD/dynamic.yml}}
END
cat - <(yaml traefik.2) >dynamic.yml <<<"tls: {certificates: [{certFile: /guide/domain.crt, keyFile: /guide/domain.key}]}"
try_proxy traefik traefik --configFile=traefik.yml

a2enmod ssl proxy_http headers >/guide/out
cat >/etc/apache2/sites-enabled/registry.conf <<END
<VirtualHost *:443>
ServerName $registry
SSLEngine on
SSLCertificateFile /guide/domain.crt
SSLCertificateKeyFile /guide/domain.key
$(conf apache)
</VirtualHost>
END
mkdir --parents /run/apache2 /run/lock/apache2
try_proxy apache sh -c '. /etc/apache2/envvars && exec apache2 -D NO_DETACH'

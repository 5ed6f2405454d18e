# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

require_login
configure
trust_in_docker
follow top
REGISTRY_TOKEN=$(grep ^roadstead_ /guide/out)
export REGISTRY_TOKEN
follow top.2
printed "Login Succeeded"
push team/app:v1
denied push other/app:v1
follow access-tokens
printed "^.*ci " laptop
follow renewal
printed roadstead_ 'ci~2'
push team/app:v2
follow a-leaked-token
eventually eval '! digest team/app:v1'
denied digest team/app:v1
follow review-after-a-restore

configure robots-in-access-rules
follow robots-in-access-rules.2
log_in deploy "$(grep ^roadstead_ /guide/out)"
digest team/app:v1
denied push team/app:v3

base64url() {
    basenc --base64url --wrap 0 | tr --delete =
}

# identity_token CLAIMS
identity_token() {
    local text
    text=$(printf '{"alg":"RS256","kid":"key"}' | base64url).$(
        jq --null-input --compact-output "{sub: \"job\", aud: \"$registry\", exp: (now + 900 | floor)} + $1" | base64url
    )
    echo "$text.$(printf %s "$text" | openssl dgst -sha256 -sign /guide/issuer.key | base64url)"
}

github=https://token.actions.githubusercontent.com
start_service
openssl genrsa -out /guide/issuer.key 2048
modulus=$(openssl rsa -in /guide/issuer.key -noout -modulus | cut --delimiter = --fields 2 | basenc --base16 --decode | base64url)
echo "{\"keys\": [{\"kty\": \"RSA\", \"kid\": \"key\", \"e\": \"AQAB\", \"n\": \"$modulus\"}]}" |
    tee /guide/www/keys >$etc/cluster.json
install -D /dev/stdin /guide/www/.well-known/openid-configuration <<<"{\"issuer\": \"$github\", \"jwks_uri\": \"$github/keys\"}"
token=$(identity_token "{iss: \"$github\", repository: \"acme/app\", ref: \"refs/heads/main\"}")
echo "{\"value\": \"$token\"}" >/guide/www/token
export ACTIONS_ID_TOKEN_REQUEST_URL="$github/token?api-version=2.0" ACTIONS_ID_TOKEN_REQUEST_TOKEN=request

configure identity-tokens-of-ci-systems
follow identity-tokens-of-ci-systems.3
grep --quiet "&audience=$registry\", \"authorization\": \"bearer request\"" /guide/requests
eventually curl --silent --fail --user "ci:$token" "https://$registry/v2/"
follow identity-tokens-of-ci-systems.2
push acme/app:v1
denied push cache/app:v1

cluster=https://kubernetes.default.svc.cluster.local
pod=$(identity_token "{iss: \"$cluster\", \"kubernetes.io\": {namespace: \"builds\"}}")
log_in ci "$pod"
push cache/app:v1

# The registry runs in a pod: the block takes the place of the last rule's file.
account=/var/run/secrets/kubernetes.io/serviceaccount
install -D ca.crt $account/ca.crt
echo account >$account/token
install -D /guide/www/keys /guide/www/openid/v1/jwks
[ "$installation" != compose ] || add_volume "$account:$account"
{
    yaml identity-tokens-of-ci-systems | grep --invert-match cluster.json
    yaml identity-tokens-of-ci-systems.4 | sed 's/^/      /'
} | add_settings
restart
eventually push cache/app:v2
grep --quiet '"/openid/v1/jwks", "authorization": "Bearer account"' /guide/requests

roadstead token create soon --repositories app --actions pull --expires 13d >/guide/out 2>&1
follow renewal.2
same "$(grep --extended-regexp '^[^ ]+ [0-9-]+T' /guide/out | cut --delimiter ' ' --fields 1)" soon

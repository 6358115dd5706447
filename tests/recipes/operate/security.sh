# shellcheck shell=bash
needs openssl
private /etc
mkdir -p /etc/hearth
echo shop:secret | tee /etc/hearth/users >/etc/hearth/server-login

start 'cache-node -Y'
prints CLIENT_ERROR ask 11211 'get key'
prints 'STORED END' ask 11211 'set x 0 0 11' 'shop secret' 'get key'
# This server listens on all addresses.
addresses 10.0.0.1 10.0.0.2 10.0.0.7
stop $!

# Only one of the servers asks for a login.
enter 'hearth cache-node -l 10.0.0.1 -Y /etc/hearth/users &'
servers 10.0.0.2:11211
start --server-login
store_keys 11211
has_keys 11211
stop_all

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout key.pem -out cert.pem 2>/dev/null
start 'cache-node -Z'
printf 'version\r\nquit\r\n' | prints VERSION openssl s_client -quiet -verify_return_error -CAfile cert.pem 127.0.0.1:11211
stop_all

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=authority -keyout ca.key -out ca.pem 2>/dev/null
run 'openssl req'
enter 'hearth cache-node -l 10.0.0.1 -Z -o ssl_chain_cert=cache1.pem,ssl_key=cache1.key,ssl_ca_cert=ca.pem,ssl_verify_mode=2 &'
enter 'hearth router --sharded 10.0.0.1:11211:ascii:tls --tls-ca ca.pem --tls-cert cache1.pem --tls-key cache1.key &'
store_keys 11211
has_keys 11211
stop_all

servers 10.0.0.1:11211 10.0.0.2:11211
echo '{"pools": {"main": {"servers": ["cache3=10.0.0.1:11211", "cache4=10.0.0.2:11211"]}}, "route": "PoolRoute|main"}' >/etc/hearth/router.json
# The reader answers the question with yes.
openssl rand -hex 32 >/etc/hearth/admin-token
run Authorization 's/^hearth remove.*/& --yes/'
prints 'Pool main: 1 server' hearth status --router 10.0.0.7:9311
prints 401 curl -sS -X POST -o /dev/null -w '%{http_code}' http://10.0.0.7:9311/reload

# shellcheck shell=bash
private /etc
servers 127.0.0.1:11211
cat >/etc/mcrouter.json <<'END'
{
  "pools": {"A": {"servers": ["127.0.0.1:11211"]}},
  "routes": [{"aliases": ["/eu/west/"], "route": "PoolRoute|A"}, {"aliases": ["/us/east/"], "route": "NullRoute"}]
}
END
start 'router -p 5000'
store_keys 5000
has_keys 11211

run --check-config
sed 's/NullRoute/NulRoute/' /etc/mcrouter.json >wrong.json
prints 'wrong.json:3.*NullRoute' hearth router --check-config -f wrong.json

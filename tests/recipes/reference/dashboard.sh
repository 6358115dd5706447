# shellcheck shell=bash
member
run 'hearth cache-node'
eventually prints '<html' curl -fsS http://127.0.0.1:9111/
eventually prints '<html' curl -fsS http://127.0.0.1:9312/

needs nginx
cat >nginx.conf <<CONF
daemon off; master_process off; user root; pid nginx.pid; events {}
http {
  access_log off;
  $(for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path nginx-$kind;"; done)
  server { listen 127.0.0.1:8080; $(block proxy_pass) }
}
CONF
nginx -p "$PWD" -c nginx.conf -e stderr &
for path in '' status cluster 'history?range=hour' metrics; do
  eventually curl -fsS -o /dev/null -H 'Host: cache.example.com' "http://127.0.0.1:8080/hearth/$path"
done

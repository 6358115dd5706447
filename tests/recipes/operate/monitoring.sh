# shellcheck shell=bash
hearth serve --name web1 --state "$PWD/member" --persist off &
eventually curl -fsS -o /dev/null http://127.0.0.1:9311/readyz
run 'hearth status' 's/^/eventually /'
run readyz
says ready
for path in '' cluster/history?range={hour,day,week} cluster/misses metrics healthz readyz; do
  curl -fsS -o /dev/null "http://127.0.0.1:9311/$path"
done

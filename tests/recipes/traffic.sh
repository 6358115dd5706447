# shellcheck shell=bash
# For pages that watch the servers of an application.
addresses 10.0.0.1=cache1 10.0.0.2=cache2 10.0.0.3=cache3

traffic() { # traffic SERVER…: starts the servers, and an application that reads 2,000 keys there through a router
  local each
  # With the usual buffer, a server drops events while a busy machine stalls the watcher.
  for each in "$@"; do enter "hearth cache-node -t 1 -l ${each%:*} -p ${each##*:} -o watcher_logbuf_size=65536 &"; done
  enter "hearth router -t 1 -p 11311 --sharded $(IFS=, && echo "$*") &"
  awk 'BEGIN { for (key = 0; key < 2000; key++) printf "set user:%d 0 0 5\r\nvalue\r\n", key }' >sets
  awk 'BEGIN { for (get = 0; get < 4000; get++) printf "get user:%d\r\n", 2100 * rand() ^ 2 }' >gets
  nc -N 127.0.0.1 11311 <sets >/dev/null
  while nc -N 127.0.0.1 11311 <gets >/dev/null; do sleep 0.3; done &
}

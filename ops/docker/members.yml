# Three members of `hearth serve` on one host. From the root of the repository:
#   docker compose -f ops/docker/members.yml up --build -d
#   docker compose -f ops/docker/members.yml exec cache1 hearth init     # once
# Clients connect to 127.0.0.1:11211, or within the network to cache1, cache2 or cache3. Dashboard: http://127.0.0.1:9311.
# `down` drops the items and keeps the cluster, whatever addresses the containers get next. `down -v` deletes it.
name: hearth-members
x-member: &member
  image: hearth
  # The service `token` builds the image.
  pull_policy: never
  command: ["serve", "--join", "cache1,cache2,cache3", "--admin-token", "/etc/hearth/admin-token", "--state", "/var/lib/hearth", "-l", "0.0.0.0", "-m", "256"]
  # A member keeps its items in /dev/shm, which needs room for -m and an eighth more. Docker's default is 64 MiB.
  shm_size: 320m
  healthcheck:
    test: ["CMD", "/hearth", "ask", "127.0.0.1:9311/readyz"]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 10s
  depends_on:
    token: { condition: service_completed_successfully }
  restart: unless-stopped
  stop_grace_period: 30s
services:
  # The first start writes a random admin token to the volume that all members read.
  token:
    image: hearth
    build: { context: ../.., dockerfile: ops/docker/Dockerfile }
    entrypoint:
      - sh
      - -ec
      - "[ -s /var/lib/hearth/admin-token ] || (umask 077 && head -c 32 /dev/urandom | base64 >/var/lib/hearth/admin-token)"
      - entrypoint
    volumes: ["token:/var/lib/hearth"]
  # The host name places a member's keys, and the volume has its identity and its pending deletes.
  cache1:
    <<: *member
    hostname: cache1
    volumes: ["cache1:/var/lib/hearth", "token:/etc/hearth:ro"]
    ports: ["127.0.0.1:11211:11211", "127.0.0.1:9311:9311"]
  cache2:
    <<: *member
    hostname: cache2
    volumes: ["cache2:/var/lib/hearth", "token:/etc/hearth:ro"]
  cache3:
    <<: *member
    hostname: cache3
    volumes: ["cache3:/var/lib/hearth", "token:/etc/hearth:ro"]
volumes:
  token:
  cache1:
  cache2:
  cache3:

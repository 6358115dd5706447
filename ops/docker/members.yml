# Three members of `hearth serve` on one host. From the root of the repository:
#   docker compose -f ops/docker/members.yml up --build -d
#   docker compose -f ops/docker/members.yml exec cache1 hearth init     # once
# Clients connect to 127.0.0.1:11211, or within the network to cache1, cache2 or cache3. Dashboard: http://127.0.0.1:9311.
# `restart`, and `down` with a later `up`, keep the cluster and its items. `down -v` deletes both.
name: hearth-members
x-member: &member
  image: hearth
  # The service `token` builds the image.
  pull_policy: never
  # Each start of a container gets a new /dev/shm, so a stop saves the items to the volume.
  command: ["serve", "--join", "cache1,cache2,cache3", "--admin-token", "/etc/hearth/admin-token", "--state", "/var/lib/hearth", "--persist", "/var/lib/hearth/items", "-l", "0.0.0.0", "-m", "256"]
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
  # The host name places a member's keys, and the volume has its identity, its pending deletes and its items.
  # The addresses are fixed, because a member drops its saved items at a new one.
  cache1:
    <<: *member
    hostname: cache1
    networks: { default: { ipv4_address: 10.112.11.11 } }
    volumes: ["cache1:/var/lib/hearth", "token:/etc/hearth:ro"]
    # A published port makes the host's browser look like another machine.
    environment: { HEARTH_ADMIN_CLIENTS: any }
    ports: ["127.0.0.1:11211:11211", "127.0.0.1:9311:9311"]
  cache2:
    <<: *member
    hostname: cache2
    networks: { default: { ipv4_address: 10.112.11.12 } }
    volumes: ["cache2:/var/lib/hearth", "token:/etc/hearth:ro"]
  cache3:
    <<: *member
    hostname: cache3
    networks: { default: { ipv4_address: 10.112.11.13 } }
    volumes: ["cache3:/var/lib/hearth", "token:/etc/hearth:ro"]
networks:
  default:
    # Choose another subnet if your host uses this one. Other containers get their addresses from its upper half.
    ipam: { config: [{ subnet: 10.112.11.0/24, ip_range: 10.112.11.128/25, gateway: 10.112.11.1 }] }
volumes:
  token:
  cache1:
  cache2:
  cache3:

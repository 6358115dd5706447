# One static program, and a shell with tools for health checks. From the root of the repository:
#   docker build -f ops/docker/Dockerfile -t hearth .
FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN HEARTH_COMMIT=$(ops/commit) RUSTFLAGS="-C target-feature=+crt-static" \
      cargo build --profile dist --locked -p hearth --target "$(uname -m)-unknown-linux-gnu" && \
    strip -o /tmp/hearth target/*/dist/hearth && \
    apt-get update && apt-get install -y --no-install-recommends busybox-static bash-static && \
    ops/docker/assemble /made /tmp/hearth /bin/busybox /bin/bash-static

FROM scratch
COPY --from=build /made/hearth /hearth
# Manifests for other images call programs by name, and check health with a shell, `nc` or `pgrep`.
# This adds busybox, bash, and a /tmp and a /home/memcache that every user may write to.
# bash is also `sh`, because the shell of busybox prefers its own `nc` to the one in /bin.
COPY --from=build /made/root /
COPY ops/docker/root /
# A server opens this admin address unless its arguments name another one. It serves other machines without -l, as
# memcached's image does.
ENV PATH=/usr/local/bin:/bin HEARTH_NODE_ADMIN=[::]:9111 HEARTH_NODE_CLIENTS=any
# What outlives a container (a router's --state, a node's saved store) goes here, on a volume. A volume of an image that ran
# as another user, such as 999, needs that user: docker run --user 999:999.
COPY --from=build --chown=65532:65532 /made/data /var/lib/hearth
USER 65532:65532
# memcached's port, and the admin address: /healthz, /readyz, /metrics.
EXPOSE 11211 9111
# Both services drain on SIGTERM.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/hearth"]
CMD ["memcached", "--admin", "[::]:9111"]

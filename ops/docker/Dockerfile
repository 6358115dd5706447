# One static program, and a shell for health checks. From the root of the repository:
#   docker build -f ops/docker/Dockerfile -t hearth .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN RUSTFLAGS="-C target-feature=+crt-static" cargo build --profile dist --locked -p hearth \
      --target "$(uname -m)-unknown-linux-gnu" && \
    mkdir -p /made/data && strip -o /made/hearth target/*/dist/hearth && \
    apt-get update && apt-get install -y --no-install-recommends busybox-static && cp /bin/busybox /made/

FROM scratch
COPY --from=build /made/hearth /hearth
# Manifests for other images call programs by name, and check health by `echo stats | nc 127.0.0.1 11211 | grep pid`.
COPY --from=build /made/busybox /bin/busybox
COPY ops/docker/root /
ENV PATH=/usr/local/bin:/bin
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

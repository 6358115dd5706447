"""The image in manifests that were written for memcached's and Bitnami's images."""

import os
import socket
import struct

from engine import IMAGE, LOCKED_DOWN, Client, Engine, Word, recipe, wait

# Each succeeds while the server runs, and fails if it asks for another port or process.
HEALTH_CHECKS = [
    ["pgrep", "memcached"],
    ["pgrep", "-x", "memcached"],
    ["/usr/bin/pgrep", "-f", "memcached"],
    ["pidof", "memcached"],
    ["pkill", "-0", "-f", "memcached"],
    ["nc", "-z", "127.0.0.1", "11211"],
    ["nc", "-vz", "-w1", "localhost", "11211"],
    ["/bin/sh", "-c", "nc localhost 11211 -z || exit 1"],
    ["/bin/sh", "-c", "echo stats | nc -v -w 2 127.0.0.1 11211 | grep -q pid"],
    ["/bin/sh", "-c", "echo version | timeout 60 nc -q 1 localhost 11211 | grep -q VERSION"],
    ["/bin/sh", "-c", "netstat -ltn | grep -c :11211"],
    ["bash", "-ec", r'exec 3<>/dev/tcp/localhost/11211; printf "version\r\n" >&3; grep -q VERSION <&3'],
]

# The options of `podman run`, and the arguments of the container.
STARTS: list[tuple[list[str], list[str]]] = [
    ([], []),
    ([], ["memcached", "-m", "256M"]),
    ([], ["-I", "64m", "-m", "128m"]),
    (["--entrypoint=memcached", "--user=1000"], ["-m 64", "-o", "modern", "-v"]),
    (["--entrypoint=docker-entrypoint.sh", "--user=memcache:memcache"], ["memcached", "-o", "modern", "-v", "-I", "20m"]),
    (["--entrypoint=/opt/bitnami/scripts/memcached/entrypoint.sh"], ["/opt/bitnami/scripts/memcached/run.sh"]),
    (["--entrypoint=/run.sh", "--env=MEMCACHED_CACHE_SIZE=128"], []),
    (["--user=61000:61000"], ["sh", "-c", "touch /tmp/started && exec /usr/bin/memcached -m 64 -P /tmp/memcached.pid"]),
]


def logs_in(address: str, user: str, password: str) -> bool:
    """Whether the server accepts this SASL login."""
    body = f"PLAIN\0{user}\0{password}".encode()
    with socket.create_connection((address, 11211), 60) as connection:
        connection.sendall(struct.pack(">BBHBBHIIQ", 0x80, 0x21, len("PLAIN"), 0, 0, 0, len(body), 0, 0) + body)
        return connection.recv(8, socket.MSG_WAITALL)[6:] == b"\0\0"


def health_checks_pass_only_for_a_running_server(engine: Engine) -> None:
    with engine.server(*LOCKED_DOWN, "--user=1001", IMAGE, "-m", "64") as server:
        for check in HEALTH_CHECKS:
            server.execute(*check)
            other = [word.replace("11211", "11212").replace("memcached", "varnishd") for word in check]
            assert server.attempt(*other).returncode == 1, other


def each_way_to_start_gives_a_server_with_an_admin_port(engine: Engine) -> None:
    for options, arguments in STARTS:
        with engine.server(*options, IMAGE, *arguments) as server:
            assert Client(server.address).set("key", b"value") == b"STORED", arguments
            assert server.execute("sh", "-c", f"hearth ask {server.address}:9111/readyz >/dev/null && pgrep memcached") == "1\n", arguments


def servers_that_share_a_network_start_and_a_private_one_stays_private(engine: Engine) -> None:
    with engine.server(IMAGE, "-l", "127.0.0.1") as first, engine.server(IMAGE, "-p", "11212", address=first.address) as second:
        assert "admin=127.0.0.1:9111" in first.log()
        assert "no admin address" in second.log()


def a_password_variable_needs_a_file_of_users(engine: Engine) -> None:
    open_to_all = engine.start(["--env=MEMCACHED_PASSWORD=secret", IMAGE, "memcached"])
    assert open_to_all.exit_code() == 2 and "-Y FILE" in open_to_all.log()
    variables = ["--env=MEMCACHED_PASSWORD=secret", "--env=MEMCACHED_SASL_PWDB=/home/memcache/users"]
    script = 'echo "chat@$HOSTNAME:$MEMCACHED_PASSWORD" >"$MEMCACHED_SASL_PWDB"; exec memcached -S'
    with engine.server(*variables, IMAGE, "sh", "-euc", script) as server:
        assert logs_in(server.address, "chat", "secret") and not logs_in(server.address, "chat", "wrong")


def the_manuals_values_for_a_login_in_bitnamis_chart_work(engine: Engine) -> None:
    values = recipe("start/from-memorystore.md", "MEMCACHED_PASSWORD_FILE")
    arguments = [line.removeprefix("  - ") for line in values[values.index("args:") + 1 :]]
    secrets = engine.folder("secrets")
    (secrets / "password").write_text("secret")
    options: list[Word] = [*LOCKED_DOWN, "--user=1001:1001", "--tmpfs=/tmp", f"--volume={secrets}:/opt/bitnami/memcached/secrets:ro"]
    options += ["--env=MEMCACHED_USERNAME=shop", "--env=MEMCACHED_PASSWORD_FILE=/opt/bitnami/memcached/secrets/password"]
    with engine.server(*options, IMAGE, *arguments) as server:
        assert logs_in(server.address, "shop", "secret") and not logs_in(server.address, "shop", "wrong")


def a_pod_of_bitnamis_chart_keeps_its_items_on_a_volume(engine: Engine) -> None:
    volume = engine.folder("volume")
    (volume / "memory_file").touch()
    pod = [*LOCKED_DOWN, "--user=1001:1001", f"--volume={volume}:/cache-state", IMAGE, "/run.sh", "--memory-file=/cache-state/memory_file"]
    with engine.server(*pod) as server:
        assert Client(server.address).set("key", b"value") == b"STORED"
        # The chart's preStop hook. It ends with the container.
        server.attempt("/bin/bash", "-ec", "/usr/bin/pkill -10 memcached; sleep 60s")
        assert server.exit_code() == 0, server.log()
    # The kubelet applies fsGroup.
    for path in volume.rglob("*"):
        os.chown(path, -1, 1001)
        path.chmod(path.stat().st_mode | 0o660)
    with engine.server(*pod) as server:
        assert Client(server.address).get("key") == [b"value"], server.log()


def the_manuals_commands_start_a_server_and_a_router(engine: Engine) -> None:
    commands = [line for line in recipe("start/deployments.md", "docker run") if line.startswith("docker run")]
    node, router = (command.removeprefix("docker run -p 11211:11211 hearth ").split() for command in commands)
    with engine.server(IMAGE, *node) as first, engine.server(IMAGE, *node) as second:
        hosts = [f"--add-host=cache1:{first.address}", f"--add-host=cache2:{second.address}"]
        with engine.server(*hosts, IMAGE, *router) as front:
            wait("the router stores a key", lambda: Client(front.address).set("key", b"value") == b"STORED")
            assert Client(first.address).get("key") + Client(second.address).get("key") == [b"value"]


TESTS = [
    the_manuals_commands_start_a_server_and_a_router,
    health_checks_pass_only_for_a_running_server,
    each_way_to_start_gives_a_server_with_an_admin_port,
    servers_that_share_a_network_start_and_a_private_one_stays_private,
    a_password_variable_needs_a_file_of_users,
    the_manuals_values_for_a_login_in_bitnamis_chart_work,
    a_pod_of_bitnamis_chart_keeps_its_items_on_a_volume,
]

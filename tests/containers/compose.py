"""The Compose files. Each service of Hearth runs in a container with the settings of the file."""

import json
from typing import Any

from engine import IMAGE, ROOT, Client, Container, Engine, recipe, run, wait

KEYS = [f"key:{number}" for number in range(200)]
# Debian's Python has the package python3-yaml.
YAML_TO_JSON = ["/usr/bin/python3", "-c", "import json, sys, yaml; json.dump(yaml.safe_load(sys.stdin), sys.stdout)"]


class Project:
    """The services of one file that use Hearth's image."""

    def __init__(self, engine: Engine, name: str) -> None:
        # Compose turns `$$` into `$`.
        file = json.loads(run(*YAML_TO_JSON, given=(ROOT / f"ops/docker/{name}.yml").read_text()).replace("$$", "$"))
        self.engine, self.name = engine, name
        self.services: dict[str, Any] = {name: service for name, service in file["services"].items() if service["image"] == "hearth"}
        self.addresses = {name: engine.new_address() for name in self.services}
        assert all(volume.split(":")[0] in file["volumes"] for service in self.services.values() for volume in service.get("volumes", []))

    def start(self, name: str) -> Container:
        service = self.services[name]
        options = [f"--add-host={host}:{address}" for host, address in self.addresses.items()]
        options += [f"--env={variable}={value}" for variable, value in service.get("environment", {}).items()]
        options += [f"--volume={self.name}_{volume}" for volume in service.get("volumes", [])]
        options += [f"--entrypoint={json.dumps(service['entrypoint'])}"] if "entrypoint" in service else []
        options += [f"--hostname={service['hostname']}"] if "hostname" in service else []
        return self.engine.start([*options, IMAGE, *service.get("command", [])], self.addresses[name])

    def up(self, name: str) -> Container:
        service, container = self.services[name], self.start(name)
        container.wait_until_ready()
        wait(f"{name} is healthy", lambda: container.attempt(*service["healthcheck"]["test"][1:]).returncode == 0)
        return container


def remove_a_server(engine: Engine, name: str) -> None:
    project = Project(engine, name)
    *nodes, router = map(project.up, project.services)
    client = Client(router.address)
    assert all(client.set(key, b"value") == b"STORED" for key in KEYS)
    stranger = router.attempt("env", "-u", "HEARTH_ADMIN_TOKEN_FILE", "hearth", "remove", "node3", "--yes")
    assert stranger.returncode == 2 and "token" in stranger.stdout, stranger.stdout
    status, remove = (line.partition(" exec router ")[2].split() for line in recipe("start/deployments.md", "docker compose")[1:])
    wait("all is well", lambda: router.attempt(*status).returncode == 0)
    # The reader answers the question with yes.
    router.execute(*remove, "--yes")
    nodes.pop().remove()
    token = router.execute("cat", "/var/lib/hearth/token")
    router.stop()
    router.remove()
    # A new container finds the token and the shorter list on the volume.
    router = project.up("router")
    assert router.execute("cat", "/var/lib/hearth/token") == token
    topology = json.loads(router.execute("hearth", "ask", "127.0.0.1:9311/topology"))
    assert [server["name"] for server in topology["pools"][0]["servers"]] == ["node1", "node2"]
    wait("all keys are served", lambda: Client(router.address).get(*KEYS) == [b"value"] * len(KEYS))
    for container in (router, *nodes):
        container.remove()


def a_server_leaves_the_sharded_cluster_without_lost_keys(engine: Engine) -> None:
    remove_a_server(engine, "sharded")


def a_server_leaves_the_replicated_cluster_without_lost_keys(engine: Engine) -> None:
    remove_a_server(engine, "replicated")


def three_members_keep_their_items_and_stay_one_cluster_when_their_addresses_shift(engine: Engine) -> None:
    project, names = Project(engine, "members"), ["cache1", "cache2", "cache3"]

    def has_one_cluster(members: list[Container], value: bytes, kept: bytes = b"") -> None:
        for member in members:
            wait("all is well", lambda: member.attempt("hearth", "status").returncode == 0)  # noqa: B023
            member.execute(*project.services["cache1"]["healthcheck"]["test"][1:])
            assert "outlast a restart" not in member.log()
        client = Client(members[0].address)
        assert not kept or client.get(*KEYS) == [kept] * len(KEYS)
        assert all(client.set(key, value) == b"STORED" for key in KEYS)
        assert all(Client(member.address).get(*KEYS) == [value] * len(KEYS) for member in members)
        for member in members:
            member.stop()
            member.remove()

    token = project.start("token")
    assert token.exit_code() == 0, token.log()
    token.remove()
    members = list(map(project.start, names))
    wait("the cluster is founded", lambda: members[0].attempt("hearth", "init").returncode == 0)
    has_one_cluster(members, b"first")
    # New containers on the same volumes, as after `down` and `up`. The file gives each the address that it had.
    assert len({project.services[name]["networks"]["default"]["ipv4_address"] for name in names}) == len(names)
    has_one_cluster(list(map(project.start, names)), b"again", kept=b"first")
    shifted = [*(project.addresses[name] for name in names[1:]), engine.new_address()]
    project.addresses.update(zip(names, shifted, strict=True))
    has_one_cluster(list(map(project.start, names)), b"second")


TESTS = [
    a_server_leaves_the_sharded_cluster_without_lost_keys,
    a_server_leaves_the_replicated_cluster_without_lost_keys,
    three_members_keep_their_items_and_stay_one_cluster_when_their_addresses_shift,
]

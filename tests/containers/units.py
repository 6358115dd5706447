"""The systemd units, under the systemd of this machine. The container has the machine's /usr and an /etc of its own."""

import re
import runpy
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from engine import ROOT, Container, Engine, attempt, recipe, wait

MEMBER, NODE, ROUTER = "hearth", "hearth-cache-node", "hearth-router"
LOGIN = "set login 0 0 11\r\nshop secret\r\n"
ASK = ["sh", "-c", 'printf %s "$1" | nc.openbsd -N 127.0.0.1 11211', "-"]


def boot_empty(engine: Engine) -> tuple[Container, Path]:
    """Starts systemd, with the binary as /hearth. Returns the container and its root folder."""
    root = engine.folder("machine")
    root.chmod(0o755)
    for folder in ("etc/default", "etc/systemd/system", "usr", "var/lib", "var/tmp", "tmp"):
        (root / folder).mkdir(parents=True)
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
    (root / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\nshop:x:1000:1000::/:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\nshop:x:1000:\n")
    (root / "etc/machine-id").touch()
    (root / "etc/systemd/system/test.target").write_text("[Unit]\nDefaultDependencies=no\nWants=systemd-journald.service\n")
    # These would change the settings of the machine's kernel, or start its other services.
    for unit in ("sysinit.target", "basic.target", "network-online.target"):
        (root / "etc/systemd/system" / unit).write_text("[Unit]\nDefaultDependencies=no\n")
    for wanted in Path("/usr/lib/systemd/system").glob("*.target.wants/*"):
        if wanted.parent.name.split(".")[0] in ("sysinit", "basic") and not wanted.name.startswith("systemd-journald"):
            (root / "etc/systemd/system" / wanted.name).unlink(missing_ok=True)
            (root / "etc/systemd/system" / wanted.name).symlink_to("/dev/null")
    options = ["--systemd=always", "--cap-add=SYS_ADMIN", "--shm-size=2g", "--volume=/usr:/usr:O", f"--volume={ROOT}/ops:/ops:ro"]
    options += [f"--volume={engine.hearth}:/hearth:ro", "--env=PATH=/usr/bin:/usr/sbin"]
    machine = engine.start([*options, "--rootfs", root, "/usr/lib/systemd/systemd", "--unit=test.target"])
    wait("systemd runs", lambda: machine.attempt("systemctl", "is-active", "test.target").returncode == 0)
    # On a machine, systemd shares its mounts by itself. It needs that to pass credentials to a service.
    machine.execute("mount", "--make-rshared", "/run")
    return machine, root


def install_package(machine: Container) -> None:
    install = "install /hearth /usr/bin && cp /ops/systemd/*.service /usr/lib/systemd/system"
    install += " && install -D -m 644 -t /etc/hearth /ops/package/router.json"
    install += " && cp /ops/systemd/hearth.sysusers /usr/lib/sysusers.d/hearth.conf && sh /ops/package/postinstall configure"
    machine.execute("sh", "-c", install)


def boot(engine: Engine) -> tuple[Container, Path]:
    """The same as `boot_empty`, with the files that the package installs."""
    machine, root = boot_empty(engine)
    install_package(machine)
    return machine, root


def wait_until_ready(machine: Container, unit: str, admin_port: int) -> None:
    def is_ready() -> bool:
        state = machine.execute("systemctl", "show", "--property=NRestarts,ActiveState", unit)
        assert "NRestarts=0" in state and "=failed" not in state, machine.attempt("journalctl", "--lines=20").stdout
        return machine.attempt("hearth", "ask", f"127.0.0.1:{admin_port}/readyz").returncode == 0

    wait(f"{unit} is ready", is_ready)


def restart(machine: Container, unit: str, admin_port: int) -> None:
    machine.execute("systemctl", "restart", unit)
    wait_until_ready(machine, unit, admin_port)


def talk(machine: Container, socket: str, requests: str, groups: str) -> str:
    """The replies that the user shop gets on a Unix socket."""
    user = ["setpriv", "--reuid=shop", "--regid=shop", f"--groups={groups}"]
    return machine.attempt(*user, "sh", "-c", 'printf %s "$1" | nc.openbsd -N -U "$2"', "-", requests, socket).stdout


def the_units_keep_items_offer_sockets_and_read_the_users_of_root(engine: Engine) -> None:
    machine, root = boot(engine)
    machine.execute(*recipe("operate/production.md", "enable --now hearth-cache-node")[-1].split())
    wait_until_ready(machine, NODE, 9111)
    wait_until_ready(machine, ROUTER, 9311)

    flags = recipe("operate/production.md", "CACHE_NODE_FLAGS=")[0].replace("10.0.0.1", "127.0.0.1")
    (root / f"etc/default/{NODE}").write_text(flags + "\n")
    restart(machine, NODE, 9111)
    assert "STORED" in machine.execute(*ASK, "set kept 0 0 5\r\nvalue\r\n")
    restart(machine, NODE, 9111)
    assert "value" in machine.execute(*ASK, "get kept\r\n")

    (root / "etc/hearth/users").write_text("shop:secret\n")
    (root / "etc/hearth/users").chmod(0o600)
    node_socket, router_socket = f"/run/{NODE}/node.sock", f"/run/{ROUTER}/router.sock"
    for tmpfs in ("/dev/shm", "/run"):
        flags = f"-l 127.0.0.1 --admin 127.0.0.1:9111 -m 16 --persist {tmpfs}/{NODE} -s {node_socket} -a 0660"
        (root / f"etc/default/{NODE}").write_text(f'CACHE_NODE_FLAGS="{flags} -Y /run/credentials/{NODE}.service/users"\n')
        restart(machine, NODE, 9111)
        assert talk(machine, node_socket, f"{LOGIN}set key 0 0 5\r\nvalue\r\n", "hearth").split() == ["STORED", "STORED"]
        machine.execute("systemctl", "stop", NODE)
        restart(machine, NODE, 9111)
        assert "value" in talk(machine, node_socket, f"{LOGIN}get key\r\n", "hearth"), tmpfs
    assert "CLIENT_ERROR" in talk(machine, node_socket, "get key\r\n", "hearth")
    assert "Permission denied" in talk(machine, node_socket, LOGIN, "shop")

    users = f"/run/credentials/{ROUTER}.service/users"
    flags = f"-p 11311 -c /etc/hearth/router.json --admin 127.0.0.1:9311 -s {router_socket} -a 0666"
    (root / f"etc/default/{ROUTER}").write_text(f'ROUTER_FLAGS="{flags} --auth-file {users} --server-login {users}"\n')
    restart(machine, ROUTER, 9311)
    assert "value" in talk(machine, router_socket, f"{LOGIN}get key\r\n", "shop")

    # A container cannot raise its limit of open files, so this compares the unit with the router's default limit of clients.
    asked = re.search(r"--conn-limit <N>\s+[^\[]*\[default: (\d+)\]", machine.execute("hearth", "router", "--help"))
    files = int(machine.execute("systemctl", "show", "--value", "--property=LimitNOFILE", ROUTER))
    assert asked and files >= int(asked[1]) * 4 // 3 + 256
    machine.remove()


def the_node_restores_what_it_saved_as_a_dynamic_user(engine: Engine) -> None:
    machine, root = boot(engine)
    former = root / f"etc/systemd/system/{NODE}.service.d/former.conf"
    former.parent.mkdir()
    former.write_text("[Service]\nUser=\nDynamicUser=yes\nRuntimeDirectory=\n")
    (root / f"etc/default/{NODE}").write_text(f'CACHE_NODE_FLAGS="-l 127.0.0.1 --admin 127.0.0.1:9111 --persist /var/lib/{NODE}"\n')
    machine.execute("systemctl", "daemon-reload")
    restart(machine, NODE, 9111)
    assert "STORED" in machine.execute(*ASK, "set key 0 0 5\r\nvalue\r\n")
    assert (root / f"var/lib/private/{NODE}").is_dir()
    former.unlink()
    machine.execute("systemctl", "daemon-reload")
    restart(machine, NODE, 9111)
    assert "value" in machine.execute(*ASK, "get key\r\n"), machine.execute("journalctl", "--lines=20")
    machine.remove()


def the_service_of_a_member_serves_alone_and_in_a_cluster_and_keeps_its_items(engine: Engine) -> None:
    (first, first_root), (second, second_root) = boot(engine), boot(engine)
    enable = f"systemctl enable {MEMBER} && systemctl restart {MEMBER}"
    first.execute("sh", "-c", enable)
    wait_until_ready(first, MEMBER, 9311)
    assert "STORED" in first.execute(*ASK, "set alone 0 0 5\r\nvalue\r\n")
    restart(first, MEMBER, 9311)
    assert "value" in first.execute(*ASK, "get alone\r\n")
    assert (first_root / "var/lib/hearth/member.json").is_file()
    first.execute("systemctl", "stop", MEMBER)

    second.execute("sh", "-c", 'echo "$1" | hearth token --set', "-", first.execute("hearth", "token").strip())
    flags = f'SERVE_FLAGS="--join {first.address},{second.address} -m 1024"'
    for machine, root in (first, first_root), (second, second_root):
        (root / f"etc/default/{MEMBER}").write_text(flags + "\n")
        machine.execute("sh", "-c", enable)
    assert "2 machines" in " ".join(second.execute("hearth", "init").split())
    assert "value" not in first.execute(*ASK, "get alone\r\n")
    assert "STORED" in first.execute(*ASK, "set shared 0 0 5\r\nvalue\r\n")

    # An upgrade from 0.6.0 leaves the member running.
    process = first.execute("systemctl", "show", "--property=MainPID", MEMBER)
    (first_root / "etc/hearth/upgrade-together").touch()
    assert "systemctl restart hearth" in first.execute("sh", "/ops/package/postinstall", "configure")
    assert first.execute("systemctl", "show", "--property=MainPID", MEMBER) == process

    # An upgrade of the package, on both machines at once.
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda machine: machine.execute("sh", "/ops/package/postinstall", "configure"), [first, second]))
    for machine in first, second:
        wait_until_ready(machine, MEMBER, 9311)
    wait("all is well", lambda: second.attempt("hearth", "status").returncode == 0)
    for machine in first, second:
        assert "value" in machine.execute(*ASK, "get shared\r\n"), machine.execute("journalctl", "--lines=40")
    first.remove()
    second.remove()


def real_clients_do_not_notice_a_restart_or_an_upgrade_of_their_member(engine: Engine) -> None:
    programs = runpy.run_path(str(ROOT / "tests/bench/sessions.py"))["CLIENTS"]
    probes = {"PHP": "new Memcached();", "Django": "import django, pymemcache", "Dalli": "require 'dalli'"}
    machine, _ = boot(engine)
    machine.execute("systemctl", "start", MEMBER)
    inside, clients = ["nsenter", "--net", "--target", str(machine.state()["Pid"])], {}
    for name, program in programs.items():
        if not shutil.which(program[0]) or attempt(*program[:2], probes[name]).returncode:
            print(f"skipped: {name} under systemd: it is not installed")
            continue
        client = subprocess.Popen([*inside, *program, name, "5", "new"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert client.stdout and client.stdout.readline() == "ready\n", name
        clients[name] = client
    for event in ["systemctl", "restart", MEMBER], ["sh", "/ops/package/postinstall", "configure"]:
        machine.execute(*event)
        wait_until_ready(machine, MEMBER, 9311)
        # Each user visits meanwhile.
        time.sleep(1)
    for name, client in clients.items():
        requests, logouts, errors, _ = map(int, client.communicate()[0].split())
        assert requests > 0 and (logouts, errors) == (0, 0), (name, requests, logouts, errors)

    # After a crash, systemd still has the sockets, so the very next connection is served.
    machine.execute("systemctl", "kill", "--signal=KILL", MEMBER)
    show = ["systemctl", "show", "--property=MainPID,NRestarts", MEMBER]
    wait("the member has ended", lambda: {"MainPID=0", "NRestarts=1"} & set(machine.execute(*show).split()))
    # Without -N, the client does not seem to have left.
    ask = 'printf "set after 0 0 5\\r\\nvalue\\r\\nquit\\r\\n" | nc.openbsd 127.0.0.1 11211'
    assert "STORED" in machine.execute("sh", "-c", ask)
    machine.remove()


TESTS = [
    real_clients_do_not_notice_a_restart_or_an_upgrade_of_their_member,
    the_service_of_a_member_serves_alone_and_in_a_cluster_and_keeps_its_items,
    the_units_keep_items_offer_sockets_and_read_the_users_of_root,
    the_node_restores_what_it_saved_as_a_dynamic_user,
]

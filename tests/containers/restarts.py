"""What the clients of a member meet when systemd restarts it: starts that fail or take long, and changed sockets."""

import json
import shutil
import socket
import subprocess
import time

from engine import PATIENCE_SECONDS, Client, Container, Engine, attempt, wait
from units import MEMBER, boot

FAILING_SECONDS = 60
# The router refuses all writes of a closed connection that has waited this long.
LONG_WAIT_SECONDS = 2
UNIX = "/run/hearth/hearth.sock"
KEYS = [f"user:{number}" for number in range(20)]
# Each page starts a session and stores a key. The program prints its pages, those that timed out, and the longest in seconds.
PHP = """
ini_set("session.save_handler", "memcached"); ini_set("session.save_path", "127.0.0.1:11211");
set_error_handler(function () {});
[$pages, $timeouts, $longest] = [0, 0, 0];
for ($end = microtime(true) + $argv[1]; ($began = microtime(true)) < $end; usleep(100000)) {
    session_id(md5($pages));
    if (session_start()) session_write_close();
    $cache = new Memcached();
    $cache->addServer("127.0.0.1", 11211);
    $cache->set("user:" . $pages++ % 20, "abandoned");
    $timeouts += $cache->getResultCode() == Memcached::RES_TIMEOUT;
    $longest = max($longest, microtime(true) - $began);
}
fwrite(STDOUT, json_encode([$pages, $timeouts, $longest]));
"""
PHP_TIMEOUT_SECONDS = 5

Address = tuple[str, int] | str


class Machine:
    """A machine with the package. While the file `hold` exists, its member does not start."""

    def __init__(self, engine: Engine) -> None:
        self.container: Container
        self.container, self.root = boot(engine)
        self.address, self.pid = self.container.address, self.container.state()["Pid"]
        self.hold, self.is_held = self.root / "etc/hold", self.root / "var/lib/hearth/is-held"
        delay = self.root / f"etc/systemd/system/{MEMBER}.service.d/delay.conf"
        delay.parent.mkdir()
        script = "while [ -e /etc/hold ]; do touch /var/lib/hearth/is-held; sleep 0.05; done; rm -f /var/lib/hearth/is-held"
        delay.write_text(f"[Service]\nExecStartPre=/bin/sh -c '{script}'\n")
        (self.root / "etc/hearth/admin-token").write_text("0123456789abcdef0123456789abcdef\n")
        self.container.execute("sh", "-c", "chgrp hearth /etc/hearth/admin-token && chmod 640 /etc/hearth/admin-token")
        self.container.execute("systemctl", "daemon-reload")

    def configure(self, flags: str) -> None:
        (self.root / f"etc/default/{MEMBER}").write_text(f'SERVE_FLAGS="{flags}"\n')

    def restart(self, flags: str) -> None:
        self.configure(flags)
        done = self.container.attempt("systemctl", "restart", MEMBER)
        assert done.returncode == 0, f"{flags}: {self.container.attempt('journalctl', '--lines=20').stdout}"

    def begin_restart(self, flags: str) -> None:
        """Returns when the member has stopped."""
        self.configure(flags)
        self.hold.touch()
        self.container.execute("systemctl", "restart", "--no-block", MEMBER)
        wait("the member has stopped", self.is_held.exists)

    def end_restart(self) -> None:
        self.hold.unlink()
        self.container.execute("systemctl", "start", MEMBER)

    def unix(self, path: str = UNIX) -> str:
        return f"/proc/{self.pid}/root{path}"

    def await_health(self) -> None:
        wait("all is well", lambda: self.container.attempt("hearth", "status").returncode == 0)


def send(address: Address, requests: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
    connection.settimeout(PATIENCE_SECONDS)
    connection.connect(address)
    connection.sendall(requests.encode())
    return connection


def is_refused(address: Address) -> bool:
    try:
        send(address, "").close()
    except (ConnectionRefusedError, FileNotFoundError):
        return True
    except ConnectionResetError:
        pass
    return False


def cluster_flags(*machines: Machine) -> str:
    return f"--join {','.join(machine.address for machine in machines)} --admin-token /etc/hearth/admin-token -t 1 -l 0.0.0.0"


def a_failing_start_hangs_no_page_and_no_start_brings_back_a_deleted_key(engine: Engine) -> None:
    first, second = Machine(engine), Machine(engine)
    flags = f"{cluster_flags(first, second)} --router-args=-s{UNIX}"
    for machine in first, second:
        machine.restart(flags)
    first.container.execute("hearth", "init")
    second.await_health()
    client = Client(first.address)

    def delete_all() -> None:
        def is_deleted(key: str) -> bool:
            return send((first.address, 11211), f"delete {key}\r\n").recv(99) in (b"DELETED\r\n", b"NOT_FOUND\r\n")

        wait("the keys are deleted", lambda: all(map(is_deleted, KEYS)))

    # A typo, which the upgrade of the package then meets.
    assert all(client.set(key, b"first") == b"STORED" for key in KEYS)
    second.configure(f"{flags} --memory 2048")
    assert "has not started again" in second.container.execute("sh", "/ops/package/postinstall", "configure")
    assert is_refused((second.address, 11211)) and is_refused(second.unix())
    if shutil.which("php") and attempt("php", "-r", "new Memcached();").returncode == 0:
        php = ["nsenter", "--net", "--target", str(second.pid), "php", "-r", PHP, str(FAILING_SECONDS)]
        done = subprocess.run(php, capture_output=True, text=True, timeout=FAILING_SECONDS + PATIENCE_SECONDS)
        assert done.returncode == 0, done.stdout + done.stderr
        pages, timeouts, longest = json.loads(done.stdout)
        print(f"       {pages} pages in {FAILING_SECONDS} s, the longest took {longest:.3f} s")
        assert pages > 0 and timeouts == 0 and longest < PHP_TIMEOUT_SECONDS
    else:
        print("skipped: PHP while the start fails: it is not installed")
    delete_all()
    second.restart(flags)
    second.await_health()
    assert Client(second.address).get(*KEYS) == []

    # A start that takes long, while systemd holds the sockets.
    assert all(client.set(key, b"1") == b"STORED" for key in ("kept", "counter", "doomed", "awaited"))
    second.begin_restart(flags)
    for number, key in enumerate(KEYS):
        address = second.unix() if number % 2 else (second.address, 11211)
        send(address, f"set {key} 0 0 9{' noreply' * (number % 4 // 2)}\r\nabandoned\r\n").close()
    send((second.address, 11211), "set kept 0 0 1\r\n2\r\nincr counter 1\r\nflush_all\r\ndelete doomed\r\n").close()
    patient = send((second.address, 11211), "set awaited 0 0 1\r\n2\r\n")
    waited = time.monotonic() + LONG_WAIT_SECONDS + 0.1
    delete_all()
    wait("the requests are old", lambda: time.monotonic() > waited)
    second.end_restart()
    assert patient.recv(99) == b"STORED\r\n"
    second.await_health()
    wait("the delete is carried out", lambda: client.get("doomed") == [])
    assert client.get(*KEYS) == [] and client.get("kept", "counter", "awaited") == [b"1", b"1", b"2"]
    for machine in first, second:
        machine.container.remove()


def each_socket_outlasts_a_restart_and_each_change_of_them_works(engine: Engine) -> None:
    machine = Machine(engine)
    own, other_unix = machine.address, "/run/hearth/other.sock"
    before: list[Address] = []
    steps: list[tuple[str, list[Address]]] = [
        (f"-t 2 -l {own} --router-args=-s{UNIX}", [(own, 11211), machine.unix()]),
        (f"-t 1 -l {own},{own}:11311,127.0.0.1 --router-args=-s{UNIX}", [(own, 11211), (own, 11311), machine.unix()]),
        (f"-t 3 -l {own}:11311 --router-args=-s{other_unix}", [(own, 11311), machine.unix(other_unix)]),
        ("-t 1 -l 0.0.0.0 -p 11311", [(own, 11311)]),
        ("-t 1 -l :: -p 11311", [(own, 11311)]),
        (f"-t 1 -l {own} -p 11311", [(own, 11311)]),
        # The server takes the port that the clients had.
        ("-t 1 -l 0.0.0.0", [(own, 11211)]),
        (f"-t 1 -l {own} -p 11311 --server-args=-p11211", [(own, 11311)]),
    ]
    for flags, addresses in steps:
        machine.restart(flags)
        assert all(is_refused(address) for address in before if address not in addresses), flags
        machine.begin_restart(flags)
        waiting = [send(address, "set key 0 0 1\r\n1\r\n") for address in addresses]
        machine.end_restart()
        assert all(connection.recv(99) == b"STORED\r\n" for connection in waiting), flags
        before = addresses
    assert "Failed with result" not in machine.container.execute("journalctl", "--unit", MEMBER)

    # A member that waits for its address refuses its clients.
    machine.configure(f"{cluster_flags(machine)} -p 11311 --advertise 10.88.1.1")
    machine.container.execute("systemctl", "restart", "--no-block", MEMBER)
    wait("clients are refused", lambda: is_refused((own, 11311)))

    # So does one that waits for `hearth init`, and its start ends.
    machine.container.execute("systemctl", "stop", MEMBER)
    machine.restart(f"{cluster_flags(machine)} --no-server")
    machine.container.execute("systemctl", "reload", MEMBER)
    assert is_refused((own, 11211))
    machine.container.execute("systemctl", "is-active", MEMBER)

    # So does one whose program is gone.
    machine.restart(f"-t 1 -l {own}")
    machine.container.execute("rm", "/usr/bin/hearth")
    machine.container.attempt("systemctl", "restart", MEMBER)
    wait("clients are refused", lambda: is_refused((own, 11211)))
    machine.container.remove()


TESTS = [
    a_failing_start_hangs_no_page_and_no_start_brings_back_a_deleted_key,
    each_socket_outlasts_a_restart_and_each_change_of_them_works,
]

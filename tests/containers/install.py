"""`hearth install` and `hearth uninstall`, on machines that have only systemd and the binary."""

import json
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor

from engine import PATIENCE_SECONDS, ROOT, Engine, attempt, recipe, run, wait
from units import ASK, MEMBER, boot_empty, install_package

COMMANDS_MAX = 8
ENVIRONMENT, UNIT = "etc/default/hearth", "etc/systemd/system/hearth.service"
# Each file of Hearth with its owner, mode, inode and time, and the user and the group.
TRACES = "find /etc /usr/bin /usr/lib/sysusers.d /usr/lib/systemd/system -path '*hearth*' -printf '%p %u:%g %m %i %T@\\n' | sort"
TRACES += "; ls -d /var/lib/hearth /dev/shm/hearth* 2>/dev/null; grep -hs hearth /etc/passwd /etc/group; true"


class Machine:
    """The binary is /hearth."""

    def __init__(self, engine: Engine) -> None:
        self.container, self.root = boot_empty(engine)
        # This takes a fraction of the time of `podman exec`.
        self.inside = ["nsenter", "--all", "--root", "--wd", "--target", str(self.container.state()["Pid"])]
        self.inside += ["env", "-i", "PATH=/usr/bin:/usr/sbin"]

    def execute(self, *command: str) -> str:
        return run(*self.inside, *command)

    def hearth(self, *words: str, code: int = 0, program: str = "/hearth") -> str:
        done = attempt(*self.inside, program, *words)
        assert done.returncode == code, f"{words}: {done.returncode}: {done.stdout}\n{self.execute('journalctl', '--lines=20')}"
        return done.stdout

    def process(self) -> str:
        return self.execute("systemctl", "show", "--value", "--property=MainPID", MEMBER).strip()

    def options(self) -> list[str]:
        return self.execute("cat", f"/proc/{self.process()}/cmdline").split("\0")[2:-1]

    def traces(self) -> str:
        return self.execute("sh", "-c", TRACES)

    def changes_nothing(self, *words: str, code: int, says: str) -> None:
        before = self.process(), self.traces()
        said = self.hearth(*words, code=code)
        assert says in said, f"{words}: {said}"
        assert (self.process(), self.traces()) == before, words

    def other_release(self) -> str:
        self.execute("sh", "-c", "cp /hearth /var/other && echo more >>/var/other")
        return "/var/other"

    def store(self) -> None:
        wait("a value is stored", lambda: "STORED" in attempt(*self.inside, *ASK, "set kept 0 0 5\r\nvalue\r\n").stdout)

    def has_value(self) -> bool:
        return "value" in self.execute(*ASK, "get kept\r\n")


def follow_the_manual(machines: list[Machine]) -> None:
    commands = recipe("operate/serve.md", "scp hearth")
    assert commands == recipe("README.md", "scp hearth")
    *commands, answer = commands
    assert len(commands) <= COMMANDS_MAX
    inside = [shlex.join(each.inside) for each in machines]
    addresses = ",".join(each.container.address for each in machines)
    said = ""
    # Each machine has its copy already.
    for command in (command for command in commands if not command.startswith("scp hearth ")):
        command = command if command.startswith("ssh ") else f"ssh 10.0.0.1 {command}"
        for number, prefix in enumerate(inside, 1):
            command = command.replace(f"ssh 10.0.0.{number}", prefix)
        said = run("bash", "-o", "pipefail", "-c", command.replace("10.0.0.1,10.0.0.2,10.0.0.3", addresses))
    assert answer.split(":")[0] in said, said


def three_machines_are_installed_changed_and_uninstalled(engine: Engine) -> None:
    first, second, third = machines = [Machine(engine) for _ in range(3)]
    follow_the_manual(machines)
    first.store()
    assert third.has_value()
    line = first.options()
    first.changes_nothing("install", *line, code=0, says="not restarted")
    first.changes_nothing("install", "-m", "128", code=2, says="add --join")

    third.execute("systemctl", "stop", MEMBER)
    third.changes_nothing("uninstall", code=2, says="still list this machine")
    before = first.process(), first.traces()
    command = [*first.inside, "/hearth", "install", *line, "-m", "1100"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as changing:
        try:
            assert changing.stdout and any(said.startswith("Waiting") for said in changing.stdout)
            assert (first.process(), first.traces()) == before
            first.changes_nothing("uninstall", "--force", code=2, says="another `hearth install`")
            assert "Started" in third.hearth("install")
            assert "Restarted" in changing.communicate(timeout=PATIENCE_SECONDS)[0]
        finally:
            changing.kill()
    assert first.options()[-1] == "1100"

    third.changes_nothing("uninstall", code=2, says="hearth remove")
    name = json.loads((third.root / "var/lib/hearth/member.json").read_text())["place"]["name"]
    first.hearth("wait", "--safe")
    first.hearth("remove", name, "--yes")
    assert first.has_value()
    assert "/dev/shm/hearth-serve-" in third.hearth("uninstall", program="hearth")
    assert third.traces() == ""
    # With two machines, a stop is never safe, and they must be upgraded all the same.
    assert "Restarted" in second.hearth("install", program=second.other_release())

    # A member of 0.6.0 gets the files, and keeps running.
    saved, process = second.root / "var/lib/hearth/member.json", second.process()
    saved.write_text(json.dumps(json.loads(saved.read_text()) | {"format": 1}))
    assert "systemctl restart hearth" in second.hearth("install")
    second.execute("cmp", "/hearth", "/usr/bin/hearth")
    assert second.process() == process

    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda machine: machine.hearth("uninstall", "--force"), [first, second]))
    for machine in machines:
        assert (machine.process(), machine.traces()) == ("0", "")
        machine.container.remove()


def bad_options_change_nothing(machine: Machine) -> None:
    (machine.root / "etc/private").write_text("shop:secret\n")
    (machine.root / "etc/private").chmod(0o600)
    for words, says in [
        (["-m", "lots"], "--memory-limit"),
        (["--router-args", "-t 1\nB=c"], "one line"),
        (["--router-args", "--no-such"], "--no-such"),
        (["--server-args", "-X"], "refill"),
        (["--join", machine.container.address], "hearth token"),
        (["--advertise", "127.0.0.1:80"], "could not listen"),
        (["-l", "10.88.0.250"], "does not have the address"),
        (["-Y", "users"], "absolute"),
        (["-Y", "/tmp/users"], "cannot see /tmp"),
        (["-Y", "/etc/missing"], "No such file"),
        (["-Y", "/etc/private"], "may not read"),
        (["--router-args", "--auth-file /etc/private"], "Permission denied"),
        (["--persist", "/var/items"], "ReadWritePaths"),
    ]:
        machine.changes_nothing("install", *words, code=2, says=says)


def one_machine_keeps_its_options_and_items_and_survives_mistakes(engine: Engine) -> None:
    machine = Machine(engine)
    machine.changes_nothing("uninstall", code=0, says="not installed")
    as_user = attempt(*machine.inside, "setpriv", "--reuid=shop", "/hearth", "install")
    assert as_user.returncode == 2 and "needs root" in as_user.stdout
    machine.changes_nothing("install", "-Y", "/etc/missing", code=2, says="No such file")

    (machine.root / ENVIRONMENT).write_text("# Mine.\nPGPASSWORD=secret\n")
    said = machine.hearth("install", "-m", "32")
    assert all(f"Wrote /{path}" in said for path in ("usr/bin/hearth", UNIT, ENVIRONMENT)), said
    assert (machine.root / UNIT).read_text().endswith((ROOT / "ops/systemd/hearth.service").read_text())
    assert (machine.root / ENVIRONMENT).read_text() == '# Mine.\nPGPASSWORD=secret\nSERVE_FLAGS="-m 32"\n'
    assert (machine.root / ENVIRONMENT).stat().st_mode & 0o777 == 0o600
    machine.execute("systemctl", "is-enabled", MEMBER)
    machine.store()
    machine.changes_nothing("install", code=0, says="not restarted")
    bad_options_change_nothing(machine)
    other = machine.execute("sh", "-c", "/hearth cache-node -p 11311 >/var/other.log 2>&1 & echo $!").strip()
    wait("the other server is ready", lambda: "ready " in machine.execute("cat", "/var/other.log"))
    machine.changes_nothing("install", "-p", "11311", code=2, says="another process listens")
    machine.execute("sh", "-c", f"kill {other}")

    process = machine.process()
    assert "Wrote /usr/bin/hearth" in machine.hearth("install", program=machine.other_release())
    assert machine.process() != process and machine.options() == ["-m", "32"] and machine.has_value()

    # Only a start finds this mistake. The former binary and options return.
    said = machine.hearth("install", "--router-args", "-s /var/missing/socket", code=1)
    assert "/var/missing/socket" in said and "the service runs with them" in said, said
    machine.execute("cmp", "/var/other", "/usr/bin/hearth")
    assert machine.options() == ["-m", "32"] and machine.has_value()

    (machine.root / ENVIRONMENT).write_text("SERVE_FLAGS=-m 48 \\\n --router-args '-t 1'\n")
    machine.hearth("install")
    assert machine.options() == ["-m", "48", "--router-args", "-t 1"]
    machine.changes_nothing("install", code=0, says="not restarted")

    # A token that was copied by hand belongs to root alone.
    machine.execute("sh", "-c", "mkdir /etc/hearth && umask 077 && echo 0123456789abcdef0123456789abcdef >/etc/hearth/admin-token")
    words = ["--join", machine.container.address, "--persist", "/dev/shm/a  b'c\"d\\e\\'$HOME ${A} %n `id`;#ü"]
    assert "no longer set: --memory-limit --router-args" in machine.hearth("install", *words)
    assert machine.options() == words
    machine.changes_nothing("install", code=0, says="not restarted")

    machine.execute("setpriv", "--reuid=shop", "mkdir", "/dev/shm/hearth-serve-of-another-user")
    machine.hearth("uninstall")
    assert machine.traces() == "/dev/shm/hearth-serve-of-another-user\n"
    assert machine.execute("ls", "/dev/shm") == "hearth-serve-of-another-user\n"
    machine.container.remove()


def a_package_takes_over_and_keeps_its_files(engine: Engine) -> None:
    machine = Machine(engine)
    machine.hearth("install", "-m", "32")
    install_package(machine.container)
    assert not (machine.root / UNIT).exists() and machine.options() == ["-m", "32"]
    machine.execute("test", "-e", "/etc/systemd/system/multi-user.target.wants/hearth.service")

    def packaged() -> list[str]:
        return [line for line in machine.traces().splitlines() if line.startswith(("/usr/", "hearth:", f"/{UNIT}"))]

    files = packaged()
    assert "install a newer package" in machine.hearth("install", "-m", "48", program=machine.other_release())
    assert machine.options() == ["-m", "48"] and packaged() == files
    machine.changes_nothing("install", code=0, says="not restarted")
    machine.hearth("uninstall")
    assert machine.process() == "0" and packaged() == files
    assert not any(path in machine.traces() for path in ("/dev/shm/", "/var/lib/hearth\n", ".wants")), machine.traces()
    machine.container.remove()


TESTS = [
    three_machines_are_installed_changed_and_uninstalled,
    one_machine_keeps_its_options_and_items_and_survives_mistakes,
    a_package_takes_over_and_keeps_its_files,
]

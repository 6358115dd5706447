"""A real Kubernetes control plane, with kubelet.py in place of machines. It needs an empty network namespace."""

import json
import os
import secrets
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
PROGRAMS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "coredns", "helm", "openssl", "ip", "cc"]


def run(*command: str | Path, given: str = "") -> str:
    done = subprocess.run(command, input=given, capture_output=True, text=True)
    if done.returncode:
        raise AssertionError(f"{' '.join(map(str, command))}: {done.stderr.strip()}")
    return done.stdout


def wait(what: str, seconds: float, is_so: Callable[[], object]) -> None:
    deadline = time.time() + seconds
    while not is_so():
        if time.time() > deadline:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(2)


class ControlPlane:
    """The processes end with the test's PID namespace."""

    def __init__(self, work: Path) -> None:
        self.work, config = work, work / "kubeconfig"
        os.environ["KUBECONFIG"] = str(config)
        for folder in ("log", "down", "services"):
            (work / folder).mkdir()
        run("cc", "-shared", "-fPIC", "-O", "-o", work / "podnet.so", HERE / "podnet.c")
        # The bridge has no ports, so packets to a pod that has gone are lost, as in a real cluster.
        network = ["link set lo up", "address add 10.0.0.1/32 dev lo", "link add pods type bridge", "link set pods arp off up"]
        run("ip", "-batch", "-", given="\n".join([*network, "route add 10.244.0.0/16 dev pods src 10.0.0.1\n"]))
        token = secrets.token_hex(16)
        (work / "tokens").write_text(f"{token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", work / "accounts.key")
        rules = [{"level": "Metadata", "userGroups": ["system:serviceaccounts:caches"], "omitStages": ["RequestReceived"]}]
        (work / "audit.json").write_text(json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules}))
        cluster = {"server": "https://10.0.0.1:6443", "certificate-authority": f"{work}/api/apiserver.crt"}
        settings = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "users": [{"name": "admin", "user": {"token": token}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": "caches"}}],
        }
        config.write_text(json.dumps(settings))
        config.chmod(0o600)
        zone = f"kubernetes cluster.local {{\n  kubeconfig {config} test\n  ttl 30\n }}"
        (work / "Corefile").write_text(f". {{\n bind 10.0.0.1\n {zone}\n}}\n")
        self.start("etcd", f"--data-dir={work}/etcd", "--unsafe-no-fsync")
        self.start_api_server()
        common = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
        keys = [f"--service-account-private-key-file={work}/accounts.key", f"--root-ca-file={work}/api/apiserver.crt"]
        self.start("kube-controller-manager", *common, *keys)
        self.start("kube-scheduler", *common)
        self.start("coredns", "-conf", f"{work}/Corefile")
        self.start(sys.executable, str(HERE / "kubelet.py"), str(work), log="kubelet")
        for number in range(12):
            disk = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": f"/disk-{number}"}}
            volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"disk-{number}"}, "spec": disk}
            run("kubectl", "create", "--raw", "/api/v1/persistentvolumes", "-f", "-", given=json.dumps(volume))
        run("kubectl", "create", "namespace", "caches")
        wait("three machines", 120, lambda: run("kubectl", "get", "nodes").count(" Ready") == 3)

    def start(self, *command: str, log: str = "") -> subprocess.Popen[bytes]:
        with open(self.work / "log" / (log or command[0]), "a") as file:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def start_api_server(self) -> None:
        work = self.work
        self.api_server = self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--advertise-address=10.0.0.1",
            f"--cert-dir={work}/api",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--authorization-mode=RBAC",
            f"--token-auth-file={work}/tokens",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-account-extend-token-expiration=false",
            f"--service-account-key-file={work}/accounts.key",
            f"--service-account-signing-key-file={work}/accounts.key",
            f"--audit-policy-file={work}/audit.json",
            f"--audit-log-path={work}/log/audit",
        )
        ask = ["kubectl", "get", "--raw", "/readyz"]
        wait("the API server", 300, lambda: subprocess.run(ask, capture_output=True).returncode == 0)

    def requests_of_routers(self) -> int:
        """How many requests the API server has answered for the pods so far."""
        return (self.work / "log/audit").read_text().count('"stage":"ResponseComplete"')

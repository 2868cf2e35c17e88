"""Starts and stops a real Kubernetes of one node, and runs commands against it.

    python3 tests/kubernetes/cluster.py start DIR --program target/release/klamm
    python3 tests/kubernetes/cluster.py run DIR kubectl get nodes
    python3 tests/kubernetes/cluster.py stop DIR

It needs root, and pulls no image. The cluster has namespaces of its own for the network, mounts and
processes. Its files are in DIR, and the logs of its programs and pods in DIR/logs.
"""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import image
from isolation import KUBELET_SYSCTLS
from layout import HERE, OUTSIDE, Failure, Tools, require, run, wait_for

# The settings of the machine that the kubelet and kube-proxy write by default.
WATCHED_SYSCTLS = [
    *KUBELET_SYSCTLS,
    "vm/panic_on_oom",
    "kernel/keys/root_maxkeys",
    "net/netfilter/nf_conntrack_max",
]
# The first process of a namespace inherits all orphans, and a shell removes them while it waits.
INIT = ["sh", "-c", '"$@"; exit', "klamm-kubernetes"]


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory.resolve()

    def start(self, ends_with_caller: bool) -> None:
        require(os.geteuid() == 0, "Kubernetes needs root")
        require(
            not self.directory.exists(),
            f"{self.directory} exists; stop its cluster, or name another directory",
        )
        tools = Tools.find()
        self.directory.mkdir(parents=True, mode=0o700)
        (self.directory / "logs").mkdir()
        (self.directory / "sysctls").write_text(sysctls())
        (self.directory / "tools").symlink_to(tools.directory)
        keeper = ["setpriv", "--pdeathsig=KILL"] if ends_with_caller else []
        namespaces = [
            "unshare",
            "--net",
            "--mount",
            "--uts",
            "--ipc",
            "--pid",
            "--kill-child",
            "--mount-proc",
        ]
        log = self.directory / "logs/node.log"
        with log.open("w") as output:
            # A session of its own is also a scheduling group, so compilers beside it cannot starve it.
            node = subprocess.Popen(
                [*keeper, *namespaces, *self.environment(), *INIT, sys.executable, "-B", HERE / "node.py"],
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        (self.directory / "pid").write_text(str(node.pid))
        ready = self.directory / "ready"
        wait_for(
            "Kubernetes is ready", lambda: require(ready.exists() or node.poll() is not None, "it starts")
        )
        require(node.poll() is None, f"Kubernetes did not start:\n{log.read_text()}")
        self.check_machine()

    def environment(self) -> list[str]:
        tools = Tools(self.directory / "tools")
        places = [
            self.directory / "bin",
            tools.conda / "bin",
            tools.debian / "usr/bin",
            tools.debian / "usr/sbin",
        ]
        return [
            "env",
            f"PATH={':'.join(map(str, places))}:{os.environ['PATH']}:/usr/sbin:/sbin",
            f"KLAMM_TOOLS={tools.directory}",
            f"KUBECONFIG={self.directory}/kubeconfig",
            f"KUBECACHEDIR={self.directory}/cache",
            *(f"HELM_{kind}_HOME={self.directory}/helm" for kind in ("CACHE", "CONFIG", "DATA")),
        ]

    def first_process(self) -> int:
        """The id, on the machine, of the first process in the namespaces."""
        try:
            keeper = int((self.directory / "pid").read_text())
            first = int(Path(f"/proc/{keeper}/task/{keeper}/children").read_text())
            # Another process may have got the id since.
            if Path(f"/proc/{first}/cwd").samefile(self.directory):
                return first
        except (OSError, ValueError):
            pass
        raise Failure(f"no cluster runs in {self.directory}")

    def entrance(self, on_node: bool = False) -> list[str]:
        """The words in front of a command that make it run on a user's machine, or on the node."""
        enter = ["nsenter", f"--target={self.first_process()}", "--net", "--mount", "--pid", "--uts"]
        outside = [] if on_node else ["nsenter", f"--net=/run/netns/{OUTSIDE}"]
        return [*enter, *outside, "env", f"--chdir={Path.cwd()}", *self.environment()]

    def run(self, *command: str | Path, stdin: str = "", on_node: bool = False) -> str:
        return run(*self.entrance(on_node), *command, stdin=stdin)

    def import_image(self, program: Path, names: list[str]) -> None:
        """Also installs the program as `klamm` for commands, if they have none yet."""
        archive = self.directory / f"image-{os.getpid()}.tar"
        image.write_klamm(archive, Tools(self.directory / "tools").base_image, program, names)
        self.run("ctr", "--namespace=k8s.io", "images", "import", archive, on_node=True)
        archive.unlink()
        if not (self.directory / "bin/klamm").exists():
            shutil.copy(program, self.directory / "bin/klamm")

    def stop(self) -> None:
        """Ends all of its processes, and removes its directory."""
        require((self.directory / "sysctls").exists(), f"{self.directory} is not the directory of a cluster")
        self.end_processes()
        self.check_machine()
        shutil.rmtree(self.directory)

    def end_processes(self) -> None:
        try:
            first = self.first_process()
        except Failure:
            pass
        else:
            # Not through a pidfd, which builds of Python for old kernels lack.
            os.kill(first, signal.SIGKILL)
            # The first process of a namespace ends after all others.
            wait_for("Kubernetes has ended", lambda: require(not Path(f"/proc/{first}").exists(), "it runs"))
        self.remove_control_groups()

    def remove_control_groups(self) -> None:
        """The control groups of containers are the only thing outside the namespaces and the directory."""
        containers = [task.name for task in self.directory.glob("run/containerd/*.task/k8s.io/*")]
        root = Path("/sys/fs/cgroup")
        for parent in (*root.glob("k8s.io"), *root.glob("*/k8s.io")):
            for group in (*(parent / container for container in containers), parent):
                # The parent stays while another cluster uses it.
                with contextlib.suppress(OSError):
                    group.rmdir()

    def check_machine(self) -> None:
        before = (self.directory / "sysctls").read_text()
        require(sysctls() == before, f"the machine's settings have changed from\n{before}to\n{sysctls()}")


def default_image(program: Path) -> str:
    """The image that the chart of the program's version runs."""
    return "klamm:" + run(program.resolve(), "--version").split()[1]


def sysctls() -> str:
    paths = [Path("/proc/sys", name) for name in WATCHED_SYSCTLS]
    return "".join(f"{path} {path.read_text()}" for path in paths if path.exists())


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    verbs = parser.add_subparsers(dest="verb", required=True)
    start = verbs.add_parser("start", help="start a cluster with an image of a program")
    add = verbs.add_parser("image", help="add an image of a program to a cluster")
    for verb in (start, add):
        verb.add_argument("directory", type=Path)
        verb.add_argument("--program", type=Path, required=True, help="a build of klamm")
        verb.add_argument("--name", action="append", help="a name for the image, instead of klamm:VERSION")
    execute = verbs.add_parser(
        "run", help="run a command, such as kubectl, helm, klamm or bash, outside the pods"
    )
    execute.add_argument("--on-node", action="store_true", help="also reach pods, services and their names")
    execute.add_argument("directory", type=Path)
    execute.add_argument("command", nargs=argparse.REMAINDER)
    verbs.add_parser("stop", help="stop a cluster and remove its directory").add_argument(
        "directory", type=Path
    )
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    cluster = Cluster(arguments.directory)
    if arguments.verb == "run":
        os.execvp("nsenter", [*cluster.entrance(arguments.on_node), *(arguments.command or ["bash"])])
    if arguments.verb == "stop":
        cluster.stop()
        return
    require(arguments.program.is_file(), f"{arguments.program} is no file")
    if arguments.verb == "start":
        cluster.start(ends_with_caller=False)
    cluster.import_image(arguments.program, arguments.name or [default_image(arguments.program)])


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"error: {failure}")

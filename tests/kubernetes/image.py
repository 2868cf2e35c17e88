"""Writes images as archives that containerd imports, so that neither a registry nor a builder is needed.

Klamm's image is Debian's base with a given program, the entry point and the tools of `deploy/`, and the
settings of the Dockerfile's last stage. It lacks the scripts that stand in for other vendors' images.
"""

import hashlib
import io
import json
import platform
import tarfile
from pathlib import Path
from typing import Any

from layout import SANDBOX_IMAGE, WORKSPACE

DEPLOY = WORKSPACE / "deploy"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def write_sandbox(archive: Path, base: Path) -> None:
    """The first container of each pod only holds the pod's namespaces."""
    write(archive, [SANDBOX_IMAGE], [base], {"Env": [PATH], "Entrypoint": ["sleep", "infinity"]})


def write_klamm(archive: Path, base: Path, program: Path, names: list[str]) -> None:
    layer = archive.with_suffix(".layer")
    with tarfile.open(layer, "w") as files:
        add(files, "usr/local/bin/klamm", program.read_bytes(), 0o755)
        add(files, "usr/local/bin/klamm-entrypoint", (DEPLOY / "entrypoint.sh").read_bytes(), 0o755)
        add(files, "etc/klamm/server.properties", (DEPLOY / "server.properties").read_bytes(), 0o644)
        data = tarfile.TarInfo("var/lib/klamm")
        data.type = tarfile.DIRTYPE
        data.mode = 0o755
        data.uid = data.gid = 1000
        files.addfile(data)
        for tool in (DEPLOY / "kafka-tools").read_text().split():
            for place in ("opt/kafka/bin/kafka-{}.sh", "usr/local/bin/kafka-{}.sh", "usr/local/bin/kafka-{}"):
                link = tarfile.TarInfo(place.format(tool))
                link.type = tarfile.SYMTYPE
                link.linkname = "/usr/local/bin/klamm"
                files.addfile(link)
    write(archive, names, [base, layer], settings_of((DEPLOY / "Dockerfile").read_text()))
    layer.unlink()


def settings_of(dockerfile: str) -> dict[str, Any]:
    settings: dict[str, Any] = {"Env": [PATH]}
    for line in dockerfile.rpartition("\nFROM ")[2].splitlines():
        match line.split(" ", 1):
            case ["ENV", variable]:
                settings["Env"].append(variable)
            case ["USER", user]:
                settings["User"] = user
            case ["VOLUME", path]:
                settings["Volumes"] = {path: {}}
            case ["STOPSIGNAL", signal]:
                settings["StopSignal"] = signal
            case ["ENTRYPOINT", words]:
                settings["Entrypoint"] = json.loads(words)
    return settings


def write(archive: Path, names: list[str], layers: list[Path], settings: dict[str, Any]) -> None:
    """The format is that of `docker save`."""
    digests = [hashlib.sha256(layer.read_bytes()).hexdigest() for layer in layers]
    config = {
        "architecture": ARCHITECTURES[platform.machine()],
        "os": "linux",
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests]},
    }
    manifest = [{"Config": "config.json", "RepoTags": names, "Layers": digests}]
    with tarfile.open(archive, "w", dereference=True) as files:
        for layer, digest in zip(layers, digests, strict=True):
            files.add(layer, digest)
        add(files, "config.json", json.dumps(config).encode(), 0o644)
        add(files, "manifest.json", json.dumps(manifest).encode(), 0o644)


def add(files: tarfile.TarFile, name: str, content: bytes, mode: int) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.mode = mode
    files.addfile(entry, io.BytesIO(content))

"""Disks, links and system calls that a scenario can make fail."""

import re
import socket
import struct
import threading
from contextlib import suppress
from pathlib import Path

from .cluster import Cluster
from .node import Node


class Disk:
    """An ext4 file system in a sparse file, which only the scenario's processes see mounted."""

    def __init__(self, cluster: Cluster, at: Path) -> None:
        self.cluster = cluster
        self.at = at
        at.mkdir(parents=True, exist_ok=True)
        cluster.shell(f"truncate -s 1G {at}.image && mkfs.ext4 -q -m 0 {at}.image && mount -o loop {at}.image {at}")

    def freeze(self) -> None:
        assert self.at.is_mount(), "this would freeze the machine's own file system"
        # A process that waits for a frozen disk cannot be killed.
        self.cluster.cleanup.callback(self.thaw)
        self.cluster.shell(f"fsfreeze --freeze {self.at}")

    def thaw(self) -> None:
        self.cluster.shell(f"fsfreeze --unfreeze {self.at}", check=False)


class NameServer:
    """Answers that `nodeN.klamm.test` has the address of node N, unless it is silent."""

    def __init__(self, cluster: Cluster, host: str) -> None:
        self.host = host
        self._is_silent = False
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((host, 53))
        threading.Thread(target=self._serve, args=(server, cluster), daemon=True).start()

    def silence(self) -> None:
        self._is_silent = True

    def repair(self) -> None:
        self._is_silent = False

    def _serve(self, server: socket.socket, cluster: Cluster) -> None:
        while True:
            # The messages are those of RFC 1035, section 4.1.
            query, client = server.recvfrom(512)
            question = query[12 : query.index(0, 12) + 5]
            node = re.fullmatch(rb".node(\d)\x05klamm\x04test\0\0\x01\0\x01", question, re.DOTALL)
            answer = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(cluster.host(int(node[1]))) if node else b""
            if not self._is_silent:
                server.sendto(query[:2] + struct.pack("!5H", 0x8180, 1, bool(answer), 0, 0) + question + answer, client)


class Firewall:
    """Passes connections from one port of a node's address on to another."""

    def __init__(self, node: Node, port: int, target: int) -> None:
        self._is_open = True
        self._connections: list[socket.socket] = []
        listener = socket.create_server((node.host, port))
        threading.Thread(target=self._accept, args=(listener, (node.host, target)), daemon=True).start()

    def open(self) -> None:
        self._is_open = True

    def refuse_new(self) -> None:
        self._is_open = False

    def close(self) -> None:
        self.refuse_new()
        for connection in self._connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener: socket.socket, target: tuple[str, int]) -> None:
        while True:
            outer, _ = listener.accept()
            inner = socket.socket()
            if not self._is_open or inner.connect_ex(target):
                outer.close()
                inner.close()
                continue
            self._connections.append(outer)
            for ends in ((outer, inner), (inner, outer)):
                threading.Thread(target=self._copy, args=ends, daemon=True).start()

    @staticmethod
    def _copy(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while chunk := source.recv(1 << 16):
                sink.sendall(chunk)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


def preload(cluster: Cluster, node: Node, source: Path, flags: str = "") -> None:
    """From the node's next start on, the functions in a C file take the place of the C library's."""
    library = node.home / f"{source.stem}.so"
    cluster.shell(f"cc -shared -fPIC {flags} -o {library} {source} -ldl")
    node.env["LD_PRELOAD"] = str(library)

#!/usr/bin/env python3
"""What a released build offered must stay: commands with their flags, metrics, HTTP routes.

interface.py record KLAMM FILE    write down what the program KLAMM offers
interface.py check  KLAMM FILE    exit 0 only if KLAMM still offers all of it (more is fine)
"""
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

ROUTES = ["/livez", "/readyz", "/metrics"]
CONSOLE = ["/cluster", "/topics", "/topics/seen", "/groups", "/access"]


def commands(klamm, path=()):
    text = subprocess.run([klamm, *path, "--help"], capture_output=True, text=True, check=False).stdout
    found = {" ".join(path): sorted(set(re.findall(r"(?<![\w-])--[a-z][a-z0-9-]*", text)))}
    blocks = re.findall(r"^Commands[a-z ]*:\n((?:  .*\n|\n(?=  ))+)", text, re.MULTILINE)
    for name in re.findall(r"^  ([a-z][a-z0-9-]*) ", "".join(blocks), re.MULTILINE):
        if name != "help":
            found.update(commands(klamm, (*path, name)))
    return found


def running(klamm):
    """Metric names and routes of one node, started for the purpose."""
    socks = [socket.socket() for _ in range(4)]
    for s in socks:
        s.bind(("127.0.0.1", 0))
    client, control, admin, console = (s.getsockname()[1] for s in socks)
    for s in socks:
        s.close()
    with tempfile.TemporaryDirectory() as root:
        path = os.path.join(root, "p")
        with open(path, "w") as f:
            f.write(f"process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{control}\n")
            f.write(f"controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:{control}\nlog.dirs={root}/data\nklamm.admin.listener=127.0.0.1:{admin}\n")
            f.write(f"klamm.console.listener=127.0.0.1:{console}\n")
        node = subprocess.Popen([klamm, "server", "--config", path, "--ignore-environment"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            subprocess.run([klamm, "cluster", "health", "--wait", "30", "--bootstrap-server", f"127.0.0.1:{client}"], capture_output=True, check=False)
            subprocess.run([klamm, "topic", "create", "seen", "--bootstrap-server", f"127.0.0.1:{client}"], capture_output=True, check=False)
            routes, text, deadline = [], "", time.time() + 30
            while time.time() < deadline and len(routes) < len(ROUTES + CONSOLE):
                routes = []
                for r in ROUTES + CONSOLE:
                    try:
                        body = urllib.request.urlopen(f"http://127.0.0.1:{admin if r in ROUTES else console}{r}", timeout=2).read().decode()
                        routes.append(r)
                        text = body if r == "/metrics" else text
                    except OSError:
                        pass
                time.sleep(0.2)
        finally:
            node.terminate()
            node.wait(30)
    return sorted(set(re.findall(r"^# TYPE (\S+)", text, re.MULTILINE))), routes


def offered(klamm):
    metrics, routes = running(klamm)
    return {"commands": commands(klamm), "metrics": metrics, "routes": routes}


def main():
    if len(sys.argv) != 4 or sys.argv[1] not in ("record", "check"):
        sys.exit(__doc__)
    now = offered(sys.argv[2])
    if sys.argv[1] == "record":
        with open(sys.argv[3], "w") as f:
            json.dump(now, f, indent=1, sort_keys=True)
            f.write("\n")
        return 0
    was = json.loads(Path(sys.argv[3]).read_text())
    gone = [f"{c} {f}" for c, flags in was["commands"].items() for f in flags if f not in now["commands"].get(c, [])]
    gone += ["metric " + m for m in was["metrics"] if m not in now["metrics"]] + ["route " + r for r in was["routes"] if r not in now["routes"]]
    print("gone: " + ", ".join(gone) if gone else "all there")
    return 1 if gone else 0


if __name__ == "__main__":
    sys.exit(main())

"""The process and the files of one node."""

import shutil
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path

Settings = Mapping[str, object]


class Node:
    def __init__(self, node_id: int, host: str, home: Path, env: Mapping[str, str]) -> None:
        self.id = node_id
        self.host = host
        self.home = home
        self.data = home / "data"
        self.file = home / "server.properties"
        self.env = dict(env)
        self.settings: dict[str, str] = {}
        # A command that prepares the process, and then executes its arguments.
        self.launcher: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        home.mkdir(parents=True, exist_ok=True)

    def configure(self, settings: Settings) -> None:
        """Changes the node's file. `None` removes a setting. A value may contain `{id}`, `{host}` and `{home}`."""
        for name, value in settings.items():
            if value is None:
                self.settings.pop(name, None)
            else:
                text = str(value).replace("{id}", str(self.id)).replace("{host}", self.host)
                self.settings[name] = text.replace("{home}", str(self.home))
        self.file.write_text("".join(f"{name}={value}\n" for name, value in self.settings.items()))

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self) -> None:
        """Starts the process, and does not wait for it."""
        assert not self.is_running(), f"node {self.id} runs already"
        with (self.home / "log").open("ab") as log:
            command = [*self.launcher, "klamm", "server", "--config", str(self.file)]
            self.process = subprocess.Popen(command, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self) -> None:
        self._signal(signal.SIGTERM).wait(120)

    def kill(self) -> None:
        self._signal(signal.SIGKILL).wait(120)

    def restart(self) -> None:
        self.stop()
        self.start()

    def pause(self) -> None:
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def lose_disk(self) -> None:
        """Kills the node, and leaves its log directory empty."""
        self.kill()
        shutil.rmtree(self.data)

    def log(self) -> str:
        return (self.home / "log").read_text(errors="replace")

    def _signal(self, number: int) -> subprocess.Popen[bytes]:
        assert self.process, f"node {self.id} was never started"
        self.process.send_signal(number)
        return self.process

"""Operates the reference deployment by the manual, with all features in use, and then fails over to its standby.

    campaign.py STREAMS-JARS SEED

This needs root, its own network namespace, `klamm` in PATH, and `tests/findings` in PYTHONPATH. A failed run keeps its folder.
"""

import json
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from random import Random

from applications import CONSUMERS, PRODUCERS, STREAMS, Applications, records, values
from deployment import CONTROLLERS, PATIENCE, RIGHTS, Site
from harness import wait_for
from steps import STEPS, is_spread

MIRROR = "--mirror-config ../main/admin.properties"
payments: list[int] = []


def create_topics(main: Site) -> None:
    for user, rights in RIGHTS.items():
        main.klamm(f"acl allow {user} {rights}")
    main.klamm("topic create shop-orders shop-totals depot-jobs --partitions 6")
    main.klamm("topic create shop-prices -c cleanup.policy=compact -c segment.ms=10000 -c min.cleanable.dirty.ratio=0.01")
    main.klamm("topic create depot-metrics -p 3 -c remote.storage.enable=true -c local.retention.ms=10000 -c segment.ms=10000")
    main.klamm("config set group/depot-workers share.isolation.level=read_committed share.auto.offset.reset=earliest")
    main.create("events", 36)
    main.create("invoices", 3)
    schema = {"type": "record", "name": "Payment", "fields": [{"name": "cents", "type": "long"}]}
    (main.path / "payment.avsc").write_text(json.dumps(schema))
    wait_for("the registry", lambda: [main.with_registry("schema register payments-value payment.avsc")], 60)
    main.klamm("topic create payments -p 1 -c klamm.value.schema.decoding=true")


def use(site: Site, applications: Applications) -> None:
    site.until_healthy()
    applications.until_progress()
    for topic, partitions in site.partitions.items():
        site.write(topic, 2 * partitions, size=10_000)
    payments.append(len(payments))
    site.with_registry(f"topic produce payments --schema --value '{json.dumps({'cents': payments[-1]})}'")
    assert "INVALID_RECORD" in site.klamm("topic produce payments --value invalid 2>&1", check=False)
    assert "AUTHORIZATION_FAILED" in site.klamm("topic consume events --command-config shop.properties 2>&1", check=False)


def check_records(site: Site) -> None:
    site.check()
    stored = site.with_registry("topic consume payments").splitlines()
    assert [json.loads(line)["cents"] for line in stored] == payments, stored


def fail_over(main: Site, standby: Site, applications: Applications, copier: subprocess.Popen[bytes]) -> None:
    """The main site dies under load. All that was copied before must be on the standby, at the same offsets."""
    topics = ["shop-orders", "depot-jobs", "depot-metrics", STREAMS]
    copied = {topic: records(main, topic) for topic in topics}
    wait_for("the mirror", lambda: all(row["lag"] == 0 for row in standby.rows(f"mirror status {MIRROR}")), PATIENCE)
    applications.start(*PRODUCERS)
    applications.until_progress()
    applications.kill()
    for node in main.nodes.values():
        node.kill()
    copier.terminate()
    copier.wait()
    standby.klamm(f"mirror stop --all --force --yes {MIRROR}")
    for topic in topics:
        found = records(standby, topic)
        assert all(record in found for record in copied[topic]), topic
    standby.records = main.records
    standby.partitions = main.partitions


def resume(path: Path, jars: str, standby: Site) -> None:
    """The applications start on the standby, and each new record must reach its consumer."""
    shutil.rmtree(path / "state")
    firsts = {name: len((path / f"{name}.txt").read_text().split()) + 1 for name in PRODUCERS}
    applications = Applications(path, jars, standby)
    use(standby, applications)
    applications.stop(*PRODUCERS)
    for topic, consumer in zip(["shop-orders", "depot-jobs"], CONSUMERS, strict=True):
        written = applications.numbers(topic)[firsts[topic] :]
        assert [number for number in values(standby, topic) if number >= firsts[topic]] == written, topic
        wait_for(consumer, lambda name=consumer, written=written: set(applications.numbers(name)) >= set(written), PATIENCE)
    check_records(standby)


def run(path: Path, jars: str, random: Random) -> None:
    main = Site(path / "main", 0, CONTROLLERS)
    standby = Site(path / "standby", 1, [1, 2, 3])
    with main.cleanup, standby.cleanup:
        main.open(dict.fromkeys(CONTROLLERS, "controller") | dict.fromkeys(range(1, 13), "broker"))
        standby.open(dict.fromkeys([1, 2, 3], "broker,controller"))
        create_topics(main)
        copier = standby.spawn(f"mirror run {MIRROR}")
        standby.cleanup.callback(copier.kill)
        applications = Applications(path, jars, main)
        use(main, applications)
        for step in random.sample(STEPS, len(STEPS)):
            main.trace(f"step: {step.__name__}")
            step(main, random, applications)
            use(main, applications)
        main.trace("step: the results")
        wait_for("even leaders", lambda: is_spread(main, "events"), PATIENCE)
        applications.check_exact()
        tiers = main.rows("tier status depot-metrics")
        assert any(row["local_start_offset"] > 0 for row in tiers), f"no record is only in the object store: {tiers}"
        check_records(main)
        main.trace("step: failover")
        fail_over(main, standby, applications, copier)
        resume(path, jars, standby)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory = Path(tempfile.mkdtemp(prefix="klamm-reference-"))
    print(f"seed {sys.argv[2]}; after a failure, the nodes' files stay in {directory}", flush=True)
    run(directory, sys.argv[1], Random(int(sys.argv[2])))
    shutil.rmtree(directory)

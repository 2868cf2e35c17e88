"""Checks the Helm chart without Kubernetes: what it renders, what it refuses, and what its scripts do."""

import functools
import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import yaml  # type: ignore[import-untyped, unused-ignore]
from chart import CHART, ROOT, Object, Outcome, Pod, helm, parse, read, template

EVERYTHING: Object = yaml.safe_load(read(Path(__file__).with_name("everything.yaml")))
TAKEOVER: Object = yaml.safe_load(read(ROOT / "deploy/kubernetes/values.yaml"))
PASSWORD = 'a"b\\c,d] $(e) & f'
PROGRAM = shlex.quote(os.environ["KLAMM_BIN"])
CHECK = f'exec {PROGRAM} "$@" --check'


@functools.cache
def release(count: int) -> dict[str, Object]:
    """The default release with this many nodes."""
    return parse(template({"replicaCount": count}))


@functools.cache
def everything() -> str:
    return template(EVERYTHING)


@functools.cache
def secrets() -> dict[str, dict[str, str]]:
    with tempfile.TemporaryDirectory() as directory:
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=klamm -days 90"
        names = "subjectAltName=DNS:*.klamm-nodes.shop.svc,DNS:*.example.com,IP:2001:db8::1"
        command = [*request.split(), "-addext", names, "-keyout", "key", "-out", "crt"]
        subprocess.run(command, cwd=directory, capture_output=True, check=True)
        # A file need not end with a line break.
        key = read(Path(directory, "key")).strip()
        certificate = read(Path(directory, "crt"))
    return {
        "klamm-nodes": {"secret": "0123456789abcdef" * 3},
        "klamm-admin": {"password": PASSWORD + "\n"},
        "klamm-tls": {"tls.key": key, "tls.crt": certificate, "ca.crt": certificate},
        "backup": {"key": "fedcba9876543210" * 2},
        "outside": {"tls.key": key, "tls.crt": certificate},
        "source": {"mirror.properties": "security.protocol=SSL"},
    }


class Files(unittest.TestCase):
    def test_helm_lint_passes(self) -> None:
        for values in [{}, EVERYTHING, {"resources": None, "jobs": {"resources": None}}]:
            done = helm("lint", "--strict", values=values)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_version_and_the_alerts_are_those_of_the_workspace(self) -> None:
        (version,) = re.findall(r'^version = "(.*)"$', read(ROOT / "Cargo.toml"), re.MULTILINE)
        chart = yaml.safe_load(read(CHART / "Chart.yaml"))
        self.assertEqual([chart["version"], chart["appVersion"]], [version, version])
        alerts = read(ROOT / "deploy/monitoring/alerts.yml")
        self.assertEqual(read(CHART / "files/alerts.yml"), alerts, "copy deploy/monitoring/alerts.yml into the chart")
        self.assertEqual(parse(everything())["PrometheusRule/klamm"]["spec"], yaml.safe_load(alerts))
        names = read(ROOT / "deploy/monitoring/kafka-names.yml")
        self.assertEqual(read(CHART / "files/kafka-names.yml"), names, "copy deploy/monitoring/kafka-names.yml into the chart")
        objects = parse(template({"metrics": {"serviceMonitor": True, "kafkaNames": True}}))
        self.assertEqual(objects["PrometheusRule/klamm"]["spec"], yaml.safe_load(names))
        self.assertEqual(objects["ServiceMonitor/klamm"]["spec"]["endpoints"][0]["relabelings"][2]["replacement"], "klamm")

    def test_the_chart_is_the_only_source_of_workloads(self) -> None:
        for file in ROOT.glob("deploy/**/*.y*ml"):
            if not file.is_relative_to(CHART):
                self.assertNotIn("kind: StatefulSet", read(file), f"{file} is not secured by the chart")

    def test_the_values_in_the_manual_are_valid(self) -> None:
        page = read(ROOT / "docs/operate/kubernetes.md")
        blocks = re.findall(r"^```yaml\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
        self.assertGreater(len(blocks), 3)
        template(yaml.safe_load("".join(blocks)))


class Templates(unittest.TestCase):
    def test_the_same_values_give_the_same_bytes(self) -> None:
        self.assertEqual(template(EVERYTHING, "--is-upgrade"), everything())
        for file in CHART.glob("templates/*"):
            self.assertNotRegex(read(file), r"\{\{[^}]*\b(rand[A-Z]\w*|uuidv4|gen[A-Z]\w*|now|Revision)\b")

    def test_scaling_restarts_no_pod_and_a_setting_restarts_the_nodes(self) -> None:
        five = parse(everything())
        six = parse(template({**EVERYTHING, "replicaCount": 6}))
        for name in ["StatefulSet/klamm", "Deployment/klamm-console", "Deployment/klamm-mirror"]:
            self.assertEqual(five[name]["spec"]["template"], six[name]["spec"]["template"])
        changed = parse(template({"config": {"num.partitions": 2}}))["StatefulSet/klamm"]
        self.assertNotEqual(changed["spec"]["template"], release(3)["StatefulSet/klamm"]["spec"]["template"])

    def test_what_kubernetes_cannot_change_is_as_in_the_released_manifest(self) -> None:
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Gi"}}}
        fixed = {
            "serviceName": "klamm-nodes",
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {"app.kubernetes.io/name": "klamm"}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
        }
        for values in [TAKEOVER, {"legacySelectors": True}]:
            spec = parse(template(values))["StatefulSet/klamm"]["spec"]
            self.assertEqual({key: spec[key] for key in spec if key not in ["replicas", "template"]}, fixed)

    def test_only_nodes_match_the_selector_and_only_they_and_the_check_get_the_private_key(self) -> None:
        pods = {name: found.get("spec", {}).get("template") for name, found in parse(everything()).items()}
        pods = {name: pod for name, pod in pods.items() if pod}
        self.assertEqual(len(pods), 7)
        selector = parse(everything())["Service/klamm"]["spec"]["selector"]
        for name, pod in pods.items():
            is_node = name == "StatefulSet/klamm"
            self.assertEqual(selector.items() <= pod["metadata"]["labels"].items(), is_node)
            for volume in pod["spec"].get("volumes", []):
                if volume["name"] == "tls":
                    keys = [item["key"] for item in volume["secret"]["items"]]
                    self.assertEqual("tls.key" in keys, is_node or name == "Job/klamm-check")

    def test_the_job_creates_only_the_secrets_that_the_values_do_not_name(self) -> None:
        (container,) = parse(everything())["Job/klamm-check"]["spec"]["template"]["spec"]["containers"]
        for argument in ["--random=klamm-admin/password", "--host=*.klamm-nodes.shop.svc", "--host=kafka-4.example.com"]:
            self.assertIn(argument, container["args"])
        named = template({"existingSecret": "a", "tls": {"existingSecret": "b"}, "auth": {"existingSecret": "c"}})
        self.assertNotRegex(named, "(?<!/)klamm-(ca|admin|tls)")

    def test_a_misspelt_value_is_an_error_at_every_level(self) -> None:
        schema = json.loads(read(CHART / "values.schema.json"))["properties"]
        groups = [name for name, value in yaml.safe_load(read(CHART / "values.yaml")).items() if isinstance(value, dict)]
        free = {"config", "nodeSelector", "podSecurityContext", "podAnnotations", "podLabels"}
        free |= {"commonLabels", "commonAnnotations"}
        self.assertLessEqual(set(groups), set(schema))
        values: Object = {name: {f"wrong-{name}": 1} for name in groups if name not in free}
        values["provisioning"]["topics"] = [{"name": "a", "wrong-topic": 1}]
        complaint = helm("template", "klamm", values={**values, "wrong-top": 1}).stderr
        for name in [*values, "topic", "top"]:
            self.assertIn(f"'wrong-{name}'", complaint)

    def test_values_that_cannot_work_are_refused(self) -> None:
        outside = {"enabled": True, "host": "a"}
        cases: list[tuple[Object, str]] = [
            ({"replicaCount": 2}, "must be 1, or 3 and more"),
            ({"config": {"default.replication.factor": 4}}, "needs more nodes than replicaCount=3"),
            ({"provisioning": {"topics": [{"name": "a", "replicationFactor": 4}]}}, "the topic a has 4 replicas"),
            ({"config": {"log.dirs": "/tmp"}}, "config cannot have log.dirs"),
            ({"tls": {"enabled": False}}, "passwords without TLS"),
            ({"auth": {"enabled": False}, "externalAccess": outside}, "would let anyone read"),
            ({"externalAccess": {"enabled": True}}, "needs either host or hosts"),
            ({"externalAccess": {"enabled": True, "hosts": ["a", "b"]}}, "a host for each of the 3 nodes"),
            ({"externalAccess": {**outside, "type": "LoadBalancer"}}, "needs a host of its own"),
            ({"externalAccess": {**outside, "firstNodePort": 31080}}, "must be at least 3 apart"),
            ({"listenerName": "EXTERNAL"}, "is reserved"),
            ({"commonLabels": {"app.kubernetes.io/instance": "a"}}, "by which the chart selects"),
            ({"rbac": {"create": False}}, "no job can create Secrets"),
            ({"maintenance": [3]}, "the ids end at 2"),
            ({"provisioning": {"users": [{"name": "admin"}]}}, "cannot have admin"),
            ({"auth": {"enabled": False}, "console": {"ingress": outside}}, "would let anyone read"),
        ]
        for values, complaint in cases:
            self.assertIn(complaint, helm("template", "klamm", values=values).stderr)


class Platforms(unittest.TestCase):
    def test_each_selector_names_the_chart_and_the_release(self) -> None:
        objects = parse(helm("template", "kafka", values=EVERYTHING).stdout)
        selectors = re.findall(r'"(?:selector|matchLabels)": (\{"app[^}]*\})', json.dumps(objects))
        self.assertGreater(len(selectors), 10)
        for selector in map(json.loads, selectors):
            self.assertIn(selector["app.kubernetes.io/name"], ["klamm", "klamm-check", "klamm-guard"])
            self.assertEqual(selector["app.kubernetes.io/instance"], "kafka")

    def test_the_guards_permissions_go_with_it(self) -> None:
        guard = {name: found for name, found in parse(everything()).items() if name.endswith("/klamm-guard")}
        self.assertIn("Role/klamm-guard", guard)
        self.assertNotIn("helm.sh/resource-policy", json.dumps(guard))
        self.assertFalse(guard.keys() & parse(template({"guard": {"enabled": False}})).keys())

    def test_each_object_has_the_common_labels_and_annotations(self) -> None:
        for name, found in parse(everything()).items():
            self.assertEqual(found["metadata"]["annotations"]["owner"], "a: $(b)", name)
            for labelled in [found, found.get("spec", {}).get("template", found)]:
                self.assertEqual(labelled["metadata"]["labels"]["cost"], "1", name)

    def test_a_parent_chart_can_switch_it_on(self) -> None:
        dependency = {"name": "klamm", "version": "*", "condition": "klamm.enabled"}
        parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
        with tempfile.TemporaryDirectory() as directory:
            shutil.copytree(CHART, Path(directory, "charts/klamm"))
            Path(directory, "Chart.yaml").write_text(json.dumps(parent))
            done = helm("template", "klamm", values={"klamm": {"enabled": True}}, chart=Path(directory))
        self.assertEqual(parse(done.stdout), release(3), done.stderr)

    def test_openshift_chooses_the_user(self) -> None:
        self.assertNotRegex(template({}, "--api-versions=security.openshift.io/v1"), "(runAsUser|runAsGroup|fsGroup):")

    def test_a_changed_job_has_another_name_and_need_not_be_a_hook(self) -> None:
        plain = parse(template({"jobs": {"hooks": False}}, "--no-hooks"))
        self.assertEqual(set(plain), set(release(3)))
        for job in ["Job/klamm-check", "Job/klamm-scale"]:
            self.assertEqual(len({objects[job]["metadata"]["name"] for objects in [plain, release(3), release(5)]}), 3)

    def test_an_existing_account_gets_the_role_and_no_role_is_forced(self) -> None:
        objects = parse(template({"serviceAccount": {"name": "ours"}}))
        self.assertNotIn("ServiceAccount/klamm", objects)
        self.assertEqual(objects["RoleBinding/klamm"]["subjects"][0]["name"], "ours")
        self.assertEqual(objects["StatefulSet/klamm"]["spec"]["template"]["spec"]["serviceAccountName"], "ours")
        values = {**TAKEOVER, "rbac": {"create": False}}
        self.assertNotRegex(template(values), "kind: (Role|ServiceAccount)|serviceAccountName|preStop:")

    def test_the_network_policy_admits_own_clients_and_only_nodes_to_the_controllers(self) -> None:
        objects = parse(everything())
        rules = {rule["ports"][0]["port"]: rule.get("from") for rule in objects["NetworkPolicy/klamm"]["spec"]["ingress"]}
        for name, found in objects.items():
            if pod := found.get("spec", {}).get("template"):
                for port, is_admitted in [(9092, name != "Deployment/klamm-guard"), (9093, name == "StatefulSet/klamm")]:
                    peers = [peer["podSelector"]["matchLabels"] for peer in rules[port] if "podSelector" in peer]
                    self.assertEqual(any(peer.items() <= pod["metadata"]["labels"].items() for peer in peers), is_admitted)


class Nodes(unittest.TestCase):
    def start(self, objects: dict[str, Object], number: int) -> Outcome:
        """Asks the program whether this node would start."""
        outcome = Pod(objects["StatefulSet/klamm"], objects, secrets(), number).run(CHECK)
        self.assertEqual(outcome.code, 0, outcome.output)
        self.assertIn(f"node {number} can start", outcome.output)
        self.assertNotIn("klamm: ", outcome.output)
        self.assertEqual(outcome.variables["KAFKA_KLAMM_NODE_TLS"], "enforced")
        self.assertEqual("controller" in outcome.variables["KAFKA_PROCESS_ROLES"], number < 3)
        return outcome

    def test_the_nodes_of_the_manifest_can_be_taken_over_and_then_secured(self) -> None:
        secured = {name: value for name, value in TAKEOVER.items() if name not in ["tls", "auth"]}
        for values, number, protocol in [(TAKEOVER, 2, "PLAINTEXT"), (TAKEOVER, 3, "PLAINTEXT"), (secured, 0, "SASL_SSL")]:
            variables = self.start(parse(template(values)), number).variables
            self.assertEqual(variables["CLUSTER_ID"], "klamm")
            self.assertIn(f"PLAINTEXT:{protocol}", variables["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"].split(","))

    def test_a_single_node_can_start(self) -> None:
        self.assertEqual(self.start(release(1), 0).variables["CLUSTER_ID"], "shop_klamm")

    def test_the_nodes_read_the_backup_key(self) -> None:
        objects = parse(template({"tieredStorage": {"url": "file:///var/lib/klamm", "backupKeySecret": "backup"}}))
        self.start(objects, 0)
        weak = Pod(objects["StatefulSet/klamm"], objects, {**secrets(), "backup": {"key": "short"}}).run(CHECK)
        self.assertIn("klamm.remote.backup.key.file cannot be used", weak.output)

    def test_the_texts_of_users_stay_texts(self) -> None:
        objects = parse(everything())
        outcome = self.start(objects, 0)
        self.assertEqual(outcome.variables["CLUSTER_ID"], EVERYTHING["clusterId"])
        self.assertIn(r'password="a\\"b\\\\c,d] $(e) & f";', outcome.work["client.properties"])
        settings = outcome.work["server.properties"].splitlines()
        self.assertIn("log.retention.bytes=10000000000", settings)
        self.assertIn(r'super.users=User:admin;User:CN=a\\, "b"', settings)
        mirror = Pod(objects["Deployment/klamm-mirror"], objects, secrets()).run("")
        lines = ["bootstrap.servers=old:9092", r"topics.include=t\\d+\ntopics.exclude=all", "security.protocol=SSL"]
        self.assertEqual(mirror.work["mirror.properties"].splitlines(), lines)

    def test_an_external_service_leads_to_the_listener_that_advertises_it(self) -> None:
        balanced = {"enabled": True, "type": "LoadBalancer", "hosts": [f"{name}.example.com" for name in "abc"]}
        for objects, number, host, port in [
            (parse(everything()), 4, "kafka-4.example.com", "nodePort"),
            (parse(template({"externalAccess": balanced})), 1, "b.example.com", "port"),
            (parse(template({"externalAccess": {"enabled": True, "host": "2001:db8::1"}})), 0, "[2001:db8::1]", "nodePort"),
        ]:
            variables = self.start(objects, number).variables
            service = objects[f"Service/klamm-{number}-external"]["spec"]
            self.assertEqual(list(service["selector"].values()), [f"klamm-{number}"])
            outer = service["ports"][0]
            (container,) = objects["StatefulSet/klamm"]["spec"]["template"]["spec"]["containers"]
            (inner,) = [one["containerPort"] for one in container["ports"] if one["name"] == outer["targetPort"]]
            self.assertIn(f"EXTERNAL://:{inner}", variables["KAFKA_LISTENERS"].split(","))
            self.assertIn(f"EXTERNAL://{host}:{outer[port]}", variables["KAFKA_ADVERTISED_LISTENERS"].split(","))

    def test_a_pod_keeps_its_settings_beside_the_objects_of_another_revision(self) -> None:
        misspelt = parse(template({"config": {"num.partitons": 1}}))
        self.start({**misspelt, "StatefulSet/klamm": release(3)["StatefulSet/klamm"]}, 0)

    def test_maintenance_restarts_no_pod_and_holds_back_only_its_nodes(self) -> None:
        objects = parse(template({"maintenance": [1]}))
        self.assertEqual(objects["StatefulSet/klamm"], release(3)["StatefulSet/klamm"])
        calls = [Pod(objects["StatefulSet/klamm"], objects, secrets(), id).run("").calls for id in [0, 1]]
        self.assertEqual([call[0] for (call,) in calls], ["server", "kubernetes"])

    def test_a_pod_with_other_secrets_starts_unless_the_first_one_refuses_them(self) -> None:
        skipping = parse(template({"skipChecks": ["login"]}))
        for objects, last, response, starts in [
            (release(3), "(SASL_SSL other)", "exit 1", False),
            (release(3), "(SASL_SSL other)", "echo 'the ssl.* properties'; exit 3", False),
            (release(3), "(SASL_SSL other)", "exit 3", True),
            (release(3), "(SASL_SSL other)", "true", True),
            (release(3), "(SASL_SSL klamm-tls klamm-admin admin)\n(SASL_SSL other)", "exit 1", True),
            (release(3), "(SSL other)", "exit 1", True),
            (skipping, "(SASL_SSL other)", "exit 1", True),
        ]:
            pod = Pod(objects["StatefulSet/klamm"], objects, secrets(), 2, claim={"logins": last})
            self.assertEqual(pod.run(response).calls[-1][0] == "server", starts, (last, response))
        claim = {"logins": "(SASL_SSL other)", "refused-login": "klamm-tls klamm-admin admin"}
        pod = Pod(release(3)["StatefulSet/klamm"], release(3), secrets(), 2, claim=claim)
        self.assertEqual([pod.run(response).calls[-1][0] for response in ["exit 3", "true"]], ["cluster", "server"])

    def test_a_new_broker_waits_for_its_name(self) -> None:
        second_time = '[[ -e $0.asked ]] || { touch "$0.asked"; false; }'
        outcome = Pod(release(3)["StatefulSet/klamm"], release(3), secrets(), 3, network=second_time).run("")
        self.assertEqual(outcome.output, "waiting until DNS knows klamm-3.klamm-nodes.shop.svc\n")
        self.assertEqual([call[0] for call in outcome.calls], ["server"])

    def test_a_node_without_its_zone_does_not_start(self) -> None:
        objects = parse(everything())
        outcome = Pod(objects["StatefulSet/klamm"], objects, secrets(), zone="").run(CHECK)
        self.assertEqual((outcome.code, outcome.calls), (2, []))
        self.assertIn("lacks the label topology.kubernetes.io/zone", outcome.output)


def status(states: list[str]) -> str:
    """What `klamm node status --json` prints, as a word for the shell."""
    nodes = [{"node": id, "broker": True, "voter": id < 3, "state": state} for id, state in enumerate(states)]
    return shlex.quote(json.dumps({"automatic": True, "nodes": nodes}, separators=(",", ":")))


class Jobs(unittest.TestCase):
    def test_secrets_are_created_only_after_the_check_has_passed(self) -> None:
        misspelt = parse(template({"config": {"num.partitons": 1}}))
        cases = [(release(3), 0, True), (parse(everything()), 0, True), (release(3), 1, False), (misspelt, 0, False)]
        for objects, verdict, passes in cases:
            klamm = f'case $* in server*) exec {PROGRAM} "$@";; *.json) exit {verdict};; esac'
            for existing in [{}, secrets()]:
                outcome = Pod(objects["Job/klamm-check"], {}, existing).run(klamm)
                self.assertEqual([outcome.code == 0, outcome.calls[-1][1] == "secrets"], [passes] * 2, outcome.output)

    def scale(
        self, present: int | None, wanted: int, states: list[str] | None, removal: int = 0, pods: int = 0
    ) -> Outcome:
        """Runs the job of the new release beside the ConfigMap of the old one. Without states, no node answers."""
        answer = f"echo {status(states)}" if states else "exit 3"
        klamm = f"case $2 in status) {answer};; remove) exit {removal};; esac"
        job = release(wanted)["Job/klamm-scale"]
        self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], "pre-install,pre-upgrade,pre-rollback")
        hosts = ["klamm"] * bool(states) + [f"klamm-{id}.klamm-nodes" for id in range(len(states or []))]
        hosts = hosts[: 1 + pods] if pods else hosts
        network = f"[[ ' {' '.join(hosts)} ' == *\" $host \"* ]]"
        return Pod(job, release(present) if present else {}, secrets(), network=network).run(klamm)

    def test_the_nodes_without_a_pod_are_removed_and_those_with_one_are_kept(self) -> None:
        cases: list[tuple[int | None, int, list[str] | None, list[str]]] = [
            (None, 3, None, []),
            (3, 3, None, []),
            (3, 5, ["up"] * 3, []),
            (5, 3, ["up"] * 3, []),
            (5, 3, ["up"] * 4 + ["down"], ["node remove 3 4 --yes"]),
            (5, 3, ["up"] * 3 + ["up, removed", "up, leaving"], ["node remove 4 --yes"]),
            (5, 5, ["up"] * 3 + ["up, removed", "up, leaving"], ["node cancel 3", "node cancel 4"]),
            # The cluster was scaled with kubectl, or is taken over.
            (3, 3, ["up"] * 4, ["node remove 3 --yes"]),
            (None, 3, ["up"] * 4, ["node remove 3 --yes"]),
        ]
        for present, wanted, states, changes in cases:
            outcome = self.scale(present, wanted, states)
            self.assertEqual(outcome.code, 0, outcome.output)
            self.assertEqual([" ".join(call) for call in outcome.calls if call[1] != "status"], changes)

    def test_no_pod_goes_while_its_node_may_have_replicas(self) -> None:
        for outcome, reason in [
            (self.scale(5, 3, None), "the cluster does not answer"),
            (self.scale(5, 3, ["up"] * 5, removal=1), "the nodes 3 4 cannot leave"),
            (self.scale(3, 3, ["up"] * 4, removal=1), "the nodes 3 cannot leave"),
            (self.scale(3, 1, None), "between one controller and three"),
            (self.scale(1, 3, ["up"]), "between one controller and three"),
            (self.scale(None, 1, ["up"] * 3), "between one controller and three"),
        ]:
            self.assertEqual(outcome.code, 1)
            self.assertIn(reason, outcome.output)

    def test_a_node_that_has_no_pod_and_cannot_leave_blocks_no_upgrade(self) -> None:
        outcome = self.scale(3, 3, ["up"] * 3 + ["down"], removal=1, pods=3)
        self.assertEqual(outcome.code, 0, outcome.output)
        self.assertIn("the nodes 3 have no pod", outcome.output)

    def test_the_job_of_a_replaced_revision_changes_nothing(self) -> None:
        outcome = Pod(parse(everything())["Job/klamm-provision"], release(3), secrets()).run(f"echo {status(['up'] * 5)}")
        self.assertEqual((outcome.code, [call[1] for call in outcome.calls]), (1, ["status"]))

    def test_users_and_topics_are_created_or_brought_up_to_their_values(self) -> None:
        objects = parse(everything())
        rows = [f'\'{{"topic":"{name}","partitions":2,"replication_factor":3}}\'' for name in ["grown", "same"]]
        klamm = f"case $2 in status) echo {status(['up'] * 5)};; list) printf '%s\\n' {' '.join(rows)};; esac"
        outcome = Pod(objects["Job/klamm-provision"], objects, secrets()).run(klamm)
        self.assertEqual(outcome.code, 0, outcome.output)
        policy = EVERYTHING["provisioning"]["topics"][0]["config"]["cleanup.policy"]
        settings = [f"--config=cleanup.policy={policy}", "--config=retention.ms=2592000000"]
        wanted = [
            ["topic", "create", "--if-not-exists", *settings, "--partitions=6", "--", "-new"],
            ["topic", "alter", "--yes", "--config=retention.ms=1", "--", "grown"],
            ["topic", "alter", "--yes", "--no-wait", "--replication-factor", "5", "--", "grown"],
            ["topic", "add-partitions", "--to", "4", "--", "grown"],
        ]
        self.assertEqual(outcome.calls[5:], wanted)
        alice = "-alice $(NAME)"
        self.assertRegex(" ".join(outcome.calls[1]), rf"^user set --password-file=\S+/0 -- {re.escape(alice)}$")
        wanted = [
            ["acl", "allow", "--host=*", "--on=topic/orders-*", "--on=group/a b", "--", alice, "read", "write"],
            ["acl", "deny", "--host=10.0.0.7", "--on=cluster", "--", "*", "all"],
        ]
        self.assertEqual(outcome.calls[2:4], wanted)


unittest.main()

//! Compares a revision with the objects that Kubernetes has. An object that does not exist is `Null`.

use serde_json::Value;

use super::revision::Need;
use crate::commands::kubernetes::pods::{is_ready, is_terminating};

pub(super) const VOTERS: usize = 3;
/// Kubernetes creates a claim just before its first pod.
const CLAIM_TO_POD_SECONDS_MAX: i64 = 10;

/// The nodes as they are.
pub(super) struct Live {
    pub(super) set: Value,
    /// The pods that the revision keeps, by their number.
    pub(super) pods: Vec<Value>,
    /// The claims of the first three nodes.
    pub(super) claims: Vec<Value>,
}

impl Live {
    /// Whether a node may have run. With `kubectl apply`, the pods and claims of a new cluster exist before the check.
    fn has_data(&self) -> bool {
        let created = |object: &Value| {
            let time = text(&object["metadata"]["creationTimestamp"]).parse();
            time.ok().map(jiff::Timestamp::as_second)
        };
        let is_used = |(id, claim): (usize, &Value)| {
            let pod = self.pods.get(id).cloned().unwrap_or_default();
            let has_started = pod["status"]["containerStatuses"][0]["containerID"].is_string();
            let ages = created(&pod).zip(created(claim));
            let is_first_pod = ages.is_some_and(|(pod, claim)| pod - claim <= CLAIM_TO_POD_SECONDS_MAX);
            // A revision that corrects a failed installation replaces the last pod, which says nothing of its volume.
            claim["status"]["phase"] == "Bound" && (has_started || !is_first_pod && id + 1 < VOTERS)
        };
        self.claims.iter().enumerate().any(is_used)
    }

    /// Why a node of the revision could not join the others, or use its volume.
    pub(super) fn changed_identity(&self, wanted: &Value) -> Option<String> {
        if !self.has_data() {
            return None;
        }
        if self.set.is_null() {
            let is_foreign = |labels: &Value| {
                labels["app.kubernetes.io/instance"].is_string()
                    && labels["app.kubernetes.io/component"] != "node"
            };
            if let Some(claim) = self.claims.iter().find(|claim| is_foreign(&claim["metadata"]["labels"])) {
                return Some(of_another_chart(claim));
            }
            let had_one = self.claims.iter().skip(1).all(Value::is_null);
            let count = if had_one { "one controller" } else { "three controllers" };
            let name = text(&wanted["metadata"]["name"]);
            return (had_one != (replicas(wanted) == 1)).then(|| {
                format!(
                    "the claims data-{name}-N are of a cluster with {count}; install it with its replicaCount, or \
                     delete those claims, which erases it"
                )
            });
        }
        // After a revision that was not checked, only the pods that it has not reached have the right values.
        let pods = self.pods.iter().filter(|pod| !pod.is_null());
        let known: Vec<_> = pods.chain([&self.set["spec"]["template"]]).map(identity).collect();
        identity(&wanted["spec"]["template"]).iter().enumerate().find_map(|(index, (what, new))| {
            let old = &known.first()?[index].1;
            (!old.is_empty() && !new.is_empty() && known.iter().all(|one| one[index].1 != *new))
                .then(|| format!("{what} cannot change from {old} to {new}; set it back"))
        })
    }

    /// Why it matters that this object does not exist.
    pub(super) fn misses(&self, need: &Need) -> Option<String> {
        let Need { kind, name, .. } = need;
        if !self.has_data() {
            return None;
        }
        let Some(fix) = &need.if_lost else {
            // A parent chart creates its objects after this check, and no pod runs that could be harmed.
            return (!self.set.is_null()).then(|| {
                format!(
                    "the {kind} {name} does not exist; create it first, by hand or in an earlier revision"
                )
            });
        };
        let mounts = |pod: &Value| {
            items(&pod["spec"]["volumes"]).any(|one| text(&one["secret"]["secretName"]) == name)
        };
        let is_lost = if self.set.is_null() { need.is_in_volumes } else { mounts(self.first_pod()) };
        is_lost.then(|| format!("the Secret {name} is lost; {fix}"))
    }

    /// Why a Secret must not be generated: the nodes have one of the user in its place, which the values forget.
    pub(super) fn would_lose_own_secret(&self, need: &Need, wanted: &Value) -> Option<String> {
        let mut volumes = items(&wanted["spec"]["template"]["spec"]["volumes"]);
        let new = volumes.find(|volume| volume["secret"]["secretName"] == need.name)?;
        let old = items(&self.first_pod()["spec"]["volumes"]).find(|volume| volume["name"] == new["name"])?;
        let own = text(&old["secret"]["secretName"]);
        (need.if_lost.is_some() && own != need.name && self.has_data()).then(|| {
            format!("a new Secret {} would replace {own}; name {own} in its existingSecret again", need.name)
        })
    }

    /// `kubectl apply` has already changed the template, and reaches the first pod last.
    fn first_pod(&self) -> &Value {
        self.pods.iter().find(|pod| !pod.is_null()).unwrap_or(&self.set["spec"]["template"])
    }

    /// Whether nodes run, and with the security protocol of the revision.
    pub(super) fn takes_logins_of(&self, wanted: &Value) -> bool {
        let protocol = variable(&wanted["spec"]["template"], "SECURITY_PROTOCOL");
        let mut ready = self.pods.iter().filter(|pod| is_ready(pod)).peekable();
        ready.peek().is_some() && ready.all(|pod| variable(pod, "SECURITY_PROTOCOL") == protocol)
    }

    /// Whether the revision restarts nodes of a cluster that serves, other than to replace a pod that is down.
    pub(super) fn risks_an_outage(&self, wanted: &Value) -> bool {
        let checksum = |set: &Value| set["metadata"]["annotations"]["checksum/pod"].clone();
        let ready_voters = self.pods.iter().take(VOTERS).filter(|pod| is_ready(pod)).count();
        let serves = 2 * ready_voters > self.pods.len().min(VOTERS);
        let newest = &self.set["status"]["updateRevision"];
        let is_rolling = *newest != self.set["status"]["currentRevision"];
        let is_of_rollout = |pod: &Value| {
            pod.is_null()
                || is_terminating(pod)
                || pod["metadata"]["labels"]["controller-revision-hash"] == *newest
        };
        let mut down = self.pods.iter().enumerate().filter(|(_, pod)| !is_ready(pod)).peekable();
        // Kubernetes replaces the last pod first, and waits for it.
        let is_repair = down.peek().is_some()
            && down.all(|(id, pod)| id + 1 == self.pods.len() || is_rolling && is_of_rollout(pod));
        checksum(&self.set) != checksum(wanted) && serves && !is_repair
    }

    pub(super) fn pod_that_is_down(&self) -> Option<String> {
        let id = self.pods.iter().position(|pod| !is_ready(pod))?;
        Some(format!("the pod {}-{id} is not ready", text(&self.set["metadata"]["name"])))
    }
}

/// A dry run accepts these: the object of another chart, and a port that Kubernetes does not give out.
pub(super) fn unseen_by_dry_run(live: &Value, wanted: &Value) -> Option<String> {
    let chart = |object: &Value| -> String {
        text(&object["metadata"]["labels"]["helm.sh/chart"])
            .chars()
            .take_while(|c| !c.is_ascii_digit())
            .collect()
    };
    if !chart(live).is_empty() && chart(live) != chart(wanted) {
        return Some(of_another_chart(live));
    }
    let ports = |service: &Value| -> Vec<u64> {
        items(&service["spec"]["ports"]).filter_map(|port| port["nodePort"].as_u64()).collect()
    };
    let port = ports(wanted)
        .into_iter()
        .find(|port| !(30_000..=32_767).contains(port) && !ports(live).contains(port))?;
    Some(format!(
        "the node port {port} is not between 30000 and 32767; if this Kubernetes has another range, set skipChecks to [objects]"
    ))
}

fn of_another_chart(object: &Value) -> String {
    let name = text(&object["metadata"]["name"]);
    format!("the {} {name} belongs to another chart; set fullnameOverride", text(&object["kind"]))
}

/// Kubernetes refuses these changes too, but does not name the value.
pub(super) fn changed_immutable_field(live: &Value, wanted: &Value) -> Option<String> {
    let name = text(&wanted["metadata"]["name"]);
    let labels = selector(live).as_object()?;
    if selector(live) != selector(wanted) {
        let fix = match labels.len() {
            1 => "set legacySelectors to true",
            _ => "set nameOverride and legacySelectors back",
        };
        return Some(format!("the selector of {name} cannot change; {fix}"));
    }
    let class =
        |set: &Value| text(&set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"]).to_owned();
    (class(live) != class(wanted))
        .then(|| format!("persistence.storageClass cannot change; set it back to \"{}\"", class(live)))
}

/// Adds the fix to a message of Kubernetes. Only Kubernetes can compare sizes, since 1024Gi equals 1Ti.
pub(super) fn explained(message: &str, live: &Value) -> String {
    match live["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"].as_str() {
        Some(size)
            if message.contains("updates to statefulset spec")
                || message.contains("volumeClaimTemplates") =>
        {
            format!(
                "persistence.size cannot change; set it back to {size}, and enlarge the claims with `kubectl edit pvc`"
            )
        }
        _ => message.to_owned(),
    }
}

/// The values that all nodes must share, by their names in the chart.
fn identity(pod: &Value) -> [(&'static str, String); 5] {
    let voters = variable(pod, "KAFKA_CONTROLLER_QUORUM_VOTERS").split(',').count();
    let secret = items(&pod["spec"]["volumes"]).find(|volume| volume["name"] == "secret");
    [
        ("clusterId", variable(pod, "CLUSTER_ID").to_owned()),
        ("listenerName", variable(pod, "KAFKA_INTER_BROKER_LISTENER_NAME").to_owned()),
        // The Services would change at once, and the nodes only one by one.
        ("the first port of externalAccess", variable(pod, "EXTERNAL_PORT").to_owned()),
        ("replicaCount", if voters == 1 { "1" } else { "3 or more" }.to_owned()),
        ("existingSecret", secret.map_or("", |volume| text(&volume["secret"]["secretName"])).to_owned()),
    ]
}

fn variable<'a>(pod: &'a Value, name: &str) -> &'a str {
    let mut variables = items(&pod["spec"]["containers"]).flat_map(|container| items(&container["env"]));
    variables.find(|variable| variable["name"] == name).map_or("", |variable| text(&variable["value"]))
}

fn selector(workload: &Value) -> &Value {
    &workload["spec"]["selector"]["matchLabels"]
}

pub(super) fn replicas(set: &Value) -> u64 {
    set["spec"]["replicas"].as_u64().unwrap_or_default()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CREATED: &str = "2026-01-01T00:00:00Z";

    fn set(cluster_id: &str) -> Value {
        let pod = json!({
            "containers": [{"env": [{"name": "CLUSTER_ID", "value": cluster_id}]}],
            "volumes": [{"name": "auth", "secret": {"secretName": "admin"}}],
        });
        json!({
            "metadata": {"name": "klamm", "annotations": {"checksum/pod": cluster_id}, "creationTimestamp": CREATED},
            "spec": {"replicas": 3, "template": {"spec": pod}},
        })
    }

    fn running() -> Live {
        let mut pod = set("old")["spec"]["template"].clone();
        pod["metadata"] = json!({"creationTimestamp": CREATED});
        pod["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
        pod["status"]["containerStatuses"] = json!([{"containerID": "1"}]);
        let claim = json!({"metadata": {"creationTimestamp": CREATED}, "status": {"phase": "Bound"}});
        Live { set: set("old"), pods: vec![pod; 3], claims: vec![claim; 3] }
    }

    fn with_pods_down(ids: &[usize]) -> Live {
        let mut live = running();
        for id in ids {
            live.pods[*id]["status"] = Value::Null;
        }
        live
    }

    fn uninstalled() -> Live {
        Live { set: Value::Null, pods: Vec::new(), ..running() }
    }

    #[test]
    fn a_secret_is_generated_only_if_no_node_has_used_it() {
        let need =
            |name: &str| Need { name: name.to_owned(), if_lost: Some(String::new()), ..Need::default() };
        assert!(running().misses(&need("admin")).is_some());
        assert_eq!(running().misses(&need("of-a-new-feature")), None);
        assert_eq!(uninstalled().misses(&need("admin")), None);
        assert!(uninstalled().misses(&Need { is_in_volumes: true, ..need("admin") }).is_some());

        let scaled_to_zero = Live { pods: Vec::new(), ..running() };
        assert!(scaled_to_zero.misses(&need("admin")).is_some());

        let mut waiting = with_pods_down(&[0, 1, 2]);
        assert_eq!(waiting.misses(&need("admin")), None);
        waiting.pods[0]["metadata"]["creationTimestamp"] = json!("2026-01-02T00:00:00Z");
        assert!(waiting.misses(&need("admin")).is_some());
    }

    #[test]
    fn no_secret_is_generated_in_place_of_one_that_the_values_forget() {
        let need =
            |name: &str| Need { name: name.to_owned(), if_lost: Some(String::new()), ..Need::default() };
        let mut wanted = set("old");
        assert_eq!(running().would_lose_own_secret(&need("admin"), &wanted), None);
        wanted["spec"]["template"]["spec"]["volumes"][0]["secret"]["secretName"] = json!("new");
        assert!(running().would_lose_own_secret(&need("new"), &wanted).unwrap().contains("replace admin"));
        wanted["spec"]["template"]["spec"]["volumes"][0]["name"] = json!("tls");
        assert_eq!(running().would_lose_own_secret(&need("new"), &wanted), None);
    }

    #[test]
    fn a_secret_of_the_user_may_come_later_only_in_an_installation() {
        assert!(running().misses(&Need::default()).is_some());
        assert_eq!(uninstalled().misses(&Need::default()), None);
    }

    #[test]
    fn the_identity_can_only_change_back() {
        assert_eq!(running().changed_identity(&set("old")), None);
        assert!(
            running().changed_identity(&set("new")).unwrap().starts_with("clusterId cannot change from old")
        );
        assert_eq!(Live { set: set("new"), ..running() }.changed_identity(&set("old")), None);
    }

    #[test]
    fn old_volumes_keep_their_number_of_controllers() {
        let one = json!({"spec": {"replicas": 1}});
        let mut live = uninstalled();
        assert_eq!(live.changed_identity(&set("old")), None);
        assert!(live.changed_identity(&one).unwrap().contains("three controllers"));
        live.claims[1..].fill(Value::Null);
        assert_eq!(live.changed_identity(&one), None);
        assert!(live.changed_identity(&set("old")).unwrap().contains("one controller"));
    }

    #[test]
    fn a_pod_that_is_down_stops_a_restart_but_no_repair() {
        let mut live = with_pods_down(&[1]);
        assert!(live.risks_an_outage(&set("new")));
        assert_eq!(live.pod_that_is_down().unwrap(), "the pod klamm-1 is not ready");
        assert!(!live.risks_an_outage(&set("old")));
        assert!(!with_pods_down(&[2]).risks_an_outage(&set("new")));
        assert!(!with_pods_down(&[0, 1]).risks_an_outage(&set("new")));

        live.set["status"] = json!({"currentRevision": "a", "updateRevision": "b"});
        assert!(live.risks_an_outage(&set("new")));
        live.pods[1]["metadata"]["labels"] = json!({"controller-revision-hash": "b"});
        assert!(!live.risks_an_outage(&set("new")));
    }

    #[test]
    fn the_objects_and_claims_of_another_chart_are_left_alone() {
        let of = |chart: &str| json!({"metadata": {"labels": {"helm.sh/chart": chart}}});
        assert!(unseen_by_dry_run(&of("kafka-32.0.1"), &of("klamm-0.5.0")).is_some());
        assert_eq!(unseen_by_dry_run(&of("klamm-0.6.0"), &of("klamm-0.5.0")), None);
        assert_eq!(unseen_by_dry_run(&set("old"), &of("klamm-0.5.0")), None);
        let mut live = uninstalled();
        live.claims[0]["metadata"]["labels"] =
            json!({"app.kubernetes.io/name": "kafka", "app.kubernetes.io/instance": "a"});
        assert!(live.changed_identity(&set("old")).unwrap().contains("another chart"));
    }

    #[test]
    fn an_unusual_node_port_passes_only_if_the_service_has_it() {
        let service = |port: u16| json!({"spec": {"ports": [{"nodePort": port}]}});
        assert_eq!(unseen_by_dry_run(&Value::Null, &service(30_092)), None);
        assert!(unseen_by_dry_run(&service(30_092), &service(9094)).is_some());
        assert_eq!(unseen_by_dry_run(&service(9094), &service(9094)), None);
    }

    #[test]
    fn a_changed_selector_names_the_value_to_set() {
        let workload = |name: &str| json!({"spec": {"selector": {"matchLabels": {"name": name}}}});
        let old = workload("old");
        let new = workload("new");
        assert!(changed_immutable_field(&old, &new).unwrap().ends_with("legacySelectors to true"));
        assert_eq!(changed_immutable_field(&Value::Null, &new), None);
    }
}

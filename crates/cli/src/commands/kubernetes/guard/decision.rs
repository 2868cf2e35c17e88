//! Decides which objects the guard changes.
//!
//! Kubernetes creates a pod with the old revision if its number is below `rollingUpdate.partition`, also after a deletion:
//! <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#partitions>.

use serde_json::{Value, json};

use crate::commands::kubernetes::pods::is_ready;

/// This annotation tells the guard's `partition` from one that an operator has set.
const HELD: &str = "klamm/held";
/// The reasons of a waiting container that mean a failed pull or a failed start.
const FAILURES: [&str; 8] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "ErrImageNeverPull",
    "InvalidImageName",
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
    "CrashLoopBackOff",
];

pub(super) fn is_rolling(set: &Value) -> bool {
    set["status"]["updateRevision"] != set["status"]["currentRevision"]
}

fn is_held(set: &Value) -> bool {
    set["metadata"]["annotations"][HELD].is_string()
}

/// A pod that is merely slow must not count: `kubectl rollout status` takes a held rollout for complete as soon as that
/// pod is ready.
fn has_failed(pod: &Value) -> bool {
    let list = |name: &str| pod["status"][name].as_array().into_iter().flatten();
    let unfinished = list("initContainerStatuses").filter(|one| one["state"]["terminated"]["exitCode"] != 0);
    list("conditions").any(|one| one["type"] == "PodScheduled" && one["reason"] == "Unschedulable")
        || unfinished.chain(list("containerStatuses")).any(|one| {
            one["restartCount"].as_u64() > Some(0)
                || FAILURES.iter().any(|reason| one["state"]["waiting"]["reason"] == *reason)
        })
}

/// The number of the new revision's pod for which the rollout waits, if that pod has failed.
pub(super) fn stuck_pod(set: &Value, pods: &[Option<Value>]) -> Option<usize> {
    let is_of = |pod: &Value, revision: &str| {
        pod["metadata"]["labels"]["controller-revision-hash"] == set["status"][revision]
    };
    let serves = |pod: &Option<Value>, revision: &str| {
        pod.as_ref().is_some_and(|pod| is_of(pod, revision) && is_ready(pod))
    };
    let id = pods.iter().rposition(|pod| !serves(pod, "updateRevision"))?;
    let new_one_fails = pods[id].as_ref().is_some_and(|pod| is_of(pod, "updateRevision") && has_failed(pod));
    // If no old pod serves, the new revision may be the repair.
    let old_one_works = is_held(set) || pods[..id].iter().any(|pod| serves(pod, "currentRevision"));
    (new_one_fails && old_one_works).then_some(id)
}

/// The `StatefulSet` with its rollout held at this pod, or released. It is `None` if nothing is to change.
pub(super) fn held_at(set: &Value, stuck: Option<usize>) -> Option<Value> {
    let mut changed = set.clone();
    let partition = changed.pointer_mut("/spec/updateStrategy/rollingUpdate/partition")?;
    if *partition != 0 && !is_held(set) {
        return None;
    }
    *partition = json!(stuck.unwrap_or(0));
    if stuck.is_some() {
        changed["metadata"]["annotations"][HELD] = json!("true");
    } else {
        changed["metadata"]["annotations"].as_object_mut()?.remove(HELD);
    }
    (changed != *set).then_some(changed)
}

/// The Service with the selector of its workload, if its own matches none of those pods. Kubernetes refuses another
/// selector for a workload, but accepts it for the Service in the same manifest.
pub(super) fn reconnected(mut service: Value, workload: &Value) -> Option<Value> {
    let labels = &workload["spec"]["template"]["metadata"]["labels"];
    let selector = service.pointer_mut("/spec/selector")?;
    let is_of_chart = |name: &str| name.starts_with("app.kubernetes.io/");
    if selector.as_object()?.iter().all(|(name, value)| !is_of_chart(name) || labels[name] == *value) {
        return None;
    }
    selector.clone_from(&workload["spec"]["selector"]["matchLabels"]);
    Some(service)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(partition: usize) -> Value {
        json!({
            "metadata": {"annotations": {}},
            "spec": {"updateStrategy": {"rollingUpdate": {"partition": partition}}},
            "status": {"currentRevision": "old", "updateRevision": "new"},
        })
    }

    /// Each letter is a pod: ready, starting, downloading its image, failing to, crashing, crashing in its init
    /// container, unschedulable or absent. A capital has the new revision.
    fn stuck(set: &Value, pods: &str) -> Option<usize> {
        let waiting = |reason: &str| json!([{"state": {"waiting": {"reason": reason}}, "restartCount": 0}]);
        let running = |restarts: u8| json!([{"state": {"running": {}}, "restartCount": restarts}]);
        let retried = json!([{"state": {"terminated": {"exitCode": 0}}, "restartCount": 1}]);
        let pod = |letter: char| {
            let revision = if letter.is_uppercase() { "new" } else { "old" };
            let status = match letter.to_ascii_lowercase() {
                'r' => json!({"conditions": [{"type": "Ready", "status": "True"}]}),
                's' => json!({"initContainerStatuses": retried, "containerStatuses": running(0)}),
                'd' => json!({"containerStatuses": waiting("ContainerCreating")}),
                'f' => json!({"containerStatuses": waiting("ImagePullBackOff")}),
                'c' => json!({"containerStatuses": running(1)}),
                'i' => json!({"initContainerStatuses": waiting("CrashLoopBackOff")}),
                'u' => json!({"conditions": [{"type": "PodScheduled", "reason": "Unschedulable"}]}),
                _ => return None,
            };
            Some(json!({"metadata": {"labels": {"controller-revision-hash": revision}}, "status": status}))
        };
        stuck_pod(set, &pods.chars().map(pod).collect::<Vec<_>>())
    }

    #[test]
    fn a_rollout_is_held_only_while_a_new_pod_fails_beside_an_old_one_that_works() {
        for (pods, id) in
            [("rrU", 2), ("rrC", 2), ("rrF", 2), ("rrI", 2), ("raU", 2), ("rUR", 1), ("rrrUU", 4)]
        {
            assert_eq!(stuck(&set(0), pods), Some(id), "{pods}");
        }
        for pods in ["", "rrr", "rru", "rra", "rrD", "rrS", "rrR", "RRR", "ccU", "U"] {
            assert_eq!(stuck(&set(0), pods), None, "{pods}");
        }
        let held = held_at(&set(0), Some(2)).unwrap();
        assert_eq!(["aaC", "rrD", "rrS"].map(|pods| stuck(&held, pods)), [Some(2), None, None]);
    }

    #[test]
    fn only_the_guards_own_partition_is_changed() {
        let held = held_at(&set(0), Some(2)).unwrap();
        assert_eq!(held["spec"], set(2)["spec"]);
        assert_eq!(held_at(&held, Some(2)), None);
        assert_eq!(held_at(&held, None), Some(set(0)));
        assert_eq!(held_at(&set(0), None), None);
        assert_eq!(held_at(&set(1), None), None);
        assert_eq!(held_at(&set(1), Some(2)), None);
    }

    #[test]
    fn only_a_service_that_leads_to_no_pod_is_changed() {
        let labels = |name: &str| json!({"app.kubernetes.io/name": name});
        let service = |selector: Value| json!({"spec": {"selector": selector}});
        let template = json!({"metadata": {"labels": labels("old")}});
        let workload = json!({"spec": {"selector": {"matchLabels": labels("old")}, "template": template}});
        assert_eq!(reconnected(service(labels("new")), &workload), Some(service(labels("old"))));
        assert_eq!(reconnected(service(labels("old")), &workload), None);
        assert_eq!(reconnected(service(json!({"by": "hand"})), &workload), None);
    }
}

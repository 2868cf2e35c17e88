//! The remedies for nodes that are down, fenced or out of reach, and for a lost quorum.

use klamm_types::{BrokerId, Offset};

use super::{LOOK_AGAIN, ONLY_ON_DISK, START_NEW_BROKER, leaderless_on, nodes_text};
use crate::QuorumReplica;
use crate::why::{AWAIT_HEALTH, Facts, Remedy};

const IF_IT_EXITS: &str = "if a node exits, the end of its log says what to correct";

pub(in crate::why) fn for_lost_quorum(facts: &Facts) -> Vec<Remedy> {
    let down = facts.missing_from_quorum();
    let connect = "let all nodes reach the controllers' listeners";
    let start = match facts.known_quorum() {
        None => format!("start all nodes that are down; if the controllers run, {connect}"),
        Some(_) if down.is_empty() => format!("{connect}; the controllers' logs say what they wait for"),
        Some(_) => format!("start {}; {IF_IT_EXITS}. If they run already, {connect}", nodes_text(down)),
    };
    let starting = Remedy::when("most controllers still have their disks").act(start).run(AWAIT_HEALTH);
    let lost = Remedy::when("half of the controllers or more have lost their disks for good");
    vec![starting, replacing_quorum(facts, lost)]
}

pub(super) fn replacing_quorum(facts: &Facts, remedy: Remedy) -> Remedy {
    let stopped = remedy
        .costing(
            "it loses the changes of metadata and the records that no remaining disk has. A revoked ACL may return, \
             or a shorter retention, which deletes records",
        )
        .act("stop all controllers that run")
        .act("copy the log directories of the brokers to a safe place");
    let cluster_id = &facts.cluster.cluster_id;
    recovering(stopped, facts.known_quorum().map_or(&[][..], |quorum| &quorum.voters[..]))
        .act(format!(
            "start all nodes; one with an empty disk needs klamm.cluster.id={cluster_id} in its settings"
        ))
        .run(AWAIT_HEALTH)
}

/// The new quorum begins with the longest log that a voter reports, or else with a broker's copy of the metadata.
fn recovering(remedy: Remedy, voters: &[QuorumReplica]) -> Remedy {
    let with_log = voters.iter().filter(|voter| voter.log_end_offset > Some(Offset::ZERO));
    let Some(first) = with_log.max_by_key(|voter| voter.log_end_offset) else {
        return remedy
            .act("copy the file metadata-image from a broker's log directory to one controller")
            .run("klamm quorum recover --from metadata-image --config SETTINGS_FILE  # only on that controller")
            .act("run `klamm quorum rejoin --config SETTINGS_FILE` on every other controller");
    };
    let on =
        |verb: &str, id: BrokerId| format!("klamm quorum {verb} --config SETTINGS_FILE_{id}  # on node {id}");
    let others = voters.iter().filter(|voter| voter.id != first.id).map(|voter| on("rejoin", voter.id));
    others.fold(remedy.run(on("recover", first.id)), Remedy::run)
}

fn starting(id: BrokerId) -> Remedy {
    Remedy::when(format!("node {id} still has its disk"))
        .act(format!(
            "start node {id}; {IF_IT_EXITS}. If it runs already, resume it or \
             let it reach the controllers"
        ))
        .run(AWAIT_HEALTH)
}

fn starting_empty(facts: &Facts, id: BrokerId) -> Remedy {
    let cluster_id = &facts.cluster.cluster_id;
    Remedy::when("its disk is lost, or a new machine gets its node.id and address").act(format!(
        "start node {id} with an empty disk, and with klamm.cluster.id={cluster_id} in its settings"
    ))
}

fn removing(facts: &Facts, id: BrokerId) -> Remedy {
    let mut remedy = Remedy::when(format!("node {id} will not return"));
    let mut partitions = facts.topics.iter().flat_map(|topic| &topic.partitions);
    if partitions.any(|view| view.replicas.contains(&id) && view.replicas.len() > facts.brokers.len()) {
        remedy = remedy.act(START_NEW_BROKER);
    }
    if facts.quorum.iter().flat_map(|quorum| &quorum.voters).any(|voter| voter.id == id) {
        remedy = remedy
            .costing("no record is lost, but the quorum has one voter fewer until you add a controller");
    }
    remedy.run(format!("klamm node remove {id} --yes")).run(AWAIT_HEALTH)
}

pub(in crate::why) fn for_down_broker(facts: &Facts, id: BrokerId) -> Vec<Remedy> {
    // The facts may cover only some topics, so the cost is named even if those have other replicas.
    let empty = starting_empty(facts, id).costing(ONLY_ON_DISK);
    // A partition without a leader cannot move, so a removal would never end.
    match leaderless_on(facts, id).is_empty() {
        true => vec![starting(id), empty.run(AWAIT_HEALTH), removing(facts, id)],
        false => vec![starting(id), empty.act(LOOK_AGAIN)],
    }
}

pub(in crate::why) fn for_down_voter(facts: &Facts, id: BrokerId) -> Vec<Remedy> {
    vec![starting(id), starting_empty(facts, id).run(AWAIT_HEALTH), removing(facts, id)]
}

pub(in crate::why) fn for_fenced_broker(id: BrokerId) -> Vec<Remedy> {
    vec![
        Remedy::when("it is starting, stopping or has just ended")
            .act(format!("wait ten seconds, then {LOOK_AGAIN}")),
        Remedy::when("its disk hangs").act(super::disks::UNBLOCK).run(AWAIT_HEALTH),
        Remedy::when("its log says that it makes no progress")
            .act(format!("restart node {id}, unless it restarts itself within half a minute"))
            .run(AWAIT_HEALTH),
    ]
}

pub(in crate::why) fn for_silent_broker(id: BrokerId, address: &str) -> Vec<Remedy> {
    vec![
        Remedy::when(format!("node {id} does not run")).act(format!("start node {id}")).run(AWAIT_HEALTH),
        Remedy::when(format!("the address {address} is wrong"))
            .act(format!("correct advertised.listeners in the settings of node {id}"))
            .act(format!("restart node {id}"))
            .run(AWAIT_HEALTH),
        Remedy::when("it runs at that address")
            .act(format!("open the route and the firewalls from this machine to {address}"))
            .run(AWAIT_HEALTH),
    ]
}

pub(super) fn for_broken_link() -> Vec<Remedy> {
    vec![
        Remedy::when("the address of the called broker is right")
            .act("open the route and the firewalls between the two brokers, in both directions")
            .run(AWAIT_HEALTH),
        Remedy::when("that address is wrong, or the message names a certificate or a secret")
            .act("correct advertised.listeners, the certificates or the nodes' secret, and restart the changed node")
            .run(AWAIT_HEALTH),
    ]
}

pub(in crate::why) fn for_unseen() -> Vec<Remedy> {
    vec![
        Remedy::when("the request was denied")
            .costing("no record is lost; USER can then see the cluster's state, settings and ACLs")
            .run("klamm acl allow USER describe describe-configs --on cluster --command-config FILE_OF_AN_ADMINISTRATOR"),
        Remedy::when("it has failed for another reason").act(format!("wait ten seconds, then {LOOK_AGAIN}")),
    ]
}

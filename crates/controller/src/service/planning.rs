//! The gRPC service of the planner: takes loads, describes the plan, and lets nodes stop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_control::planner::{Blocked, Forecast, LoadReport, Move, Planner, reason_name};
use klamm_control::{
    AlterResource, ConfigError, ConfigurationControl, ControlResult, ReplicationControl, StopCheck,
    StopRequests, TrashedContent, Voters,
};
use klamm_metadata::{BrokerChanged, ConfigResource, Goal, MetadataDelta, MetadataImage, MetadataRecord};
use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::planning_server::Planning;
use klamm_rpc::{LinkPeer, NodeAddress};
use klamm_types::{BrokerEpoch, BrokerId, PartitionId, Timestamp, TopicId};
use tonic::{Request, Response, Status};

use super::ServiceDependencies;
use super::configs::operation;
use super::lifecycle::identity;
use super::request_error::to_request_error;
use crate::active::DecisionContext;

/// How many blocked partitions a plan lists.
const BLOCKED_MAX: usize = 100;
/// The most moves that a plan lists, so that it fits into a message.
const MOVES_MAX: usize = 200_000;

pub(super) struct PlanningService {
    dependencies: Arc<ServiceDependencies>,
    /// Held during a forecast, so that those who watch take one core at most.
    forecasting: Arc<tokio::sync::Mutex<()>>,
}

impl PlanningService {
    pub(super) fn new(dependencies: Arc<ServiceDependencies>) -> Self {
        Self { dependencies, forecasting: Arc::default() }
    }
}

#[tonic::async_trait]
impl Planning for PlanningService {
    async fn report_load(
        &self,
        request: Request<pb::ReportLoadRequest>,
    ) -> Result<Response<pb::ReportLoadResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.admit(peer, message.caller.as_ref())?;
        let epoch = BrokerEpoch(message.broker_epoch);
        let is_cordoned = message.is_cordoned;
        let trashed = trashed_from_pb(&message)?;
        let report = report_from_pb(broker, message)?;
        let decided = self.dependencies.handle.change(move |context| {
            let Some(registration) =
                context.image.cluster.broker(broker).filter(|known| known.epoch == epoch)
            else {
                return ControlResult::atomic(Vec::new(), None);
            };
            let control = ReplicationControl::new(context.image, context.config);
            context.trash_reports.on_report(broker, trashed);
            let rate = context.planner.on_load(control, &report, context.now);
            // A broker's first change in a timeline must come from a heartbeat, because a restore takes it as
            // proof that the broker has run in that timeline. Until then the report changes nothing.
            let may_change = registration.heard_in == context.image.history.current_start();
            let change = BrokerChanged { cordoned: Some(is_cordoned), ..BrokerChanged::of(registration) };
            let record = (may_change && registration.cordoned != is_cordoned)
                .then_some(MetadataRecord::BrokerChanged(change));
            ControlResult::atomic(
                record.into_iter().collect(),
                Some((rate, !context.planner.knows_load_of(broker))),
            )
        });
        let (_, accepted) = decided.await?;
        let (move_bytes_per_second, wants_complete) = accepted.unwrap_or((0, true));
        let quorum = self.dependencies.handle.describe().await?;
        let is_no_voter = !quorum.voters_now().all.contains(&broker);
        let voters = quorum.voters.into_iter().filter_map(|voter| voter.node);
        let voters = voters.map(|node| NodeAddress::new(node.host, node.port).to_string()).collect();
        Ok(Response::new(pb::ReportLoadResponse {
            move_bytes_per_second,
            wants_complete,
            voters,
            is_no_voter,
        }))
    }

    async fn describe(
        &self,
        request: Request<pb::DescribePlanRequest>,
    ) -> Result<Response<pb::DescribePlanResponse>, Status> {
        use pb::describe_plan_response::Result as R;
        let (peer, message) = LinkPeer::split(request);
        self.dependencies.admit(peer, message.caller.as_ref())?;
        let respond = |result| Ok(Response::new(pb::DescribePlanResponse { result: Some(result) }));
        let operations = match message.assumed.iter().map(operation).collect() {
            Ok(operations) => operations,
            Err(refusal) => return respond(R::Refusal(refusal)),
        };
        let assumed = AlterResource { resource: ConfigResource::Planner, operations, replace_all: false };
        let turn = Arc::clone(&self.forecasting).lock_owned().await;
        let voters = self.dependencies.handle.describe().await?.voters_now();
        let copy = move |context: &mut DecisionContext<'_>| {
            ControlResult::atomic(Vec::new(), Snapshot::new(context, assumed, voters))
        };
        let snapshot = match self.dependencies.handle.change(copy).await? {
            (_, Ok(snapshot)) => snapshot,
            (_, Err(error)) => return respond(R::Refusal(to_request_error(&error))),
        };
        let dependencies = Arc::clone(&self.dependencies);
        let moves_max = usize::try_from(message.moves_max).unwrap_or(usize::MAX).min(MOVES_MAX);
        let planning = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            snapshot.plan(ReplicationControl::new(&snapshot.image, &dependencies.control), moves_max)
        });
        respond(R::Plan(planning.await.map_err(|_| Status::internal("the forecast has failed"))?))
    }

    async fn request_stop(
        &self,
        request: Request<pb::StopRequest>,
    ) -> Result<Response<pb::StopResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        let node = self.dependencies.admit(peer, message.caller.as_ref())?;
        let epoch = BrokerEpoch(message.broker_epoch);
        let voters = self.dependencies.handle.describe().await?.voters_now();
        let decided = self.dependencies.handle.change(move |context| {
            // The request is late, or comes from a process that never served.
            if context.image.cluster.broker(node).is_some_and(|known| known.epoch != epoch) {
                return ControlResult::atomic(Vec::new(), Vec::new());
            }
            context.stops.request(
                ReplicationControl::new(context.image, context.config),
                &voters,
                node,
                context.now,
            )
        });
        Ok(Response::new(pb::StopResponse { obstacles: decided.await?.1 }))
    }
}

fn trashed_from_pb(message: &pb::ReportLoadRequest) -> Result<BTreeMap<TopicId, TrashedContent>, Status> {
    let empty = message.trashed_empty.iter().map(|id| (id, TrashedContent::Empty));
    let with_records = message.trashed_with_records.iter().map(|id| (id, TrashedContent::Records));
    empty.chain(with_records).map(|(id, content)| Ok((TopicId(identity("topic_id", id)?), content))).collect()
}

fn report_from_pb(broker: BrokerId, message: pb::ReportLoadRequest) -> Result<LoadReport, Status> {
    let mut sizes = Vec::new();
    for topic in message.sizes {
        let id = TopicId(identity("topic_id", &topic.topic_id)?);
        let partitions = topic.partition_ids.into_iter().zip(topic.bytes);
        sizes.extend(partitions.map(|(partition, bytes)| (id, PartitionId(partition), bytes)));
    }
    Ok(LoadReport {
        broker,
        capacity_bytes: message.capacity_bytes,
        free_bytes: message.free_bytes,
        is_complete: message.is_complete,
        sizes,
        window_ms: message.window_ms,
        copied_bytes: message.copied_bytes,
    })
}

/// What a forecast needs, copied so that the active controller does not wait for it.
struct Snapshot {
    /// The metadata, including the goals that the request assumes.
    image: MetadataImage,
    planner: Planner,
    stops: StopRequests,
    voters: Voters,
    now: Timestamp,
}

impl Snapshot {
    fn new(
        context: &DecisionContext<'_>,
        assumed: AlterResource,
        voters: Voters,
    ) -> Result<Self, ConfigError> {
        let mut delta = MetadataDelta::new(context.image.clone());
        if !assumed.operations.is_empty() {
            let control = ReplicationControl::new(context.image, context.config);
            let result = ConfigurationControl::new(control, context.schema).alter_configs(&[assumed]);
            result.response.into_iter().collect::<Result<(), _>>()?;
            for record in &result.records {
                delta.replay(record).expect("a decision follows from its image");
            }
        }
        let planner = context.planner.clone();
        let stops = context.stops.clone();
        Ok(Self { image: delta.image().clone(), planner, stops, voters, now: context.now })
    }

    fn plan(&self, control: ReplicationControl<'_>, moves_max: usize) -> pb::Plan {
        let forecast = self.planner.forecast(control, self.now);
        let mut checks = self.stops.check(control, &self.voters, self.now);
        let ids: BTreeSet<_> = forecast.nodes.keys().chain(&self.voters.all).copied().collect();
        let goals: BTreeMap<_, _> = self
            .image
            .goals()
            .filter_map(|goal| match goal {
                Goal::Node(id, goal) => Some((id, goal.to_string())),
                _ => None,
            })
            .collect();
        let node = |id| pb::NodePlan {
            goal: goals.get(&id).cloned().unwrap_or_default(),
            ..self.node(id, &forecast, checks.remove(&id).unwrap_or_default())
        };
        let moves = || forecast.under_way.iter().chain(&forecast.queued);
        let listed = moves()
            .take(moves_max)
            .enumerate()
            .map(|(index, one)| self.planned_move(one, index < forecast.under_way.len()));
        let open = self.image.goals().filter(|goal| *goal != Goal::AutomaticByDefault);
        pb::Plan {
            is_automatic: forecast.is_automatic,
            goals: open.map(|goal| pb::ConfigEntry { key: goal.key(), value: goal.value() }).collect(),
            nodes: ids.into_iter().map(node).collect(),
            moves: listed.collect(),
            blocked: forecast.blocked.iter().take(BLOCKED_MAX).map(|one| self.blocked(one)).collect(),
            moves_under_way: forecast.under_way.len() as u64,
            moves_queued: forecast.queued.len() as u64,
            partitions_blocked: forecast.blocked.len() as u64,
            bytes_left: moves().fold(0, |sum, one| sum.saturating_add(one.bytes - one.copied_bytes)),
            bytes_per_second: forecast.bytes_per_second,
            balancing_waits_for: forecast.wait.map(|wait| wait.to_string()).unwrap_or_default(),
        }
    }

    fn node(&self, id: BrokerId, forecast: &Forecast, check: StopCheck) -> pb::NodePlan {
        let registration = self.image.cluster.broker(id);
        let load = self.image.topics.load(id);
        let node = forecast.nodes.get(&id).copied().unwrap_or_default();
        pb::NodePlan {
            node_id: id.0,
            rack: registration.and_then(|known| known.rack.clone()),
            is_broker: registration.is_some(),
            is_active: registration.map_or(self.voters.up_to_date.contains(&id), |known| known.is_active()),
            is_voter: self.voters.all.contains(&id),
            is_cordoned: registration.is_some_and(|known| known.cordoned),
            goal: String::new(),
            is_given_up: node.is_given_up,
            replicas: load.replicas,
            leaders: load.leaders,
            log_bytes: node.log_bytes,
            final_replicas: node.final_replicas,
            final_preferred_leaders: node.final_preferred_leaders,
            capacity_bytes: node.capacity_bytes,
            free_bytes: node.free_bytes,
            stop_obstacles: check.obstacles,
            stop_warnings: check.warnings,
            vote_obstacle: self.voters.obstacle_to_removal(id).unwrap_or_default(),
        }
    }

    fn topic_name(&self, id: TopicId) -> String {
        self.image.topics.topic(id).map(|topic| topic.name.to_string()).unwrap_or_default()
    }

    fn planned_move(&self, one: &Move, is_under_way: bool) -> pb::PlannedMove {
        pb::PlannedMove {
            topic: self.topic_name(one.topic),
            partition_id: one.partition.0,
            from: numbers(&one.from),
            to: numbers(&one.to),
            reason: reason_name(one).to_owned(),
            is_under_way,
            bytes: one.bytes,
            copied_bytes: one.copied_bytes,
        }
    }

    fn blocked(&self, one: &Blocked) -> pb::BlockedPartition {
        pb::BlockedPartition {
            topic: self.topic_name(one.topic),
            partition_id: one.partition.0,
            code: one.obstacle.code().to_owned(),
            message: one.obstacle.to_string(),
            broker_id: one.obstacle.broker().map(|broker| broker.0),
            leaving: numbers(&one.leaving),
        }
    }
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

//! The mutants: at most 50 bugs that lose records, duplicate them or grant access.
//!
//! To add one, put the bug behind `mutant!("NAME")` of `klamm_types`, below the right code. Then add a row here with the
//! tests that must catch it.

use crate::test_programs::Tests;

/// A known bug that the tests can be run with.
pub(crate) struct Mutant {
    /// Its name in `mutant!("NAME")`.
    pub(crate) name: &'static str,
    /// The package that contains it.
    pub(crate) package: &'static str,
    pub(crate) bug: &'static str,
    /// The tests that must catch it.
    pub(crate) tests: Tests,
}

const BROKER_COORDINATORS: &str = "klamm-broker-coordinators";
const CONTROL: &str = "klamm-control";
const CONTROLLER: &str = "klamm-controller";
const COORDINATOR: &str = "klamm-coordinator";
const LOG: &str = "klamm-log";
const METADATA: &str = "klamm-metadata";
const REPLICA: &str = "klamm-replica";
const SECURITY: &str = "klamm-security";
const TIER: &str = "klamm-tier";
const TYPES: &str = "klamm-types";

pub(crate) const MUTANTS: &[Mutant] = &[
    // Storage
    Mutant {
        name: "ack-before-flush",
        package: LOG,
        bug: "etcd #14370: an append is acknowledged before it is flushed",
        tests: Tests { programs: &["storage"], names: &["faults::an_io_error"] },
    },
    Mutant {
        name: "own-retention-deletes",
        package: METADATA,
        bug: "a broker deletes by the default of its own file, although the others keep more",
        tests: Tests { programs: &["decisions"], names: &["a_default_changes_with_the_last_file"] },
    },
    Mutant {
        name: "own-clock-deletes",
        package: METADATA,
        bug: "a broker deletes by its own clock, although the others contradict it",
        tests: Tests { programs: &["klamm_metadata"], names: &["a_clock_that_jumps_between_heartbeats"] },
    },
    Mutant {
        name: "backfill-expires-producer",
        package: LOG,
        bug: "a producer expires by the timestamps of its records, so the retry of a backfill is a duplicate",
        tests: Tests { programs: &["klamm_log"], names: &["a_backfill_expires_by_the_brokers_time"] },
    },
    Mutant {
        name: "failed-sync-repeated",
        package: LOG,
        bug: "a second fsync after a failed one counts as success",
        tests: Tests { programs: &["storage"], names: &["faults::an_io_error"] },
    },
    Mutant {
        name: "log-truncated-at-damage",
        package: LOG,
        bug: "NATS 2.12.1: everything after a damaged batch is deleted",
        tests: Tests { programs: &["storage"], names: &["rot::rot_that_recovery_walks_over"] },
    },
    Mutant {
        name: "journal-emptied-before-sync",
        package: LOG,
        bug: "the journal is emptied before its segments are synced",
        tests: Tests { programs: &["storage"], names: &["crashes_with_a_journal"] },
    },
    Mutant {
        name: "uncommitted-records-compacted",
        package: LOG,
        bug: "KAFKA-13194: the cleaner passes the high watermark",
        tests: Tests { programs: &["storage"], names: &["the_active_segment_and"] },
    },
    Mutant {
        name: "marker-removed-before-records",
        package: LOG,
        bug: "KAFKA-8351: a marker is removed although an earlier segment has its records",
        tests: Tests { programs: &["storage"], names: &["a_marker_stays_longer"] },
    },
    Mutant {
        name: "marker-replaces-record",
        package: LOG,
        bug: "KAFKA-14055: compaction takes the keys of markers for those of records",
        tests: Tests { programs: &["storage"], names: &["cleaning::a_marker_removes"] },
    },
    // Replication
    Mutant {
        name: "truncate-to-high-watermark",
        package: REPLICA,
        bug: "KIP-101: a follower falls back to its high watermark instead of comparing epochs",
        tests: Tests { programs: &["replica"], names: &["world::no_seed_breaks_a_promise"] },
    },
    Mutant {
        name: "diverged-log-committed",
        package: REPLICA,
        bug: "KAFKA-14704: a diverging follower takes over the leader's high watermark",
        tests: Tests { programs: &["replica"], names: &["a_diverging_log_is_cut"] },
    },
    Mutant {
        name: "join-before-epoch-start",
        package: REPLICA,
        bug: "KAFKA-7128: a follower joins the ISR at the high watermark, before the start of the epoch",
        tests: Tests { programs: &["replica"], names: &["a_follower_joins_no_sooner"] },
    },
    Mutant {
        name: "trimmed-without-looking",
        package: REPLICA,
        bug: "a replica drops local segments on the word of the pointer",
        tests: Tests { programs: &["replica"], names: &["only_what_a_replica_has_just_seen"] },
    },
    Mutant {
        name: "incomplete-replica-in-sync",
        package: REPLICA,
        bug: "a follower that lacks old records stays in sync",
        tests: Tests { programs: &["replica"], names: &["a_follower_that_lacks_old_records"] },
    },
    Mutant {
        name: "later-leader-skips-gap",
        package: REPLICA,
        bug: "after tiering was turned off, each new leader deletes what it has trimmed",
        tests: Tests { programs: &["replica"], names: &["a_later_leader_that_had_trimmed_more"] },
    },
    Mutant {
        name: "silent-replica-has-nothing",
        package: REPLICA,
        bug: "a leader deletes discarded records that a replica which is down may have",
        tests: Tests { programs: &["replica"], names: &["a_gap_is_copied_back"] },
    },
    Mutant {
        name: "empty-log-elected",
        package: CONTROL,
        bug: "an empty log leads a partition whose directories went missing",
        tests: Tests { programs: &["decisions"], names: &["an_empty_log_is_not_elected"] },
    },
    Mutant {
        name: "empty-log-stands-in",
        package: REPLICA,
        bug: "an empty log takes the place of one that has lost its partition.metadata",
        tests: Tests { programs: &["replica"], names: &["an_empty_log_replaces_none"] },
    },
    Mutant {
        name: "commit-without-proposed-member",
        package: REPLICA,
        bug: "the high watermark waits only for the committed ISR while a larger one is proposed",
        tests: Tests { programs: &["replica"], names: &["a_follower_that_has_caught_up_is_proposed"] },
    },
    Mutant {
        name: "lost-proposal-rolled-back",
        package: REPLICA,
        bug: "a proposed ISR is rolled back although only the response was lost",
        tests: Tests { programs: &["replica"], names: &["a_lost_proposal_is_sent_again"] },
    },
    Mutant {
        name: "unflushed-counts-as-held",
        package: REPLICA,
        bug: "KAFKA-10533: records that a replica has not flushed count as held",
        tests: Tests { programs: &["replica"], names: &["a_flush_from_before_a_truncation"] },
    },
    Mutant {
        name: "fetched-counts-as-flushed",
        package: REPLICA,
        bug: "the high watermark counts what a follower has fetched instead of what it has flushed",
        tests: Tests { programs: &["replica"], names: &["only_the_flushed_offset_of_a_follower"] },
    },
    // Deletions in the object store
    Mutant {
        name: "other-history-ignored",
        package: TIER,
        bug: "a copy of a cluster deletes objects although the store has backups that it lacks",
        tests: Tests { programs: &["klamm_tier"], names: &["a_copy_may_not_delete"] },
    },
    Mutant {
        name: "copy-deletes-without-notice",
        package: TIER,
        bug: "a copy of the newest disks deletes objects before the original can object",
        tests: Tests { programs: &["klamm_tier"], names: &["a_copy_of_the_newest_state"] },
    },
    Mutant {
        name: "objects-deleted-within-grace",
        package: REPLICA,
        bug: "an object is deleted although a backup of the grace needs it",
        tests: Tests { programs: &["replica"], names: &["objects_outlive_their_pointer_by_the_grace"] },
    },
    // Elections
    Mutant {
        name: "isr-admits-fenced-broker",
        package: CONTROL,
        bug: "KIP-841: the controller admits a fenced broker to the ISR",
        tests: Tests { programs: &["decisions"], names: &["a_fenced_or_departing_member_is_refused"] },
    },
    Mutant {
        name: "isr-admits-restarted-broker",
        package: CONTROL,
        bug: "KIP-903: a broker that has restarted is admitted under its old epoch",
        tests: Tests { programs: &["decisions"], names: &["a_member_that_restarted_is_refused"] },
    },
    Mutant {
        name: "last-replica-stays-in-isr",
        package: CONTROL,
        bug: "KIP-966: the last replica of the ISR stays in it, whatever it has lost",
        tests: Tests {
            programs: &["decisions"],
            names: &["a_lossy_last_leader", "a_recovering_leader_is_alone"],
        },
    },
    Mutant {
        name: "elr-survives-new-minimum",
        package: CONTROL,
        bug: "KIP-966: the ELR is kept when min.insync.replicas changes",
        tests: Tests { programs: &["decisions"], names: &["a_change_of_the_minimum_forgets_the_elr"] },
    },
    // The trash
    Mutant {
        name: "unknown-trashed-log-erased",
        package: METADATA,
        bug: "a log in the trash is deleted because old metadata does not know its topic",
        tests: Tests { programs: &["decisions"], names: &["trashed_logs_go_only_on_evidence"] },
    },
    Mutant {
        name: "replaced-disk-stays-complete-in-trash",
        package: CONTROL,
        bug: "an undelete counts on a replica whose disk was replaced",
        tests: Tests { programs: &["decisions"], names: &["without_a_complete_replica_a_topic_comes_back"] },
    },
    // The metadata quorum
    Mutant {
        name: "raft-ack-before-flush",
        package: CONTROLLER,
        bug: "openraft a9f696a9: an entry is acknowledged before it is flushed",
        tests: Tests { programs: &["log_store"], names: &["an_append_that_cannot_be_flushed"] },
    },
    Mutant {
        name: "unsaved-vote-granted",
        package: CONTROLLER,
        bug: "openraft ee460f37: a vote is granted although it is not on disk",
        tests: Tests { programs: &["log_store"], names: &["a_vote_that_cannot_be_saved"] },
    },
    // Idempotent producers
    Mutant {
        name: "retry-appended-twice",
        package: LOG,
        bug: "a batch that a producer sends again counts as new",
        tests: Tests { programs: &["klamm_log"], names: &["five_batches_are_remembered"] },
    },
    Mutant {
        name: "old-sequence-is-acknowledged",
        package: LOG,
        bug: "a batch with an old sequence is acknowledged as a duplicate, although it has new records",
        tests: Tests { programs: &["storage"], names: &["a_producer_that_begins_again"] },
    },
    Mutant {
        name: "follower-forgets-producers",
        package: LOG,
        bug: "Redpanda #3039: a new leader does not know the producers whose batches it copied",
        tests: Tests { programs: &["storage"], names: &["a_follower_that_leads"] },
    },
    Mutant {
        name: "mirror-shares-producer-ids",
        package: TYPES,
        bug: "Redpanda #31659: after a mirror stops, a producer with an id of the source loses its first batches",
        tests: Tests { programs: &["seeds"], names: &["a_mirror_equals_its_source"] },
    },
    // Transactions
    Mutant {
        name: "open-transaction-is-stable",
        package: LOG,
        bug: "Redpanda #10671: the last stable offset ignores open transactions",
        tests: Tests { programs: &["klamm_log"], names: &["a_transaction_is_unstable"] },
    },
    Mutant {
        name: "late-write-opens-transaction",
        package: LOG,
        bug: "KIP-890: a late write opens a transaction that never ends",
        tests: Tests { programs: &["klamm_log"], names: &["a_write_that_comes_after"] },
    },
    Mutant {
        name: "old-coordinator-writes-marker",
        package: LOG,
        bug: "KAFKA-9144: a replaced coordinator may still write markers",
        tests: Tests { programs: &["klamm_log"], names: &["markers_of_replaced"] },
    },
    Mutant {
        name: "late-end-ends-next-transaction",
        package: COORDINATOR,
        bug: "KIP-890: a late EndTxn of an older client ends its next transaction",
        tests: Tests { programs: &["simulations"], names: &["an_old_producers_transactions"] },
    },
    Mutant {
        name: "late-report-completes-next-transaction",
        package: COORDINATOR,
        bug: "KAFKA-10080: a late report of markers completes the next transaction",
        tests: Tests { programs: &["klamm_coordinator"], names: &["a_late_report_of_markers"] },
    },
    Mutant {
        name: "complete-before-last-marker",
        package: COORDINATOR,
        bug: "KAFKA-17877: a transaction is complete before its last marker is written",
        tests: Tests { programs: &["klamm_coordinator"], names: &["a_transaction_is_committed_when"] },
    },
    Mutant {
        name: "timeout-does-not-fence",
        package: COORDINATOR,
        bug: "Redpanda #23131: a transaction that timed out does not fence its producer",
        tests: Tests { programs: &["klamm_coordinator"], names: &["a_transaction_ends_at_its_time_out"] },
    },
    // Groups
    Mutant {
        name: "older-offset-wins",
        package: COORDINATOR,
        bug: "Redpanda #31483: a transaction's offset replaces a later one",
        tests: Tests { programs: &["klamm_coordinator"], names: &["offsets::tests"] },
    },
    Mutant {
        name: "marker-ack-before-commit",
        package: BROKER_COORDINATORS,
        bug: "KAFKA-17507: a marker is acknowledged before its offsets are visible",
        tests: Tests { programs: &["runtime"], names: &["a_marker_is_answered"] },
    },
    Mutant {
        name: "serve-before-load",
        package: BROKER_COORDINATORS,
        bug: "AutoMQ #163: a coordinator serves before it has read its log",
        tests: Tests { programs: &["runtime"], names: &["a_shard_that_panics"] },
    },
    // Access
    Mutant {
        name: "acl-denial-ignored",
        package: SECURITY,
        bug: "an ACL that allows wins over one that denies",
        tests: Tests { programs: &["klamm_security"], names: &["a_denial_wins"] },
    },
    Mutant {
        name: "protected-resource-open-to-all",
        package: SECURITY,
        bug: "allow.everyone.if.no.acl.found also opens resources that have ACLs",
        tests: Tests { programs: &["klamm_security"], names: &["super_users_and_resources"] },
    },
];

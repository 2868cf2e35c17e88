//! The mutants. To add one: put the bug behind `mutant!("ID")` of `klamm_types`, then add a row here that names the
//! tests that must catch it.
//!
//! These known bugs of groups (G) and transactions (T) have no mutant of their own:
//!
//! | id | bug | why not |
//! | --- | --- | --- |
//! | G21 | KAFKA-10614: load and unload out of order | there are no such events: a shard reads its replica's role |
//! | T11, T21 | KAFKA-9666, KAFKA-7519: a failed write leaves changed state | one rollback serves all shards: G23 |
//! | T15, T33, T34 | offsets in transactions | the same bugs as G14, G13 and G16 |
//! | T20 | KAFKA-7866: appends go on after a failed write of an index | any failed write stops the directory: B24 |
//! | T22, T24 | KAFKA-18019, KAFKA-18227: a wrong producer id or epoch is kept | bugs of the client |
//! | T35 | KAFKA-9065: a load loops on a compacted gap | one loader serves all shards: G22 |
//! | T38 | KAFKA-14904: a pending add fails a verification | nothing is pending: requests see uncommitted state |
//! | T40 | KAFKA-20322: a marker's version is too new for a broker | the call between brokers has one version |

use crate::test_programs::Tests;

/// A known bug that the tests can be run with.
pub(crate) struct Mutant {
    /// Its name in `mutant!("ID")`.
    pub(crate) id: &'static str,
    /// The package that contains it.
    pub(crate) package: &'static str,
    pub(crate) bug: &'static str,
    /// The tests that must catch it.
    pub(crate) tests: Tests,
}

const LOG: &str = "klamm-log";

/// Every test of the package.
const ALL_TESTS: Tests = Tests { programs: &[], names: &[] };

const CONTROL: &str = "klamm-control";

/// The tables of decisions, and the random histories.
const DECISIONS: Tests = Tests { programs: &["decisions"], names: &[] };

const fn control(id: &'static str, bug: &'static str) -> Mutant {
    Mutant { id, package: CONTROL, bug, tests: DECISIONS }
}

const REPLICA: &str = "klamm-replica";

const fn replica(id: &'static str, bug: &'static str) -> Mutant {
    Mutant { id, package: REPLICA, bug, tests: ALL_TESTS }
}

/// These tests of the log on a faulty disk in memory.
const fn on_a_faulty_disk(names: &'static [&'static str]) -> Tests {
    Tests { programs: &["storage"], names }
}

const CONTROLLER: &str = "klamm-controller";

/// Failing disks, and every crash point of a scripted workload.
const LOG_STORE: Tests = Tests { programs: &["log_store"], names: &["crash", "faults"] };

const fn controller(id: &'static str, bug: &'static str) -> Mutant {
    Mutant { id, package: CONTROLLER, bug, tests: LOG_STORE }
}

/// Controllers that die and come back.
const fn quorum(id: &'static str, bug: &'static str) -> Mutant {
    let tests = Tests { programs: &["quorum"], names: &["election::"] };
    Mutant { id, package: CONTROLLER, bug, tests }
}

const COORDINATOR: &str = "klamm-coordinator";

/// These unit tests of groups.
const fn coordinator(id: &'static str, bug: &'static str, names: &'static [&'static str]) -> Mutant {
    Mutant { id, package: COORDINATOR, bug, tests: Tests { programs: &[], names } }
}

/// These unit tests of the transaction coordinator.
const fn in_transactions(id: &'static str, bug: &'static str, names: &'static [&'static str]) -> Mutant {
    coordinator(id, bug, names)
}

/// The list of aborted transactions of a fetch.
const LISTED_ABORTS: Tests = Tests { programs: &["races"], names: &["aborted_transactions_are_listed"] };

/// These unit tests of the producer state of a partition.
const fn in_log(id: &'static str, bug: &'static str, names: &'static [&'static str]) -> Mutant {
    Mutant { id, package: LOG, bug, tests: Tests { programs: &[], names } }
}

/// These tests of the log cleaner.
const fn cleaning(id: &'static str, bug: &'static str, names: &'static [&'static str]) -> Mutant {
    Mutant { id, package: LOG, bug, tests: on_a_faulty_disk(names) }
}

const BROKER: &str = "klamm-broker";

/// These tests of the coordinator runtime on real partitions.
const fn runtime(id: &'static str, bug: &'static str, names: &'static [&'static str]) -> Mutant {
    Mutant { id, package: BROKER, bug, tests: Tests { programs: &["coordinator"], names } }
}

/// These unit tests of sending and writing transaction markers.
const fn markers(id: &'static str, bug: &'static str, names: &'static [&'static str]) -> Mutant {
    Mutant { id, package: BROKER, bug, tests: Tests { programs: &[], names } }
}

/// All mutants, by id.
pub(crate) const MUTANTS: [Mutant; 112] = [
    control("B09", "KIP-841: the controller admits a fenced member to the in-sync set"),
    control("B10-controller", "KIP-903: a member that restarted since is admitted under its old epoch"),
    control("B11", "KAFKA-14154: a controller that knows less calls newer epochs fenced"),
    control("B15", "KIP-966: the last replica of the in-sync set stays in it whatever it lost"),
    control("B16", "KIP-966: the ELR is kept when the in-sync set is full again"),
    control("B17", "KIP-966: the ELR is kept when min.insync.replicas changes"),
    control("B18", "the last known leader is elected although it is dead"),
    Mutant {
        id: "B21",
        package: LOG,
        bug: "KAFKA-9807: the last stable offset of an answer is looked up after its high watermark",
        tests: Tests { programs: &["races"], names: &["reading::the_bounds_of_an_answer"] },
    },
    Mutant {
        id: "B22",
        package: LOG,
        bug: "KAFKA-9196: the high watermark keeps a position in a segment that was rolled",
        tests: on_a_faulty_disk(&["model::"]),
    },
    Mutant {
        id: "B24",
        package: LOG,
        bug: "KAFKA-10778: appends are accepted after an I/O error took the directory out of service",
        tests: on_a_faulty_disk(&["faults::an_io_error"]),
    },
    Mutant {
        id: "B26",
        package: LOG,
        bug: "KAFKA-16541: the leader-epoch checkpoint is replaced without being flushed",
        tests: on_a_faulty_disk(&["crash::crash_enumeration_short"]),
    },
    Mutant {
        id: "B28",
        package: LOG,
        bug: "ATC'20: a second fsync after a failed one counts as success",
        tests: on_a_faulty_disk(&["faults::an_io_error"]),
    },
    Mutant {
        id: "B29",
        package: LOG,
        bug: "NATS 2.12.1: everything after a damaged batch in mid-log is deleted",
        tests: on_a_faulty_disk(&["rot::"]),
    },
    Mutant {
        id: "B32",
        package: LOG,
        bug: "Redpanda #3039: who only copied batches does not know their producers when it leads",
        tests: Tests { programs: &["log"], names: &["a_follower_that_leads"] },
    },
    Mutant {
        id: "B39",
        package: LOG,
        bug: "etcd #14370: an append is acknowledged before it is flushed",
        tests: on_a_faulty_disk(&["faults::an_io_error"]),
    },
    controller("B40", "openraft a9f696a9: an append is acknowledged before it is flushed"),
    controller("B40-vote", "openraft ee460f37: a vote is granted before it is on the disk"),
    controller("B40-purge", "entries go before it is on the disk that they were purged"),
    Mutant {
        id: "B41",
        package: CONTROLLER,
        bug: "openraft cecb5de8: a truncation overtakes the completion of the appends before it",
        tests: Tests { programs: &["log_store"], names: &["concurrency::"] },
    },
    quorum(
        "B42",
        "openraft #1511: a leader that starts again decides before it has applied what was committed",
    ),
    quorum("B43", "KAFKA-15489: a leader that reaches no quorum goes on as the active controller"),
    control("B44", "KAFKA-15353: a proposal that was built twice has become empty and is taken"),
    replica("B01", "KIP-101: a follower falls back to its high watermark instead of comparing epochs"),
    replica("B02", "KIP-279: a follower believes the leader's end of an epoch that it does not have"),
    replica("B03", "KIP-320: a leader serves fetches of any leader epoch"),
    replica("B04", "KAFKA-7415: a new leader that has written nothing leaves no epoch behind"),
    replica("B05", "KAFKA-7128: a follower joins from the high watermark, short of the epoch start"),
    replica("B06", "a follower joins on what it said in an earlier leader epoch"),
    replica("B07", "the high watermark waits for the committed set while a larger one is proposed"),
    replica("B08", "a proposal whose answer is lost is taken back"),
    replica("B10", "KAFKA-15221: what an earlier incarnation held counts for the present one"),
    replica("B12", "KAFKA-12686: an image that says nothing new clears the proposal in flight"),
    replica("B13", "KAFKA-13091: a new committed in-sync set does not move the high watermark"),
    replica("B14", "KAFKA-15021: a follower that is shutting down holds the high watermark back"),
    replica("B19", "KAFKA-14704: a diverging follower takes over the leader's high watermark"),
    replica("B20", "KAFKA-8400: a refused fetch counts as progress"),
    replica("B23", "KAFKA-9491: a log that restarts at a new offset leaves its high watermark behind"),
    replica("B27", "KAFKA-10533: what a replica has not flushed counts as held"),
    replica("B33", "an append is acknowledged at another offset than the stored one"),
    replica("B46", "a proposal is taken back on a refusal although an earlier attempt was lost"),
    replica("B47", "the leader's log start hides a divergence below it"),
    replica("B48", "a lowered min.insync.replicas counts for the leader that the same image deposes"),
    replica("B49", "the high watermark counts what a follower has fetched instead of what it has flushed"),
    Mutant {
        id: "B50",
        package: LOG,
        bug: "the journal is emptied before its segments are synced",
        tests: on_a_faulty_disk(&["crashes_with_a_journal"]),
    },
    Mutant {
        id: "B51",
        package: LOG,
        bug: "a segment is truncated or replaced while the journal has bytes of it",
        tests: on_a_faulty_disk(&["crashes_with_a_journal"]),
    },
    coordinator(
        "G01",
        "crabka #521: a partition is assigned before its owner has given it back",
        &["a_description_names_everything"],
    ),
    coordinator(
        "G02",
        "KAFKA-16147: a partition that is being given back has no owner any more",
        &["a_partition_may_come_back"],
    ),
    coordinator(
        "G03",
        "KAFKA-19974: a partition is assigned as of an epoch that its member had before",
        &["reconciliation::tests"],
    ),
    coordinator(
        "G04",
        "KAFKA-19233: a member that joins again after a lost answer is fenced for ever",
        &["a_member_that_missed_one_answer"],
    ),
    coordinator(
        "G05",
        "nisshi #679: a classic member gets an assignment of an epoch that has passed",
        &["mixed::"],
    ),
    coordinator("G06", "nisshi #625: a second member never gets in, its id is unknown", &["table"]),
    coordinator(
        "G07",
        "librdkafka #5570: a rebalance waits for the session timeout of an id that was never received",
        &["table"],
    ),
    coordinator("G08", "KAFKA-12890: members that never sync keep a group from its assignment", &["table"]),
    coordinator(
        "G09",
        "KAFKA-9752: a new member whose client has gone keeps a rebalance from ending",
        &["table"],
    ),
    coordinator(
        "G10",
        "KAFKA-9801: a static member that restarts before the assignment gets none",
        &["static_members"],
    ),
    coordinator("G11", "KAFKA-10284: the new id of a static member is not written", &["static_members"]),
    coordinator(
        "G12",
        "Redpanda #31483: an offset that an open transaction will change expires",
        &["offsets::tests"],
    ),
    coordinator("G13", "Redpanda #31483: a transaction's offset replaces a later one", &["offsets::tests"]),
    runtime(
        "G14",
        "KAFKA-17507: a marker is answered before its offsets are visible",
        &["a_marker_is_answered"],
    ),
    coordinator("G15", "KAFKA-16371: an offset that was refused stays pending", &["offsets::tests"]),
    coordinator(
        "G16",
        "KAFKA-19163: a group is deleted although an open transaction has offsets for it",
        &["offsets::tests"],
    ),
    coordinator("G17", "KAFKA-13636: offsets expire during a rebalance", &["classic::tests::offsets"]),
    coordinator(
        "G18",
        "Redpanda #4900: a deleted group is back after a restart",
        &["classic::tests::offsets"],
    ),
    runtime("G19", "AutoMQ #163: a coordinator serves before it has read its log", &["a_shard_that_panics"]),
    runtime(
        "G20",
        "KoP #799: the partition of a group depends on a setting, not on the topic",
        &["keys_are_spread"],
    ),
    runtime("G22", "KAFKA-9065: a load loops on a compacted gap", &["a_compacted_log_with_gaps"]),
    runtime("G23", "KAFKA-20845: a rejected append is not undone in memory", &["nothing_remains_of"]),
    coordinator(
        "G24",
        "Redpanda #6423: offsets stay unstable after their transaction has ended",
        &["offsets_take_effect_with"],
    ),
    runtime(
        "G25",
        "KAFKA-20634: a deposed coordinator confirms commits that are lost",
        &["a_record_that_is_truncated"],
    ),
    coordinator(
        "G26",
        "KAFKA-18916: topics that only a regular expression matches are not watched",
        &["expressions_find_topics"],
    ),
    cleaning("G27", "KAFKA-13194: the cleaner passes the high watermark", &["the_active_segment_and"]),
    cleaning(
        "G28",
        "KAFKA-14055: a record with the key of a marker replaces the marker",
        &["a_key_like_that_of_a_marker"],
    ),
    cleaning(
        "G29",
        "KAFKA-8351: a marker is removed although an earlier segment has its records",
        &["a_marker_stays_longer"],
    ),
    cleaning(
        "G30",
        "KAFKA-17076: the last batch is removed, and the log end with it",
        &["the_log_ends_where_it_did"],
    ),
    in_log(
        "G31",
        "Redpanda #24637: an open transaction blocks compaction without an alarm",
        &["a_transaction_that_delays_compaction"],
    ),
    coordinator("G32", "KAFKA-8069: no time of expiry is read as a time that has passed", &["codec"]),
    coordinator("G33", "KAFKA-20601: a full group refuses its own static member", &["table"]),
    coordinator(
        "G34",
        "KAFKA-9885: ids that were given away get past the greatest size of a group",
        &["table"],
    ),
    coordinator("G35", "KAFKA-18672: a newer version of an offset is read in the old layout", &["codec"]),
    runtime(
        "G36",
        "Redpanda #5279: a coordinator that is not ready yet answers NOT_COORDINATOR",
        &["unknown_records_are_skipped"],
    ),
    coordinator(
        "G37",
        "KAFKA-18688: the assignor moves partitions although nothing changed",
        &["uniform_moves_nothing"],
    ),
    coordinator(
        "G38",
        "KAFKA-20254: a group whose offsets were read first cannot become a consumer group",
        &["a_simple_group"],
    ),
    cleaning(
        "G39",
        "KAFKA-8335: all batches with the sequence of a coordinator's last one are kept",
        &["the_last_batches_of_producers"],
    ),
    in_transactions(
        "T01",
        "KIP-890: a late EndTxn of an older client ends its next transaction",
        &["an_old_producers_transactions"],
    ),
    in_log("T02", "KIP-890: a late write opens a transaction that never ends", &["a_write_that_comes_after"]),
    in_log(
        "T03",
        "KAFKA-14884: an answer from before an abort counts after it",
        &["a_write_that_comes_after"],
    ),
    in_log(
        "T04",
        "KAFKA-19999: a marker that is sent again is refused for ever",
        &["a_marker_that_comes_again"],
    ),
    in_transactions(
        "T05",
        "KAFKA-20310: the previous and the next producer id are lost in a failover",
        &["a_producer_id_without_epochs"],
    ),
    in_transactions(
        "T06",
        "KAFKA-20357: the last epoch is lost in a failover, and a repeated request is fenced",
        &["late_and_repeated_requests"],
    ),
    in_transactions(
        "T07",
        "KAFKA-20785: a commit that comes after the time-out gets INVALID_TXN_STATE, which is fatal",
        &["the_end_of_a_transaction"],
    ),
    in_transactions(
        "T08",
        "KAFKA-18464: the epoch is checked before the pending end, so a producer fences itself",
        &["a_producer_id_without_epochs"],
    ),
    in_transactions(
        "T09",
        "KAFKA-18660: the old producer id is answered when its epochs are used up",
        &["a_producer_id_without_epochs"],
    ),
    in_transactions("T10", "KAFKA-19367: the end of a transaction takes two epochs", &["the_end_of"]),
    markers(
        "T12",
        "KAFKA-16352: a delivery from before a reload keeps a transaction from completing",
        &["a_marker_that_the_coordinator"],
    ),
    in_transactions(
        "T13",
        "KAFKA-10080: a late report of markers completes the next transaction",
        &["a_late_report_of_markers"],
    ),
    markers(
        "T14",
        "KAFKA-9749: a marker is not sent again after a storage error",
        &["a_marker_is_sent_again"],
    ),
    in_transactions(
        "T16",
        "KAFKA-17877: a transaction is complete before its last marker is written",
        &["a_transaction_is_committed_when"],
    ),
    in_log("T17", "KAFKA-9144: a replaced coordinator may still write markers", &["markers_of_replaced"]),
    Mutant {
        id: "T18",
        package: LOG,
        bug: "KAFKA-14055: compaction takes the keys of markers for those of records",
        tests: on_a_faulty_disk(&["cleaning::a_marker_removes"]),
    },
    cleaning(
        "T19",
        "KAFKA-13727: a partly cleaned segment keeps aborted records without their index",
        &["a_partly_cleaned_segment"],
    ),
    in_transactions(
        "T23",
        "KAFKA-19690: a stale epoch gets INVALID_TXN_STATE, which is fatal",
        &["the_end_of_a_transaction"],
    ),
    in_log("T25", "Redpanda #3036: the last stable offset is one too high", &["a_transaction_is_unstable"]),
    in_log(
        "T26",
        "Redpanda #10671: the last stable offset ignores open transactions",
        &["a_transaction_is_unstable"],
    ),
    Mutant {
        id: "T27",
        package: LOG,
        bug: "Redpanda #18852: responses to read_uncommitted consumers list aborted transactions",
        tests: LISTED_ABORTS,
    },
    Mutant {
        id: "T28",
        package: LOG,
        bug: "franz-go 1.21.4: aborted transactions are listed in the order of their markers",
        tests: LISTED_ABORTS,
    },
    Mutant {
        id: "T29",
        package: LOG,
        bug: "AutoMQ #754: the list of aborted transactions ends too early",
        tests: on_a_faulty_disk(&["model::"]),
    },
    in_transactions("T30", "Redpanda #3501: a repeated commit is refused", &["the_end_of_a_transaction"]),
    runtime(
        "T31",
        "Redpanda #21340: a marker is refused by a partition that does not know its producer",
        &["a_marker_is_answered"],
    ),
    in_transactions(
        "T32",
        "Redpanda #23131: a transaction that timed out does not fence its producer",
        &["a_transaction_ends_at_its_time_out"],
    ),
    in_transactions(
        "T36",
        "librdkafka #4849: an abort before the first add gets INVALID_TXN_STATE, which is fatal",
        &["the_end_of_a_transaction"],
    ),
    coordinator(
        "T37",
        "Redpanda #5543: a marker is not applied to a group that rebalances",
        &["a_transaction_commits_its_offsets"],
    ),
    runtime(
        "T39",
        "KAFKA-18137: state that was loaded before a resignation stays",
        &["a_record_that_is_truncated"],
    ),
];

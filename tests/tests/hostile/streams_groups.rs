//! Members of Streams groups with impossible topologies.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::streams_group_heartbeat_request::KeyValue;
use klamm_tests::streams_requests::{heartbeat, join, subtopology};

use crate::hostile::bed::Bed;
use crate::hostile::groups::incompressible;

/// The group coordinator must be running.
pub(crate) async fn send_all(bed: &mut Bed) {
    let topics = bed.topics().await;
    let ring = |count: usize| {
        let link = |n: usize| {
            subtopology(&n.to_string(), ["", &format!("r{n}"), &format!("r{}", (n + 1) % count), ""])
        };
        (0..count).map(link).collect()
    };
    let cases = [
        ("a topology with a cycle", ring(2)),
        ("a cycle of 10,000 subtopologies", ring(10_000)),
        ("100,000 subtopologies", ring(100_000)),
        (
            "a topology that writes to the offsets",
            vec![subtopology("0", ["t", "", "", "__consumer_offsets"])],
        ),
        ("a topology with an invalid name", vec![subtopology("0", ["t", "", "", "../up"])]),
    ];
    for (case, subtopologies) in cases {
        let answer = bed.answered(case, 1, &join("streams", "m", subtopologies)).await;
        bed.expect(case, &[answer.error_code], ErrorCode::StreamsInvalidTopology);
    }

    // It is valid, and takes twelve times its length in memory.
    let case = "many subtopologies with short names";
    let plain = (0..500).map(|n| subtopology(&n.to_string(), [&format!("t{n}"), "", "", ""]));
    let answer = bed.answered(case, 1, &join("plain", "m", plain.collect())).await;
    bed.expect(case, &[answer.error_code], ErrorCode::None);

    let case = "a topology that is larger than a record";
    let mut large = subtopology("0", ["t", "", "", "changelog"]);
    let text = incompressible(70 * 30_000);
    let config =
        |number: usize| KeyValue { key: "k".into(), value: text[number * 30_000..][..30_000].into() };
    large.state_changelog_topics[0].topic_configs = (0..70).map(config).collect();
    let answer = bed.answered(case, 1, &join("streams", "m", vec![large])).await;
    bed.expect(case, &[answer.error_code], ErrorCode::UnknownServerError);
    let answer = bed.answered(case, 1, &heartbeat("streams", "m", 1)).await;
    bed.expect(case, &[answer.error_code], ErrorCode::GroupIdNotFound);

    let case = "a repartition topic with two billion partitions";
    let mut wide = subtopology("0", ["t", "wide", "wide", "changelog"]);
    wide.repartition_source_topics[0].partitions = i32::MAX;
    let answer = bed.answered(case, 1, &join("streams", "m", vec![wide])).await;
    let is_reported =
        answer.status.iter().flatten().any(|status| status.status_detail.contains("Creation failed"));
    bed.expect_that(case, is_reported, || format!("{answer:?}"));
    let now = bed.topics().await;
    bed.expect_that("invalid topologies", now == topics, || format!("have created topics: {now:?}"));
}

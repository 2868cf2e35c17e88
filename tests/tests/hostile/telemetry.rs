//! Clients that push far more metrics than a broker takes.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{GetTelemetrySubscriptionsRequest, PushTelemetryRequest};

use crate::hostile::bed::Bed;

const ZSTD: i8 = 4;

pub(crate) async fn send_all(bed: &mut Bed) {
    let peak_before = bed.peak_memory();
    for (case, compression_type, metrics, code) in [
        ("metrics that unpack to 16 GiB", ZSTD, zstd_zeros(131_072), ErrorCode::TelemetryTooLarge),
        ("2 MiB of metrics", 0, vec![0; 2 << 20], ErrorCode::TelemetryTooLarge),
        ("half a million empty resources", 0, [0x0a, 0].repeat(1 << 19), ErrorCode::None),
        ("metrics that are no message", 0, vec![0xff; 100], ErrorCode::InvalidRecord),
    ] {
        let subscribed = bed.answered(case, 0, &GetTelemetrySubscriptionsRequest::default()).await;
        let request = PushTelemetryRequest {
            client_instance_id: subscribed.client_instance_id,
            subscription_id: subscribed.subscription_id,
            terminating: false,
            compression_type,
            metrics: metrics.into(),
        };
        let answer = bed.answered(case, 0, &request).await;
        bed.expect(case, &[answer.error_code], code);
    }
    let grown = bed.peak_memory().saturating_sub(peak_before);
    bed.expect_that("pushes of metrics", grown < 64 << 20, || format!("have taken {grown} bytes"));
}

/// A zstd frame with a window of 128 MiB, and blocks that each repeat a zero for 128 KiB (RFC 8878).
fn zstd_zeros(blocks: usize) -> Vec<u8> {
    let head = [0x28, 0xb5, 0x2f, 0xfd, 0, 0x88];
    let last_block = [0x03, 0, 0x10, 0];
    [&head[..], &[0x02, 0, 0x10, 0].repeat(blocks - 1), &last_block].concat()
}

//! GetTelemetrySubscriptions, PushTelemetry.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{GetTelemetrySubscriptionsRequest, PushTelemetryRequest};

use super::bed::{Bed, versions};

pub(crate) async fn is_pushed(bed: &mut Bed) {
    for version in versions::<GetTelemetrySubscriptionsRequest>() {
        let subscribed = bed.ask(version, &GetTelemetrySubscriptionsRequest::default()).await;
        assert_eq!((subscribed.error_code, subscribed.push_interval_ms), (0, 300_000));
        assert_eq!((subscribed.telemetry_max_bytes, subscribed.delta_temporality), (1 << 20, true));
        assert_eq!(subscribed.accepted_compression_types, [4, 3, 1, 2]);
        assert!(subscribed.requested_metrics.is_empty() && !subscribed.client_instance_id.is_zero());
        let again = GetTelemetrySubscriptionsRequest { client_instance_id: subscribed.client_instance_id };
        assert_eq!(bed.ask(version, &again).await.error_code, ErrorCode::ThrottlingQuotaExceeded.code());
    }
    for version in versions::<PushTelemetryRequest>() {
        let subscribed = bed.ask(0, &GetTelemetrySubscriptionsRequest::default()).await;
        for (terminating, code) in [
            (false, ErrorCode::None),
            (false, ErrorCode::ThrottlingQuotaExceeded),
            (true, ErrorCode::None),
            (true, ErrorCode::InvalidRequest),
        ] {
            let request = PushTelemetryRequest {
                client_instance_id: subscribed.client_instance_id,
                subscription_id: subscribed.subscription_id,
                terminating,
                compression_type: 0,
                // One resource without metrics.
                metrics: vec![0x0a, 0].into(),
            };
            assert_eq!(bed.ask(version, &request).await.error_code, code.code());
        }
    }
}

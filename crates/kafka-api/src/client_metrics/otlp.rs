//! Decompresses a push, and reads the gauges and sums of its `MetricsData`, a message of OpenTelemetry's protocol.
//!
//! Repeated messages are declared as bytes and decoded one at a time. Decoded as a whole, each two bytes of a push could
//! become a struct with lists of its own.

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_record::{Codec, CodecError, Decompressor};
use prost::{DecodeError, Message};

use super::series::{Labels, Series, metric_name};

/// The most data points of a push that are read, and so the most series of a client instance.
pub(super) const POINTS_MAX: usize = 1_000;
/// The most attributes of a resource, and of a data point.
const ATTRIBUTES_MAX: usize = 16;
/// The value of `AggregationTemporality` for changes since the previous push.
pub(super) const DELTA: i32 = 1;

#[derive(Message)]
pub(super) struct MetricsData {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) resource_metrics: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct ResourceMetrics {
    #[prost(message, optional, tag = "1")]
    pub(super) resource: Option<Resource>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) scope_metrics: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct Resource {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) attributes: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct ScopeMetrics {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) metrics: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct Metric {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, optional, tag = "5")]
    pub(super) gauge: Option<Sum>,
    #[prost(message, optional, tag = "7")]
    pub(super) sum: Option<Sum>,
}

/// Also reads a `Gauge`, which has only the first field.
#[derive(Message)]
pub(super) struct Sum {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) data_points: Vec<Bytes>,
    #[prost(int32, tag = "2")]
    pub(super) aggregation_temporality: i32,
    #[prost(bool, tag = "3")]
    pub(super) is_monotonic: bool,
}

#[derive(Message)]
pub(super) struct NumberDataPoint {
    #[prost(double, optional, tag = "4")]
    pub(super) as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = "6")]
    pub(super) as_int: Option<i64>,
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub(super) attributes: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(message, optional, tag = "2")]
    pub(super) value: Option<AnyValue>,
}

#[derive(Message)]
pub(super) struct AnyValue {
    #[prost(string, optional, tag = "1")]
    pub(super) string_value: Option<String>,
    #[prost(bool, optional, tag = "2")]
    pub(super) bool_value: Option<bool>,
    #[prost(int64, optional, tag = "3")]
    pub(super) int_value: Option<i64>,
    #[prost(double, optional, tag = "4")]
    pub(super) double_value: Option<f64>,
}

/// What a push contains.
#[derive(Debug, Default)]
pub(super) struct Decoded {
    /// Sorted by [`Series::key`], and distinct.
    pub(super) series: Vec<Series>,
    /// The data points that are not among the series. A metric of another type counts as one.
    pub(super) dropped: usize,
}

/// Reads the metrics of a push, which may have `bytes_max` bytes before and after decompression.
pub(super) fn decode(codec: Codec, pushed: &[u8], bytes_max: u64) -> Result<Decoded, ErrorCode> {
    if pushed.len() as u64 > bytes_max {
        return Err(ErrorCode::TelemetryTooLarge);
    }
    if pushed.is_empty() {
        return Ok(Decoded::default());
    }
    let plain = decompress(codec, pushed, bytes_max).map_err(|error| match error {
        CodecError::OutputLimit { .. } => ErrorCode::TelemetryTooLarge,
        _ => ErrorCode::InvalidRecord,
    })?;
    read(plain).map_err(|_| ErrorCode::InvalidRecord)
}

fn decompress(codec: Codec, pushed: &[u8], bytes_max: u64) -> Result<Bytes, CodecError> {
    let mut decompressor = Decompressor::new(codec, pushed, bytes_max)?;
    let mut plain = Vec::new();
    while decompressor.advance()? {
        plain.extend_from_slice(decompressor.chunk());
    }
    Ok(plain.into())
}

fn read(plain: Bytes) -> Result<Decoded, DecodeError> {
    let mut series = Vec::new();
    let mut points = 0;
    for resource_metrics in MetricsData::decode(plain)?.resource_metrics {
        let ResourceMetrics { resource, scope_metrics } = ResourceMetrics::decode(resource_metrics)?;
        let labels = with_attributes(Labels::default(), resource.unwrap_or_default().attributes)?;
        for scope in scope_metrics {
            for metric in ScopeMetrics::decode(scope)?.metrics {
                let room = POINTS_MAX.saturating_sub(points);
                points += read_metric(Metric::decode(metric)?, labels.as_ref(), room, &mut series)?;
            }
        }
    }
    series.sort_by(|a, b| a.key().cmp(&b.key()));
    series.dedup_by(|a, b| a.key() == b.key());
    Ok(Decoded { dropped: points - series.len(), series })
}

/// Adds the first `room` data points of a metric to `series`, if they are valid. Returns the number of all its points.
fn read_metric(
    metric: Metric,
    resource: Option<&Labels>,
    room: usize,
    series: &mut Vec<Series>,
) -> Result<usize, DecodeError> {
    let Some(sum) = metric.sum.or(metric.gauge) else { return Ok(1) };
    let count = sum.data_points.len();
    let Some((name, resource)) = metric_name(&metric.name).zip(resource) else { return Ok(count) };
    for point in sum.data_points.into_iter().take(room) {
        let point = NumberDataPoint::decode(point)?;
        let Some(value) = point.as_double.or(point.as_int.map(|value| value as f64)) else { continue };
        let Some(labels) = with_attributes(resource.clone(), point.attributes)? else { continue };
        series.push(Series {
            name: name.clone(),
            labels: labels.text(),
            is_counter: sum.is_monotonic,
            is_delta: sum.aggregation_temporality == DELTA,
            value,
        });
    }
    Ok(count)
}

/// `None` if the attributes are too many or too long.
fn with_attributes(mut labels: Labels, attributes: Vec<Bytes>) -> Result<Option<Labels>, DecodeError> {
    if attributes.len() > ATTRIBUTES_MAX {
        return Ok(None);
    }
    for attribute in attributes {
        let KeyValue { key, value } = KeyValue::decode(attribute)?;
        let value = value.unwrap_or_default();
        let text = (value.string_value)
            .or(value.bool_value.map(|value| value.to_string()))
            .or(value.int_value.map(|value| value.to_string()))
            .or(value.double_value.map(|value| value.to_string()));
        if !labels.add(&key, text.unwrap_or_default()) {
            return Ok(None);
        }
    }
    Ok(Some(labels))
}

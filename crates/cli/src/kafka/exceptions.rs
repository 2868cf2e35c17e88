//! The names of Kafka's exceptions, which scripts search for in the output of its tools.

use klamm_client::{ApiError, ClientError};
use klamm_protocol::ErrorCode;

/// The class and the message of the exception that Kafka's client throws for an error.
pub(super) fn exception(error: &ClientError) -> String {
    match error {
        ClientError::Api(error) => {
            format!("org.apache.kafka.common.errors.{}: {}", class(error), error.text())
        }
        error if error.is_unreachable() => {
            format!("org.apache.kafka.common.errors.TimeoutException: {error}")
        }
        error => format!("org.apache.kafka.common.KafkaException: {error}"),
    }
}

fn class(error: &ApiError) -> String {
    let irregular = match error.code {
        ErrorCode::InvalidConfig => "InvalidConfigurationException",
        ErrorCode::TopicAlreadyExists => "TopicExistsException",
        ErrorCode::RequestTimedOut => "TimeoutException",
        ErrorCode::MessageTooLarge => "RecordTooLargeException",
        ErrorCode::UnknownServerError => "UnknownServerException",
        ErrorCode::InvalidTopicException => "InvalidTopicException",
        code => return format!("{code:?}Exception"),
    };
    irregular.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_have_kafkas_names() {
        for (code, name) in [
            (ErrorCode::InvalidConfig, "InvalidConfigurationException"),
            (ErrorCode::UnknownTopicOrPartition, "UnknownTopicOrPartitionException"),
            (ErrorCode::InvalidRequest, "InvalidRequestException"),
        ] {
            let error = ApiError { code, message: Some("why".to_owned()) };
            assert_eq!(exception(&error.into()), format!("org.apache.kafka.common.errors.{name}: why"));
        }
    }
}

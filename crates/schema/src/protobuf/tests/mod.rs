//! Tests of Protobuf schemas.

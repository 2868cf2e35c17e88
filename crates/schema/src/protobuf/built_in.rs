//! The Protobuf files that a schema may import without a reference, as in Confluent's registry. Most files
//! under `google/protobuf/` come from the library `prost-reflect`, and the others are written out here.

use std::sync::LazyLock;

use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{EnumDescriptorProto, FileDescriptorProto};
use protox::file::File;

/// The file that declares `confluent.field_meta` and similar options.
pub(super) const CONFLUENT_META: &str = "confluent/meta.proto";

/// The file that declares the standard options.
pub(super) const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";

/// What the options of `descriptor.proto` have gained or changed between the library's copy and Protobuf 35.
const DESCRIPTOR_CHANGES: &str = "
    enum Edition {
        EDITION_UNKNOWN = 0; EDITION_LEGACY = 900; EDITION_PROTO2 = 998; EDITION_PROTO3 = 999;
        EDITION_2023 = 1000; EDITION_2024 = 1001; EDITION_2026 = 1002; EDITION_UNSTABLE = 9999;
        EDITION_1_TEST_ONLY = 1; EDITION_2_TEST_ONLY = 2; EDITION_99997_TEST_ONLY = 99997;
        EDITION_99998_TEST_ONLY = 99998; EDITION_99999_TEST_ONLY = 99999; EDITION_MAX = 2147483647;
    }
    message FieldOptions {
        message FeatureSupport {
            optional Edition edition_introduced = 1; optional Edition edition_deprecated = 2;
            optional string deprecation_warning = 3; optional Edition edition_removed = 4;
            optional string removal_error = 5;
        }
        optional FeatureSupport feature_support = 22;
    }
    message EnumValueOptions { optional FieldOptions.FeatureSupport feature_support = 4; }
    message FeatureSet {
        enum Utf8Validation { UTF8_VALIDATION_UNKNOWN = 0; VERIFY = 2; NONE = 3; }
        enum EnforceNamingStyle { ENFORCE_NAMING_STYLE_UNKNOWN = 0; STYLE2024 = 1; STYLE_LEGACY = 2; STYLE2026 = 3; }
        message VisibilityFeature {
            enum DefaultSymbolVisibility {
                DEFAULT_SYMBOL_VISIBILITY_UNKNOWN = 0; EXPORT_ALL = 1; EXPORT_TOP_LEVEL = 2; LOCAL_ALL = 3;
                STRICT = 4;
            }
        }
        optional EnforceNamingStyle enforce_naming_style = 7;
        optional VisibilityFeature.DefaultSymbolVisibility default_symbol_visibility = 8;
        extensions 1000 to 10000;
    }";

/// The files `google/protobuf/NAME_features.proto`, which declare the features of each language.
const LANGUAGE_FEATURES: [(&str, &str); 4] = [
    (
        "cpp",
        "extend google.protobuf.FeatureSet { optional CppFeatures cpp = 1000; }
         message CppFeatures {
             enum StringType { STRING_TYPE_UNKNOWN = 0; VIEW = 1; CORD = 2; STRING = 3; }
             enum RepeatedType { REPEATED_TYPE_UNKNOWN = 0; LEGACY = 1; PROXY = 2; }
             optional bool legacy_closed_enum = 1; optional StringType string_type = 2;
             optional bool enum_name_uses_string_view = 3; optional RepeatedType repeated_type = 4;
         }",
    ),
    (
        "java",
        "extend google.protobuf.FeatureSet { optional JavaFeatures java = 1001; }
         message JavaFeatures {
             enum Utf8Validation { UTF8_VALIDATION_UNKNOWN = 0; DEFAULT = 1; VERIFY = 2; }
             message NestInFileClassFeature {
                 enum NestInFileClass { NEST_IN_FILE_CLASS_UNKNOWN = 0; NO = 1; YES = 2; LEGACY = 3; }
             }
             optional bool legacy_closed_enum = 1; optional Utf8Validation utf8_validation = 2;
             optional bool large_enum = 3; optional bool use_old_outer_classname_default = 4;
             optional NestInFileClassFeature.NestInFileClass nest_in_file_class = 5;
         }",
    ),
    (
        "go",
        "extend google.protobuf.FeatureSet { optional GoFeatures go = 1002; }
         message GoFeatures {
             enum APILevel { API_LEVEL_UNSPECIFIED = 0; API_OPEN = 1; API_HYBRID = 2; API_OPAQUE = 3; }
             enum StripEnumPrefix {
                 STRIP_ENUM_PREFIX_UNSPECIFIED = 0; STRIP_ENUM_PREFIX_KEEP = 1;
                 STRIP_ENUM_PREFIX_GENERATE_BOTH = 2; STRIP_ENUM_PREFIX_STRIP = 3;
             }
             message OptimizeModeFeature {
                 enum OptimizeMode { OPTIMIZE_MODE_UNSPECIFIED = 0; SPEED = 1; CODE_SIZE = 2; }
             }
             optional bool legacy_unmarshal_json_enum = 1; optional APILevel api_level = 2;
             optional StripEnumPrefix strip_enum_prefix = 3;
             optional OptimizeModeFeature.OptimizeMode optimize_mode = 4;
         }",
    ),
    (
        "c_sharp",
        "extend google.protobuf.FeatureSet { optional CSharpFeatures csharp = 1004; } message CSharpFeatures {}",
    ),
];

const CONFLUENT: [(&str, &str); 4] = [
    (
        CONFLUENT_META,
        r#"package confluent; import "google/protobuf/descriptor.proto";
           message Meta {
               string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4;
           }
           message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
           extend google.protobuf.FileOptions { Meta file_meta = 1088; }
           extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
           extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
           extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
           extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#,
    ),
    (
        "confluent/type/decimal.proto",
        "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "confluent/type/variant.proto",
        "package confluent.type; message Variant { bytes metadata = 1; bytes value = 2; }",
    ),
    // Confluent's client for JavaScript uses this name for the file.
    ("confluent/types/decimal.proto", r#"import public "confluent/type/decimal.proto";"#),
];

/// The files `google/type/NAME.proto`.
const GOOGLE_TYPES: [(&str, &str); 17] = [
    (
        "calendar_period",
        "enum CalendarPeriod {
             CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4; QUARTER = 5; HALF = 6;
             YEAR = 7;
         }",
    ),
    (
        "color",
        r#"import "google/protobuf/wrappers.proto";
           message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }"#,
    ),
    ("date", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "datetime",
        r#"import "google/protobuf/duration.proto";
           message DateTime {
               int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5;
               int32 seconds = 6; int32 nanos = 7;
               oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }
           }
           message TimeZone { string id = 1; string version = 2; }"#,
    ),
    (
        "dayofweek",
        "enum DayOfWeek {
             DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4; FRIDAY = 5;
             SATURDAY = 6; SUNDAY = 7;
         }",
    ),
    ("decimal", "message Decimal { string value = 1; }"),
    (
        "expr",
        "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }",
    ),
    ("fraction", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "interval",
        r#"import "google/protobuf/timestamp.proto";
           message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }"#,
    ),
    ("latlng", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("localized_text", "message LocalizedText { string text = 1; string language_code = 2; }"),
    ("money", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    (
        "month",
        "enum Month {
             MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6; JULY = 7;
             AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12;
         }",
    ),
    (
        "phone_number",
        "message PhoneNumber {
             message ShortCode { string region_code = 1; string number = 2; }
             oneof kind { string e164_number = 1; ShortCode short_code = 2; }
             string extension = 3;
         }",
    ),
    (
        "postal_address",
        "message PostalAddress {
             int32 revision = 1; string region_code = 2; string language_code = 3; string postal_code = 4;
             string sorting_code = 5; string administrative_area = 6; string locality = 7; string sublocality = 8;
             repeated string address_lines = 9; repeated string recipients = 10; string organization = 11;
         }",
    ),
    ("quaternion", "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }"),
    ("timeofday", "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"),
];

/// Returns the text of a built-in file that the library does not have.
pub(super) fn text(name: &str) -> Option<String> {
    let language =
        name.strip_prefix("google/protobuf/").and_then(|name| name.strip_suffix("_features.proto"));
    if let Some((_, body)) = LANGUAGE_FEATURES.iter().find(|(known, _)| Some(*known) == language) {
        return Some(format!("package pb; import \"{DESCRIPTOR}\"; {body}"));
    }
    if let Some(short_name) = name.strip_prefix("google/type/").and_then(|name| name.strip_suffix(".proto")) {
        let (_, body) = GOOGLE_TYPES.iter().find(|(known, _)| *known == short_name)?;
        return Some(format!("syntax = \"proto3\"; package google.type; {body}"));
    }
    let (_, body) = CONFLUENT.iter().find(|(known, _)| *known == name)?;
    Some(format!("syntax = \"proto3\"; {body}"))
}

/// Returns the descriptor of a built-in file under `google/protobuf/`.
pub(super) fn well_known(name: &str) -> Option<FileDescriptorProto> {
    static UPDATED: LazyLock<Option<FileDescriptorProto>> = LazyLock::new(|| {
        let mut file = from_library(DESCRIPTOR)?;
        update_descriptor(&mut file);
        Some(file)
    });
    if name == DESCRIPTOR { UPDATED.clone() } else { from_library(name) }
}

fn from_library(name: &str) -> Option<FileDescriptorProto> {
    let file = DescriptorPool::global().get_file_by_name(name)?;
    Some(FileDescriptorProto { source_code_info: None, ..file.file_descriptor_proto().clone() })
}

fn update_descriptor(file: &mut FileDescriptorProto) {
    fn replace(enums: &mut Vec<EnumDescriptorProto>, changed: Vec<EnumDescriptorProto>) {
        enums.retain(|old| changed.iter().all(|new| new.name != old.name));
        enums.extend(changed);
    }
    let changes = File::from_source(DESCRIPTOR, DESCRIPTOR_CHANGES).expect("the text is valid");
    let changes = FileDescriptorProto::from(changes);
    replace(&mut file.enum_type, changes.enum_type);
    for changed in changes.message_type {
        let Some(message) = file.message_type.iter_mut().find(|old| old.name == changed.name) else {
            continue;
        };
        replace(&mut message.enum_type, changed.enum_type);
        message.field.extend(changed.field);
        message.nested_type.extend(changed.nested_type);
        if !changed.extension_range.is_empty() {
            message.extension_range = changed.extension_range;
        }
    }
}

#[cfg(test)]
pub(super) fn names() -> Vec<String> {
    let google = GOOGLE_TYPES.iter().map(|(name, _)| format!("google/type/{name}.proto"));
    let features = LANGUAGE_FEATURES.iter().map(|(name, _)| format!("google/protobuf/{name}_features.proto"));
    google.chain(features).chain(CONFLUENT.iter().map(|(name, _)| (*name).to_owned())).collect()
}

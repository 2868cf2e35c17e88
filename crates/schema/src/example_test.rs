//! A generated example shows every field, and its own schema encodes it.

use crate::json::Json;
use crate::{Framed, References, Schema, SchemaFormat, SchemaId};

/// The texts in these tests have `'` for `"`.
fn parse(format: SchemaFormat, text: &str) -> Schema {
    Schema::parse(format, &text.replace('\'', "\""), &References::new()).unwrap()
}

fn encodable_example(schema: &Schema, message: Option<&str>) -> String {
    let example = schema.example(message).unwrap();
    schema.encode(&example, message).unwrap_or_else(|error| panic!("{example}: {error}"));
    Json::parse(&example).unwrap().compact().replace('"', "'")
}

#[test]
fn avro_fills_optional_fields_and_ends_recursion() {
    let schema = "{'type':'record','name':'Order','fields':[
        {'name':'id','type':{'type':'string','logicalType':'uuid'}},
        {'name':'note','type':['null','string']},
        {'name':'size','type':{'type':'enum','name':'Size','symbols':['S','L']}},
        {'name':'price','type':{'type':'bytes','logicalType':'decimal','precision':2,'scale':2}},
        {'name':'at','type':['null',{'type':'long','logicalType':'timestamp-millis'}]},
        {'name':'hash','type':{'type':'fixed','name':'Hash','size':2}},
        {'name':'weights','type':{'type':'map','values':'double'}},
        {'name':'parent','type':['null','Order']},
        {'name':'parts','type':{'type':'array','items':'Order'}}]}";
    assert_eq!(
        encodable_example(&parse(SchemaFormat::Avro, schema), None),
        "{'id':'123e4567-e89b-42d3-a456-426614174000','note':'text','size':'S','price':'0.00',\
         'at':'2026-01-31T12:30:00Z','hash':'0x0000','weights':{'key':1.5},'parent':null,'parts':[]}"
    );
    for of in [
        "{'type':'int','logicalType':'date'}",
        "{'type':'int','logicalType':'time-millis'}",
        "{'type':'long','logicalType':'local-timestamp-micros'}",
        "{'type':'fixed','name':'D','size':12,'logicalType':'duration'}",
        "{'type':'bytes','logicalType':'big-decimal'}",
        "'bytes'",
    ] {
        encodable_example(&parse(SchemaFormat::Avro, of), None);
    }
}

#[test]
fn protobuf_fills_one_field_of_a_oneof_and_names_the_message_of_a_record() {
    let schema = "syntax = 'proto3'; package shop;
        import 'google/protobuf/timestamp.proto'; import 'google/protobuf/wrappers.proto';
        import 'google/protobuf/duration.proto'; import 'google/protobuf/any.proto';
        import 'google/type/date.proto';
        enum Size { NONE = 0; SMALL = 1; }
        message Other { bytes data = 1; google.protobuf.Duration took = 2; google.protobuf.Any any = 3; }
        message Order {
          int64 order_id = 1; Size size = 2; oneof payment { string card = 3; string account = 4; }
          map<int32, bool> flags = 5; repeated Order parts = 6; Order parent = 7; optional float weight = 8;
          google.protobuf.Timestamp at = 9; google.protobuf.StringValue note = 10; google.type.Date day = 11;
        }";
    let schema = parse(SchemaFormat::Protobuf, schema);
    assert_eq!(encodable_example(&schema, None), "{'data':'AQI=','took':'PT1H30M'}");
    assert_eq!(
        encodable_example(&schema, Some("Order")),
        "{'order_id':1,'size':'SMALL','card':'text','flags':{'1':true},'parts':[],'weight':1.5,\
         'at':'2026-01-31T12:30:00Z','note':'text','day':'2026-01-31'}"
    );
    assert_eq!(schema.example(Some("Missing")), None);
    let data = schema.encode("{}", Some("Order")).unwrap();
    let framed = Framed { schema: SchemaId::Number(1), indexes: &data, data: None };
    assert_eq!(schema.message_of(&framed).as_deref(), Some("shop.Order"));
}

#[test]
fn json_schema_follows_references_bounds_and_samples() {
    let schema = "{'type':'object','required':['id','free'],'allOf':[{'properties':{'id':{'multipleOf':7}}}],
        'properties':{
        'id':{'type':'integer','minimum':100},
        'share':{'type':'number','exclusiveMinimum':0,'exclusiveMaximum':1},
        'code':{'type':'string','minLength':6},
        'country':{'type':'string','pattern':'^[A-Z]{2}$','examples':['AT']},
        'state':{'enum':[null,'new']},
        'at':{'oneOf':[{'type':'null'},{'type':'string','format':'date-time'}]},
        'lines':{'type':'array','minItems':2,'items':{'$ref':'#/definitions/line'}},
        'parent':{'$ref':'#'},
        'never':false},
        'definitions':{'line':{'properties':{'gift':{'type':['null','boolean']}}}}}";
    assert_eq!(
        encodable_example(&parse(SchemaFormat::Json, schema), None),
        "{'id':105,'share':0.5,'code':'textte','country':'AT','state':'new','at':'2026-01-31T12:30:00Z',\
         'lines':[{'gift':true},{'gift':true}],'free':'text'}"
    );
}

#[test]
fn types_that_double_at_each_level_give_a_small_example_or_none() {
    let avro = (0..20).fold("'int'".to_owned(), |inner, level| {
        let second = if level == 0 { inner.clone() } else { format!("'T{}'", level - 1) };
        format!("{{'type':'record','name':'T{level}','fields':[{{'name':'a','type':{inner}}},{{'name':'b','type':{second}}}]}}")
    });
    assert_eq!(parse(SchemaFormat::Avro, &avro).example(None), None);
    let messages = (0..40).map(|level| format!("message T{level} {{ T{0} a = 1; T{0} b = 2; }}", level + 1));
    let protobuf = format!("syntax = 'proto3'; {} message T40 {{}}", messages.collect::<String>());
    assert!(encodable_example(&parse(SchemaFormat::Protobuf, &protobuf), None).len() < 100_000);
    let json = parse(SchemaFormat::Json, "{'type':'array','minItems':1000000000}");
    assert!(json.example(None).unwrap().len() < 100_000);
}

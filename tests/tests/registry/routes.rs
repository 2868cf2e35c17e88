//! Every route of the API, with its parameters and the shape of its response. The rules behind the routes have unit
//! tests in `klamm-registry`.

use klamm_tests::steps;
use serde_json::{Value, json};

use crate::registry::harness::{Api, numbered_schema, one_node, start};

const PROTO: &str = "syntax = \"proto3\";\npackage shop;\n\nmessage Order {\n  int32 id = 1;\n}\n";

/// The error code of a request, whose response must have the status of that code and no further field.
async fn refusal(api: &Api, request: &str, body: Option<Value>) -> u64 {
    let (method, path) = request.split_once(' ').unwrap();
    let reply = api.call(method, path, body.as_ref()).await.unwrap();
    assert!(reply.code().to_string().starts_with(&reply.status.to_string()), "{request}: {reply:?}");
    assert_eq!(reply.body.as_object().unwrap().keys().collect::<Vec<_>>(), ["error_code", "message"]);
    reply.code()
}

/// Sends each request without a body, in order, and compares the response.
async fn expect(api: &Api, steps: &[(&str, Value)]) {
    for (request, expected) in steps {
        let (method, path) = request.split_once(' ').unwrap();
        let reply = api.call(method, path, None).await.unwrap();
        assert_eq!((reply.status, &reply.body), (200, expected), "{request}");
    }
}

#[tokio::test]
async fn every_route_responds_as_clients_expect() {
    let cluster = start(one_node()).await;
    let api = Api::of(&cluster, cluster.ids().next().unwrap());
    steps!(&api;
        an_empty_registry,
        versions_and_ids,
        lists_and_deletions,
        refusals,
        compatibility_and_config,
        modes_and_contexts,
        protobuf_with_references,
        metadata_and_tags,
        crate::registry::security::references_are_not_fetched_and_large_bodies_and_web_pages_are_refused,
    );
}

async fn an_empty_registry(api: &Api) {
    let steps = [
        ("GET /", json!({})),
        ("GET /schemas/types", json!(["AVRO", "JSON", "PROTOBUF"])),
        ("GET /schemas", json!([])),
        ("GET /subjects", json!([])),
        ("GET /contexts", json!(["."])),
        ("GET /config", json!({"compatibilityLevel": "BACKWARD"})),
        ("GET /mode", json!({"mode": "READWRITE"})),
    ];
    expect(api, &steps).await;
    assert!(api.get("/").await.head.contains("content-type: application/vnd.schemaregistry.v1+json"));
    assert!(api.get("/v1/metadata/id").await.ok()["scope"]["clusters"]["kafka-cluster"].is_string());
    assert!(api.get("/v1/metadata/version").await.ok()["version"].is_string());
}

/// Leaves the subject `a/b` with the ids 1 and 2, and `c` with the id 1.
async fn versions_and_ids(api: &Api) {
    let text = numbered_schema(1)["schema"].clone();
    let registered = api.register("a%2Fb", &numbered_schema(1)).await.ok();
    let guid = registered["guid"].as_str().unwrap();
    assert_eq!(
        registered,
        json!({"id": 1, "version": 1, "guid": guid, "schemaType": "AVRO", "schema": text})
    );
    api.register("a%2Fb", &numbered_schema(2)).await.ok();
    api.register("c", &numbered_schema(1)).await.ok();

    let by_id = json!({"guid": guid, "schemaType": "AVRO", "schema": text});
    let mut version = registered.clone();
    version["subject"] = json!("a/b");
    let bare: Value = serde_json::from_str(text.as_str().unwrap()).unwrap();
    assert_eq!(api.post("/subjects/a%2Fb?normalize=False", &numbered_schema(1)).await.ok(), version);
    assert_eq!(api.get("/schemas/ids/1?fetchMaxId=true").await.ok()["maxId"], 2);
    assert_eq!(api.get("/subjects/a%2Fb/versions/latest").await.ok()["id"], 2);
    assert_eq!(api.get("/subjects/a%2Fb/versions/-1").await.ok()["id"], 2);
    let steps = [
        ("GET /schemas/ids/1", by_id.clone()),
        ("GET /schemas/ids/1?subject=other&format=serialized", by_id.clone()),
        ("GET /schemas/ids/1/schema", bare.clone()),
        ("GET /schemas/ids/1/subjects", json!(["a/b", "c"])),
        ("GET /schemas/ids/1/versions?offset=1", json!([{"subject": "c", "version": 1}])),
        (&format!("GET /schemas/guids/{guid}"), by_id),
        (&format!("GET /schemas/guids/{guid}/ids"), json!([{"context": ".", "id": 1}])),
        ("GET /subjects/a%2Fb/versions/1", version.clone()),
        ("GET /subjects/a%2Fb/versions/1/schema", bare),
        ("GET /schemas?limit=1", json!([version])),
    ];
    expect(api, &steps).await;
    let latest = api.get("/schemas?latestOnly=true&subjectPrefix=a").await.ok();
    assert_eq!(json!([latest[0]["id"], latest[1]]), json!([2, null]));
}

/// Leaves `a/b` with version 1, and version 2 soft-deleted.
async fn lists_and_deletions(api: &Api) {
    let steps = [
        ("GET /subjects/", json!(["a/b", "c"])),
        ("GET /subjects?offset=1&limit=-1", json!(["c"])),
        ("GET /subjects?subjectPrefix=a%2F", json!(["a/b"])),
        ("DELETE /subjects/a%2Fb/versions/latest", json!(2)),
        ("DELETE /subjects/c", json!([1])),
        ("GET /subjects", json!(["a/b"])),
        ("GET /subjects?deleted=true", json!(["a/b", "c"])),
        ("GET /subjects?deletedOnly=true", json!(["c"])),
        ("GET /subjects/a%2Fb/versions", json!([1])),
        ("GET /subjects/a%2Fb/versions?deleted=True", json!([1, 2])),
        ("GET /subjects/a%2Fb/versions?deletedOnly=true", json!([2])),
        ("GET /schemas/ids/1/subjects", json!(["a/b"])),
        ("GET /schemas/ids/1/subjects?deleted=true", json!(["a/b", "c"])),
        ("DELETE /subjects/c?permanent=true", json!([1])),
        ("GET /subjects?deleted=true", json!(["a/b"])),
    ];
    expect(api, &steps).await;
    assert_eq!(api.get("/subjects/a%2Fb/versions/2?deleted=true").await.ok()["deleted"], true);
    assert_eq!(api.post("/subjects/a%2Fb?deleted=true", &numbered_schema(2)).await.ok()["version"], 2);
}

async fn refusals(api: &Api) {
    for (request, body, code) in [
        ("GET /associations/resources/-/t", None, 404),
        ("PUT /subjects", None, 405),
        ("GET /subjects?limit=many", None, 400),
        ("GET /subjects/c/versions", None, 40401),
        ("DELETE /config/c", None, 40401),
        ("GET /subjects/a%2Fb/versions/2", None, 40402),
        ("GET /schemas/ids/-1", None, 40403),
        ("GET /schemas/guids/none", None, 40403),
        ("POST /subjects/a%2Fb", Some(numbered_schema(2)), 40403),
        ("DELETE /subjects/a%2Fb?permanent=true", None, 40405),
        ("DELETE /subjects/a%2Fb/versions/2", None, 40406),
        ("DELETE /subjects/a%2Fb/versions/1?permanent=true", None, 40407),
        ("GET /config/c", None, 40408),
        ("GET /mode/c", None, 40409),
        ("POST /subjects/c/versions", None, 42201),
        ("POST /subjects/c/versions", Some(json!({"schema": {"type": "int"}})), 42201),
        ("GET /subjects/a%2Fb/versions/0", None, 42202),
        ("PUT /config", Some(json!({"compatibility": "SIDEWAYS"})), 42203),
        ("PUT /mode", Some(json!({"mode": "OPEN"})), 42204),
        ("PUT /mode", Some(json!({"mode": "IMPORT"})), 42205),
        ("POST /subjects/a%0Ab/versions", Some(numbered_schema(1)), 42208),
    ] {
        assert_eq!(refusal(api, request, body).await, code, "{request}");
    }
    // Clients match these.
    assert_eq!(api.get("/schemas/ids/9").await.body["message"], "Schema 9 not found");
    assert_eq!(api.get("/subjects/c/versions/1").await.body["message"], "Subject 'c' not found.");
    assert_eq!(api.get("/subjects/a%2Fb/versions/9").await.body["message"], "Version 9 not found.");
    assert_eq!(api.delete("/subjects/a%2Fb/versions/2?permanent=true").await.ok(), 2);
}

async fn compatibility_and_config(api: &Api) {
    let int = json!({"schema": "\"int\""});
    let check = "/compatibility/subjects/a%2Fb/versions";
    assert_eq!(api.post(check, &numbered_schema(3)).await.ok(), json!({"is_compatible": true}));
    assert_eq!(api.post(&format!("{check}/1"), &int).await.ok(), json!({"is_compatible": false}));
    let verbose = api.post(&format!("{check}/latest?verbose=true"), &int).await.ok();
    assert!(verbose["messages"][0].as_str().unwrap().contains("version 1"), "{verbose}");
    assert_eq!(refusal(api, "POST /subjects/a%2Fb/versions", Some(int.clone())).await, 409);
    assert_eq!(api.post("/subjects/a%2Fb/versions?force=true", &int).await.ok()["version"], 2);

    let change = json!({"compatibility": "full_transitive", "normalize": null});
    assert_eq!(api.put("/config", &change).await.ok(), json!({"compatibility": "FULL_TRANSITIVE"}));
    assert_eq!(api.put("/config/c", &json!({"alias": "a/b"})).await.ok(), json!({"alias": "a/b"}));
    let level = json!({"compatibilityLevel": "FULL_TRANSITIVE"});
    let steps = [
        ("GET /config/d?defaultToGlobal=true", level.clone()),
        ("GET /subjects/c/versions", json!([1, 2])),
        ("DELETE /config", level),
        ("DELETE /config/c", json!({"alias": "a/b", "compatibilityLevel": "BACKWARD"})),
    ];
    expect(api, &steps).await;
}

async fn modes_and_contexts(api: &Api) {
    let import = json!({"mode": "IMPORT"});
    assert_eq!(api.put("/contexts/.x/mode", &import).await.ok(), import);
    let body = json!({"schema": "\"long\"", "id": 50, "version": 7});
    let imported = api.post("/contexts/x/subjects/s/versions", &body).await.ok();
    assert_eq!(json!([imported["id"], imported["version"]]), json!([50, 7]));
    assert_eq!(refusal(api, "GET /schemas/ids/50", None).await, 40403);
    assert_eq!(refusal(api, "DELETE /contexts/.x", None).await, 42211);
    let steps = [
        ("GET /contexts", json!([".", ".x"])),
        ("GET /mode/:.x:", import.clone()),
        ("GET /mode/:.x:s?defaultToGlobal=true", import.clone()),
        ("GET /mode", json!({"mode": "READWRITE"})),
        ("GET /subjects", json!([":.x:s", "a/b"])),
        ("GET /contexts/.x/subjects", json!([":.x:s"])),
        ("GET /contexts/./subjects", json!(["a/b"])),
        ("GET /contexts/.x/schemas/ids/50/schema", json!("long")),
        ("GET /schemas/ids/50/schema?subject=s", json!("long")),
        ("GET /schemas/ids/50/schema?subject=%3A.x%3A", json!("long")),
        ("DELETE /mode/:.x:?recursive=true", import),
        ("DELETE /subjects/:.x:s", json!([7])),
        ("DELETE /contexts/.x/subjects/s?permanent=true", json!([7])),
    ];
    expect(api, &steps).await;
    assert_eq!(api.delete("/contexts/.x").await.status, 204);
    assert_eq!(api.get("/contexts").await.ok(), json!(["."]));
}

async fn protobuf_with_references(api: &Api) {
    let order = json!({"schemaType": "PROTOBUF", "schema": PROTO});
    let order_id = api.register("order.proto", &order).await.ok()["id"].clone();
    let text =
        "syntax = \"proto3\"; import \"order.proto\"; message Cart { repeated shop.Order orders = 1; }";
    let references = json!([{"name": "order.proto", "subject": "order.proto", "version": 1}]);
    let cart = json!({"schemaType": "PROTOBUF", "schema": text, "references": references});
    let id = api.register("cart", &cart).await.ok()["id"].clone();
    let stored = api.get(&format!("/schemas/ids/{id}")).await.ok();
    assert_eq!((&stored["schemaType"], &stored["references"]), (&json!("PROTOBUF"), &references));
    assert_eq!(api.get("/subjects/order.proto/versions/1/referencedby").await.ok(), json!([id]));
    assert_eq!(refusal(api, "DELETE /subjects/order.proto", None).await, 42206);

    // Python's serializer reads and registers descriptors.
    let serialized = api.get(&format!("/schemas/ids/{order_id}?format=serialized")).await.ok();
    assert!(!serialized["schema"].as_str().unwrap().contains("message "), "{serialized}");
    assert_eq!(api.register("order.proto", &serialized).await.ok()["id"], order_id);
}

async fn metadata_and_tags(api: &Api) {
    for number in 1..=2 {
        let mut body = numbered_schema(number);
        body["metadata"] = json!({"properties": {"major": number.to_string(), "team": "t"}});
        api.register("m", &body).await.ok();
    }
    assert_eq!(api.get("/subjects/m/metadata?key=team&value=t").await.ok()["version"], 2);
    assert_eq!(api.get("/subjects/m/metadata?key=team&key=major&value=t&value=1").await.ok()["version"], 1);
    assert_eq!(refusal(api, "GET /subjects/m/metadata?key=major&value=3", None).await, 40403);

    let tags = json!([{"schemaEntity": {"entityPath": "R.name", "entityType": "sr_field"}, "tags": ["PII"]}]);
    let rules = json!({"domainRules": [{"name": "mask", "type": "CEL_FIELD", "tags": ["PII"]}]});
    let change = json!({"tagsToAdd": tags, "rulesToMerge": rules});
    let tagged = api.post("/subjects/m/versions/2/tags", &change).await.ok();
    assert_eq!((&tagged["version"], &tagged["metadata"]["tags"]), (&json!(3), &json!({"R.name": ["PII"]})));
    assert_eq!(tagged["ruleSet"]["domainRules"][0]["name"], "mask");
    let change = json!({"newVersion": 4, "tagsToRemove": tags, "rulesToRemove": ["mask"]});
    let plain = api.post("/subjects/m/versions/latest/tags", &change).await.ok();
    assert_eq!(json!([plain["version"], plain["metadata"]["tags"], plain["ruleSet"]]), json!([4, null, {}]));
}

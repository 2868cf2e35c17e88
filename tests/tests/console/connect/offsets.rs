//! What the forms for offsets and for an import refuse. `real_worker.rs` shows that they have their effect.

use serde_json::json;

use super::mock::{PIN, PLUGIN, Worker};
use super::{User, assert_has};
use crate::console::forms::{between, unescaped};

/// The sink `archive` has the offset 1 in a topic with three records.
pub(super) async fn only_what_is_shown_is_changed(anna: &User<'_>, worker: &Worker) {
    worker.state.lock().received.clear();
    let sink = "/connector/offsets/move?name=archive";
    let (preview, refused) = anna.change(sink, &[("to", "earliest")]).await;
    assert_has(&preview, &["Stop it first", " disabled>", "copies 1 record again"]);
    assert_has(&refused.body, &["must be in the STOPPED state"]);
    assert_has(&anna.post(sink, &[("to", "latest")]).await.body, &["never copy 2 records"]);
    assert_has(
        &anna.post(sink, &[("to", "latest"), ("topic", "other")]).await.body,
        &["does not read other"],
    );

    worker.add("feed", json!({"file": "a", "pin": PIN}));
    let offset =
        |file: &str, position: u64| json!({"partition": {"file": file}, "offset": {"position": position}});
    let hidden = format!("a?{PIN}");
    worker.state.lock().offsets.insert("feed".to_owned(), vec![offset(&hidden, 1), offset("b", 5)]);
    worker.state.lock().states.insert("feed".to_owned(), "STOPPED");
    let source = "/connector/offsets/edit?name=feed";
    let form = anna.get(source).await.body;
    let text =
        unescaped(between(&form, "<textarea", "</textarea>").next().unwrap().split_once('>').unwrap().1);
    for (typed, problem) in [
        (text.clone(), "offsets already"),
        (text.replace("\"b\"", "\"b********\""), "write the secret"),
        (text.replace("\"b\"", "\"a?********\""), "given twice"),
        (text.replace("\"offset\"", "\"ofset\""), "with null as the offset"),
    ] {
        assert_has(&anna.post(source, &[("json", &typed)]).await.body, &[problem]);
    }
    let (_, saved) = anna.change(source, &[("json", &text.replace(": 1", ": 9007199254740993"))]).await;
    assert_eq!(saved.status, 303, "{}", saved.body);
    assert_eq!(worker.state.lock().offsets["feed"], [offset("b", 5), offset(&hidden, 9_007_199_254_740_993)]);

    let document = json!({"name": "feed", "connector.class": PLUGIN, "batch.size": "x"}).to_string();
    let wrong = anna.post("/connect/import", &[("json", &document)]).await.body;
    assert_has(&wrong, &["batch.size: Not a number", "file: Missing required"]);
    let document = document.replace("batch.size", "file");
    let replacing = anna.post("/connect/import", &[("json", &document)]).await.body;
    assert_has(&replacing, &["The connector feed exists", "&quot;pin&quot;:null"]);
    worker.state.lock().received.clear();
    anna.get(&format!("/connect/import?preview&json={}", crate::console::browser::encoded(&document))).await;
    assert_eq!(worker.state.lock().received, [""; 0], "a link makes no plug-in run");
    worker.state.lock().connectors.remove("feed");
}

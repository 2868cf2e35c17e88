//! Compares the log's own definitions of topic settings with the table that replaces them.

use klamm_config::{Scope, check_dynamic_server, check_topic};

use super::definitions::definitions;
use super::*;

#[test]
fn both_definitions_agree_on_generated_values() {
    let values = generated_values(5_000);
    assert!(public_settings().map(|setting| setting.name).eq(definitions().iter().map(|def| def.name)));
    for def in definitions() {
        assert_eq!(def.value_in(&LogConfig::default()), def.default);
        let synonyms = topic_synonyms(def.name).iter().map(|one| (one.name, one.factor));
        assert!(synonyms.eq(def.broker_synonyms.iter().map(|one| (one.name, one.millis))));
        for value in &values {
            let old = |scale| {
                let mut config = LogConfig::default();
                def.set_scaled(&mut config, value, scale).ok().map(|()| config)
            };
            assert_eq!(config(&[(def.name, value)]).ok(), old(1), "{}={value:?}", def.name);
            assert_eq!(check_topic(def.name, value).is_ok(), old(1).is_some(), "{}={value:?}", def.name);
            for &Synonym { name, factor } in topic_synonyms(def.name) {
                let properties = [(name.to_owned(), value.clone())].into();
                assert_eq!(
                    LogConfig::from_broker_properties(&properties).ok(),
                    old(factor),
                    "{name}={value:?}"
                );
                let row = Table::Server.find(name).unwrap();
                let passed_both =
                    row.scope != Scope::ReadOnly && row.parse(value).is_ok() && old(factor).is_some();
                assert_eq!(check_dynamic_server(name, value, false).is_ok(), passed_both, "{name}={value:?}");
            }
        }
    }
}

//! The steps in which Klamm takes over the writes: as planned, and after the loss of the source.

use klamm_client::OffsetSpec;

use super::driver::{assert_each_once, sent, values};
use super::site::Site;

const PRODUCERS_PER_DRIVER: usize = 500;
/// So many producers run at a time, since each of librdkafka's waits for its id.
const PRODUCERS_AT_ONCE: usize = 50;

pub(super) async fn stop_waits_for_an_open_transaction(site: &mut Site) {
    site.drivers[0].run("begin java; send java orders 0 open 5; flush").await;
    site.until_copied("orders").await;
    site.until("stop names the transaction", async || {
        let refused = site.mirror.output(&["stop", "orders", "--timeout", "3"]).await;
        assert_ne!(refused.code, Some(0));
        if refused.stderr.contains("transaction") { Ok(()) } else { Err(refused.stderr) }
    })
    .await;
    for driver in &mut site.drivers {
        let visible = values(&driver.read(&site.copy.bootstrap, "orders", 0).await);
        assert!(!visible.contains(&"open-0".to_owned()), "{} reads an open transaction", driver.name);
    }

    site.drivers[0].run("commit java").await;
    site.orders.extend(sent("open", 5));
    // `stop` must copy these last offsets itself.
    for driver in &mut site.drivers {
        let name = driver.name;
        let read = driver.run(&format!("connect {}; consume {name} orders 77", site.source.bootstrap)).await;
        site.consumed.get_mut(name).unwrap().extend(read);
    }
    let stopped = site.mirror.output(&["stop", "orders", "--timeout", "120"]).await;
    assert_eq!(stopped.code, Some(0), "{}{}", stopped.stdout, stopped.stderr);
    site.until_copied("orders").await;
}

/// Both clusters count their producer ids from 0, and the log has batches of the source's first ones.
pub(super) async fn a_thousand_new_producers_lose_nothing(site: &mut Site) {
    for driver in &mut site.drivers {
        let name = driver.name;
        driver.run(&format!("connect {}", site.copy.bootstrap)).await;
        let producers: Vec<_> = sent(&format!("new-{name}"), PRODUCERS_PER_DRIVER).collect();
        for group in producers.chunks(PRODUCERS_AT_ONCE) {
            for (place, producer) in group.iter().enumerate() {
                let partition = place % 2;
                driver
                    .run(&format!("start {producer} none; send {producer} orders {partition} {producer} 2"))
                    .await;
                site.orders.extend(sent(producer, 2));
            }
            driver.run("flush").await;
            for producer in group {
                driver.run(&format!("close {producer}")).await;
            }
        }
        // The application keeps its transactional id.
        driver.run(&format!("close {name}; start {name} lz4 transactional")).await;
        site.orders.extend(sent(&format!("moved-{name}"), 5));
        driver.run(&format!("begin {name}; send {name} orders 0 moved-{name} 5; flush; commit {name}")).await;
        // The marker is written after the commit returns, and before the producer can go on.
        driver.run(&format!("begin {name}; send {name} orders 0 aborted 5; flush; abort {name}")).await;
    }
    for driver in &mut site.drivers {
        let read = driver.run("read orders 0; read orders 1").await;
        assert_each_once(driver.name, values(&read), site.orders.clone());
    }
}

pub(super) async fn groups_skip_and_repeat_nothing(site: &mut Site) {
    for driver in &mut site.drivers {
        let name = driver.name;
        let mut read = site.consumed[name].clone();
        read.extend(driver.run(&format!("consume {name} orders {}", site.orders.len() - read.len())).await);
        assert_each_once(name, values(&read), site.orders.clone());
    }
}

pub(super) async fn force_leaves_no_reader_blocked(site: &mut Site) {
    site.create("torn", 1, 3, &[]).await;
    site.source.append("torn", "before", 3).await;
    for driver in &mut site.drivers {
        let id = format!("torn-{}", driver.name);
        driver.run(&format!("connect {}; start {id} zstd transactional", site.source.bootstrap)).await;
        driver.run(&format!("begin {id}; send {id} torn 0 open 5; flush")).await;
    }
    site.source.append("torn", "behind", 3).await;
    site.until_copied("torn").await;
    let end = site.copy.offset("torn", OffsetSpec::Latest).await;
    for id in site.kafka.ids() {
        site.kafka.kill(id).unwrap();
    }

    let forced = site.mirror.output(&["stop", "torn", "--force", "--yes", "--json"]).await;
    assert_eq!(forced.code, Some(0), "{}{}", forced.stdout, forced.stderr);
    let line: serde_json::Value = forced.stdout.trim().parse().unwrap();
    assert_eq!(line["aborted_producers"].as_array().map(Vec::len), Some(2), "{line}");
    assert_eq!(line["end_offset"], end, "{line}");
    assert_eq!(line["missing_from"], 3, "{line}");
    site.copy.append("torn", "after", 3).await;
    let expected: Vec<_> = ["before", "behind", "after"].iter().flat_map(|prefix| sent(prefix, 3)).collect();
    for driver in &mut site.drivers {
        assert_eq!(values(&driver.read(&site.copy.bootstrap, "torn", 0).await), expected);
    }
}

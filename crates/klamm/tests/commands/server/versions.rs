//! `klamm cluster versions` with a dedicated controller.

use crate::fixture::{klamm, ports, server, spawn_node, wait_for};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn brokers_and_controllers_show_their_version_and_a_dead_controller_shows_none() {
    let dir = tempfile::tempdir().unwrap();
    let [of_controller, of_broker] = ports().map(|port| format!("127.0.0.1:{port}"));
    let start = |id: &str, role: &str, listener: String| {
        let command = server(&[
            ("node.id", id),
            ("process.roles", role),
            ("listeners", &listener),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", &format!("1@{of_controller}")),
            ("klamm.cluster.id", "versions"),
            ("log.dirs", dir.path().join(id).to_str().unwrap()),
            ("klamm.admin.listener", "none"),
        ]);
        spawn_node(command, &dir.path().join(format!("{id}.log")))
    };
    let controller = start("1", "controller", format!("CONTROLLER://{of_controller}"));
    let _broker = start("2", "broker", format!("PLAINTEXT://{of_broker}"));
    let prints = |verb: &str, text: &str| {
        wait_for(text, || {
            let output =
                klamm().args(["cluster", verb, "--json", "--bootstrap-server", &of_broker]).output().unwrap();
            output.status.success()
                && String::from_utf8([output.stdout, output.stderr].concat()).unwrap().contains(text)
        });
    };
    prints(
        "versions",
        &format!(r#"{{"node":1,"roles":["controller"],"version":"{VERSION}","active":true}}"#),
    );
    prints("versions", &format!(r#"{{"node":2,"roles":["broker"],"version":"{VERSION}","active":true}}"#));
    prints("upgrade", "there is nothing to upgrade");

    drop(controller);
    prints("versions", r#"{"node":1,"roles":["controller"],"version":null,"active":false}"#);
    prints("upgrade", "could not check the version of node 1 (down)");
}

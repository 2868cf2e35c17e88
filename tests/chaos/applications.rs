//! The image as application developers use it: through Testcontainers, in compose files that were written for other
//! images, and as a client of `klamm dev`.

mod compose_files;
mod modules;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use klamm_tests::containers::{self, BRIDGE_ADDRESS, Builder, Deployment, Engine};
use klamm_tests::node_process::binary;
use klamm_tests::process::Process;
use klamm_tests::skip;
use klamm_tests::tools::{ToolError, workspace};

use modules::Modules;

fn install() -> Result<Modules, ToolError> {
    containers::available()?;
    containers::install_bases()?;
    Modules::install()
}

#[ignore = "wants root and Debian's container engine; takes five minutes"]
#[test]
fn the_image_serves_testcontainers_and_the_compose_files_of_other_images() {
    let test = "the_image_serves_testcontainers_and_the_compose_files_of_other_images";
    let Some(modules) = skip::unless(test, install()) else { return };
    let engine = Engine::start_with_bridge().unwrap();
    let deployment = Deployment::build_on(engine, &Builder::Program(binary().unwrap())).unwrap();
    let engine = deployment.engine();
    let mut failures = modules.run(engine);
    failures.extend(compose_files::run(engine));
    failures.extend(reach_a_local_cluster(engine).err());
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Runs the commands of the manual's section "From a container", and writes and reads in the same way.
fn reach_a_local_cluster(engine: &Engine) -> Result<(), String> {
    let page = fs::read_to_string(workspace().join("docs/develop/local-cluster.md")).unwrap();
    let line = |start: &str| page.lines().find(|line| line.starts_with(start)).unwrap();
    let dev = line("klamm dev --containers").replace("172.17.0.1", BRIDGE_ADDRESS);
    let mut command = Command::new(binary().unwrap());
    command.args(dev.split(' ').skip(1)).current_dir(engine.path()).env("XDG_STATE_HOME", engine.path());
    let mut dev = Process::spawn(command.stdout(Stdio::piped())).unwrap();
    let mut printed = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(
        printed.any(|line| line.contains("in containers: bootstrap.servers=host.docker.internal:19092,"))
    );
    let run = |line: &str| engine.docker(line.split(' ').skip(1)).map_err(|error| format!("{line}: {error}"));
    let list = line("docker run");
    let with = |verb: &str| run(&list.replace("topic list", verb));
    with("topic create orders --partitions 3")?;
    with("topic produce orders --value inside")?;
    assert!(run(list)?.contains("orders"));
    assert!(with("topic consume orders --from beginning --count 1")?.contains("inside"));
    let (in_container, _) = list.split_once(" topic list").unwrap();
    run(&format!("{in_container} schema list --schema-registry http://host.docker.internal:8081"))?;
    let on_host = "docker run --rm --network host klamm topic consume orders --from beginning --count 1";
    assert!(run(on_host)?.contains("inside"));
    dev.send_terminate().unwrap();
    assert!(dev.wait().unwrap().success());
    println!("a container reaches klamm dev");
    Ok(())
}

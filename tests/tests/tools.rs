//! The installers of the harness, tried against the package registries.

use std::fs;

use klamm_tests::{skip, tools};

#[test]
fn a_pinned_python_package_can_be_imported() {
    let environment = tools::PythonEnvironment::with("probe", &["six==1.17.0"]);
    let Some(python) = skip::unless("a_pinned_python_package_can_be_imported", environment) else { return };
    let output = python.command().args(["-c", "import six; print(six.__version__)"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "1.17.0", "{output:?}");
}

const POM: &str = r#"<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>klamm</groupId>
  <artifactId>probe</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
"#;

#[test]
fn a_pom_brings_its_transitive_jars() {
    let directory = tempfile::tempdir().unwrap();
    let pom = directory.path().join("pom.xml");
    fs::write(&pom, POM).unwrap();
    let fetched = tools::Jars::of_pom("probe", &pom);
    let Some(jars) = skip::unless("a_pom_brings_its_transitive_jars", fetched) else { return };
    let mut names: Vec<_> =
        fs::read_dir(jars.directory()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.retain(|name| name.to_string_lossy().ends_with(".jar"));
    names.sort();
    assert_eq!(names, ["slf4j-api-1.7.36.jar", "slf4j-simple-1.7.36.jar"]);
}

/// `cargo xtask system` runs these before all tests that have timeouts, which then find their clients installed.
mod install {
    use std::path::PathBuf;

    use klamm_tests::stores::Minio;
    use klamm_tests::tools::{GoProgram, Jars, JavaProgram, NodePackages, PythonEnvironment};

    use super::*;

    fn client(name: &str) -> PathBuf {
        tools::workspace().join("tests/clients").join(name)
    }

    #[test]
    fn go_programs() {
        for name in ["franz-go", "go-groups", "franz-go-sr"] {
            skip::unless("go_programs", GoProgram::build(name, &client(name)));
        }
    }

    #[test]
    fn java_programs() {
        let pom = tools::workspace().join("tests/interop/java/pom.xml");
        let Some(jars) = skip::unless("java_programs", Jars::of_pom("interop", &pom)) else { return };
        for name in [
            "AdminDriver",
            "ClientDriver",
            "GroupDriver",
            "LoginDriver",
            "SteadyProducer",
            "TooLarge",
            "TwinDriver",
        ] {
            let source = client("java").join(name).with_extension("java");
            skip::unless("java_programs", JavaProgram::compile(jars.clone(), &source));
        }
    }

    #[test]
    fn jars_of_applications() {
        for name in ["streams", "connect"] {
            let pom = tools::workspace().join("tests/applications").join(name).join("pom.xml");
            let jars = skip::unless("jars_of_applications", Jars::of_pom(name, &pom));
            if let ("streams", Some(jars)) = (name, jars) {
                skip::unless(
                    "jars_of_applications",
                    JavaProgram::compile(jars, &pom.with_file_name("Shop.java")),
                );
            }
        }
    }

    #[test]
    fn node_packages() {
        for name in ["kafkajs", "browser", "schemaregistry", "azurite"] {
            skip::unless("node_packages", NodePackages::of_lock(name, &client(name)));
        }
    }

    #[test]
    fn protoc() {
        skip::unless("protoc", tools::protoc());
    }

    #[test]
    fn python_packages_kcat_and_minio() {
        let test = "python_packages_kcat_and_minio";
        let packages: Vec<_> = include_str!("../interop/requirements.txt").lines().collect();
        skip::unless(test, PythonEnvironment::with("clients", &packages));
        skip::unless(test, PythonEnvironment::confluent_kafka());
        skip::unless(test, tools::kcat());
        skip::unless(test, Minio::program());
    }
}

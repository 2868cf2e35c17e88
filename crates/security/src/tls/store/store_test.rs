use super::*;
use crate::tls::tests::{connect, file, settings, shell};
use crate::tls::{TlsSettings, client_config, server_config, subject_of};

/// An authority, and a server and a client of it.
const FILES: &str = "
new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2'
openssl req -x509 $new -subj /CN=ca -keyout ca.key -out ca.pem
for name in server client; do
  openssl req -x509 $new -subj /CN=$name -keyout $name.key -out $name.pem -CA ca.pem -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=${name}Auth -addext subjectAltName=DNS:localhost
done
";

fn with_files(more: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    assert!(shell(dir.path(), &format!("{FILES}{more}")), "{more}");
    dir
}

fn subjects(certificates: &[CertificateDer<'_>]) -> Vec<String> {
    certificates.iter().map(|certificate| subject_of(certificate).unwrap()).collect()
}

/// Whether a client that trusts the certificate of the store can connect to a server with it.
fn serves(store: &Store) -> bool {
    let server =
        server_config(&settings(store.clone(), None)).unwrap_or_else(|error| panic!("{store:?}: {error}"));
    connect(client_config(store, None, None, true).unwrap(), server, "localhost").is_ok()
}

#[test]
fn a_certificate_in_der_is_not_called_a_malformed_store() {
    let dir = with_files("openssl x509 -in ca.pem -outform der -out ca.cer");
    assert!(matches!(read_trusted(&file(dir.path(), "ca.cer", "")), Err(StoreError::DerCertificate)));
}

#[test]
fn an_ec_key_needs_no_public_half() {
    for curve in ["P-256", "P-384", "P-521"] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let script = format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN=localhost -keyout key -out crt
             openssl ec -in key -no_public -out bare; cat bare crt > sec1
             openssl pkcs8 -topk8 -nocrypt -in bare | cat - crt > pkcs8"
        );
        assert!(shell(dir, &script));
        assert!(serves(&file(dir, "sec1", "")) && serves(&file(dir, "pkcs8", "")), "{curve}");
    }
}

#[test]
fn ec_keys_of_keytool_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    if !shell(dir, "command -v keytool") {
        return;
    }
    for (kind, bits) in [("PKCS12", 256), ("JKS", 384), ("JKS", 521)] {
        let name = format!("{kind}-{bits}");
        let script = format!(
            "keytool -J-XX:TieredStopAtLevel=1 -genkeypair -keyalg EC -groupname secp{bits}r1 -dname CN=localhost \
             -storetype {kind} -keystore {name} -storepass secret -keypass secret"
        );
        assert!(shell(dir, &script));
        assert!(serves(&file(dir, &name, "secret")), "{name}");
    }
}

#[test]
fn a_key_of_another_kind_is_named() {
    let dir = tempfile::tempdir().unwrap();
    assert!(shell(
        dir.path(),
        "openssl req -x509 -newkey ed448 -nodes -subj /CN=a -keyout key -out crt; cat key crt > own"
    ));
    let error = server_config(&settings(file(dir.path(), "own", ""), None)).unwrap_err().to_string();
    assert!(error.contains("P-521 or Ed25519"), "{error}");
}

#[test]
fn an_encrypted_pem_key_is_read_or_its_scheme_is_named() {
    let dir = with_files(
        "encrypt() { name=$1; shift; openssl \"$@\" -in server.key -passout pass:secret -out key; cat key server.pem > $name; }
         encrypt 3des pkcs8 -topk8 -v1 PBE-SHA1-3DES
         encrypt aes pkcs8 -topk8 -v2 aes-256-cbc
         encrypt two-keys pkcs8 -topk8 -v1 PBE-SHA1-2DES
         encrypt traditional ec -aes256",
    );
    let serve = |name, password: &str| {
        let own = TlsSettings {
            key_password: Some(Secret::new(password)),
            ..settings(file(dir.path(), name, ""), None)
        };
        server_config(&own).map_err(|error| error.to_string())
    };
    for name in ["3des", "aes"] {
        let client = client_config(&file(dir.path(), "ca.pem", ""), None, None, true).unwrap();
        assert_eq!(connect(client, serve(name, "secret").unwrap(), "localhost"), Ok(None), "{name}");
        assert!(serve(name, "wrong").unwrap_err().contains("ssl.key.password is missing or wrong"), "{name}");
    }
    for name in ["two-keys", "traditional"] {
        assert!(serve(name, "secret").unwrap_err().contains("openssl pkcs8 -topk8"), "{name}");
    }
}

#[test]
fn of_several_keys_the_one_for_the_purpose_is_taken() {
    let dir = with_files("cat ca.key ca.pem client.key client.pem server.key server.pem > all.pem");
    let dir = dir.path();
    let mut all = p12_keystore::KeyStore::new();
    for (alias, name) in [("a", "ca"), ("b", "client"), ("c", "server")] {
        assert!(shell(
            dir,
            &format!("openssl pkcs12 -export -inkey {name}.key -in {name}.pem -passout pass:secret -out one")
        ));
        let bytes = std::fs::read(dir.join("one")).unwrap();
        let one =
            p12_keystore::KeyStore::from_pkcs12(&bytes, "secret", p12_keystore::Pkcs12ImportPolicy::Strict)
                .unwrap();
        all.add_entry(alias, one.entries().next().unwrap().1.clone());
    }
    std::fs::write(
        dir.join("all.p12"),
        all.writer("secret").encryption_iterations(1).mac_iterations(1).write().unwrap(),
    )
    .unwrap();
    let mut stores = vec![file(dir, "all.pem", ""), file(dir, "all.p12", "secret")];
    let to_jks = "keytool -importkeystore -srckeystore all.p12 -srcstorepass secret -deststoretype JKS -destkeystore all.jks -deststorepass secret";
    stores.extend(shell(dir, to_jks).then(|| file(dir, "all.jks", "secret")));
    for store in stores {
        let server = server_config(&settings(store.clone(), Some(file(dir, "ca.pem", "")))).unwrap();
        let client = client_config(&file(dir, "ca.pem", ""), Some(&store), None, true).unwrap();
        assert_eq!(connect(client, server, "localhost"), Ok(Some("CN=client".to_owned())), "{store:?}");
        assert_eq!(subjects(&read_key(&store, None, Usage::Server).unwrap().chain), ["CN=server", "CN=ca"]);
    }
}

#[test]
fn a_key_store_as_trust_store_does_not_trust_the_issuers_of_its_key() {
    let dir = with_files(
        "openssl pkcs12 -export -inkey server.key -in server.pem -certfile ca.pem -passout pass:secret -out both",
    );
    assert_eq!(
        subjects(&read_trusted(&file(dir.path(), "both", "secret")).unwrap().certificates),
        ["CN=server"]
    );
}

#[test]
fn a_file_without_an_end_is_not_read() {
    assert!(matches!(read_file(Path::new("/dev/zero")), Err(StoreError::NoFile { .. })));
}

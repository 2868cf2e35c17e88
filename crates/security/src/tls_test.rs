use std::process::Command;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};

use super::*;
use crate::secret::Secret;

/// A file below a directory of the test.
pub(super) fn shell(dir: &std::path::Path, commands: &str) -> bool {
    let ended = Command::new("sh").arg("-ec").arg(commands).current_dir(dir).output();
    ended.is_ok_and(|ended| ended.status.success())
}

/// A certificate authority and a server's certificate of version 1, as scripts make them.
const CERTIFICATES: &str = "
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj '/CN=ca' -keyout ca.key -out ca.pem
openssl req -newkey rsa:2048 -nodes -subj '/C=DE/O=a, b/OU=Ops/CN=localhost/emailAddress=a@b.c' -keyout own.key -out own.csr
openssl x509 -req -in own.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 30 -out own.pem
cat own.key own.pem ca.pem > own.all.pem
openssl pkcs8 -topk8 -in own.key -passout pass:key1 -out own.enc.key
cat own.enc.key own.pem > own.enc.pem
openssl pkcs12 -export -inkey own.key -in own.pem -certfile ca.pem -passout pass:store1 -out own.p12
";
const JKS: &str = "
keytool -importkeystore -srckeystore own.p12 -srcstorepass store1 -deststoretype JKS -destkeystore own.jks -deststorepass store1
keytool -importcert -noprompt -alias ca -file ca.pem -storetype JKS -keystore trust.jks -storepass store1
keytool -importcert -noprompt -alias caroot -file ca.pem -keystore own.jks -storepass store1
";

pub(super) fn settings(key_store: Store, trust_store: Option<Store>) -> TlsSettings {
    let client_auth = if trust_store.is_some() { ClientAuth::Required } else { ClientAuth::None };
    let versions = vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()];
    TlsSettings {
        key_store,
        key_password: None,
        trust_store,
        client_auth,
        versions,
        allow_subject_changes: false,
        allow_host_changes: false,
    }
}

pub(super) fn file(dir: &std::path::Path, name: &str, password: &str) -> Store {
    let password = (!password.is_empty()).then(|| Secret::new(password));
    Store::File { path: dir.join(name), password }
}

#[test]
fn every_store_gives_the_same_identity() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    assert!(shell(dir, CERTIFICATES), "openssl makes the certificates");
    let has_java = shell(dir, JKS);
    let mut stores = vec![
        settings(file(dir, "own.all.pem", ""), Some(file(dir, "ca.pem", ""))),
        settings(file(dir, "own.p12", "store1"), Some(file(dir, "ca.pem", ""))),
        TlsSettings {
            key_password: Some(Secret::new("key1")),
            ..settings(file(dir, "own.enc.pem", ""), None)
        },
    ];
    if has_java {
        stores.push(settings(file(dir, "own.jks", "store1"), Some(file(dir, "trust.jks", "store1"))));
    }
    let one_line = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap().replace('\n', "");
    let inline =
        Store::Inline { key: Some(Secret::new(one_line("own.key"))), certificates: one_line("own.pem") };
    stores.push(settings(inline, Some(Store::Inline { key: None, certificates: one_line("ca.pem") })));
    for settings in &stores {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let settings = TlsSettings { versions: vec![version.to_owned()], ..settings.clone() };
            let config = server_config(&settings).unwrap_or_else(|error| panic!("{settings:?}: {error}"));
            assert!(shake_hands(&config, dir, "another.example", settings.client_auth).is_err());
            let subject = shake_hands(&config, dir, "localhost", settings.client_auth).unwrap();
            let expected = (settings.client_auth == ClientAuth::Required)
                .then(|| "1.2.840.113549.1.9.1=#16056140622e63,CN=localhost,OU=Ops,O=a\\, b,C=DE".to_owned());
            assert_eq!(subject, expected);
        }
    }
}

#[test]
fn names_in_older_encodings_are_text() {
    let mut params = rcgen::CertificateParams::default();
    let name = &mut params.distinguished_name;
    name.push(rcgen::DnType::CommonName, rcgen::DnValue::BmpString("Жанна\0".try_into().unwrap()));
    name.push(rcgen::DnType::OrganizationName, rcgen::DnValue::TeletexString("a_b".try_into().unwrap()));
    let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
    assert_eq!(subject_of(certificate.der()).unwrap(), "O=a_b,CN=Жанна\\00");
}

#[test]
fn a_certificate_that_clients_would_refuse_replaces_no_good_one() {
    let with = |change: fn(&mut rcgen::CertificateParams)| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        change(&mut params);
        let certificates = params.self_signed(&key).unwrap().pem();
        settings(Store::Inline { key: Some(Secret::new(key.serialize_pem())), certificates }, None)
    };
    let tls = ServerTls::load(&with(|_| {})).unwrap();
    let expired = with(|params| params.not_after = rcgen::date_time_ymd(2020, 1, 1));
    assert!(tls.check(&expired).unwrap_err().to_string().contains("has expired"));
    let for_clients =
        with(|params| params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth]);
    assert!(tls.reload(&for_clients).unwrap_err().to_string().contains("without serverAuth"));
    assert!(ServerTls::load(&expired).unwrap().reload(&with(|_| {})).unwrap());
}

#[test]
fn mistakes_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    assert!(shell(dir, CERTIFICATES), "openssl makes the certificates");
    assert!(shell(dir, "cat ca.key own.pem > wrong.pem; echo hello > text"));
    let error = |store| server_config(&settings(store, None)).unwrap_err().to_string();
    assert!(error(file(dir, "none.pem", "")).contains("cannot be read"));
    assert!(error(file(dir, "text", "")).contains("keytool -importkeystore"));
    assert!(error(file(dir, "wrong.pem", "")).contains("does not belong"));
    assert!(error(file(dir, "own.p12", "wrong")).contains("the password is missing or wrong"));
    assert!(error(file(dir, "own.enc.pem", "")).contains("ssl.key.password"));
    assert!(error(file(dir, "own.all.pem", "x")).contains("no password of its own"));
    assert!(error(file(dir, "own.pem", "")).contains("has no private key"));
    let without =
        TlsSettings { client_auth: ClientAuth::Required, ..settings(file(dir, "own.all.pem", ""), None) };
    assert!(server_config(&without).unwrap_err().to_string().contains("ssl.truststore.location"));
}

#[test]
fn a_changed_store_is_used_unless_it_is_broken_or_has_other_names() {
    let dir = tempfile::tempdir().unwrap();
    let write = |subject: &str, hosts: &[&str]| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params =
            rcgen::CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, subject);
        std::fs::write(
            dir.path().join("own.pem"),
            key.serialize_pem() + &params.self_signed(&key).unwrap().pem(),
        )
        .unwrap();
    };
    write("a", &["*.example.com", "::1"]);
    let settings = settings(file(dir.path(), "own.pem", ""), None);
    let allowing = TlsSettings { allow_subject_changes: true, allow_host_changes: true, ..settings.clone() };
    let lenient = ServerTls::load(&allowing).unwrap();
    let tls = ServerTls::load(&settings).unwrap();
    assert_eq!(
        ["B.example.com", "0::1", "example.com"].map(|host| tls.is_valid_for(host)),
        [true, true, false]
    );
    let first = tls.config();
    assert!(!tls.reload(&settings).unwrap());
    for (subject, setting) in [("b", "ssl.allow.dn.changes"), ("a", "ssl.allow.san.changes")] {
        write(subject, &["::1"]);
        assert!(tls.reload(&settings).unwrap_err().to_string().contains(setting));
        assert!(!tls.reload(&settings).unwrap(), "an error is reported once");
        assert!(lenient.reload(&allowing).unwrap());
    }
    std::fs::remove_file(dir.path().join("own.pem")).unwrap();
    assert!(tls.reload(&settings).is_err() && Arc::ptr_eq(&first, &tls.config()));
    write("a", &["*.example.com", "::1", "more"]);
    assert!(tls.reload(&settings).unwrap() && !Arc::ptr_eq(&first, &tls.config()));
}

fn shake_hands(
    server: &Arc<ServerConfig>,
    dir: &std::path::Path,
    host: &'static str,
    client_auth: ClientAuth,
) -> Result<Option<String>, rustls::Error> {
    let own = (client_auth != ClientAuth::None).then_some(file(dir, "own.all.pem", ""));
    let config = client_config(&file(dir, "ca.pem", ""), own.as_ref(), None, true).unwrap();
    connect(config, server.clone(), host)
}

/// Connects a client in memory; returns the subject of its certificate as the server sees it.
pub(super) fn connect(
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    host: &'static str,
) -> Result<Option<String>, rustls::Error> {
    let mut client = ClientConnection::new(client, ServerName::try_from(host).unwrap())?;
    let mut server = ServerConnection::new(server)?;
    while client.is_handshaking() || server.is_handshaking() || client.wants_write() {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            server.read_tls(&mut rest).unwrap();
            server.process_new_packets()?;
        }
        let mut bytes = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            client.read_tls(&mut rest).unwrap();
            client.process_new_packets()?;
        }
    }
    Ok(server.peer_certificates().and_then(|chain| subject_of(chain.first()?)))
}

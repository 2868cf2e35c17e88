//! `tests/tests/security/tls/chains.rs` shows that Kafka does what the cases say of it.

use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};

use super::*;
use crate::tls::tests::{connect, file, settings};
use crate::tls::{TlsSettings, client_config, describe, server_config};

#[test]
fn chains_are_accepted_or_refused_with_their_reason() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let made = Command::new("sh").args(["-c", include_str!("chains.sh")]).current_dir(dir).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let cases = String::from_utf8(made.stdout).unwrap();
    assert!(cases.lines().count() > 100);
    let mut wrong = Vec::new();
    for case in cases.lines() {
        let [name, side, kafka, klamm] = case.split('|').collect::<Vec<_>>()[..] else { panic!("{case}") };
        assert!(kafka == "accepts" || klamm != "accepts", "{name}: Klamm may not accept what Kafka refuses");
        let peer = file(dir, &format!("{name}.peer"), "");
        let trusted = file(dir, &format!("{name}.trust"), "");
        let (server, client) = if side == "client" {
            let client = client_config(&file(dir, "root.crt", ""), Some(&peer), None, true);
            (settings(file(dir, "own.pem", ""), Some(trusted)), client)
        } else {
            (settings(peer, None), client_config(&trusted, None, None, true))
        };
        let client = client.unwrap();
        for version in ["TLSv1.2", "TLSv1.3"] {
            let server = server_config(&TlsSettings { versions: vec![version.to_owned()], ..server.clone() });
            let outcome = connect(client.clone(), server.unwrap(), "localhost");
            let outcome = outcome.map_or_else(|error| describe(&error), |_| "accepts".to_owned());
            if !outcome.contains(klamm) {
                wrong.push(format!("{case} with {version}: {outcome}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The two differ only in an extension that stand-ins do not have.
#[test]
fn a_changed_copy_does_not_pass_by_the_signature_of_the_real_certificate() {
    let authority = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let root = CertifiedIssuer::self_signed(authority("root"), KeyPair::generate().unwrap()).unwrap();
    let mut params = authority("middle");
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let middle = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &root).unwrap();
    let leaf = CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), &middle).unwrap();

    let mut copy = middle.der().to_vec();
    let only_cert_sign = [0x04, 0x04, 0x03, 0x02, 0x02, 0x04];
    let at = copy.windows(6).position(|part| part == only_cert_sign).unwrap();
    copy[at + 5] |= 0x80;
    let real = StandIn::new(middle.der(), 1, SubjectNames::None).unwrap();
    assert_eq!(StandIn::new(&copy, 1, SubjectNames::None).unwrap().der, real.der);
    assert_ne!(StandIn::new(&copy, 2, SubjectNames::None).unwrap().der, real.der);

    let trust = Trust::read(&Store::Inline { key: None, certificates: root.pem() }).unwrap();
    let verify = |other| trust.verify(leaf.der(), &[other], &[Usage::Client], UnixTime::now());
    assert_eq!(verify(middle.der().clone()), Ok(()));
    assert_eq!(verify(copy.into()), Err(rustls::CertificateError::BadSignature));
}

/// Every byte of a chain comes from a peer that has not proven anything yet.
#[test]
fn no_changed_byte_of_a_certificate_is_accepted_or_causes_a_panic() {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "root");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let root = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let leaf = params.signed_by(&KeyPair::generate().unwrap(), &root).unwrap();
    let trust = Trust::read(&Store::Inline { key: None, certificates: root.pem() }).unwrap();
    let verify = |der: &[u8]| trust.verify(&der.into(), &[], &[Usage::Client], UnixTime::now());
    assert_eq!(verify(leaf.der()), Ok(()));
    assert!(verify(&[leaf.der().as_ref(), &[0]].concat()).is_err());
    for at in 0..leaf.der().len() {
        assert!(verify(&leaf.der()[..at]).is_err());
        for bits in [0x01, 0x20, 0x80] {
            let mut changed = leaf.der().to_vec();
            changed[at] ^= bits;
            assert!(verify(&changed).is_err(), "byte {at} ^ {bits}");
        }
    }
}

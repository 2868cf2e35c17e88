//! Certificates and tokens for the tests, as files in a directory.

use std::fs;
use std::process::{Command, Output, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ED25519, RevokedCertParams,
    SigningKey as _, date_time_ymd,
};
use serde_json::json;
use tempfile::TempDir;

/// The password of the stores of [`Pki::make_java_stores`].
pub(crate) const STORE_PASSWORD: &str = "store-secret";

/// Stores as common scripts make them: certificates of X.509 version 1, without host names, in PKCS12 files named `.jks`.
const JAVA_STORES: &str = "
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=old-ca -keyout old-ca.key -out old-ca.pem
for name in node client; do
  openssl req -newkey rsa:2048 -nodes -subj /CN=$name -keyout old-$name.key -out request
  openssl x509 -req -in request -CA old-ca.pem -CAkey old-ca.key -CAcreateserial -days 30 -out old-$name.pem
  openssl pkcs12 -export -inkey old-$name.key -in old-$name.pem -certfile old-ca.pem -passout pass:store-secret -out $name.jks
done
openssl pkcs12 -export -nokeys -in old-ca.pem -passout pass:store-secret -out trust.jks
";

type Authority = CertifiedIssuer<'static, KeyPair>;

/// | file | has |
/// | --- | --- |
/// | `ca`, `other-ca` | the certificate of an authority |
/// | `trust` | that of `ca`, and its revocation list |
/// | `node` | a key and a certificate of `ca` for 127.0.0.1 |
/// | `alice` | the same for a client |
/// | `expired`, `future`, `server-only`, `revoked`, `foreign` | certificates of alice with one flaw each |
/// | `keys` | the key set of the token issuer |
pub(crate) struct Pki {
    dir: TempDir,
    authority: Authority,
    token_key: KeyPair,
}

impl Pki {
    pub(crate) fn new() -> Self {
        let token_key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let pki = Self { dir: TempDir::new().unwrap(), authority: authority("ca"), token_key };
        let (ca, other) = (&pki.authority, authority("other"));
        pki.write("ca", ca.pem());
        pki.write("other-ca", other.pem());
        pki.write("trust", ca.pem() + &revocation_list(ca));
        pki.issue_node("node", &["127.0.0.1"]);
        pki.issue("alice", ca, |_| {});
        pki.issue("foreign", &other, |_| {});
        pki.issue("expired", ca, |params| params.not_after = date_time_ymd(2020, 1, 1));
        pki.issue("future", ca, |params| params.not_before = date_time_ymd(2999, 1, 1));
        pki.issue("server-only", ca, |params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        });
        pki.issue("revoked", ca, |params| params.serial_number = Some(REVOKED.into()));
        let key = URL_SAFE_NO_PAD.encode(pki.token_key.public_key_raw());
        pki.write("keys", json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": key}]}));
        pki
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub(crate) fn write(&self, name: &str, content: impl ToString) -> String {
        fs::write(self.path(name), content.to_string()).unwrap();
        self.path(name)
    }

    pub(crate) fn issue_node(&self, file: &str, hosts: &[&str]) {
        self.issue(file, &self.authority, |params| {
            let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
            params.subject_alt_names = CertificateParams::new(hosts).unwrap().subject_alt_names;
            params.distinguished_name.push(DnType::CommonName, "node");
        });
    }

    /// For servers only, as from a public authority.
    pub(crate) fn issue_server(&self, file: &str, host: &str) {
        self.issue(file, &self.authority, |params| {
            params.subject_alt_names = CertificateParams::new([host.to_owned()]).unwrap().subject_alt_names;
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        });
    }

    pub(crate) fn issue_client(&self, file: &str, name: &str) {
        self.issue(file, &self.authority, |params| params.distinguished_name.push(DnType::CommonName, name));
    }

    fn issue(&self, file: &str, authority: &Authority, change: impl FnOnce(&mut CertificateParams)) {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.distinguished_name.push(DnType::CommonName, "alice");
        params.use_authority_key_identifier_extension = true;
        change(&mut params);
        // Renamed, so that a node that reloads the file never sees half of it.
        let new = self.write("new", key.serialize_pem() + &params.signed_by(&key, authority).unwrap().pem());
        fs::rename(new, self.path(file)).unwrap();
    }

    /// Makes `node.jks`, `client.jks` and `trust.jks`.
    pub(crate) fn make_java_stores(&self) {
        let output = self.shell(JAVA_STORES);
        assert!(output.status.success(), "{output:?}");
    }

    pub(crate) fn shell(&self, script: &str) -> Output {
        Command::new("sh").args(["-ec", script]).current_dir(&self.dir).stdin(Stdio::null()).output().unwrap()
    }

    /// A token that expires at this second since 1970.
    pub(crate) fn token(&self, user: &str, expires: u32) -> String {
        let claims = json!({"sub": user, "iss": "issuer", "aud": "kafka", "iat": 1, "exp": expires});
        let signed = [json!({"alg": "EdDSA", "kid": "1"}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.token_key.sign(signed.as_bytes()).unwrap()))
    }
}

const REVOKED: u64 = 13;

fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Python refuses an authority without this extension.
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn revocation_list(authority: &Authority) -> String {
    let this_update = date_time_ymd(2020, 1, 1);
    let revoked = RevokedCertParams {
        serial_number: REVOKED.into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update,
        next_update: date_time_ymd(2999, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(authority).unwrap().pem().unwrap()
}

use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::admin_client::AdminClient;
use klamm_rpc::stubs::controller::v1::admin_server::{Admin, AdminServer};
use klamm_rpc::{
    Deadline, LinkPeer, NodeAddress, NodeIdentity, RpcError, ServerConfig, TrafficClass, first_bytes, serve,
};
use klamm_types::BrokerId;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, SanType,
};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::*;
use crate::settings::test_node::load;

const PATIENCE: Duration = Duration::from_secs(120);
const MODES: [Mode; 4] = [Mode::Off, Mode::Accepted, Mode::Preferred, Mode::Enforced];
const CALLER: BrokerId = BrokerId(2);

struct Service;

#[tonic::async_trait]
impl Admin for Service {
    async fn submit(
        &self,
        request: Request<pb::SubmitRequest>,
    ) -> Result<Response<pb::SubmitResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        NodeIdentity::new("c", BrokerId(1)).admit(peer, message.caller.as_ref())?;
        Ok(Response::new(pb::SubmitResponse::default()))
    }
}

const PLAIN: &str = "listener.security.protocol.map=B:PLAINTEXT,C:PLAINTEXT";
const SSL: &str = "listener.security.protocol.map=B:SSL,C:PLAINTEXT";

/// The links of node `id`, whose listener `B` has SASL unless `settings` say otherwise.
fn links(id: i32, mode: Mode, secret: &str, settings: &[impl ToString]) -> NodeLinks {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), secret.repeat(32)).unwrap();
    let mut all = vec![format!("node.id={id}"), format!("controller.quorum.voters={id}@h:2")];
    if mode != Mode::Off {
        all.push(format!("{SECRET_FILE}={}", file.path().display()));
        all.push(format!("{MODE}={mode:?}").to_lowercase());
    }
    let (loaded, config) = load(all.into_iter().chain(settings.iter().map(ToString::to_string)));
    NodeLinks::read(&loaded, &config).unwrap()
}

fn password(password: &str) -> Vec<String> {
    vec![
        "sasl.mechanism.inter.broker.protocol=PLAIN".to_owned(),
        format!("listener.name.b.plain.sasl.jaas.config=PlainLoginModule required password={password};"),
    ]
}

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// The settings of an `SSL` listener with a certificate of this authority, and `more`.
    fn stores(&self, name: &str, host: &str, more: &[&str]) -> Vec<String> {
        self.stores_with(self.issue(name, host, &[]), more)
    }

    /// The same, with a certificate that names these node ids.
    fn stores_of(&self, ids: &[&str], more: &[&str]) -> Vec<String> {
        self.stores_with(self.issue("node", "127.0.0.1", ids), more)
    }

    /// A key and its certificate.
    fn issue(&self, name: &str, host: &str, ids: &[&str]) -> [String; 2] {
        let (key, mut params) =
            (KeyPair::generate().unwrap(), CertificateParams::new([host.to_owned()]).unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        let uris = ids.iter().map(|id| SanType::URI(format!("urn:klamm:node:{id}").try_into().unwrap()));
        params.subject_alt_names.extend(uris);
        [key.serialize_pem(), params.signed_by(&key, &self.0).unwrap().pem()]
    }

    /// A key and a certificate of `CN=node` for 127.0.0.1, with a change.
    fn issue_changed(&self, change: impl FnOnce(&mut CertificateParams)) -> [String; 2] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "node");
        change(&mut params);
        [key.serialize_pem(), params.signed_by(&key, &self.0).unwrap().pem()]
    }

    fn stores_with(&self, [key, certificate]: [String; 2], more: &[&str]) -> Vec<String> {
        let own = [
            SSL.to_owned(),
            format!("ssl.keystore.key={key}"),
            format!("ssl.keystore.certificate.chain={certificate}"),
            format!("ssl.truststore.certificates={}", self.0.pem()),
        ];
        own.into_iter().chain(more.iter().map(ToString::to_string)).collect()
    }
}

/// Calls listener `B` of `server` as [`CALLER`].
async fn call(caller: NodeLinks, server: NodeLinks) -> Result<(), RpcError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = NodeAddress::new("127.0.0.1", listener.local_addr().unwrap().port());
    let server = Arc::new(server);
    let incoming = TcpListenerStream::new(listener).then(move |socket| {
        let (server, socket) = (server.clone(), socket.unwrap());
        Box::pin(async move {
            let protocol = first_bytes(&socket, PATIENCE).await.ok()?;
            server.accept(socket, protocol, "B").await
        })
    });
    let (routes, incoming) =
        (Routes::new(AdminServer::new(Service)), incoming.filter_map(|link| link.map(Ok)));
    tokio::spawn(serve(routes, incoming, std::future::pending(), ServerConfig::default()));
    let mut client = AdminClient::new(caller.channels("B").channel(&address, TrafficClass::Bulk).unwrap());
    let request =
        pb::SubmitRequest { caller: Some(NodeIdentity::new("c", CALLER).caller()), ..Default::default() };
    Deadline::after(PATIENCE).run(client.submit(request)).await.map(drop)
}

#[tokio::test]
async fn neighbouring_modes_connect_in_both_directions() {
    for settings in [vec![PLAIN.to_owned()], password("p"), Authority::new().stores("node", "127.0.0.1", &[])]
    {
        for pair in MODES.windows(2) {
            for (caller, server) in [(pair[0], pair[1]), (pair[1], pair[0])] {
                let called = call(links(2, caller, "a", &settings), links(1, server, "a", &settings)).await;
                assert_eq!(called, Ok(()), "{caller:?} to {server:?} with {}", settings[0]);
            }
        }
    }
}

#[tokio::test]
async fn a_secured_listener_serves_no_plain_text_in_any_mode() {
    for server in MODES {
        for settings in [Vec::new(), password("p")] {
            let called = call(links(2, Mode::Off, "", &[PLAIN]), links(1, server, "a", &settings)).await;
            assert!(called.is_err(), "{server:?}");
        }
    }
}

#[tokio::test]
async fn a_caller_needs_the_secret_and_its_own_id() {
    let server = || links(1, Mode::Enforced, "a", &[PLAIN]);
    assert!(call(links(2, Mode::Off, "", &[PLAIN]), server()).await.is_err());
    let stranger = call(links(2, Mode::Enforced, "b", &[PLAIN]), server()).await;
    assert!(matches!(stranger, Err(RpcError::Unreachable { .. })), "{stranger:?}");
    let error = call(links(3, Mode::Enforced, "a", &[PLAIN]), server()).await.unwrap_err();
    assert!(error.to_string().contains("node 3 cannot call as node 2"), "{error}");
}

#[tokio::test]
async fn a_caller_of_a_sasl_listener_needs_its_password_and_its_own_id() {
    let node = |id, mode, word| links(id, mode, "a", &password(word));
    assert!(call(node(2, Mode::Off, "other"), node(1, Mode::Off, "p")).await.is_err());
    assert!(call(node(2, Mode::Off, "p"), node(1, Mode::Enforced, "p")).await.is_err());
    let error = call(node(3, Mode::Off, "p"), node(1, Mode::Off, "p")).await.unwrap_err();
    assert!(error.to_string().contains("node 3 cannot call as node 2"), "{error}");
}

#[tokio::test]
async fn on_an_ssl_listener_a_client_is_no_node() {
    const HOST: &str = "127.0.0.1";
    let authority = Authority::new();
    let connects = async |caller: Vec<String>, server: Vec<String>| connects(&caller, &server).await;
    let guarded = ["authorizer.class.name=StandardAuthorizer", "super.users=User:CN=two"];
    for (caller, is_node) in [("one", true), ("two", true), ("client", false)] {
        let server = authority.stores("one", HOST, &guarded);
        assert_eq!(connects(authority.stores(caller, HOST, &[]), server).await, is_node, "{caller}");
    }
    assert!(!connects(authority.stores("two", HOST, &guarded), authority.stores("client", HOST, &[])).await);
    let trusting = format!("ssl.truststore.certificates={}", authority.0.pem());
    assert!(
        !connects(Authority::new().stores("one", HOST, &[&trusting]), authority.stores("one", HOST, &[]))
            .await
    );
    for (more, expected) in [(&[][..], false), (&["ssl.endpoint.identification.algorithm="], true)] {
        let server = authority.stores("one", "another.example", &[]);
        assert_eq!(connects(authority.stores("two", HOST, more), server).await, expected);
    }
}

async fn connects(caller: &[String], server: &[String]) -> bool {
    call(links(2, Mode::Off, "", caller), links(1, Mode::Off, "", server)).await.is_ok()
}

#[tokio::test]
async fn a_trusted_client_cannot_issue_the_certificate_of_a_node() {
    let authority = Authority::new();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "client");
    let client = Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap());
    let both = format!("ssl.truststore.certificates={}{}", authority.0.pem(), client.0.pem());
    let node = authority.stores_of(&[], &[&both]);
    let forged = client.stores_of(&[], &[&both]);
    assert!(connects(&node, &node).await);
    assert!(!connects(&forged, &node).await);
    assert!(!connects(&node, &forged).await);
}

#[tokio::test]
async fn a_revoked_certificate_has_no_link_in_either_direction() {
    let authority = Authority::new();
    let list = rcgen::CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2999, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![rcgen::RevokedCertParams {
            serial_number: 7_u64.into(),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&authority.0).unwrap().pem().unwrap();
    let with_list = format!("ssl.truststore.certificates={}{list}", authority.0.pem());
    let node = authority.stores_of(&[], &[&with_list]);
    for (serial, is_valid) in [(7_u64, false), (8, true)] {
        let issued = authority.issue_changed(|params| params.serial_number = Some(serial.into()));
        let other = authority.stores_with(issued, &[]);
        assert_eq!([connects(&other, &node).await, connects(&node, &other).await], [is_valid; 2], "{serial}");
    }
}

fn for_servers(params: &mut CertificateParams) {
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
}

#[tokio::test]
async fn a_certificate_for_servers_does_for_links_unless_the_listener_asks_clients_for_theirs() {
    let authority = Authority::new();
    for (client_auth, is_enough) in [("none", true), ("requested", false), ("required", false)] {
        let node = authority
            .stores_with(authority.issue_changed(for_servers), &[&format!("ssl.client.auth={client_auth}")]);
        assert_eq!(connects(&node, &node).await, is_enough, "{client_auth}");
    }
}

#[tokio::test]
async fn certificates_without_a_subject_do_not_have_the_same_one() {
    let authority = Authority::new();
    let node = |more| {
        let own = authority.issue_changed(|params| params.distinguished_name = DistinguishedName::new());
        authority.stores_with(own, more)
    };
    assert!(connects(&node(&[]), &node(&[])).await);
    assert!(!connects(&node(&[]), &node(&["authorizer.class.name=StandardAuthorizer"])).await);
}

#[test]
fn a_node_does_not_start_with_a_certificate_that_others_would_refuse() {
    let authority = Authority::new();
    let read = |own, more: &[&str]| {
        let voters = "controller.quorum.voters=1@h:2,2@i:2".to_owned();
        let (loaded, config) = load(authority.stores_with(own, more).into_iter().chain([voters]));
        NodeLinks::read(&loaded, &config).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(read(authority.issue_changed(for_servers), &[]), Ok(()));
    let early = authority.issue_changed(|params| params.not_before = rcgen::date_time_ymd(2999, 1, 1));
    assert_eq!(read(early, &[]), Ok(()));
    let expired = authority.issue_changed(|params| params.not_after = rcgen::date_time_ymd(2020, 1, 1));
    let for_clients = authority
        .issue_changed(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
    for (own, problem) in [
        (authority.issue_changed(for_servers), "without clientAuth"),
        (for_clients, "without serverAuth"),
        (expired, "expired"),
        (Authority::new().issue_changed(|_| {}), "wrong signature"),
    ] {
        let error = read(own, &["ssl.client.auth=required"]).unwrap_err();
        assert!(
            error.contains("other nodes would refuse its certificate") && error.contains(problem),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_caller_names_the_flaw_of_the_other_certificate() {
    let authority = Authority::new();
    let node = |id, host: &str| links(id, Mode::Off, "", &authority.stores("node", host, &[]));
    let error = call(node(2, "127.0.0.1"), node(1, "other.example")).await.unwrap_err();
    let flaw =
        "cannot be reached: the certificate is not valid for the host 127.0.0.1, but for other.example";
    assert!(error.to_string().starts_with(flaw), "{error}");
}

#[test]
fn a_caller_that_hangs_up_is_not_blamed_for_its_credentials() {
    let text =
        |kind: io::ErrorKind| LinkError::from_handshake(kind.into(), LinkError::Credentials).to_string();
    assert!(text(io::ErrorKind::ConnectionReset).starts_with("the TLS handshake was interrupted"));
    assert!(text(io::ErrorKind::InvalidData).contains("nodes need certificates"));
}

const ID_REQUIRED: &str = "klamm.node.certificate.id=required";

#[tokio::test]
async fn a_certificate_that_names_a_node_is_bound_to_it() {
    let authority = Authority::new();
    let node = |id, ids: &[&str], more: &[&str]| links(id, Mode::Off, "", &authority.stores_of(ids, more));
    for more in [&[][..], &[ID_REQUIRED], &["authorizer.class.name=StandardAuthorizer"]] {
        assert_eq!(call(node(2, &["2"], more), node(1, &["1"], more)).await, Ok(()));
        let error = call(node(3, &["3"], more), node(1, &["1"], more)).await.unwrap_err();
        assert!(error.to_string().contains("node 3 cannot call as node 2"), "{error}");
    }
    // Nodes get their new certificates one by one.
    assert_eq!(call(node(2, &[], &[]), node(1, &["1"], &[])).await, Ok(()));
    assert_eq!(call(node(2, &["2"], &[]), node(1, &[], &[])).await, Ok(()));
    assert!(call(node(2, &[], &[]), node(1, &["1"], &[ID_REQUIRED])).await.is_err());
    assert!(call(node(2, &["2"], &[ID_REQUIRED]), node(1, &[], &[])).await.is_err());
}

#[test]
fn a_node_does_not_start_with_the_certificate_of_another() {
    let authority = Authority::new();
    for (ids, more, problem) in [
        (&["2"][..], &[][..], "its certificate is that of node 2, and this is node 1"),
        (&[], &[ID_REQUIRED], "lacks the name URI:urn:klamm:node:1"),
        (&["1", "2"], &[], "may have one subject alternative name"),
        (&["-1"], &[], "with a node.id as ID"),
        (&["one"], &[], "with a node.id as ID"),
    ] {
        let voters = "controller.quorum.voters=1@h:2,2@i:2".to_owned();
        let (loaded, config) = load(authority.stores_of(ids, more).into_iter().chain([voters]));
        let error = NodeLinks::read(&loaded, &config).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[tokio::test]
async fn a_renewed_certificate_is_used_unless_it_names_another_node() {
    let authority = Authority::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    let write =
        |ids: &[&str]| fs::write(file.path(), authority.issue("node", "127.0.0.1", ids).concat()).unwrap();
    let location = format!("ssl.keystore.location={}", file.path().display());
    for (renewed, is_used) in [("2", true), ("3", false)] {
        write(&[]);
        let caller = links(2, Mode::Off, "", &authority.stores_of(&[], &[&location]));
        write(&[renewed]);
        assert_eq!(caller.stores["B"].reload().is_ok(), is_used);
        let called =
            call(caller, links(1, Mode::Off, "", &authority.stores_of(&["1"], &[ID_REQUIRED]))).await;
        // The old certificate has no id, so its handshake fails.
        assert_eq!(called.is_ok(), is_used, "{called:?}");
    }
}

#[test]
fn settings_with_which_nodes_could_not_connect_are_rejected() {
    let read = |more: &str| {
        let (loaded, config) = load(more.split_whitespace());
        NodeLinks::read(&loaded, &config)
    };
    assert_eq!(read("").unwrap().mode, Mode::Off);
    for (more, problem) in [
        (
            "controller.quorum.voters=1@h:2,2@i:2",
            "listener B, which demands TLS or a login, and sasl.mechanism.",
        ),
        ("listener.security.protocol.map=B:SSL,C:SSL", "listener C, which demands TLS or a login"),
        ("klamm.node.tls=enforced", "klamm.node.tls needs it"),
        ("klamm.node.secret.file=/dev/null", "32 or more random characters"),
    ] {
        let error = read(more).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

//! The node id in a certificate of a key store.

use klamm_types::BrokerId;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

const PREFIX: &str = "urn:klamm:node:";

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a certificate may have one subject alternative name {PREFIX}ID, with a node.id as ID")]
pub struct NodeNameError;

/// The id in the subject alternative name `URI:urn:klamm:node:ID`; `None` if the certificate has no such
/// name.
///
/// # Errors
/// The certificate has several such names, or is malformed. It must not pass as one without an id.
pub fn named_node(certificate: &CertificateDer<'_>) -> Result<Option<BrokerId>, NodeNameError> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|_| NodeNameError)?;
    let Some(names) = certificate.subject_alternative_name().map_err(|_| NodeNameError)? else {
        return Ok(None);
    };
    let mut ids = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(PREFIX),
        _ => None,
    });
    match (ids.next().map(str::parse::<i32>), ids.next()) {
        (None, _) => Ok(None),
        (Some(Ok(id)), None) if id >= 0 => Ok(Some(BrokerId(id))),
        _ => Err(NodeNameError),
    }
}

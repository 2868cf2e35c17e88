//! Reads files with the properties of clients.

use std::io;
use std::path::Path;

use klamm_client::ClientSecurity;
use klamm_config::read_properties;

use crate::exit::Failure;
use crate::text_file;

/// The properties of a file, in its order.
pub(crate) fn read_file(path: &Path) -> Result<Vec<(String, String)>, Failure> {
    let failed = |source| Failure::File { path: path.to_owned(), source };
    let text = text_file::read(path).map_err(failed)?;
    let properties = read_properties(&text).map_err(|error| failed(io::Error::other(error)))?;
    Ok(properties.into_iter().map(|property| (property.name, property.value)).collect())
}

/// How to connect to the cluster by the properties of a file; without a login if users of the program log in themselves.
pub(crate) fn security_of(path: &Path, users_log_in: bool) -> Result<ClientSecurity, Failure> {
    let read = if users_log_in { ClientSecurity::for_logins } else { ClientSecurity::from_properties };
    read(&read_file(path)?).map_err(|reason| Failure::Usage {
        message: format!("{}: {reason}", path.display()),
        hint: "its properties are those of Kafka's own tools",
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn files_of_java_clients_are_read() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"\xef\xbb\xbfa = b\\u00df\r\n# x\r\nsecurity.protocol: nope\r\n").unwrap();
        assert_eq!(read_file(file.path()).unwrap()[0], ("a".to_owned(), "b\u{df}".to_owned()));
        let rejected = security_of(file.path(), false).unwrap_err().message();
        assert!(rejected.contains("security.protocol is NOPE"), "{rejected}");
    }
}

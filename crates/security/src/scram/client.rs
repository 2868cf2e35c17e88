//! SCRAM on the client.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::salt::{random, salted_password};
use crate::sasl::login_step::SaslError;
use crate::sasl::mechanism::ScramMechanism;
use crate::secret::Secret;

/// The most iterations that a server may ask for; more only cost time.
const ITERATIONS_MAX: u32 = 10_000_000;

/// One login of a client.
#[derive(Debug)]
pub struct ScramClient {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    state: State,
}

#[derive(Debug)]
enum State {
    /// The client has sent this, without its header.
    Begun(String),
    /// The server must prove that it knows the user by this signature.
    Proven(Secret),
    Over,
}

impl ScramClient {
    /// Begins a login, and returns the first message.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn begin(
        mechanism: ScramMechanism,
        user: &str,
        password: &Secret,
    ) -> Result<(Self, Vec<u8>), SaslError> {
        let nonce = BASE64.encode(random::<18>()?);
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let first = format!("n,,{bare}").into_bytes();
        Ok((Self { mechanism, password: password.clone(), nonce, state: State::Begun(bare) }, first))
    }

    /// Takes the server's next message, and returns the response; `None` at the end.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, SaslError> {
        let message = std::str::from_utf8(message).map_err(|_| SaslError::Malformed)?;
        match std::mem::replace(&mut self.state, State::Over) {
            State::Begun(first) => {
                let (answer, signature) = self.answer(&first, message).ok_or(SaslError::Malformed)?;
                self.state = State::Proven(signature);
                Ok(Some(answer.into_bytes()))
            }
            State::Proven(expected) => {
                let signature = message.strip_prefix("v=").and_then(|text| BASE64.decode(text).ok());
                match signature {
                    Some(signature) if expected.is(&signature) => Ok(None),
                    _ => Err(SaslError::Malformed),
                }
            }
            State::Over => Err(SaslError::Malformed),
        }
    }

    /// The proof for a challenge, and the signature that the server must have.
    fn answer(&self, first: &str, challenge: &str) -> Option<(String, Secret)> {
        let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.len() > self.nonce.len())?;
        let salt = BASE64.decode(field("s=")?).ok()?;
        let iterations = NonZeroU32::new(field("i=")?.parse().ok()?)?;
        if !nonce.starts_with(&self.nonce) || iterations.get() > ITERATIONS_MAX {
            return None;
        }
        let mechanism = self.mechanism;
        let salted = salted_password(mechanism, &self.password, &salt, iterations);
        let client_key = mechanism.sign(&salted, b"Client Key");
        // `biws` is `n,,`, the header of the first message.
        let last = format!("c=biws,r={nonce}");
        let messages = format!("{first},{challenge},{last}");
        let signature = mechanism.sign(&mechanism.hash(&client_key), messages.as_bytes());
        let proof: Vec<u8> =
            client_key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
        let of_server = mechanism.sign(&mechanism.sign(&salted, b"Server Key"), messages.as_bytes());
        Some((format!("{last},p={}", BASE64.encode(proof)), Secret::new(of_server)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::login_step::SaslStep;
    use crate::scram::{ScramCredential, ScramExchange};

    /// A login of `al,ice`; `change` is applied to the server's messages.
    fn log_in(stored: &str, password: &str, change: fn(Vec<u8>) -> Vec<u8>) -> Result<String, SaslError> {
        let mechanism = ScramMechanism::Sha512;
        let credential = ScramCredential::new(mechanism, stored, NonZeroU32::new(4_096).unwrap())?;
        let mut server = ScramExchange::new(mechanism);
        let (mut client, mut message) = ScramClient::begin(mechanism, "al,ice", &Secret::new(password))?;
        loop {
            match server.step(&message, |_| credential.clone())? {
                SaslStep::Continue(challenge) => {
                    message = client.step(&change(challenge))?.expect("the login goes on");
                }
                SaslStep::Done { response, user, .. } => {
                    assert_eq!(client.step(&change(response))?, None);
                    return Ok(user);
                }
            }
        }
    }

    #[test]
    fn clients_and_servers_prove_that_they_know_the_password() {
        assert_eq!(log_in("wörd", "wörd", |message| message), Ok("al,ice".to_owned()));
        assert_eq!(log_in("wörd", "word", |message| message), Err(SaslError::InvalidCredentials));
        let another_server = |message: Vec<u8>| match message.starts_with(b"v=") {
            true => format!("v={}", BASE64.encode([0; 64])).into_bytes(),
            false => message,
        };
        assert_eq!(log_in("a", "a", another_server), Err(SaslError::Malformed));
        assert_eq!(log_in("a", "a", |_| b"r=x,s=AA==,i=4096".to_vec()), Err(SaslError::Malformed));
    }
}

//! SCRAM-SHA-256 and SCRAM-SHA-512 on the server (RFC 5802, RFC 7677), with Kafka's stored form of
//! credentials.
//!
//! Passwords are plain UTF-8: like the Java client and librdkafka, and unlike the RFC, they are not
//! normalised (SASLprep).

mod client;
mod salt;

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::sasl::login_step::{Credential, SaslError, SaslStep};
use crate::secret::Secret;

pub use crate::sasl::mechanism::ScramMechanism;
pub use client::ScramClient;
pub use salt::{random, salted_password};

/// The fewest and most iterations of a new credential, as in Kafka.
pub const ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=16_384;

/// What the server stores of a password. It cannot be used to log in.
#[derive(Clone, Debug)]
pub struct ScramCredential {
    salt: Vec<u8>,
    stored_key: Secret,
    server_key: Secret,
    pub iterations: u32,
}

impl ScramCredential {
    pub fn of_password(
        mechanism: ScramMechanism,
        password: &str,
        salt: &[u8],
        iterations: NonZeroU32,
    ) -> Self {
        let salted = salted_password(mechanism, &Secret::new(password), salt, iterations);
        Self::of_salted_password(mechanism, &salted, salt, iterations.get())
    }

    /// From what AlterUserScramCredentials carries.
    pub fn of_salted_password(
        mechanism: ScramMechanism,
        salted: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Self {
        let client_key = mechanism.sign(salted, b"Client Key");
        Self {
            salt: salt.to_vec(),
            stored_key: Secret::new(mechanism.hash(&client_key)),
            server_key: Secret::new(mechanism.sign(salted, b"Server Key")),
            iterations,
        }
    }

    /// A credential with a random salt.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn new(mechanism: ScramMechanism, password: &str, iterations: NonZeroU32) -> Result<Self, SaslError> {
        Ok(Self::of_password(mechanism, password, &random::<24>()?, iterations))
    }

    /// A credential for a user that does not exist, which no password matches. Its salt depends only on
    /// `seed` and the name, and its iterations and the form of its salt are those of one of the `real`
    /// credentials. So a challenge does not show whether its user exists.
    pub fn decoy(seed: &[u8], mechanism: ScramMechanism, user: &str, real: &[Self]) -> Self {
        /// Kafka's tools make salts of these characters.
        const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
        let noise = ScramMechanism::Sha512.sign(seed, format!("{}:{user}", mechanism.name()).as_bytes());
        let choice = noise.last().and_then(|byte| usize::from(*byte).checked_rem(real.len()));
        let real = choice.and_then(|choice| real.get(choice));
        let is_text = real.is_some_and(|real| real.salt.iter().all(|byte| DIGITS.contains(byte)));
        let digit = |byte: u8| DIGITS.get(usize::from(byte) % DIGITS.len()).copied().filter(|_| is_text);
        let salt = noise.into_iter().take(real.map_or(24, |real| real.salt.len()));
        let salt = salt.map(|byte| digit(byte).unwrap_or(byte)).collect();
        Self::without_password(mechanism, salt, real.map_or(*ITERATIONS.start(), |real| real.iterations))
    }

    /// A credential that yields a challenge, and that no password matches.
    pub(crate) fn without_password(mechanism: ScramMechanism, salt: Vec<u8>, iterations: u32) -> Self {
        // No known input has this hash.
        let key = Secret::new(vec![0; mechanism.digest().output_len()]);
        Self { salt, stored_key: key.clone(), server_key: key, iterations }
    }

    /// The text that Kafka stores: `salt=...,stored_key=...,server_key=...,iterations=...`.
    pub fn to_stored(&self) -> String {
        let Self { salt, stored_key, server_key, iterations } = self;
        let (salt, stored_key) = (BASE64.encode(salt), BASE64.encode(stored_key.expose()));
        let server_key = BASE64.encode(server_key.expose());
        format!("salt={salt},stored_key={stored_key},server_key={server_key},iterations={iterations}")
    }

    /// `None` if the text has another form.
    pub fn from_stored(text: &str) -> Option<Self> {
        let field = |name: &str| {
            let fields = text.split(',').filter_map(|field| field.split_once('='));
            fields.filter(|(key, _)| *key == name).map(|(_, value)| value).next()
        };
        let bytes = |name: &str| BASE64.decode(field(name)?).ok();
        Some(Self {
            salt: bytes("salt")?,
            stored_key: Secret::new(bytes("stored_key")?),
            server_key: Secret::new(bytes("server_key")?),
            iterations: field("iterations")?.parse().ok()?,
        })
    }
}

/// One login by SCRAM.
#[derive(Debug)]
pub struct ScramExchange {
    mechanism: ScramMechanism,
    state: State,
}

#[derive(Debug)]
enum State {
    Start,
    /// The challenge was sent.
    Challenged(Box<Challenged>),
    Over,
}

#[derive(Debug)]
struct Challenged {
    user: String,
    credential: ScramCredential,
    /// The header of the first message, which the last one repeats.
    header: String,
    /// The first two messages, which the proof covers.
    messages: String,
    nonce: String,
}

/// The first message of a client.
#[derive(PartialEq, Eq, Debug)]
struct ClientFirst<'a> {
    header: &'a str,
    bare: &'a str,
    user: String,
    nonce: &'a str,
}

impl<'a> ClientFirst<'a> {
    fn read(message: &'a str) -> Option<Self> {
        // `n`: no channel binding.
        let rest = message.strip_prefix("n,")?;
        let (authorization, bare) = rest.split_once(',')?;
        let header = message.get(..message.len() - bare.len())?;
        let mut fields = bare.split(',');
        let user = decode_name(fields.next()?.strip_prefix("n=")?)?;
        let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| !nonce.is_empty())?;
        let acts_for = if authorization.is_empty() {
            None
        } else {
            Some(decode_name(authorization.strip_prefix("a=")?)?)
        };
        // A user may only log in as itself.
        (!user.is_empty() && acts_for.is_none_or(|other| other == user)).then_some(Self {
            header,
            bare,
            user,
            nonce,
        })
    }
}

/// Whether this first message of a client names a delegation token instead of a user.
pub(crate) fn is_token_login(message: &[u8]) -> bool {
    let first = std::str::from_utf8(message).ok().and_then(ClientFirst::read);
    first.is_some_and(|first| first.bare.split(',').any(|field| field == "tokenauth=true"))
}

/// `=2C` and `=3D` are the comma and the equals sign; no other `=` may occur.
pub(crate) fn decode_name(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut decoded = parts.next()?.to_owned();
    for part in parts {
        let (character, rest) = part.split_at_checked(2)?;
        decoded.push(match character {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        decoded.push_str(rest);
    }
    Some(decoded)
}

impl ScramExchange {
    pub const fn new(mechanism: ScramMechanism) -> Self {
        Self { mechanism, state: State::Start }
    }

    /// Takes the client's next message. `find` returns the credential of a user, or a
    /// [decoy](ScramCredential::decoy).
    ///
    /// # Errors
    /// [`SaslError`]; the login has then failed.
    pub fn step(
        &mut self,
        token: &[u8],
        find: impl FnOnce(&str) -> ScramCredential,
    ) -> Result<SaslStep, SaslError> {
        let message = std::str::from_utf8(token).map_err(|_| SaslError::Malformed)?;
        match std::mem::replace(&mut self.state, State::Over) {
            State::Start => {
                let first = ClientFirst::read(message).ok_or(SaslError::Malformed)?;
                let credential = find(&first.user);
                let nonce = format!("{}{}", first.nonce, BASE64.encode(random::<18>()?));
                let challenge =
                    format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
                self.state = State::Challenged(Box::new(Challenged {
                    credential,
                    header: first.header.to_owned(),
                    messages: format!("{},{challenge}", first.bare),
                    nonce,
                    user: first.user,
                }));
                Ok(SaslStep::Continue(challenge.into_bytes()))
            }
            State::Challenged(challenged) => self.finish(message, *challenged),
            State::Over => Err(SaslError::Malformed),
        }
    }

    /// After the challenge, replaces the credential with the result of `find`. Deriving a token's credential is
    /// slow, so it is done only for a client that sends its proof.
    pub(crate) fn maybe_replace_credential(&mut self, find: impl FnOnce(&str) -> Option<ScramCredential>) {
        if let State::Challenged(challenged) = &mut self.state
            && let Some(credential) = find(&challenged.user)
        {
            challenged.credential = credential;
        }
    }

    fn finish(&self, message: &str, challenged: Challenged) -> Result<SaslStep, SaslError> {
        let Challenged { user, credential, header, messages, nonce } = challenged;
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or(SaslError::Malformed)?;
        let mut fields = without_proof.split(',');
        let binding = fields.next().and_then(|field| field.strip_prefix("c=")).ok_or(SaslError::Malformed)?;
        let sent = fields.next().and_then(|field| field.strip_prefix("r=")).ok_or(SaslError::Malformed)?;
        // The header and the nonce must be those of the challenge (CVE-2024-56128).
        if BASE64.decode(binding).ok().as_deref() != Some(header.as_bytes()) || sent != nonce {
            return Err(SaslError::Malformed);
        }
        let proof = BASE64.decode(proof).map_err(|_| SaslError::Malformed)?;
        let messages = format!("{messages},{without_proof}");
        let signature = self.mechanism.sign(credential.stored_key.expose(), messages.as_bytes());
        let client_key: Vec<u8> =
            proof.iter().zip(&signature).map(|(proof, signature)| proof ^ signature).collect();
        let is_proven = credential.stored_key.is(&self.mechanism.hash(&client_key));
        if !is_proven || proof.len() != signature.len() {
            return Err(SaslError::InvalidCredentials);
        }
        let signature = self.mechanism.sign(credential.server_key.expose(), messages.as_bytes());
        Ok(SaslStep::Done {
            response: format!("v={}", BASE64.encode(signature)).into_bytes(),
            user,
            credential: Credential::Scram(self.mechanism),
        })
    }
}

#[cfg(test)]
mod tests {
    use ring::pbkdf2;

    use super::*;

    const MECHANISM: ScramMechanism = ScramMechanism::Sha256;

    fn credential(password: &str) -> ScramCredential {
        ScramCredential::new(MECHANISM, password, NonZeroU32::new(4_096).unwrap()).unwrap()
    }

    /// A client that logs in with `password`.
    fn log_in(
        stored: Option<&ScramCredential>,
        password: &str,
        change: fn(String) -> String,
    ) -> Result<(), SaslError> {
        let mut exchange = ScramExchange::new(MECHANISM);
        let bare = "n=al=2Cice,r=abc";
        let first = format!("n,,{bare}");
        let step = exchange.step(first.as_bytes(), |user| {
            assert_eq!(user, "al,ice");
            stored.cloned().unwrap_or_else(|| ScramCredential::decoy(b"seed", MECHANISM, user, &[]))
        })?;
        let SaslStep::Continue(challenge) = step else { panic!("a challenge comes first") };
        let challenge = String::from_utf8(challenge).unwrap();
        let mut fields = challenge.split(',').map(|field| field.split_once('=').unwrap().1);
        let (nonce, salt, iterations) =
            (fields.next().unwrap(), fields.next().unwrap(), fields.next().unwrap());
        let salt = BASE64.decode(salt).unwrap();
        let mut salted = [0; 32];
        let iterations = iterations.parse().unwrap();
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
        let client_key = MECHANISM.sign(&salted, b"Client Key");
        let last = change(format!("c=biws,r={nonce}"));
        let messages = format!("{bare},{challenge},{last}");
        let signature = MECHANISM.sign(&MECHANISM.hash(&client_key), messages.as_bytes());
        let proof: Vec<u8> =
            client_key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
        let last = format!("{last},p={}", BASE64.encode(proof));
        match exchange.step(last.as_bytes(), |_| unreachable!())? {
            SaslStep::Done { user, .. } => assert_eq!(user, "al,ice"),
            SaslStep::Continue(_) => panic!("the login is over"),
        }
        assert_eq!(exchange.step(last.as_bytes(), |_| unreachable!()).unwrap_err(), SaslError::Malformed);
        Ok(())
    }

    #[test]
    fn only_the_right_password_logs_in() {
        let stored = credential("päss,=wort");
        assert_eq!(log_in(Some(&stored), "päss,=wort", |last| last), Ok(()));
        assert_eq!(log_in(Some(&stored), "pass", |last| last), Err(SaslError::InvalidCredentials));
        assert_eq!(log_in(None, "pass", |last| last), Err(SaslError::InvalidCredentials));
    }

    #[test]
    fn a_decoy_looks_like_a_real_credential() {
        let real = ScramCredential::of_salted_password(MECHANISM, b"x", b"1c9k2h0zq7w5e3r8t6y4u2i0op", 8_192);
        let decoy = |user| ScramCredential::decoy(b"seed", MECHANISM, user, std::slice::from_ref(&real));
        assert_eq!((decoy("a").iterations, decoy("a").salt.len()), (8_192, real.salt.len()));
        assert!(decoy("a").salt.iter().all(u8::is_ascii_alphanumeric));
        assert!(decoy("a").salt == decoy("a").salt && decoy("a").salt != decoy("b").salt);
    }

    #[test]
    fn a_changed_nonce_or_binding_fails() {
        let stored = credential("a");
        assert_eq!(log_in(Some(&stored), "a", |last| format!("{last}x")), Err(SaslError::Malformed));
        let bound = |last: String| last.replace("biws", "eSws");
        assert_eq!(log_in(Some(&stored), "a", bound), Err(SaslError::Malformed));
    }

    #[test]
    fn a_credential_survives_its_stored_form() {
        let stored = credential("secret");
        let again = ScramCredential::from_stored(&stored.to_stored()).unwrap();
        assert_eq!(log_in(Some(&again), "secret", |last| last), Ok(()));
        assert!(ScramCredential::from_stored("salt=,iterations=x").is_none());
        assert!(!format!("{stored:?}").contains(&BASE64.encode(stored.stored_key.expose())));
    }

    /// RFC 7677, section 3.
    #[test]
    fn the_example_of_the_rfc_has_its_keys() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let stored =
            ScramCredential::of_password(MECHANISM, "pencil", &salt, NonZeroU32::new(4_096).unwrap());
        let messages = "n=user,r=rOprNGfwEbeRWgbNEkqO,\
            r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,\
            c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let signature = MECHANISM.sign(stored.server_key.expose(), messages.as_bytes());
        assert_eq!(BASE64.encode(signature), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn first_messages_are_read_strictly() {
        for bad in
            ["", "n,,", "y,,n=a,r=1", "p=tls,,n=a,r=1", "n,,n=,r=1", "n,,n=a", "n,,n=a,r=", "n,,n=a=2,r=1"]
        {
            assert_eq!(ClientFirst::read(bad), None, "{bad}");
        }
        assert_eq!(ClientFirst::read("n,a=other,n=a,r=1"), None, "a login as another user");
        let read = ClientFirst::read("n,a=a,n=a,r=1,tokenauth=true").unwrap();
        assert_eq!((read.header, read.user.as_str(), read.nonce), ("n,a=a,", "a", "1"));
    }
}

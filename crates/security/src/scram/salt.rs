//! Salts, nonces and salted passwords, which both ends of a SCRAM login need.

use std::num::NonZeroU32;

use ring::pbkdf2;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::sasl::login_step::SaslError;
use crate::sasl::mechanism::ScramMechanism;
use crate::secret::Secret;

/// What AlterUserScramCredentials carries in place of a password.
pub fn salted_password(
    mechanism: ScramMechanism,
    password: &Secret,
    salt: &[u8],
    iterations: NonZeroU32,
) -> Vec<u8> {
    let mut salted = vec![0; mechanism.digest().output_len()];
    pbkdf2::derive(mechanism.pbkdf2(), iterations, salt, password.expose(), &mut salted);
    salted
}

/// `N` random bytes.
///
/// # Errors
/// The system gives none.
pub fn random<const N: usize>() -> Result<[u8; N], SaslError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| SaslError::Internal("no random bytes"))?;
    Ok(bytes)
}

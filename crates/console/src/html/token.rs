//! The token with which the console recognizes its own forms.

use std::sync::Arc;

/// The secret that our forms carry.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(crate) struct Token(Arc<str>);

impl Token {
    /// Random, for the life of the process.
    pub(crate) fn random() -> Self {
        let half = || uuid::Uuid::new_v4().simple();
        Self(format!("{}{}", half(), half()).into())
    }

    /// Whether a form begins with it, as all of ours do.
    pub(crate) fn begins(&self, form: &[u8]) -> bool {
        let rest = form.strip_prefix(b"token=").and_then(|rest| rest.strip_prefix(self.0.as_bytes()));
        rest.is_some_and(|rest| rest.is_empty() || rest[0] == b'&')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_must_match_to_its_end() {
        let token = Token::random();
        assert!(token.begins(format!("token={token}").as_bytes()));
        assert!(token.begins(format!("token={token}&name=x").as_bytes()));
        for form in
            [String::new(), "token=".to_owned(), format!("token={token}0"), format!("name=x&token={token}")]
        {
            assert!(!token.begins(form.as_bytes()), "{form}");
        }
    }
}

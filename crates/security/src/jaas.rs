//! Login settings in the form of JAAS, as `sasl.jaas.config` has them.
//!
//! ```text
//!   org.apache.kafka.common.security.plain.PlainLoginModule required
//!       username="admin" password="secret" user_alice="secret2";
//! ```

use std::collections::BTreeMap;

/// One login module with its options.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("JaasModule({class:?}, {:?})", options.keys())]
pub struct JaasModule {
    /// The name of the class without its package.
    pub class: String,
    pub options: BTreeMap<String, String>,
}

/// Why a JAAS configuration cannot be parsed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JaasError {
    #[error("has an unterminated quoted string")]
    OpenQuote,
    #[error("lacks the {0}")]
    Missing(&'static str),
    #[error("has {0:?} where a {1} belongs")]
    Unexpected(String, &'static str),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    Text(String),
    Symbol(char),
}

/// The modules of a property; usually one.
pub fn parse(text: &str) -> Result<Vec<JaasModule>, JaasError> {
    let mut tokens = tokens(text)?.into_iter().peekable();
    let mut modules = Vec::new();
    while tokens.peek().is_some() {
        modules.push(module(&mut tokens)?);
    }
    if modules.is_empty() { Err(JaasError::Missing("login module")) } else { Ok(modules) }
}

/// The sections of a JAAS file, such as `KafkaServer { ... };`.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<JaasModule>>, JaasError> {
    let mut tokens = tokens(text)?.into_iter().peekable();
    let mut sections = BTreeMap::new();
    while tokens.peek().is_some() {
        let name = expect_text(&mut tokens, "name of a section")?;
        expect_symbol(&mut tokens, '{', "opening brace")?;
        let mut modules = Vec::new();
        while tokens.peek() != Some(&Token::Symbol('}')) {
            modules.push(module(&mut tokens)?);
        }
        expect_symbol(&mut tokens, '}', "closing brace")?;
        expect_symbol(&mut tokens, ';', "semicolon")?;
        sections.insert(name, modules);
    }
    Ok(sections)
}

type Tokens = std::iter::Peekable<std::vec::IntoIter<Token>>;

fn module(tokens: &mut Tokens) -> Result<JaasModule, JaasError> {
    let class = expect_text(tokens, "login module")?;
    let class = class.rsplit('.').next().unwrap_or_default().to_owned();
    let flag = expect_text(tokens, "flag, such as required")?;
    if !["required", "requisite", "sufficient", "optional"].contains(&flag.to_lowercase().as_str()) {
        return Err(JaasError::Unexpected(flag, "flag, such as required"));
    }
    let mut options = BTreeMap::new();
    while tokens.peek() != Some(&Token::Symbol(';')) {
        let name = expect_text(tokens, "semicolon at the end")?;
        expect_symbol(tokens, '=', "equals sign")?;
        options.insert(name, expect_text(tokens, "value")?);
    }
    tokens.next();
    Ok(JaasModule { class, options })
}

fn expect_text(tokens: &mut Tokens, what: &'static str) -> Result<String, JaasError> {
    match tokens.next() {
        Some(Token::Text(text)) => Ok(text),
        Some(Token::Symbol(symbol)) => Err(JaasError::Unexpected(symbol.to_string(), what)),
        None => Err(JaasError::Missing(what)),
    }
}

fn expect_symbol(tokens: &mut Tokens, symbol: char, what: &'static str) -> Result<(), JaasError> {
    match tokens.next() {
        Some(Token::Symbol(found)) if found == symbol => Ok(()),
        Some(Token::Symbol(found)) => Err(JaasError::Unexpected(found.to_string(), what)),
        // It may be a password.
        Some(Token::Text(_)) | None => Err(JaasError::Missing(what)),
    }
}

fn tokens(text: &str) -> Result<Vec<Token>, JaasError> {
    let mut tokens = Vec::new();
    let mut rest = text.chars().peekable();
    while let Some(character) = rest.next() {
        match character {
            _ if character.is_whitespace() => {}
            '/' if rest.peek() == Some(&'/') => while rest.next().is_some_and(|next| next != '\n') {},
            '/' if rest.peek() == Some(&'*') => {
                rest.next();
                let mut last = ' ';
                while let Some(next) = rest.next()
                    && !(last == '*' && next == '/')
                {
                    last = next;
                }
            }
            '=' | ';' | '{' | '}' => tokens.push(Token::Symbol(character)),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut rest, character)?)),
            _ => {
                let mut word = character.to_string();
                while let Some(next) =
                    rest.next_if(|next| !next.is_whitespace() && !['=', ';', '{', '}', '"'].contains(next))
                {
                    word.push(next);
                }
                tokens.push(Token::Text(word));
            }
        }
    }
    Ok(tokens)
}

/// The text up to the closing quote, with the escapes of C.
fn quoted(rest: &mut impl Iterator<Item = char>, quote: char) -> Result<String, JaasError> {
    let mut text = String::new();
    loop {
        match rest.next().ok_or(JaasError::OpenQuote)? {
            '\\' => text.push(match rest.next().ok_or(JaasError::OpenQuote)? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                other => other,
            }),
            character if character == quote => return Ok(text),
            character => text.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_is_read_with_its_options() {
        let text = "org.apache.kafka.common.security.plain.PlainLoginModule required // the admin\n \
            username=\"ad;min\" /* and\n others */ password='a\\\"b=c' user_1=123;";
        let [module] = &parse(text).unwrap()[..] else { panic!("one module") };
        assert_eq!(module.class, "PlainLoginModule");
        let options: Vec<_> =
            module.options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(options, [("password", "a\"b=c"), ("user_1", "123"), ("username", "ad;min")]);
        assert!(!format!("{module:?}").contains("123"));
    }

    #[test]
    fn what_is_missing_is_named() {
        for (text, problem) in [
            ("", "lacks the login module"),
            ("A", "lacks the flag, such as required"),
            ("A wrong a=b;", "has \"wrong\" where a flag, such as required belongs"),
            ("A required a=b", "lacks the semicolon at the end"),
            ("A required a b;", "lacks the equals sign"),
            ("A required a=\"b;", "has an unterminated quoted string"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), problem);
        }
    }

    #[test]
    fn a_file_has_sections() {
        let sections = parse_file("KafkaServer { A required a=1; B optional; };\nClient { };").unwrap();
        assert_eq!(sections["KafkaServer"].len(), 2);
        assert!(sections["Client"].is_empty());
    }
}

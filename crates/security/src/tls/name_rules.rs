//! From the subject of a certificate to the name of a user (`ssl.principal.mapping.rules`, KIP-371).

use regex::Regex;
use x509_parser::asn1_rs::{Tag, ToDer as _};
use x509_parser::prelude::{AttributeTypeAndValue, X509Name};

/// The attributes that Java prints by name; others appear as object identifiers (RFC 2253).
const NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.6", "C"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The name as Java's `X500Principal` gives it: the last attribute first, without blanks after commas.
pub(super) fn distinguished_name(name: &X509Name<'_>) -> String {
    let mut sets: Vec<String> = name
        .iter_rdn()
        .map(|set| {
            let attributes = set.iter().map(|attribute| {
                let oid = attribute.attr_type().to_id_string();
                let name = NAMES.iter().find(|(known, _)| *known == oid).map(|(_, name)| *name);
                match (name, attribute_text(attribute)) {
                    (Some(name), Some(value)) => format!("{name}={}", escaped(&value)),
                    _ => {
                        let value = attribute.attr_value().to_der_vec().unwrap_or_default();
                        format!("{}=#{}", name.unwrap_or(&oid), hex::encode(&value))
                    }
                }
            });
            attributes.collect::<Vec<_>>().join("+")
        })
        .collect();
    sets.reverse();
    sets.join(",")
}

/// The value, if Java takes it as text (`AVA.isDerString`). Older authorities write T61 or UTF-16 for names
/// beyond ASCII.
pub(super) fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        Tag::PrintableString | Tag::Utf8String | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

/// Java also escapes `=` and `#` anywhere, which RFC 2253 does not demand.
fn escaped(value: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(BLANKS).len()..value.trim_end_matches(BLANKS).len();
    let mut text = String::new();
    for (at, character) in value.char_indices() {
        if character == '\0' {
            text.push_str("\\00");
            continue;
        }
        if !inner.contains(&at) || matches!(character, ',' | '=' | '+' | '"' | '\\' | '<' | '>' | '#' | ';') {
            text.push('\\');
        }
        text.push(character);
    }
    text
}

#[derive(Clone, Debug)]
enum Rule {
    /// The whole name.
    Default,
    Replace {
        pattern: Regex,
        replacement: String,
        case: Case,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Case {
    Kept,
    Lower,
    Upper,
}

/// `RULE:pattern/replacement/[L|U]` and `DEFAULT`, separated by commas. The first rule whose pattern matches
/// the whole name applies.
#[derive(Clone, Debug)]
pub struct NameRules(Vec<Rule>);

/// Why a list of rules cannot be parsed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameRuleError {
    #[error("{0:?} is not a rule; write DEFAULT or RULE:pattern/replacement/")]
    Form(String),
    #[error("the pattern {pattern:?} cannot be used: {reason}")]
    Pattern { pattern: String, reason: String },
}

impl Default for NameRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl NameRules {
    pub fn parse(text: &str) -> Result<Self, NameRuleError> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) = rule(rest)?;
            rules.push(rule);
            rest = after.trim_start();
            rest = match rest.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if rest.is_empty() => rest,
                None => return Err(NameRuleError::Form(rest.to_owned())),
            };
        }
        Ok(if rules.is_empty() { Self::default() } else { Self(rules) })
    }

    /// The user's name; `None` if no rule matches, and then the client is refused.
    pub fn apply(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(name.to_owned()),
            Rule::Replace { pattern, replacement, case } => pattern.is_match(name).then(|| {
                let user = pattern.replace(name, replacement.as_str());
                match case {
                    Case::Kept => user.into_owned(),
                    Case::Lower => user.to_lowercase(),
                    Case::Upper => user.to_uppercase(),
                }
            }),
        })
    }
}

fn rule(text: &str) -> Result<(Rule, &str), NameRuleError> {
    let malformed = || NameRuleError::Form(text.to_owned());
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let rest = text.strip_prefix("RULE:").ok_or_else(malformed)?;
    let (pattern, rest) = until_slash(rest).ok_or_else(malformed)?;
    let (replacement, rest) = until_slash(rest).ok_or_else(malformed)?;
    let (case, rest) = match rest.as_bytes().first() {
        Some(b'L') => (Case::Lower, rest.get(1..).unwrap_or_default()),
        Some(b'U') => (Case::Upper, rest.get(1..).unwrap_or_default()),
        _ => (Case::Kept, rest),
    };
    let compiled = Regex::new(&format!("^(?:{pattern})$"));
    let compiled = compiled.map_err(|error| NameRuleError::Pattern {
        pattern: pattern.to_owned(),
        reason: error.to_string().lines().last().unwrap_or_default().to_owned(),
    })?;
    Ok((Rule::Replace { pattern: compiled, replacement: groups_in_braces(replacement), case }, rest))
}

/// Splits at the next slash that is not escaped.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (at, character) in text.char_indices() {
        match character {
            '/' if !is_escaped => return Some((text.get(..at)?, text.get(at + 1..)?)),
            '\\' => is_escaped = !is_escaped,
            _ => is_escaped = false,
        }
    }
    None
}

/// `$1` becomes `${1}`: in Java a group ends with its digits. A backslash makes the next character literal.
fn groups_in_braces(replacement: &str) -> String {
    let mut text = String::new();
    let mut rest = replacement.chars().peekable();
    while let Some(character) = rest.next() {
        if character == '\\' {
            match rest.next() {
                Some('$') => text.push_str("$$"),
                literal => text.extend(literal),
            }
            continue;
        }
        text.push(character);
        if character == '$' && rest.peek().is_some_and(char::is_ascii_digit) {
            text.push('{');
            while let Some(digit) = rest.next_if(char::is_ascii_digit) {
                text.push(digit);
            }
            text.push('}');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_names_the_user() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,RULE:^CN=(.*?),OU=(.*?),O=.*$/$1@$2/L,\
            RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1x/U, DEFAULT";
        let rules = NameRules::parse(rules).unwrap();
        for (name, user) in [
            ("CN=kafka1,OU=ServiceUsers,O=a", "kafka1"),
            ("CN=Ann,OU=Ops,O=a,C=b", "ann@ops"),
            ("O=a,CN=bob", "BOBX"),
            ("O=a", "O=a"),
        ] {
            assert_eq!(rules.apply(name).as_deref(), Some(user));
        }
        assert_eq!(NameRules::parse("RULE:CN=a/x/").unwrap().apply("CN=ab"), None);
    }

    #[test]
    fn bad_rules_are_named() {
        for (text, problem) in [
            ("RULE:a/b", "is not a rule"),
            ("default", "is not a rule"),
            ("RULE:a/b/ RULE:c/d/", "is not a rule"),
            ("RULE:(?=a)/b/", "look-around"),
        ] {
            let error = NameRules::parse(text).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn special_characters_are_escaped() {
        assert_eq!(escaped(" a,b+c "), "\\ a\\,b\\+c\\ ");
        assert_eq!(escaped("#a=b#"), "\\#a\\=b\\#");
        let rules = NameRules::parse(r"RULE:CN=(.*)/team\/$1\$/").unwrap();
        assert_eq!(rules.apply("CN=a").as_deref(), Some("team/a$"));
    }

    /// An engine that backtracks would not finish.
    #[test]
    fn a_long_subject_is_matched_in_linear_time() {
        let rules = NameRules::parse("RULE:^CN=(a+)+(a*)*b$/$1/").unwrap();
        assert_eq!(rules.apply(&format!("CN={}", "a".repeat(64 << 10))), None);
    }
}

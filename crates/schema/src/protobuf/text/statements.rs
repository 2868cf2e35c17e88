//! Rewrites the statements of a `.proto` text that `protox` would refuse although `protoc` accepts them. A
//! file of an edition becomes one of proto2.
//!
//! This is no parser: it passes over all that it does not recognize, and leaves the error to `protox`.

use super::restore::disguised;
use super::tokens::{Refusal, Rewritten, Tokens, unquoted};
use super::{Declarations, Visibility, values};
use crate::limits::PROTOBUF_NAME_BYTES_MAX;
use crate::protobuf::dialect::Dialect;

/// What a pair of braces holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Block<'a> {
    File,
    Message(&'a str),
    Enum,
    Oneof,
    Extend,
    Other,
}

struct Statements<'a> {
    tokens: Tokens<'a>,
    blocks: Vec<Block<'a>>,
    import_count: usize,
    declarations: Declarations,
}

pub(super) fn rewrite(text: &str) -> Result<(Rewritten, Declarations), Refusal> {
    let mut statements = Statements {
        tokens: Tokens::new(text),
        blocks: Vec::new(),
        import_count: 0,
        declarations: Declarations::default(),
    };
    statements.edition()?;
    while !statements.tokens.current().is_empty() {
        statements.statement()?;
    }
    Ok((statements.tokens.finish(), statements.declarations))
}

impl<'a> Statements<'a> {
    fn edition(&mut self) -> Result<(), Refusal> {
        if self.tokens.current() != "edition" || self.tokens.ahead(1) != "=" {
            return Ok(());
        }
        self.tokens.replace("syntax");
        self.tokens.advance();
        self.declarations.dialect = match unquoted(self.tokens.current()).as_deref() {
            Some(b"2023") => Dialect::Edition2023,
            Some(b"2024") => Dialect::Edition2024,
            _ => return self.tokens.refuse("the edition must be \"2023\" or \"2024\""),
        };
        self.tokens.replace("\"proto2\"");
        Ok(())
    }

    fn statement(&mut self) -> Result<(), Refusal> {
        let block = self.blocks.last().copied().unwrap_or(Block::File);
        let holds_types = matches!(block, Block::File | Block::Message(_));
        if holds_types {
            self.visibility();
        }
        let opened = match (self.tokens.current(), block) {
            ("option", _) => {
                self.tokens.advance();
                self.option("; option ")?;
                Block::Other
            }
            ("message", _) if holds_types => Block::Message(self.tokens.ahead(1)),
            ("enum", _) if holds_types => Block::Enum,
            ("extend", _) if holds_types => Block::Extend,
            ("oneof", Block::Message(_)) => Block::Oneof,
            ("import", Block::File) => self.import()?,
            ("reserved", Block::Message(_) | Block::Enum) => self.reserved()?,
            ("extensions", Block::Message(_)) => self.extension_ranges(),
            (";" | "}", _) | (_, Block::File | Block::Enum | Block::Other) => Block::Other,
            (_, Block::Message(_) | Block::Oneof | Block::Extend) => self.field(block)?,
        };
        self.rest(opened)
    }

    /// Advances past the end of a statement. `opened` is the block that it opens, if it ends with a brace.
    fn rest(&mut self, opened: Block<'a>) -> Result<(), Refusal> {
        loop {
            match self.tokens.advance() {
                "" | ";" => return Ok(()),
                "{" => {
                    self.blocks.push(opened);
                    return Ok(());
                }
                "}" => {
                    self.blocks.pop();
                    return Ok(());
                }
                "[" => {
                    self.option(", ")?;
                    while self.tokens.accept(",") {
                        self.option(", ")?;
                    }
                }
                _ => {}
            }
        }
    }

    fn option(&mut self, separator: &str) -> Result<(), Refusal> {
        let name = self.tokens.current();
        self.declarations.has_features |= matches!(name, "features" | "feature_support");
        if name == "packed" && self.declarations.dialect.is_edition() {
            return self
                .tokens
                .refuse("an edition has no option packed; use features.repeated_field_encoding");
        }
        values::option(&mut self.tokens, separator)
    }

    fn visibility(&mut self) {
        let visibility = match self.tokens.current() {
            _ if self.declarations.dialect != Dialect::Edition2024 => return,
            "export" => Visibility::Export,
            "local" => Visibility::Local,
            _ => return,
        };
        if matches!(self.tokens.ahead(1), "message" | "enum") && self.tokens.ahead(3) == "{" {
            let outer = self.blocks.iter().filter_map(|block| match block {
                Block::Message(name) => Some(*name),
                _ => None,
            });
            let name = outer.chain([self.tokens.ahead(2)]).collect::<Vec<_>>().join(".");
            // A name that is too long is not stored. The file is refused for it later, and until then its
            // copies would fill memory.
            if name.len() <= PROTOBUF_NAME_BYTES_MAX {
                self.declarations.visibility.insert(name, visibility);
            }
            self.tokens.replace("");
        }
    }

    fn import(&mut self) -> Result<Block<'a>, Refusal> {
        self.tokens.advance();
        if self.tokens.current() == "option" && self.declarations.dialect == Dialect::Edition2024 {
            self.declarations.option_imports.insert(self.import_count);
            self.tokens.replace("");
        } else if !self.declarations.option_imports.is_empty() {
            return self.tokens.refuse("the imports of options must follow all other imports");
        }
        self.import_count += 1;
        Ok(Block::Other)
    }

    /// Replaces reserved names, of which `protox` takes only quoted ones that begin with a letter.
    fn reserved(&mut self) -> Result<Block<'a>, Refusal> {
        self.tokens.advance();
        let is_edition = self.declarations.dialect.is_edition();
        loop {
            let mut name = Vec::new();
            if is_edition && self.tokens.is_at_string() {
                return self.tokens.refuse("an edition has no quotes around a reserved name");
            } else if is_edition && self.tokens.is_at_word() {
                name.extend(self.tokens.current().as_bytes());
                self.tokens.replace("");
            } else if !self.tokens.is_at_string() {
                return Ok(Block::Other);
            }
            while self.tokens.is_at_string() && !is_edition {
                let Some(part) = unquoted(self.tokens.current()) else {
                    return self.tokens.refuse("the string is not valid");
                };
                name.extend(part);
                self.tokens.replace("");
            }
            self.tokens.insert(&disguised(&name));
            if !self.tokens.accept(",") {
                return Ok(Block::Other);
            }
        }
    }

    /// Writes a single number before options as a range, since `protox` expects no `[` after it.
    fn extension_ranges(&mut self) -> Block<'a> {
        let mut last = ["", ""];
        while !matches!(self.tokens.current(), "" | ";" | "{" | "}" | "[") {
            last = [last[1], self.tokens.advance()];
        }
        if let (["extensions" | ",", number], "[") = (last, self.tokens.current()) {
            self.tokens.insert(&format!(" to {number} "));
        }
        Block::Other
    }

    /// Gives a field of an edition the label that proto2 requires.
    fn field(&mut self, block: Block<'a>) -> Result<Block<'a>, Refusal> {
        let first = self.tokens.current();
        let has_label = matches!(first, "optional" | "required" | "repeated");
        let kind = self.tokens.ahead(has_label.into());
        if self.declarations.dialect.is_edition() {
            if has_label && first != "repeated" {
                return self
                    .tokens
                    .refuse(format!("an edition has no label {first}; use features.field_presence"));
            }
            if kind == "group" {
                return self.tokens.refuse("an edition has no groups; use features.message_encoding");
            }
            if !has_label && kind != "map" && block != Block::Oneof {
                self.tokens.insert("optional ");
            }
        }
        Ok(Block::Message(self.tokens.ahead(usize::from(has_label) + 1)))
    }
}

//! Reads the preview of a change from its page, and confirms it as a browser would.

use klamm_tests::http::Response;

use super::browser::Browser;

/// A logged-in user of a console, or the one user of a console without a login.
pub(crate) struct Session<'a> {
    pub(crate) console: &'a Browser,
    pub(crate) cookie: String,
    pub(crate) token: String,
}

impl<'a> Session<'a> {
    pub(crate) fn open(console: &'a Browser) -> Self {
        Self { console, cookie: String::new(), token: console.token.clone() }
    }

    pub(crate) async fn get(&self, path: &str) -> Response {
        self.console.get_as(&self.cookie, path).await
    }

    pub(crate) async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        self.console.post_with(&self.cookie, &self.token, path, fields).await
    }

    /// Sends the hidden fields of the page's preview, with what the user types there.
    pub(crate) async fn confirm(&self, page: &str, typed: &[(&str, &str)]) -> Response {
        let form = between(page, "id=\"preview\"", "</form>").next().expect(page);
        let action = unescaped(between(form, "action=\"", "\"").next().unwrap());
        let hidden = between(form, "<input type=\"hidden\" name=\"", "\">").map(|field| {
            let (name, value) = field.split_once("\" value=\"").unwrap();
            (name, unescaped(value))
        });
        let hidden: Vec<_> = hidden.filter(|(name, _)| *name != "token").collect();
        let mut fields: Vec<_> = hidden.iter().map(|(name, value)| (*name, value.as_str())).collect();
        fields.extend(typed);
        self.post(&action, &fields).await
    }

    /// Previews a change and confirms it.
    pub(crate) async fn change(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        self.confirm(&self.post(path, fields).await.body, &[]).await
    }
}

/// The commands that a page shows, as a user would copy them.
pub(crate) fn commands(page: &str) -> Vec<String> {
    between(page, "<code class=\"command\">", "</code>").map(unescaped).collect()
}

/// Each text between `start` and the next `end`.
pub(crate) fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).filter_map(move |rest| rest.split(end).next())
}

pub(crate) fn unescaped(html: &str) -> String {
    let entities = [
        ("&lt;", "<"),
        ("&#60;", "<"),
        ("&gt;", ">"),
        ("&#62;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&#39;", "'"),
        ("&#38;", "&amp;"),
        ("&amp;", "&"),
    ];
    entities.iter().fold(html.to_owned(), |text, (entity, plain)| text.replace(entity, plain))
}

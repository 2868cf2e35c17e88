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

    /// Confirms the page's preview, with what the user types into its form.
    pub(crate) async fn confirm(&self, page: &str, typed: &[(&str, &str)]) -> Response {
        assert!(page.contains("id=\"preview\""), "{page}");
        self.send(page, &[typed, &[("step", "confirm")]].concat()).await
    }

    /// Sends the page's form, with what the user types into it.
    pub(crate) async fn send(&self, page: &str, typed: &[(&str, &str)]) -> Response {
        let form = between(page, "id=\"change\"", "</form>").next().expect(page);
        let mut values = values(form);
        values.retain(|(name, _)| name != "token" && typed.iter().all(|(known, _)| known != name));
        let mut fields: Vec<_> = values.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        fields.extend(typed);
        self.post(&attribute(form, "action").unwrap(), &fields).await
    }

    /// Opens a change that has no fields, and confirms it by typing a name.
    pub(crate) async fn confirm_by_name(&self, path: &str, name: &str) -> Response {
        self.confirm(&self.get(path).await.body, &[("confirm", name)]).await
    }

    /// Previews a change and confirms it.
    pub(crate) async fn change(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        self.confirm(&self.post(path, fields).await.body, &[]).await
    }
}

fn attribute(tag: &str, name: &str) -> Option<String> {
    between(tag, &format!(" {name}=\""), "\"").next().map(unescaped)
}

/// What a browser sends for a form that the user has not edited.
fn values(form: &str) -> Vec<(String, String)> {
    let mut values = Vec::new();
    for tag in
        between(form, "<input", ">").filter(|tag| !tag.contains("\"checkbox\"") || tag.ends_with(" checked"))
    {
        values.push((attribute(tag, "name").unwrap(), attribute(tag, "value").unwrap_or_default()));
    }
    for area in between(form, "<textarea", "</textarea>") {
        let (tag, text) = area.split_once('>').unwrap();
        values.push((attribute(tag, "name").unwrap(), unescaped(text.strip_prefix('\n').unwrap_or(text))));
    }
    for select in between(form, "<select", "</select>") {
        let options = Vec::from_iter(between(select, "<option", ">"));
        let chosen = options.iter().find(|tag| tag.ends_with(" selected")).unwrap_or(&options[0]);
        values.push((attribute(select, "name").unwrap(), attribute(chosen, "value").unwrap()));
    }
    values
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

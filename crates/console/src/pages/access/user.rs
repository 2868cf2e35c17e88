//! Creates users, changes their passwords, and deletes them.

use klamm_client::{Operation, Secret, SecurityAdmin};

use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview, needs};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::{counted, urlencoded};

/// `/access/user`
pub(crate) struct SetUser(Fields);

/// `/access/user/delete?user=`
pub(crate) struct DeleteUser(Fields);

impl Change for SetUser {
    type Plan = ();
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["user", "password", "repeated"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        let user = Field::text("user", "User")
            .required()
            .hint("The name to log in with. The next step asks for the password.");
        Ok(ChangeForm::new(Section::Access, "Add a user or set a password", "/access").field(user))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, ()), Failure> {
        let user = self.0.given("user").ok_or_else(|| Failure::form("User", "write a name"))?;
        klamm_client::access::check_user_name(user)
            .map_err(|problem| Failure::form("User", format!("{problem}; only ACLs have User: in front")))?;
        let exists = SecurityAdmin::new(app.admin()).user(user).await?.is_some();
        let effect = match exists {
            true => format!("{user} gets a new password. Its clients cannot log in with the old one."),
            false => format!("{user} is created, with a password for SCRAM-SHA-256 and SCRAM-SHA-512."),
        };
        let warning = "This is your own user. Your session has the old password, so log in again afterwards.";
        let preview = Preview {
            effects: vec![effect],
            warnings: Vec::from_iter((app.login_name() == Some(user)).then(|| warning.to_owned())),
            commands: vec![Command::new("klamm user set").argument(user).option("--password-file", "FILE")],
            button: if exists { "Set the password" } else { "Create the user" },
            blocked: needs(app.may(Operation::Alter).await?, Operation::Alter, "the cluster"),
            asks: vec![
                Field::secret("password", "Password").required(),
                Field::secret("repeated", "The password again").required(),
            ],
            ..Preview::default()
        };
        Ok((preview, ()))
    }

    async fn apply(&self, app: &App, (): ()) -> Result<String, Failure> {
        let user = self.0.trimmed("user");
        let password = self.0.get("password");
        if password.is_empty() || password != self.0.get("repeated") {
            return Err(Failure::form("Password", "write the same password into both fields"));
        }
        SecurityAdmin::new(app.admin()).set_password(user, &Secret::new(password)).await?;
        app.snapshot().access().on_user_changed(user, true);
        Ok(format!("/access?name={}", urlencoded(user)))
    }
}

impl Change for DeleteUser {
    type Plan = ();
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["user"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        Ok(ChangeForm::new(Section::Access, format!("Delete the user {}", self.0.get("user")), "/access"))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, ()), Failure> {
        let user = self.0.get("user");
        let security = SecurityAdmin::new(app.admin());
        if security.user(user).await?.is_none() {
            return Err(Failure::NotFound { what: format!("SCRAM user {user}") });
        }
        let mut effects = vec![format!("{user} loses its password, and cannot log in with it.")];
        // A cluster without an authorizer has no ACLs.
        if let Ok(count @ 1..) = security.acls_of(&format!("User:{user}")).await.map(|acls| acls.len()) {
            effects.push(format!(
                "The cluster keeps its {}, also for a later user with this name.",
                counted(count, "ACL")
            ));
        }
        let warning = "This can lock you out: it is your own user, and you cannot log in to undo it.";
        let preview = Preview {
            effects,
            warnings: Vec::from_iter((app.login_name() == Some(user)).then(|| warning.to_owned())),
            commands: vec![Command::new("klamm user delete").argument(user)],
            button: "Delete the user",
            is_destructive: true,
            blocked: needs(app.may(Operation::Alter).await?, Operation::Alter, "the cluster"),
            ..Preview::default()
        };
        Ok((preview, ()))
    }

    async fn apply(&self, app: &App, (): ()) -> Result<String, Failure> {
        SecurityAdmin::new(app.admin()).delete_user(self.0.get("user")).await?;
        app.snapshot().access().on_user_changed(self.0.get("user"), false);
        Ok("/access".to_owned())
    }
}

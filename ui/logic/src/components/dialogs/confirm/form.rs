//! Declarative forms. One component renders all of them.
//!
//! ```ignore
//! fn add_target() -> Form {
//!     let kinds = [("directory", "Directory"), ("s3", "S3")];
//!     let fields = vec![
//!         FormField::select("kind", "Type", &kinds),
//!         FormField::text("path", "Directory").shown_if("kind", &["directory"]),
//!         FormField::password("secret", "Secret key").shown_if("kind", &["s3"]).optional(),
//!     ];
//!     Form::new("Add target", "Save", fields, |values| async move {
//!         api::save(values.get("path")).await?;
//!         Ok(FormOutcome::Close)
//!     })
//!     .secondary("Test connection", |values| async move { Ok("Connected.".to_owned()) })
//! }
//!
//! let confirm = ConfirmContext::provide();
//! confirm.open_on_query("add", move || Some(add_target().into()));
//! view! {
//!     <PageHeader title="Targets" help="Where backups are stored.">
//!         <PrimaryLink label="Add target" href="/targets?add=1"/>
//!     </PageHeader>
//!     <ConfirmDialog confirm/>
//! }
//! ```
//!
//! Use [`Form::edit`] for a form that opens with stored values. `confirm.open(form)` opens a form directly, and
//! `("Edit", form.into())` is a table row action.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use kvorum_settings::cluster_setting;

use crate::api::ApiError;
use crate::components::dialogs::confirm::{Confirmation, ResultView};

/// Pending request of a form.
pub type Request<T> = Pin<Box<dyn Future<Output = Result<T, ApiError>>>>;
/// What a button of a form runs.
pub type Handler<T> = Arc<dyn Fn(FormValues) -> Request<T> + Send + Sync>;
/// Returns the CLI command that is equivalent to a form's values.
pub type Command = Arc<dyn Fn(&FormValues) -> String + Send + Sync>;

/// Value of a checked checkbox.
pub const CHECKED: &str = "true";

/// Input of a form, by field name. A picker has one entry per selected option. Hidden fields have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormValues(pub Vec<(&'static str, String)>);

impl FormValues {
    /// Returns the values with which a form opens.
    pub fn initial(fields: &[FormField]) -> Self {
        Self::shown(fields, fields.iter().map(|field| &field.initial))
    }

    /// Returns the values of the fields that are shown, given the input of each.
    fn shown<'a>(fields: &[FormField], input: impl Iterator<Item = &'a Vec<String>>) -> Self {
        let mut values = Self::default();
        for (field, input) in fields.iter().zip(input) {
            if field.is_shown(&values) {
                let entries = input.iter().map(|value| (field.name, value.clone()));
                values.0.extend(entries);
            }
        }
        values
    }

    /// Returns what a user sees of the values. Toggling a checkbox twice changes their order, or removes an empty one.
    fn visible(&self) -> BTreeSet<&(&'static str, String)> {
        let entries = self.0.iter();
        entries.filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Returns a field's value, untrimmed. Empty if the field is hidden.
    pub fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(field, _)| *field == name);
        found.map_or("", |(_, value)| value)
    }

    /// Returns whether a checkbox is checked.
    pub fn is_checked(&self, name: &str) -> bool {
        self.get(name) == CHECKED
    }

    /// Returns the selected options of a picker.
    pub fn selected(&self, name: &str) -> Vec<String> {
        let entries = self.0.iter().filter(|(field, _)| *field == name);
        entries.map(|(_, value)| value.clone()).collect()
    }

    /// Creates values from names and values.
    #[cfg(test)]
    pub(crate) fn of(values: &[(&'static str, &str)]) -> Self {
        let owned = |(name, value): &(&'static str, &str)| (*name, (*value).to_owned());
        Self(values.iter().map(owned).collect())
    }
}

/// Control with which a field is rendered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// `input` element of this type.
    Input(&'static str),
    Multiline,
    Select,
    Checkbox,
    Picker,
    Note,
}

/// Field of a form. Text fields are required unless marked as optional.
#[derive(Clone, Debug)]
pub struct FormField {
    pub name: &'static str,
    /// The cluster setting that the field edits, if any. By default, the one with its name.
    setting: &'static str,
    pub label: String,
    pub kind: FieldKind,
    pub hint: String,
    pub placeholder: String,
    pub autocomplete: &'static str,
    pub is_required: bool,
    /// Values and labels of a select or picker.
    pub options: Vec<(String, String)>,
    initial: Vec<String>,
    /// Another field, and the values of that field for which this one is shown.
    condition: Option<(&'static str, &'static [&'static str])>,
}

impl FormField {
    fn new(name: &'static str, label: &str, kind: FieldKind) -> Self {
        Self {
            name,
            setting: name,
            label: label.to_owned(),
            kind,
            hint: String::new(),
            placeholder: String::new(),
            autocomplete: "off",
            is_required: true,
            options: Vec::new(),
            initial: Vec::new(),
            condition: None,
        }
    }

    /// Creates a single-line text field.
    pub fn text(name: &'static str, label: &str) -> Self {
        Self::input(name, label, "text")
    }

    /// Creates an `input` element of another type, such as `number` or `datetime-local`.
    pub fn input(name: &'static str, label: &str, input_type: &'static str) -> Self {
        Self::new(name, label, FieldKind::Input(input_type))
    }

    /// Creates a field for a new password or another secret.
    pub fn password(name: &'static str, label: &str) -> Self {
        Self::input(name, label, "password").autocomplete("new-password")
    }

    /// Creates a multi-line text field.
    pub fn multiline(name: &'static str, label: &str) -> Self {
        Self::new(name, label, FieldKind::Multiline)
    }

    /// Creates a drop-down list from values and labels. The first option is the default.
    pub fn select(name: &'static str, label: &str, options: &[(&str, &str)]) -> Self {
        let first = options.first().map_or("", |(value, _)| value);
        Self::new(name, label, FieldKind::Select)
            .options(options)
            .value(first)
    }

    /// Creates a checkbox. Its value is `"true"` or empty.
    pub fn checkbox(name: &'static str, label: &str, is_checked: bool) -> Self {
        Self::new(name, label, FieldKind::Checkbox).value(if is_checked { CHECKED } else { "" })
    }

    /// Creates a list of values and labels, of which any number can be selected.
    pub fn picker(
        name: &'static str,
        label: &str,
        options: &[(&str, &str)],
        selected: &[String],
    ) -> Self {
        Self {
            initial: selected.to_vec(),
            ..Self::new(name, label, FieldKind::Picker).options(options)
        }
    }

    /// Creates a highlighted warning between the fields.
    pub fn note(text: &str) -> Self {
        Self::new("", text, FieldKind::Note)
    }

    fn options(mut self, options: &[(&str, &str)]) -> Self {
        let owned = |(value, label): &(&str, &str)| ((*value).to_owned(), (*label).to_owned());
        self.options = options.iter().map(owned).collect();
        self
    }

    /// Sets the initial value.
    pub fn value(mut self, value: &str) -> Self {
        self.initial = vec![value.to_owned()];
        self
    }

    /// Sets the help text below the field.
    pub fn hint(mut self, hint: &str) -> Self {
        hint.clone_into(&mut self.hint);
        self
    }

    /// Sets the example that is shown while the field is empty.
    pub fn placeholder(mut self, placeholder: &str) -> Self {
        placeholder.clone_into(&mut self.placeholder);
        self
    }

    /// Sets the HTML `autocomplete` attribute.
    pub fn autocomplete(mut self, autocomplete: &'static str) -> Self {
        self.autocomplete = autocomplete;
        self
    }

    /// Names the cluster setting that the field edits, for [`Form::with_labels`].
    pub fn setting(mut self, name: &'static str) -> Self {
        self.setting = name;
        self
    }

    /// Allows the field to be empty.
    pub fn optional(mut self) -> Self {
        self.is_required = false;
        self
    }

    /// Shows the field only while the earlier field `name` has one of `values`.
    pub fn shown_if(mut self, name: &'static str, values: &'static [&'static str]) -> Self {
        self.condition = Some((name, values));
        self
    }

    /// Returns whether the field is shown, given the values of the earlier fields.
    pub fn is_shown(&self, values: &FormValues) -> bool {
        self.condition
            .is_none_or(|(name, shown)| shown.contains(&values.get(name)))
    }
}

/// What the dialog does after a successful submit. The page is refreshed in all cases.
#[derive(Clone)]
pub enum FormOutcome {
    /// Closes.
    Close,
    /// Shows a result under a new title, with a "Done" button. See `FormOutcome::view`.
    View(String, ResultView),
    /// Continues with another form or a confirmation.
    Next(Confirmation),
}

impl FormOutcome {
    /// Shows a result, such as a secret or a download, in a wide dialog.
    pub fn view(title: &str, view: ResultView) -> Self {
        Self::View(title.to_owned(), view)
    }
}

/// Contents of a form dialog, and the action to run.
#[derive(Clone)]
pub struct Form {
    pub title: String,
    pub text: String,
    pub submit_label: &'static str,
    pub fields: Vec<FormField>,
    pub submit: Handler<FormOutcome>,
    pub secondary: Option<(&'static str, Handler<String>)>,
    pub command: Option<Command>,
    pub keeps_draft: bool,
}

impl Form {
    /// Creates a form that calls `submit` with its values. An error is shown in the dialog, which stays open.
    pub fn new<F>(
        title: &str,
        submit_label: &'static str,
        fields: Vec<FormField>,
        submit: impl Fn(FormValues) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<FormOutcome, ApiError>> + 'static,
    {
        Self {
            title: title.to_owned(),
            text: String::new(),
            submit_label,
            fields,
            submit: Arc::new(move |values| Box::pin(submit(values))),
            secondary: None,
            command: None,
            keeps_draft: false,
        }
    }

    /// Creates a form that edits something. Saved unchanged, it closes without calling `submit`, because its fields may
    /// not show all that is stored, and someone else may have changed that since.
    pub fn edit<F>(
        title: &str,
        fields: Vec<FormField>,
        submit: impl Fn(FormValues) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<FormOutcome, ApiError>> + 'static,
    {
        let initial = FormValues::initial(&fields);
        Self::new(title, "Save", fields, move |values| {
            let request = (values.visible() != initial.visible()).then(|| submit(values));
            async move {
                match request {
                    Some(request) => request.await,
                    None => Ok(FormOutcome::Close),
                }
            }
        })
    }

    /// Replaces the name of a rejected setting in an error with the label of its field.
    pub fn with_labels(&self, mut error: ApiError, values: &FormValues) -> ApiError {
        let shown = self.fields.iter().filter(|field| field.is_shown(values));
        for field in shown.filter(|field| cluster_setting(field.setting).is_some()) {
            let (name, label) = (format!("{}:", field.setting), format!("{}:", field.label));
            error.message = error.message.replacen(&name, &label, 1);
        }
        error
    }

    /// Sets the text below the title.
    pub fn text(mut self, text: &str) -> Self {
        text.clone_into(&mut self.text);
        self
    }

    /// Adds a button that leaves the dialog open and shows the message or error that `run` returns.
    pub fn secondary<F>(
        mut self,
        label: &'static str,
        run: impl Fn(FormValues) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<String, ApiError>> + 'static,
    {
        let run: Handler<String> = Arc::new(move |values| Box::pin(run(values)));
        self.secondary = Some((label, run));
        self
    }

    /// Shows the equivalent CLI command for the current values, unless it is empty.
    pub fn command(
        mut self,
        command: impl Fn(&FormValues) -> String + Send + Sync + 'static,
    ) -> Self {
        self.command = Some(Arc::new(command));
        self
    }

    /// Saves input other than passwords in session storage while the dialog is open, so that it survives a reload or a
    /// session expiry.
    pub fn keep_draft(mut self) -> Self {
        self.keeps_draft = true;
        self
    }

    /// Returns the initial input: a list of values for each field.
    pub fn initial_input(&self) -> Vec<Vec<String>> {
        let fields = self.fields.iter();
        fields.map(|field| field.initial.clone()).collect()
    }

    /// Returns the values of the fields that are shown.
    pub fn values(&self, input: &[Vec<String>]) -> FormValues {
        FormValues::shown(&self.fields, input.iter())
    }

    /// Returns the input without passwords.
    pub fn draft(&self, input: &[Vec<String>]) -> Vec<Vec<String>> {
        let redact = |(field, input): (&FormField, &Vec<String>)| match field.kind {
            FieldKind::Input("password") => Vec::new(),
            _ => input.clone(),
        };
        self.fields.iter().zip(input).map(redact).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use kvorum_settings::{BACKUP_RETENTION, BACKUP_TARGET};

    use super::*;

    #[test]
    fn errors_name_the_field_of_a_setting() {
        let fields = vec![
            FormField::text("name", "Username"),
            FormField::text("bucket", "Bucket")
                .setting(BACKUP_TARGET)
                .shown_if("name", &["s3"]),
            FormField::text("directory", "Directory").setting(BACKUP_TARGET),
            FormField::text(BACKUP_RETENTION, "Retention"),
        ];
        let form = Form::new("", "", fields, |_| async { Ok(FormOutcome::Close) });
        let shown = |text| {
            form.with_labels(ApiError::invalid_input(text), &FormValues::default())
                .message
        };

        assert_eq!(shown("backup-retention: too short"), "Retention: too short");
        assert_eq!(
            shown("backup-target: not allowed"),
            "Directory: not allowed"
        );
        assert_eq!(shown("invalid name: empty"), "invalid name: empty");
    }

    fn form(kind: &str) -> Form {
        let fields = vec![
            FormField::select("kind", "Type", &[("a", "A"), ("b", "B")]).value(kind),
            FormField::password("secret", "Secret")
                .value("hunter2")
                .shown_if("kind", &["b"]),
        ];
        Form::new("Add", "Add", fields, |_| async { Ok(FormOutcome::Close) })
    }

    #[test]
    fn hidden_fields_are_not_submitted() {
        for (kind, expected) in [("a", ""), ("b", "hunter2")] {
            let form = form(kind);
            assert_eq!(form.values(&form.initial_input()).get("secret"), expected);
        }
    }

    #[test]
    fn edit_submits_only_a_change() {
        let held = ["a", "b"].map(str::to_owned);
        let fields = vec![
            FormField::picker("roles", "Roles", &[], &held),
            FormField::checkbox("remove", "Remove", false),
        ];
        let submitted = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&submitted);
        let form = Form::edit("Edit", fields, move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
            async { Ok(FormOutcome::Close) }
        });

        for (values, expected) in [
            (form.values(&form.initial_input()), 0),
            (FormValues::of(&[("roles", "b"), ("roles", "a")]), 0),
            (FormValues::of(&[("roles", "a")]), 1),
        ] {
            drop((form.submit)(values));
            assert_eq!(submitted.load(Ordering::Relaxed), expected);
        }
    }

    #[test]
    fn passwords_are_not_stored() {
        let form = form("b");
        assert_eq!(form.draft(&form.initial_input()), [vec!["b"], vec![]]);
    }
}

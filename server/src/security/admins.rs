//! The setting `--admins`: the users whom no rule limits. All is pure.
//!
//! Invariant: the list is never empty, because then nobody could write the first rule.

/// Their names, without `User:`.
#[derive(Debug)]
pub struct Admins(Vec<String>);

impl Admins {
    /// Semicolons separate the names, as in Kafka's `super.users`. Only the subject of a certificate can
    /// have a comma, so commas separate the other names too.
    pub fn parse(items: &[String]) -> Result<Admins, String> {
        let names = items.iter().flat_map(|item| split(item));
        let names = names.map(|name| name.trim().strip_prefix("User:").unwrap_or(name.trim()).to_string());
        let names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
        let is_name = |name: &str| super::users::is_name(name) || is_subject(name);
        match names.iter().find(|name| !is_name(name)) {
            Some(wrong) => Err(format!(
                "--admins: {wrong:?} is neither a user nor the subject of a certificate.\n\
                 Write for example --admins \"anna;bert\", or --admins \"CN=ops,O=Example\""
            )),
            None if names.is_empty() => Err("--admins names nobody. Name a user, or remove it".to_string()),
            None => Ok(Admins(names)),
        }
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    pub fn has(&self, user: &str) -> bool {
        self.names().any(|name| name == user)
    }

    /// Refuses a name that no client can have. With passwords, certificates name no user.
    pub fn check_kind(&self, has_passwords: bool) -> Result<(), String> {
        match (self.0.iter().find(|name| is_subject(name) == has_passwords), has_passwords) {
            (None, _) => Ok(()),
            (Some(name), true) => {
                Err(format!("--admins: {name:?} is a subject, but with --users the password names the user"))
            }
            (Some(name), false) => Err(format!(
                "--admins: without --users, write the subject of the certificate, such as \"CN={name}\""
            )),
        }
    }
}

/// Splits at each separator that has no backslash before it.
fn split_at(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |it| {
        let is_escape = it == '\\' && !is_escaped;
        !std::mem::replace(&mut is_escaped, is_escape) && it == separator
    })
}

fn split(text: &str) -> impl Iterator<Item = &str> {
    split_at(text, ';').flat_map(|item| item.splitn(if item.contains('=') { 1 } else { usize::MAX }, ','))
}

/// Other ways to write a subject, such as `/CN=a` or `CN=a, O=b`, would never match.
fn is_subject(name: &str) -> bool {
    let is_key =
        |key: &str| key.chars().all(|it| it.is_ascii_uppercase() || it.is_ascii_digit() || it == '.');
    split_at(name, ',')
        .all(|part| part.split_once('=').is_some_and(|(key, _)| !key.is_empty() && is_key(key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_subjects_are_told_apart() {
        let parse = |text: &str| Admins::parse(&[text.to_string()]).ok().map(|admins| admins.0.join("|"));
        assert_eq!(parse("anna, bert;User:CN=a\\;b\\,c,O=d; ").unwrap(), "anna|bert|CN=a\\;b\\,c,O=d");
        for wrong in ["", " ; ", "*", "User:*", "Group:a", "/CN=a", "CN=a, O=b", "anna,CN=a", "a b"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}

//! Parses the ARNs of AWS IAM principals.

/// An AWS IAM user or role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Principal {
    /// The AWS partition, such as `aws` or `aws-cn`.
    partition: String,
    pub(crate) account: String,
    /// `user` or `role`.
    pub(crate) kind: &'static str,
    /// The IAM path with leading and trailing slashes, or `/`. An assumed-role ARN does not include the path.
    path: String,
    pub(crate) name: String,
}

impl Principal {
    /// Parses the ARN of a user, a role or an assumed-role session.
    pub(crate) fn read(arn: &str) -> Option<Self> {
        let parts: Vec<&str> = arn.splitn(6, ':').collect();
        let ["arn", partition, service, "", account, resource] = parts[..] else { return None };
        if partition.is_empty() || !is_account(account) {
            return None;
        }
        let (kind, rest) = resource.split_once('/')?;
        let (kind, path, name) = match (service, kind) {
            ("iam", "user" | "role") => {
                let (path, name) = rest.rsplit_once('/').unwrap_or(("", rest));
                let path = if path.is_empty() { "/".to_owned() } else { format!("/{path}/") };
                (if kind == "user" { "user" } else { "role" }, path, name)
            }
            ("sts", "assumed-role") => ("role", "/".to_owned(), rest.split_once('/')?.0),
            _ => return None,
        };
        let (partition, account, name) = (partition.to_owned(), account.to_owned(), name.to_owned());
        (!name.is_empty()).then_some(Self { partition, account, kind, path, name })
    }

    /// The principal's full ARN, including its IAM path.
    pub(crate) fn full(&self) -> String {
        let Self { partition, account, kind, path, name } = self;
        format!("arn:{partition}:iam::{account}:{kind}{path}{name}")
    }

    /// The ARN without the path.
    pub(crate) fn short(&self) -> String {
        Self { path: "/".to_owned(), ..self.clone() }.full()
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }
}

fn is_account(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

/// Whether `arn` is a valid pattern ending in `*`. It must specify the account, or it would match every AWS account.
pub(crate) fn is_pattern(arn: &str) -> bool {
    let Some(prefix) = arn.strip_suffix('*') else { return false };
    let parts: Vec<&str> = prefix.splitn(6, ':').collect();
    matches!(parts[..], ["arn", partition, "iam", "", account, resource]
        if !partition.is_empty() && is_account(account) && !resource.contains('*'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_have_one_name_each() {
        for (arn, wanted) in [
            ("arn:aws:iam::123:user/bob", Some(("user/bob", "user/bob"))),
            ("arn:aws:iam::123:user/a/b/bob", Some(("user/a/b/bob", "user/bob"))),
            ("arn:aws:iam::123:role/dev", Some(("role/dev", "role/dev"))),
            ("arn:aws:sts::123:assumed-role/dev/session/x", Some(("role/dev", "role/dev"))),
            ("arn:aws:sts::123:assumed-role/dev", None),
            ("arn:aws:iam::123:group/x", None),
            ("arn:aws:iam::12a:user/x", None),
            ("arn:aws:iam:eu:123:user/x", None),
            ("arn:aws:iam::123:user/", None),
            ("arn", None),
        ] {
            let found = Principal::read(arn).map(|p| (p.full(), p.short()));
            let arn_of = |rest| format!("arn:aws:iam::123:{rest}");
            assert_eq!(found, wanted.map(|(full, short)| (arn_of(full), arn_of(short))), "{arn}");
        }
        for (arn, is) in [
            ("arn:aws:iam::123:*", true),
            ("arn:aws:iam::123:role/dev/*", true),
            ("arn:aws:iam::*", false),
            ("arn:*", false),
            ("*", false),
            ("arn:aws:iam::123:role/*/x*", false),
        ] {
            assert_eq!(is_pattern(arn), is, "{arn}");
        }
    }
}

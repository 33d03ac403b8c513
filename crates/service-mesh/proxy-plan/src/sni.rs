//! SNI aliases for service names that are not valid DNS labels. Envoy can send any SNI, but rustls only sends DNS names.
//!
//! An invalid label is encoded as a sequence of `_cTEXT_` labels and a final `_eTEXT_` label. Valid labels are unchanged, so wildcards
//! still match.

const LABEL_BYTES_MAX: usize = 63;
const PIECE_BYTES: usize = LABEL_BYTES_MAX - "_c_".len();

fn needs_alias(label: &str) -> bool {
    label.is_ascii() && (label.len() > LABEL_BYTES_MAX || label.starts_with('-') || label.ends_with('-'))
}

/// Returns the SNI alias for a name, if any label is too long or starts or ends with a hyphen.
pub fn alias(name: &str) -> Option<String> {
    let encode = |mut label: &str| {
        if !needs_alias(label) {
            return label.to_owned();
        }
        let mut pieces = String::new();
        while label.len() > PIECE_BYTES {
            pieces.extend(["_c", &label[..PIECE_BYTES], "_."]);
            label = &label[PIECE_BYTES..];
        }
        format!("{pieces}_e{label}_")
    };
    name.split('.').any(needs_alias).then(|| Vec::from_iter(name.split('.').map(encode)).join("."))
}

/// Decodes an SNI alias. Other names are returned unchanged.
pub fn resolve(sni: String) -> String {
    let mut name = String::new();
    for label in sni.split('.') {
        match label.strip_suffix('_').and_then(|piece| piece.split_at_checked(2)) {
            Some(("_c", text)) => name.push_str(text),
            Some(("_e", text)) => name.extend([text, "."]),
            _ => name.extend([label, "."]),
        }
    }
    name.pop();
    if alias(&name).as_ref() == Some(&sni) { name } else { sni }
}

//! The format of permissions in error messages.

use acl::{Level, Permission, Resource};
use types::Tenancy;

#[test]
fn a_refusal_says_which_permission_is_missing() {
    let zone = Tenancy::new("p", "n");
    for wanted in [
        Permission::of(Resource::Operator, Level::Read),
        Permission::named(Resource::Key, Level::Write, &Tenancy::default(), "a \"b\" on 'c'"),
        Permission::named(Resource::Service, Level::Read, &zone, ""),
    ] {
        let text = format!("Permission denied: token with AccessorID 'x' lacks permission {wanted}");
        assert_eq!(Permission::lacking(&text), Some(wanted), "{text}");
    }
    for other in ["Permission denied", "lacks permission 'key'", "lacks permission 'x:y' on \"z\""] {
        assert_eq!(Permission::lacking(other), None, "{other}");
    }
}

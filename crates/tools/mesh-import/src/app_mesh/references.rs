//! Resolves references between objects, and allocates service names.

use super::GROUP;
use crate::{
    Context,
    names::Name,
    object::{AWS_CLI, Field, Object},
};
use std::collections::{BTreeMap, HashMap, HashSet};
use types::names::fold;

/// The objects of one kind. References resolve to indexes into `objects`.
pub(super) struct Directory<'a> {
    pub objects: Vec<&'a Object>,
    /// The object kind as App Mesh spells it in field names, such as `virtualNode`.
    key: String,
    by_id: BTreeMap<Name, usize>,
    /// Keyed by mesh and AWS name. The mesh is empty for a Kubernetes object.
    by_aws_name: HashMap<(String, String), usize>,
}

pub(super) fn aws_name(object: &Object) -> String {
    let separator = if object.kind == "VirtualService" { '.' } else { '_' };
    match object.body.peek("spec").and_then(|spec| spec.peek("awsName")?.text()) {
        _ if object.group == AWS_CLI => object.name.clone(),
        Some(name) if !name.is_empty() => name.to_owned(),
        _ => format!("{}{separator}{}", object.name, object.namespace),
    }
}

impl<'a> Directory<'a> {
    pub fn new(cx: &Context<'a>, kind: &str) -> Self {
        let (kubernetes, aws) = (cx.objects(GROUP, kind), cx.objects(AWS_CLI, kind));
        let objects: Vec<&Object> = kubernetes.iter().chain(aws).collect();
        let by_id = kubernetes.iter().map(Object::id).zip(0..).collect();
        let by_aws_name =
            objects.iter().map(|object| (object.scope[0].clone(), aws_name(object))).zip(0..).collect();
        Self { objects, key: kind[..1].to_lowercase() + &kind[1..], by_id, by_aws_name }
    }

    pub fn by_aws_name(&self, mesh: &str, name: &str) -> Option<usize> {
        [mesh, ""]
            .into_iter()
            .find_map(|mesh| self.by_aws_name.get(&(mesh.to_owned(), name.to_owned())).copied())
    }

    /// Indexes of the Kubernetes objects in `namespace`.
    pub fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = usize> {
        self.by_id
            .range(Name::new(namespace, "")..)
            .take_while(move |(id, _)| id.namespace == namespace)
            .map(|(_, i)| *i)
    }

    /// Resolves a Kubernetes `{name, namespace}` reference.
    pub fn by_reference(&self, reference: &Field<'_>) -> Option<usize> {
        reference.get("uid").skip();
        let namespace = reference.get("namespace").str().unwrap_or(&reference.object.namespace);
        self.by_id.get(&Name::new(namespace, reference.get("name").str()?)).copied()
    }

    /// Resolves the `…Ref`, `…ARN` or `…Name` field of `parent`. Reports `consequence` if the target is not in the input.
    pub fn find(&self, parent: &Field<'_>, consequence: &str) -> Option<usize> {
        let member = |suffix: &str| parent.get(&format!("{}{suffix}", self.key)).present();
        let found = if let Some(reference) = member("Ref") {
            self.by_reference(&reference)
        } else if let Some(arn) = member("ARN") {
            // arn:aws:appmesh:REGION:ACCOUNT:mesh/MESH[@OWNER]/KIND/NAME
            let parts: Vec<&str> = arn.str().unwrap_or_default().split('/').collect();
            let mesh = parts.get(1).and_then(|mesh| mesh.split('@').next());
            mesh.zip(parts.get(3)).and_then(|(mesh, name)| self.by_aws_name(mesh, name))
        } else {
            member("Name")
                .or_else(|| member(""))
                .and_then(|name| self.by_aws_name(&parent.object.scope[0], name.str()?))
        };
        if found.is_none() {
            parent.lost(format!("its {} is not in the input, so {consequence}", self.key));
        }
        found
    }
}

pub(super) fn dns_label(text: &str) -> String {
    let label: String = text
        .chars()
        .take(63)
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
        .collect();
    match label.trim_matches('-') {
        "" => "unnamed".to_owned(),
        label => label.to_owned(),
    }
}

/// Returns the service for a host name, and whether the host is a Kubernetes name. Other hosts map to their first label.
pub(super) fn host_service(cx: &Context<'_>, host: &str, namespace: &str) -> (Name, bool) {
    match cx.host(host, namespace) {
        Some(name) => (name, true),
        None => {
            (Name::new(namespace, &host.split('.').next().unwrap_or_default().to_ascii_lowercase()), false)
        }
    }
}

/// The allocated service names. Intentions match by name, so distinct services must never share one.
#[derive(Default)]
pub(super) struct ServiceNames {
    taken: HashSet<Name>,
    /// The last numeric suffix tried for each service name to make it unique.
    suffixes: HashMap<Name, usize>,
}

impl ServiceNames {
    /// Reserves a name. Returns false if it is taken or would be a wildcard.
    fn take(&mut self, name: &Name) -> bool {
        !name.name.is_empty()
            && !name.name.contains('*')
            && self.taken.insert(Name::new(&name.namespace, &fold(&name.name)))
    }

    /// Reserves `STEM-N` with the next free N, starting at 1.
    pub fn numbered(&mut self, stem: &Name) -> Name {
        loop {
            let n = self.suffixes.entry(stem.clone()).or_default();
            *n += 1;
            let name = Name::new(&stem.namespace, &format!("{}-{n}", stem.name));
            if self.take(&name) {
                return name;
            }
        }
    }

    /// Reserves and returns a free name. Tries `wanted`, then `fallback` converted to a DNS label, then that label with a numeric suffix.
    pub fn unique(&mut self, wanted: &Name, fallback: &str) -> Name {
        let fallback = Name::new(&wanted.namespace, &dns_label(fallback));
        [wanted, &fallback]
            .into_iter()
            .find(|name| self.take(name))
            .cloned()
            .unwrap_or_else(|| self.numbered(&fallback))
    }
}

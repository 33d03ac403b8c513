//! The steps of an import, from files to validated entries.

use crate::{
    Context, Import, InputError, InputFile, Level, Note, Options, Source, app_mesh,
    budget::Budget,
    cluster::{self, Cluster},
    entry_set::EntrySet,
    input, istio,
    names::Name,
    report::OneLine,
    validate,
};
use std::{collections::BTreeMap, rc::Rc};

/// Converts the objects in `files`, whose order does not matter.
///
/// # Errors
/// A file cannot be parsed, or the input has no object to convert or exceeds a limit.
pub fn convert(source: Source, files: &[InputFile], options: &Options) -> Result<Import, InputError> {
    convert_within(source, files, options, &Rc::default())
}

pub(crate) fn convert_within(
    source: Source,
    files: &[InputFile],
    options: &Options,
    budget: &Rc<Budget>,
) -> Result<Import, InputError> {
    let (objects, notes) = input::read(files, source, &options.parameters, budget)?;
    let sources: Vec<Source> = objects.iter().filter_map(|object| Source::of_group(&object.group)).collect();
    if let Some(other) = sources.first().filter(|_| !sources.contains(&source)) {
        return Err(InputError::OtherSource(other.subcommand()));
    }
    let cluster = Cluster::new(&objects, budget);
    let namespaces = objects.iter().map(|object| object.namespace.as_str());
    let namespaces = namespaces.chain(cluster.namespaces.keys().copied()).collect();
    let mut cx = Context {
        objects: &objects,
        namespaces,
        budget,
        options,
        cluster: &cluster,
        entries: EntrySet::default(),
        notes,
    };
    match source {
        Source::Istio => istio::convert(&mut cx),
        Source::AppMesh => app_mesh::convert(&mut cx),
    }
    cluster.account_advice().for_each(|advice| cx.note(&advice));
    let Context { entries, mut notes, .. } = cx;
    let entries = validate::accepted(entries);
    let mut other_kinds = BTreeMap::<&str, usize>::new();
    for object in &objects {
        match object.is_read() || Source::of_group(&object.group) == Some(source) {
            true => notes.extend(object.finish()),
            false => *other_kinds.entry(&object.kind).or_default() += 1,
        }
    }
    let costs = objects.iter().map(|object| (object, object.spent()));
    budget.check(costs, |object| format!("{} at {}", OneLine(&object.title()), object.location))?;
    notes.extend(other_kinds.into_iter().map(|(kind, count)| Note {
        object: kind.to_owned(),
        ..Note::general(Level::Ignored, format!("{count} of this kind, which the import does not use"))
    }));
    let port =
        |(name, service): (&Name, &cluster::Service<'_>)| Some((name.clone(), service.ports.first()?.port));
    let mut import = Import {
        entries,
        notes: Vec::new(),
        source,
        service_ports: cluster.services.iter().filter_map(port).collect(),
    };
    import.report(notes);
    Ok(import)
}

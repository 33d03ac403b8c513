//! Data that is imported from other systems.

/// Input: Istio or App Mesh objects. The generated HCL must parse back to the same, valid entries.
pub(super) fn mesh_import(input: &[u8]) {
    use mesh_import::{Format, InputFile, Options, Source};

    let files = [InputFile { name: "input".to_owned(), bytes: input.to_vec() }];
    for source in [Source::Istio, Source::AppMesh] {
        let Ok(mut import) = mesh_import::convert(source, &files, &Options::default()) else { continue };
        for (file, imported) in import.render(Format::Hcl).iter().zip(&import.entries) {
            let value = config::free_value(&file.text, config::text::Format::Hcl).expect("the output is HCL");
            let mut entry = api::entry::decode(&value).expect("the output is an entry");
            assert_eq!(entry.body, imported.entry.body, "round trip");
            entries::prepare(&mut entry).expect("the entry is valid");
            assert!(!file.name.contains('/'));
        }
        import.render(Format::Crd);
    }
}

/// Input: the state in a Consul snapshot. Servers must be able to load the converted state.
pub(super) fn consul_snapshot(input: &[u8]) {
    let _ = consul_snapshot::walk(input, |record| drop(record.data()));
    let mut rest = Vec::new();
    if let Ok(converted) = consul_snapshot::convert(input, &mut rest, |_, _| Ok(())) {
        let snapshot = [converted.head(0).expect("index 0 is valid"), rest].concat();
        catalog::snapshot::restore(snapshot.as_slice()).expect("a converted state can be loaded");
    }
}

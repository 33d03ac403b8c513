//! `import istio` and `import appmesh`.

mod apply;

use super::{Command, Common, Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use mesh_import::{Format, INPUT_BYTES_MAX, InputError, InputFile, Level, Note, Options, OutputFile, Source};
use platform::fs::Existing;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

const OUT: Flag =
    Flag::new("out", Kind::Text, "Directory for one file per entry. Default: print all to stdout.");
const FORMAT: Flag =
    Flag::new("format", Kind::Text, "Output format: hcl, or crd for Kubernetes resources. Default: hcl.");
const APPLY: Flag =
    Flag::new("apply", Kind::Bool, "Write the entries to the cluster, merged with those that exist.");
const OVERWRITE: Flag =
    Flag::new("overwrite", Kind::Bool, "With -apply, replace stored entries instead of merging with them.");
const CALLERS: Flag = Flag::new(
    "callers",
    Kind::List,
    "Comma-separated services that get destination limits as upstream overrides.",
);
const SERVICE_ACCOUNT: Flag = Flag::new(
    "service-account",
    Kind::Map,
    "ACCOUNT=SERVICE: the service that runs with a service account. Either may start with NAMESPACE/.",
);

const PARAMETER: Flag = Flag::new(
    "parameter",
    Kind::Map,
    "NAME=VALUE: the value of a CloudFormation parameter, export or RESOURCE.ATTRIBUTE. NAME may start with FILE:.",
);

macro_rules! about {
    ($what:literal) => {
        concat!(
            $what,
            "\n\nReads YAML or JSON from files, from directories, or from stdin if FILE is -.\n\
             Whatever is not carried over is reported on stderr. Exits with 0 if the entries\n\
             are equivalent, with 2 if something is lost or differs, and with 1 on an error."
        )
    };
}

pub(super) static ISTIO: Command = Command {
    path: "import istio",
    synopsis: "Convert Istio and Gateway API objects to configuration entries",
    usage: "[options] FILE...",
    about: about!("Converts Istio and Kubernetes Gateway API objects to configuration entries."),
    flags: &[OUT, FORMAT, APPLY, OVERWRITE, CALLERS, SERVICE_ACCOUNT],
    common: Common::ServerPartition,
    run: |session| run(session, Source::Istio),
};

pub(super) static APP_MESH: Command = Command {
    path: "import appmesh",
    synopsis: "Convert AWS App Mesh objects to configuration entries",
    usage: "[options] FILE...",
    about: about!(
        "Converts App Mesh objects, from Kubernetes, the AWS CLI or CloudFormation templates,\nto configuration entries."
    ),
    flags: &[OUT, FORMAT, APPLY, OVERWRITE, PARAMETER, CALLERS, SERVICE_ACCOUNT],
    common: Common::ServerPartition,
    run: |session| run(session, Source::AppMesh),
};

fn run(session: &mut Context<'_, '_>, source: Source) -> Outcome {
    let flags = &session.flags;
    let (out, applies) = (flags.text("out").to_owned(), flags.bool("apply"));
    let format = match flags.text("format").to_ascii_lowercase().as_str() {
        "" | "hcl" => Format::Hcl,
        "crd" if applies => {
            return Err(Failure::new(
                "-apply writes entries, not resources; pipe -format crd to kubectl apply instead",
            ));
        }
        "crd" => Format::Crd,
        other => return Err(Failure::new(format!("Invalid -format {other:?}: must be hcl or crd"))),
    };
    if flags.bool("overwrite") && !applies {
        return Err(Failure::new("-overwrite needs -apply"));
    }
    if flags.args.is_empty() {
        return Err(Failure::with_help("Must provide a file, a directory, or - for stdin"));
    }
    let callers = flags.list("callers").iter().flat_map(|list| list.split(',')).map(str::trim);
    let pairs = |flag| {
        flags
            .list(flag)
            .iter()
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    };
    let options = Options {
        callers: callers.filter(|caller| !caller.is_empty()).map(str::to_owned).collect(),
        service_accounts: pairs("service-account"),
        parameters: pairs("parameter"),
    };
    let mut names = options.callers.iter().chain(options.service_accounts.iter().flat_map(|(a, b)| [a, b]));
    if let Some(name) = names.find(|name| {
        name.split('/').count() > 2 || name.split('/').any(|part| part.is_empty() || part.contains('*'))
    }) {
        return Err(Failure::new(format!("Invalid name {name:?}: must be NAME or NAMESPACE/NAME")));
    }
    if source == Source::AppMesh && !(options.callers.is_empty() && options.service_accounts.is_empty()) {
        session
            .io
            .warn("WARNING: -callers and -service-account have no effect: virtual nodes name their callers.");
    }
    let input = read_input(session)?;
    let mut import = mesh_import::convert(source, &input, &options)
        .map_err(|e| Failure::new(format!("Error reading input: {e}")))?;
    if !out.is_empty() {
        let stale = write_files(Path::new(&out), &import.render(format))
            .map_err(|e| Failure::new(format!("Error writing to {out}: {e}")))?;
        import.report(stale);
    } else if !applies {
        let texts: Vec<String> = import.render(format).into_iter().map(|file| file.text).collect();
        let text = texts.join(if format == Format::Crd { "---\n" } else { "\n" });
        session.io.try_show(&text).map_err(|e| Failure::new(format!("Error writing output: {e}")))?;
    }
    let applied = if applies { apply::run(session, &mut import) } else { Ok(()) };
    import.notes.iter().for_each(|note| session.io.warn(note.to_string()));
    applied?;
    if import.is_equivalent() { Ok(()) } else { Err(Failure::silent(2)) }
}

fn read_input(session: &mut Context<'_, '_>) -> Result<Vec<InputFile>, Failure> {
    let failed = |path: &Path, e: io::Error| Failure::new(format!("Error reading {}: {e}", path.display()));
    let mut paths = BTreeSet::new();
    for argument in session.flags.args.iter().map(Path::new) {
        if argument == "-" || !argument.is_dir() {
            paths.insert(argument.to_owned());
        } else {
            find_files(argument, &mut paths).map_err(|e| failed(argument, e))?;
        }
    }
    let (mut files, mut room) = (Vec::new(), INPUT_BYTES_MAX);
    for path in paths {
        let (limit, mut bytes) = (room as u64 + 1, Vec::new());
        let read = match path == Path::new("-") {
            true => session.io.0.read_stdin_up_to(limit).map(|all| bytes = all),
            false => File::open(&path).and_then(|file| file.take(limit).read_to_end(&mut bytes)).map(drop),
        };
        read.map_err(|e| failed(&path, e))?;
        room = room
            .checked_sub(bytes.len())
            .ok_or_else(|| failed(&path, io::Error::other(InputError::TooLarge)))?;
        files.push(InputFile {
            name: if path == Path::new("-") { "stdin".to_owned() } else { path.display().to_string() },
            bytes,
        });
    }
    Ok(files)
}

/// The YAML and JSON files below a directory. Hidden names and links to directories are skipped.
fn find_files(directory: &Path, paths: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    for item in fs::read_dir(directory)? {
        let item = item?;
        let path = item.path();
        if item.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if item.file_type()?.is_dir() {
            find_files(&path, paths)?;
        } else if path
            .extension()
            .is_some_and(|e| ["yaml", "yml", "json"].iter().any(|known| e.eq_ignore_ascii_case(known)))
        {
            paths.insert(path);
        }
    }
    Ok(())
}

/// Writes the files, and returns a note for each leftover file from an earlier import.
fn write_files(directory: &Path, files: &[OutputFile]) -> io::Result<Vec<Note>> {
    fs::create_dir_all(directory)?;
    let mut others = fs::read_dir(directory)?
        .map(|item| Ok(item?.file_name().to_string_lossy().into_owned()))
        .collect::<io::Result<BTreeSet<_>>>()?;
    for file in files {
        let path = directory.join(&file.name);
        // Recreate an existing file instead of overwriting it, so that it gets the right mode and no link is followed.
        if others.remove(&file.name) {
            fs::remove_file(&path)?;
        }
        let mode = if file.is_secret { 0o600 } else { 0o666 };
        platform::fs::create(&path, Existing::Refuse, mode)?.write_all(file.text.as_bytes())?;
    }
    let is_ours = |name: &String| {
        matches!(name.as_bytes(), [b'0'..=b'9', b'0'..=b'9', b'-', ..]) && name.split('.').count() == 4
    };
    let note = |name: String| Note {
        object: directory.join(name).display().to_string(),
        ..Note::general(Level::Todo, "it is from an earlier import; delete it unless you still need it")
    };
    Ok(others.into_iter().filter(is_ours).map(note).collect())
}

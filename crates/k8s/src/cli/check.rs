//! `check`: predicts what a release would do with manifests.

use super::output::{Format, print, print_json};
use anyhow::{Context as _, Result, anyhow, ensure};
use api_client::text::{as_text, text_file};
use k8s_core::{
    diagnosis::manifests::{self, NotAnObject, Outcome},
    install::{Install, Login},
};
use serde_json::{Value, json};
use std::{io::Read as _, path::Path};
use types::names::DEFAULT;

/// The flags of `check`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// YAML or JSON manifests, directories of them, or - for standard input
    #[arg(short, long = "filename", value_name = "FILE", required = true, num_args = 1..)]
    files: Vec<String>,
    /// The namespace of objects that name none
    #[arg(short, long, default_value = DEFAULT)]
    namespace: String,
    /// The output of `config read` [default: the chart's defaults]
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
    /// Assume that ACLs are enabled
    #[arg(long, conflicts_with = "config")]
    acls: bool,
    /// The output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Format,
}

pub(super) fn run(args: &Args) -> Result<()> {
    let install = match &args.config {
        Some(file) => serde_json::from_value(documents(file)?.pop().unwrap_or_default())
            .with_context(|| format!("{file} is not the output of `praetor k8s config read`"))?,
        None => Install {
            datacenter: "dc1".to_owned(),
            domain: "consul".to_owned(),
            partition: DEFAULT.to_owned(),
            login: args.acls.then(Login::default),
            ..Install::default()
        },
    };
    let mut objects = Vec::new();
    for argument in &args.files {
        for file in expand(argument).with_context(|| argument.clone())? {
            for (number, document) in (1..).zip(documents(&file)?) {
                match manifests::collect(document, &args.namespace, &mut objects) {
                    // Skip unrelated YAML, such as a chart's values, in a file that was found by expanding a directory.
                    Err(NotAnObject::Unrelated) if file != *argument => {}
                    outcome => outcome.map_err(|e| anyhow!("{file}: document {number}: {e}"))?,
                }
            }
        }
    }
    ensure!(!objects.is_empty(), "no Kubernetes objects in {}", args.files.join(", "));
    let verdicts = manifests::check(&install, &objects)?;
    match args.output {
        Format::Json => print_json(&json!(verdicts))?,
        Format::Table if verdicts.is_empty() => print("No workloads or config entry resources.")?,
        Format::Table => {
            let mut text = String::new();
            for verdict in &verdicts {
                let outcome = format!("{:?}", verdict.outcome).to_lowercase();
                text += &format!("{outcome:9} {}: {}\n", verdict.object, verdict.detail);
                text.extend(verdict.warnings.iter().map(|warning| format!("{:9} warning: {warning}\n", "")));
            }
            print(&text)?;
        }
    }
    let refused = verdicts.iter().filter(|verdict| verdict.outcome == Outcome::Refused).count();
    ensure!(refused == 0, "{refused} of {} objects would be refused", verdicts.len());
    Ok(())
}

/// Expands a directory to the manifests directly in it. Any other argument is returned unchanged.
fn expand(argument: &str) -> Result<Vec<String>> {
    if !Path::new(argument).is_dir() {
        return Ok(vec![argument.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in std::fs::read_dir(argument)? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|known| extension == *known))
        {
            files.push(path.display().to_string());
        }
    }
    files.sort();
    Ok(files)
}

fn documents(file: &str) -> Result<Vec<Value>> {
    let text = if file == "-" {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes).context("reading standard input")?;
        as_text("standard input", &bytes)
    } else {
        text_file(file)
    };
    let text = text.map_err(|e| anyhow!(e))?;
    // Concatenated JSON objects, as `jq` writes them, are not YAML.
    if let Ok(documents) = serde_json::Deserializer::from_str(&text).into_iter().collect() {
        return Ok(documents);
    }
    // kubectl reads `defaultMode: 0644` as octal.
    let options = serde_saphyr::options! { legacy_octal_numbers: true };
    serde_saphyr::from_multiple_with_options(&text, options).map_err(|e| anyhow!("{file}: {e}"))
}

//! The web UI's editor reads HCL with its own parser, `ui/entry-hcl.js`. It must agree with that of `config write`.

use anyhow::{Result, ensure};
use config::text::Format;
use harness::process::clean_command;
use serde_json::{Value, json};
use std::{fs, path::Path};

/// Syntax that the documented entries lack, and that the editor must read too.
const READABLE: &[&str] = &[
    "a { b = 1 }\na { b = 2 }\na = [{ b = 3 }]",
    r#"a "x" "y" { b = true } a x { "c d" = false, }"#,
    "a = [], b = [1], c = [[1], [2, 3],], d = {}, e = [[]]",
    "a = -1 b = 1.5 c = 1e3 d = -2.5E-2 e = 0",
    r#"a = "\a\b\f\n\r\t\v\\\"\'\x41\u00e9\U0001F600\101 é""#,
    r#"a = "${b("c\n")} \n ${ {d} \n } \n $ {""#,
    r#"a = "$${b\n} \n""#,
    "# a = 1\n// b = 2\n/* c = 3\n*/ d = \"# e\" // f",
    "a = <<END\n  b \\n\n\nEND\nc = <<-END\n    d\n  e\n  END\nf = <<-END\n g\n  END\n",
    "a = 1\r\nb = <<END\r\nc\r\nEND\r\n",
    "é_b-c.d = 1 true = false __proto__ = 2",
];

/// Texts that the editor may refuse. It must not read them as anything else than the command does, nor accept what that refuses.
const DOUBTFUL: &[&str] = &[
    "a = 010",
    "a = 0x10",
    "a = 1.",
    "a = 1e999",
    "a = 5s",
    "a = 1 a = 2",
    "a { b = 1 } a = 2",
    "a = [[{ b = 1 }]] a { b = 2 }",
    "a =",
    "a = null",
    "a = b",
    "a = [1 2]",
    "a b = 1",
    "a { b = 1",
    r#"a = "\q""#,
    r#"a = "\ud800""#,
    r#"a = "\U00110000""#,
    r#"a = "$${b""#,
    r#"a = "${ "}" }""#,
    "a = <<E.F\nb\nE.F\n",
    "a = <<END\nb",
];

/// Prints the cases on which the parsers disagree.
const COMPARE: &str = "
import { readFileSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { readHcl } from './entry-hcl.js';

for (const { text, expected, mayRefuse } of JSON.parse(readFileSync('cases.json', 'utf8'))) {
  try {
    const found = readHcl(text, Number);
    if (!isDeepStrictEqual(found, expected)) console.log(`${text}\\n  editor: ${JSON.stringify(found)}\\n  command: ${JSON.stringify(expected)}`);
  } catch (error) {
    if (!mayRefuse || !error.message.startsWith('Line ')) console.log(`${text}\\n  editor: ${error}`);
  }
}
";

/// Adds the example files and the manual's blocks below `directory` that are config entries.
fn add_documented(directory: &Path, texts: &mut Vec<String>) -> Result<()> {
    for item in fs::read_dir(directory)? {
        let path = item?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            _ if path.is_dir() => add_documented(&path, texts)?,
            Some("hcl") if directory.ends_with("entries") => texts.push(fs::read_to_string(&path)?),
            Some("md") => {
                let page = fs::read_to_string(&path)?;
                let blocks = page.split("```hcl entry\n").skip(1);
                texts.extend(blocks.filter_map(|rest| rest.split("```").next()).map(str::to_owned));
            }
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn the_editor_reads_hcl_as_the_command_does() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut texts = Vec::from_iter(READABLE.iter().map(|text| (*text).to_owned()));
    for directory in ["configs", "docs"] {
        let before = texts.len();
        add_documented(&root.join(directory), &mut texts)?;
        ensure!(texts.len() >= before + 15, "{directory} has only {} entries", texts.len() - before);
    }
    let case = |text: &str, may_refuse: bool| json!({ "text": text, "expected": config::free_value(text, Format::Hcl).ok(), "mayRefuse": may_refuse });
    let cases =
        texts.iter().map(|text| case(text, false)).chain(DOUBTFUL.iter().map(|text| case(text, true)));

    // Node takes `.js` files for modules only beside a package.json that says so.
    let scratch = harness::scratch("test-")?;
    for name in ["entry-hcl.js", "editor-hcl.js"] {
        fs::copy(root.join("ui").join(name), scratch.path().join(name))?;
    }
    fs::write(scratch.path().join("package.json"), r#"{"type": "module"}"#)?;
    fs::write(scratch.path().join("compare.js"), COMPARE)?;
    fs::write(scratch.path().join("cases.json"), Value::from_iter(cases).to_string())?;
    let ran = clean_command(Path::new("node")).arg("compare.js").current_dir(scratch.path()).output()?;
    let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    ensure!(ran.status.success() && out.is_empty(), "{out}{err}");
    Ok(())
}

//! Runs `validate` in-process on the recorded configurations.

use anyhow::{Result, bail};
use config::{flags::AgentFlags, load};
use harness::golden_config::{Case, CaseDir, VERDICTS, judge, wanted};

#[test]
fn recorded_verdicts() -> Result<()> {
    let mut results = Vec::new();
    for case in wanted()? {
        results.push((case.id.clone(), validate(&case)?));
    }
    judge(VERDICTS, results)
}

/// Returns the differences between the expected and the actual result of `validate`.
fn validate(case: &Case) -> Result<Vec<String>> {
    let text = format!("{:?}{:?}", case.files, case.args);
    let place = CaseDir::new(case, &text)?;
    let (exit, text) = verdict(case, &place)?;
    let text = place.plain(&text);
    let mut out = Vec::new();
    if exit != case.expect.validate_exit {
        out.push(format!("validate exit {exit}, want {}; got {text:?}", case.expect.validate_exit));
    }
    out.extend(place.lacks("validate error", &case.expect.error_contains.all(), &text));
    out.extend(place.lacks("validate warnings", &case.expect.warnings_contain.all(), &text));
    Ok(out)
}

fn verdict(case: &Case, place: &CaseDir) -> Result<(i32, String)> {
    let mut flags =
        AgentFlags { config_paths: vec![place.conf().display().to_string()], ..AgentFlags::default() };
    let mut args = case.validate_args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "-quiet" => {}
            "-config-format" => flags.config_format = args.next().cloned(),
            other => bail!("argument {other} is not known here"),
        }
    }
    let sources = match load::sources(flags) {
        Ok(s) => s,
        Err(e) => return Ok((1, e.to_string())),
    };
    // Keep only one non-loopback IPv4 address, as on the host that recorded the cases. A container bridge would add another.
    let (mut env, mut seen) = (load::env(None), false);
    env.interfaces.retain(|a| a.loopback || !a.ip.is_ipv4() || (a.up && !std::mem::replace(&mut seen, true)));
    Ok(match config::build(&sources, &env) {
        Ok(built) => (0, built.warnings.join("\n")),
        Err(e) => (1, e.to_string()),
    })
}

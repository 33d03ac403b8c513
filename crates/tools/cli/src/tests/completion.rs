//! Shell completion and man pages.

use super::{run, run_with};
use crate::commands::table::{ALL, Entry};

#[test]
fn commands_and_single_dash_flags_are_completed() {
    for (line, expected) in [
        ("praetor k", "k8s keygen keyring kv"),
        ("praetor completion ", "bash fish zsh"),
        ("praetor -", "-help -version"),
        ("praetor kv get -http-a", "-http-addr"),
        ("praetor kv get --http-a", "--http-addr"),
        ("praetor agent -dev \\\n -node-meta a:b -config-d", "-config-dir"),
        ("praetor acl token create -description 'a b' -local -policy-", "-policy-id -policy-name"),
        ("praetor kv get -token -", ""),
        ("praetor kv get key -", ""),
        ("praetor connect envoy -- -", ""),
        ("praetor snapshot restore ", ""),
        ("praetor unknown ", ""),
        ("praetor kv put 'open", ""),
        ("praetor", ""),
    ] {
        let ran = run_with(&[("COMP_LINE", line)], &[], "");
        let found = ran.out.lines().collect::<Vec<_>>().join(" ");
        assert_eq!((ran.code, &*found, &*ran.err), (0, expected, ""), "{line}");
    }
}

#[test]
fn bash_callbacks_are_told_apart_from_commands() {
    let env = [("COMP_LINE", "consul mem -wan"), ("COMP_POINT", "10")];
    assert_eq!(run_with(&env, &["consul", "mem", "consul"], "").out, "members\n");
    for args in [["version"], ["-v"]] {
        assert_eq!(run_with(&env, &args, "").out, run(&args).out);
    }
    assert!(run(&["completion", "bash"]).out.ends_with("complete -o default -C praetor praetor\n"));
}

#[test]
fn every_command_has_a_man_page_with_all_its_flags() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run(&["man", dir.path().to_str().unwrap()]).code, 0);
    for entry in ALL {
        let Entry::Command(command) = entry else { continue };
        let file = dir.path().join(format!("praetor-{}.1", command.path.replace(' ', "-")));
        let page = std::fs::read_to_string(file).unwrap().replace(r"\-", "-");
        for flag in command.all_flags() {
            assert!(page.contains(&format!(r"\fB-{}\fR", flag.name)), "{} -{}", command.path, flag.name);
        }
    }
    let not_a_directory = run(&["man", dir.path().join("praetor.1").to_str().unwrap()]);
    assert!(not_a_directory.code == 1 && not_a_directory.err.starts_with("Error writing man pages to "));
}

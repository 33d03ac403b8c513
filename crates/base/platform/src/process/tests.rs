use super::*;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;

async fn start(line: &str) -> (Group, Output) {
    let mut command = in_shell(None, line.as_ref());
    command.stdin(Stdio::piped());
    Group::spawn_captured(command).await.unwrap()
}

/// Reads the remaining output until EOF, that is, until no process has the pipe open.
async fn rest(mut output: Output) -> String {
    let mut text = String::new();
    tokio::time::timeout(Duration::from_secs(60), output.read_to_string(&mut text)).await.unwrap().unwrap();
    text
}

#[tokio::test]
async fn a_line_keeps_its_quotes_and_the_order_of_its_output() {
    let (mut group, output) = start(r#"echo "a&b" && echo c 1>&2 && echo d && exit 3"#).await;
    let text = rest(output).await.replace('"', "");
    assert_eq!(Vec::from_iter(text.split_whitespace()), ["a&b", "c", "d"]);
    assert_eq!(group.wait().await.unwrap().code(), Some(3));
}

#[tokio::test]
async fn what_a_program_has_started_ends_with_it() {
    let line = if cfg!(windows) {
        r#"cmd /C "echo started && set /p line=" && echo late"#
    } else {
        "sh -c 'echo started; read line'; echo late"
    };
    for terminates in [false, true] {
        let (mut group, mut output) = start(line).await;
        let _open = group.stdin();
        output.read_u8().await.unwrap();
        if terminates {
            group.terminate(Duration::from_secs(60)).await;
            assert!(!group.wait().await.unwrap().success());
        }
        drop(group);
        assert_eq!(rest(output).await.trim(), "tarted");
    }
}

#[tokio::test]
async fn the_path_of_a_script_is_not_split_or_expanded() {
    let dir = tempfile::Builder::new().prefix("a b's $HOME ").tempdir().unwrap();
    let path = dir.path().join(format!("job{SCRIPT_SUFFIX}"));
    std::fs::write(&path, "exit 7").unwrap();
    crate::fs::set_mode(&path, 0o700).unwrap();
    assert_eq!(script(None, &path).unwrap().status().await.unwrap().code(), Some(7));
}

#[test]
fn output_is_utf_8_even_if_truncated() {
    assert_eq!(decode_output("größe".as_bytes()), "größe");
    assert_eq!(decode_output(&"größe".as_bytes()[3..]), "\u{fffd}ße");
    // Byte 0x9a is `Ü` in both common OEM code pages, 437 and 850.
    assert_eq!(decode_output(b"\x9aber"), if cfg!(windows) { "Über" } else { "\u{fffd}ber" });
}

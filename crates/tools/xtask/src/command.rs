//! Starting other programs.

use std::env;
use std::ffi::OsString;
use std::io::{self, PipeReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

/// The variable that gives a program a mutant; no command but those of `mutants` may inherit it.
pub(crate) const MUTANT: &str = "KLAMM_MUTANT";

/// The cargo that runs this program, in the workspace's root.
pub(crate) fn cargo(root: &Path) -> Command {
    like_cargo(env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo")), root)
}

/// A program that runs cargo, with the directory and the variables of [`cargo`].
pub(crate) fn like_cargo(program: impl Into<OsString>, root: &Path) -> Command {
    let mut command = Command::new(program.into());
    command.current_dir(root).env_remove(MUTANT);
    // `cargo xtask` describes the package xtask in these. The build script of `ring` reads them, so with them cargo would
    // compile it and all that depends on it again.
    for (name, _) in env::vars_os() {
        let is_of_package =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(is_of_package) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs `command` with our standard output and error. Any exit code other than 0 is an error.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let line = line(command);
    println!("$ {line}");
    let status = command.stdin(Stdio::null()).status().with_context(|| line.clone())?;
    ensure!(status.success(), "{line}: {status}");
    Ok(())
}

/// Runs `command` and returns its standard output; its standard error is ours.
pub(crate) fn stdout_of(command: &mut Command) -> anyhow::Result<String> {
    let line = line(command);
    let output =
        command.stdin(Stdio::null()).stderr(Stdio::inherit()).output().with_context(|| line.clone())?;
    ensure!(output.status.success(), "{line}: {}", output.status);
    String::from_utf8(output.stdout).with_context(|| format!("{line}: its output is no UTF-8"))
}

/// How a command ended, and what it printed on both streams.
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    pub(crate) output: String,
}

/// Runs `command` for at most `time_max`; a command that takes longer is killed, which is an error. What it had printed by
/// then is printed here.
pub(crate) fn run_within(command: &mut Command, time_max: Duration) -> anyhow::Result<Ended> {
    let line = line(command);
    let (reader, writer) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    #[expect(clippy::disallowed_methods, reason = "a time limit on another program")]
    let start = Instant::now();
    let mut child = command.spawn().with_context(|| line.clone())?;
    // The command has its own ends of the pipe. Without closing them, the reader would not see the end when the child
    // ends.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let (sender, chunks) = mpsc::channel();
    thread::spawn(move || read_chunks(reader, &sender));
    let mut output = Vec::new();
    loop {
        match chunks.recv_timeout(time_max.saturating_sub(start.elapsed())) {
            Ok(chunk) => output.extend(chunk?),
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                child.kill()?;
                child.wait()?;
                print!("{}", String::from_utf8_lossy(&output));
                bail!("{line}: did not end within {} s", time_max.as_secs());
            }
        }
    }
    Ok(Ended { status: child.wait()?, output: String::from_utf8_lossy(&output).into_owned() })
}

/// Sends everything that is read until the end, or until the receiver is gone.
fn read_chunks(mut reader: PipeReader, sender: &Sender<io::Result<Vec<u8>>>) {
    let mut buffer = [0; 8192];
    loop {
        let chunk = reader.read(&mut buffer).map(|length| buffer[..length].to_vec());
        if chunk.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
            continue;
        }
        let is_last = chunk.as_ref().map_or(true, Vec::is_empty);
        if sender.send(chunk).is_err() || is_last {
            return;
        }
    }
}

/// Finds an executable on `PATH`.
pub(crate) fn on_path(tool: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path).map(|directory| directory.join(tool)).find(|file| file.is_file())
}

/// The command as one would type it, without its environment.
fn line(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.arg("-c").arg(script);
        command
    }

    #[test]
    fn both_streams_and_the_status_are_kept() {
        let ended =
            run_within(&mut shell("echo out; echo err >&2; exit 7"), Duration::from_secs(60)).unwrap();
        assert_eq!((ended.output.as_str(), ended.status.code()), ("out\nerr\n", Some(7)));
    }

    #[test]
    fn a_child_that_hangs_is_killed() {
        let error = run_within(&mut shell("exec sleep 600"), Duration::from_millis(50)).err().unwrap();
        assert!(error.to_string().contains("did not end within"), "{error}");
    }

    #[test]
    fn a_failure_names_the_command() {
        let error = stdout_of(&mut shell("exit 3")).unwrap_err();
        assert!(error.to_string().starts_with("sh -c exit 3: "), "{error}");
    }
}

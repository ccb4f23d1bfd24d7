//! `conclave completion`, `-autocomplete-install` and `-autocomplete-uninstall`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, Command, ValueEnum};
use clap_complete::aot::{Bash, Fish, Zsh, generate};

use crate::{Context, Environment, Failure, Output, Style};

#[derive(Debug, Args)]
pub(crate) struct Completion {
    /// The shell. For bash, add `source <(conclave completion bash)` to ~/.bashrc. For zsh, save
    /// the script as `_conclave` in a directory on $fpath. For fish, save it as
    /// ~/.config/fish/completions/conclave.fish. `conclave -autocomplete-install` does this for you
    #[arg(value_enum, value_name = "SHELL")]
    shell: Shell,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Completion {
    pub(crate) fn run(&self, root: Command, context: &Context) -> Output {
        Output::new(script(root, self.shell, context.style.program()))
    }
}

fn script(mut command: Command, shell: Shell, program: &str) -> String {
    let mut script = Vec::new();
    match shell {
        Shell::Bash => generate(Bash, &mut command, program, &mut script),
        Shell::Zsh => generate(Zsh, &mut command, program, &mut script),
        Shell::Fish => generate(Fish, &mut command, program, &mut script),
    }
    String::from_utf8(script).expect("the command tree is text")
}

/// The completions for `COMP_LINE`, if a shell is requesting them. Vault's and OpenBao's installers
/// add `complete -C vault vault` to a shell's startup file, which runs this program that way.
pub(crate) fn candidates(
    root: fn() -> Command,
    style: Style,
    environment: &Environment,
) -> Option<String> {
    let line = environment.plain("COMP_LINE")?;
    // Another program's completion script may run this one as an ordinary command.
    let called = line.split(' ').next().map(OsStr::new);
    if style == Style::Conclave || Style::of_program(called) != style {
        return None;
    }
    let cursor = environment.plain("COMP_POINT").and_then(|point| point.parse().ok());
    let line: String = line.chars().take(cursor.unwrap_or(usize::MAX)).collect();
    let (before, prefix) = line.rsplit_once(' ').unwrap_or_default();
    let words = subcommands_and_flags(&root(), before).into_iter();
    // Flags are offered only after a dash.
    let fits = |word: &String| {
        word.starts_with(prefix) && word.starts_with('-') == prefix.starts_with('-')
    };
    Some(words.filter(fits).map(|word| word + "\n").collect())
}

/// The subcommands and flags of the command that `line` names.
fn subcommands_and_flags(root: &Command, line: &str) -> Vec<String> {
    let mut command = root;
    for word in line.split_whitespace().skip(1) {
        command = command.find_subcommand(word).unwrap_or(command);
    }
    let below = command.get_subcommands().map(|below| below.get_name().to_owned());
    let flags = command.get_arguments().chain(root.get_arguments());
    let flags = flags.filter_map(|flag| Some(format!("-{}", flag.get_long()?)));
    below.chain(flags).collect()
}

/// Adds a line to the startup file of each shell that the user has.
pub(crate) fn install(style: Style, environment: &Environment) -> Result<Output, Failure> {
    let home = home(environment)?;
    let mut text = String::new();
    for (_, file, line) in shells(style).iter().filter(|(marker, ..)| home.join(marker).exists()) {
        add_line(&home.join(file), line).map_err(|error| {
            Failure::local(format!("cannot update ~/{file}: {error}; add this line: {line}"))
        })?;
        text += &format!("Success! Added to ~/{file}: {line}\n");
    }
    if text.is_empty() {
        return Err(Failure::local(
            "none of ~/.bashrc, ~/.zshrc and ~/.config/fish exists; create the one for your \
             shell"
                .into(),
        ));
    }
    Ok(Output::new(text))
}

/// Removes the lines that [`install`] added.
pub(crate) fn uninstall(style: Style, environment: &Environment) -> Result<Output, Failure> {
    let home = home(environment)?;
    let mut text = String::new();
    for (_, file, line) in shells(style).iter().filter(|(_, file, _)| home.join(file).exists()) {
        remove_line(&home.join(file), line).map_err(|error| {
            Failure::local(format!("cannot update ~/{file}: {error}; remove this line: {line}"))
        })?;
        text += &format!("Success! Removed from ~/{file}: {line}\n");
    }
    Ok(Output::new(text))
}

fn home(environment: &Environment) -> Result<PathBuf, Failure> {
    environment.home().ok_or_else(|| Failure::local("HOME is not set".into()))
}

/// For each shell: the path that shows it is in use, its startup file, and the line to add.
fn shells(style: Style) -> [(&'static str, String, String); 3] {
    let program = style.program();
    let fish = format!(".config/fish/completions/{program}.fish");
    [
        (".bashrc", ".bashrc".into(), format!("source <({program} completion bash)")),
        (
            ".zshrc",
            ".zshrc".into(),
            format!("autoload -U compinit && compinit && source <({program} completion zsh)"),
        ),
        (".config/fish", fish, format!("{program} completion fish | source")),
    ]
}

/// Appends the line unless the file has it.
fn add_line(file: &Path, line: &str) -> io::Result<()> {
    let text = if file.exists() { fs::read_to_string(file)? } else { String::new() };
    if text.lines().any(|existing| existing == line) {
        return Ok(());
    }
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    let mut file = File::options().create(true).append(true).open(file)?;
    file.write_all(format!("\n{line}\n").as_bytes())
}

/// Edits in place, because the file may be a symbolic link. A file without the line is untouched.
fn remove_line(file: &Path, line: &str) -> io::Result<()> {
    let text = fs::read_to_string(file)?;
    let rest: String =
        text.split_inclusive('\n').filter(|existing| existing.trim_end() != line).collect();
    if rest == text { Ok(()) } else { fs::write(file, rest) }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn install_and_uninstall_are_idempotent() {
        let home = tempfile::tempdir().expect("a folder");
        let environment = Environment::of([("HOME", home.path().to_str().expect("text"))]);
        assert!(install(Style::Vault, &environment).is_err(), "there is no shell");
        fs::write(home.path().join(".bashrc"), "alias a=b").expect("written");
        fs::create_dir_all(home.path().join(".config/fish")).expect("made");
        for _ in 0..2 {
            install(Style::Vault, &environment).expect("there are two shells");
        }
        let read = |file| fs::read_to_string(home.path().join(file)).expect("it is there");
        assert_eq!(read(".bashrc"), "alias a=b\nsource <(vault completion bash)\n");
        let fish = read(".config/fish/completions/vault.fish");
        assert_eq!(fish, "\nvault completion fish | source\n");
        assert!(!home.path().join(".zshrc").exists());
        for _ in 0..2 {
            uninstall(Style::Vault, &environment).expect("the files can be changed");
        }
        assert_eq!(read(".bashrc"), "alias a=b\n");
        assert_eq!(read(".config/fish/completions/vault.fish"), "\n");
    }

    #[test]
    fn comp_line_gets_the_matching_candidates() {
        let complete = |line| {
            candidates(Cli::command, Style::Bao, &Environment::of([("COMP_LINE", line)]))
                .expect("a completion request")
        };
        assert_eq!(complete("bao sec"), "secrets\n");
        assert_eq!(complete("bao print "), "token\n");
        assert_eq!(complete("bao kv get -f"), "-field\n-format\n");
        assert_eq!(complete("bao kv get secret/"), "");
        let within = Environment::of([("COMP_LINE", "bao sec list"), ("COMP_POINT", "7")]);
        assert_eq!(candidates(Cli::command, Style::Bao, &within).as_deref(), Some("secrets\n"));
        assert_eq!(candidates(Cli::command, Style::Bao, &Environment::of([])), None);
        assert_eq!(
            candidates(Cli::command, Style::Bao, &Environment::of([("COMP_LINE", "deploy ")])),
            None
        );
    }

    #[test]
    fn every_shell_has_a_script_for_the_called_name() {
        for (shell, line) in [
            (Shell::Bash, "complete -F _vault "),
            (Shell::Zsh, "#compdef vault"),
            (Shell::Fish, "complete -c vault "),
        ] {
            let script = script(Cli::command(), shell, "vault");
            assert!(script.contains(line), "{shell:?}");
            for word in ["generate-root", "capabilities", "undelete", "path-help", "unlock", "scan"]
            {
                assert!(script.contains(word), "{shell:?}: {word}");
            }
        }
    }
}

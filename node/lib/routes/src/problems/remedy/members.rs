//! The remedies for differences between the members' settings.

use conclave_wire::internal::shell_argument as quoted;

pub(super) fn configure(node: &str, paths: &[String], setting: &str) -> (String, Option<String>) {
    let text = format!(
        "Run the command on the machine of {node}, and restart that node. If a tool generates its \
         configuration, put the setting there. If {node} is right, change the other nodes instead."
    );
    let flags = String::from_iter(paths.iter().map(|path| format!("--config {} ", quoted(path))));
    (text, Some(format!("conclaved configure {flags}{}", quoted(setting))))
}

pub(super) fn copy([from, to]: [&str; 2], name: &str, reason: &str) -> (String, Option<String>) {
    let text = format!(
        "Copy `{name}` from the configuration of {from} to that of {to}, and restart {to}. No \
         command can do it, because {reason}."
    );
    (text, None)
}

pub(super) fn restart(node: &str) -> (String, Option<String>) {
    (format!("Restart {node}. Its configuration has been changed already."), None)
}

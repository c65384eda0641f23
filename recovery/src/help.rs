//! Groups the commands in `log-repair --help`. `clap` can print them only as one list.
//!
//! Invariant: the list comes from `clap`, so it has every command. This module only adds headings.

use clap::Command;

/// The first command of each group, and the heading of the group.
const GROUPS: [(&str, &str); 6] = [
    ("check", "Commands to check and repair a log"),
    ("salvage", "Commands to copy a log and to manage backups"),
    ("stat", "Commands to inspect a log"),
    ("queue", "Commands for a queue"),
    ("crash-test", "Commands to test your own program"),
    ("demo", "Commands for practice and help"),
];

pub(crate) fn grouped(tool: Command) -> Command {
    let list = tool.clone().help_template("{subcommands}").render_help().ansi().to_string();
    let header = *tool.get_styles().get_header();
    let mut commands = String::new();
    for line in list.lines() {
        let plain = anstream::adapter::strip_str(line).to_string();
        if let Some((_, heading)) = GROUPS.iter().find(|(first, _)| plain.starts_with(&format!("  {first} ")))
        {
            commands += &format!("\n{header}{heading}:{header:#}\n");
        }
        commands += &format!("{line}\n");
    }
    tool.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{commands}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

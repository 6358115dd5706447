//! `loadtest completions` and `loadtest man`: generate shell completions and the man page from the clap
//! definitions.

use clap_complete::Shell;

use crate::exit::Exit;
use crate::program;

/// The arguments of `loadtest completions`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CompletionsArgs {
    /// Your shell. Example: loadtest completions bash > /etc/bash_completion.d/loadtest
    #[arg(value_enum)]
    pub shell: Shell,
}

/// Prints the shell completion script for `command`.
#[must_use]
pub(crate) fn completions(args: &CompletionsArgs, command: &mut clap::Command) -> Exit {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, command, program::name(), &mut text);
    super::print(&String::from_utf8_lossy(&text))
}

/// Prints the man page, with a section for each subcommand.
#[must_use]
pub(crate) fn man(page: clap::Command) -> Exit {
    let mut text = Vec::new();
    let commands: Vec<clap::Command> = page
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .cloned()
        .collect();
    let drawn = clap_mangen::Man::new(page).render(&mut text).and_then(|()| {
        commands.into_iter().try_for_each(|command| {
            let name = command.get_name().to_uppercase();
            text.extend_from_slice(format!(".SH \"{} {name}\"\n", program::name().to_uppercase()).as_bytes());
            let page = clap_mangen::Man::new(command);
            page.render_description_section(&mut text)?;
            page.render_options_section(&mut text)
        })
    });
    match drawn {
        // Turn the `OPTIONS` headings into subsections, because they appear inside a command's section.
        Ok(()) => super::print(&String::from_utf8_lossy(&text).replace("\n.SH OPTIONS\n", "\n.SS OPTIONS\n")),
        Err(error) => {
            eprintln!("{}: {error}", program::name());
            Exit::RunError
        }
    }
}

//! Determines the command of a `RUN`, including its heredocs.

use super::{CommandForm, RunInstruction};

/// The command of a `RUN`, in the form in which it is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunScript {
    /// An argument for the current shell (`SHELL`, by default `/bin/sh -c`).
    Shell(String),
    /// A program and its arguments, without a shell.
    Exec(Vec<String>),
    /// A file with its own interpreter line: it is written, made executable and started by its path.
    File { name: String, content: String },
}

impl RunInstruction {
    /// Returns the command with its heredocs. A heredoc on its own is the script (a separate file if it begins with
    /// `#!`); others are passed to the shell as written.
    pub fn script(&self) -> RunScript {
        let line = match &self.command {
            CommandForm::Exec(words) => return RunScript::Exec(words.iter().map(|word| word.text.clone()).collect()),
            CommandForm::Shell(line) => line,
        };
        if let [heredoc] = self.heredocs.as_slice()
            && heredoc.span == line.span
        {
            return match heredoc.content.starts_with("#!") {
                true => RunScript::File { name: heredoc.name.clone(), content: heredoc.content.clone() },
                false => RunScript::Shell(heredoc.content.clone()),
            };
        }
        let mut script = line.text.clone();
        for heredoc in &self.heredocs {
            script.push('\n');
            script.push_str(&heredoc.content);
            script.push_str(&heredoc.name);
        }
        RunScript::Shell(script)
    }
}

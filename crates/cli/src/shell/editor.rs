//! Line editor for the prompt, with history, completion and hints.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use ostler_client::Client;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hinter, HistoryHinter};
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{ColorMode, CompletionType, Config, Context, ExternalPrinter, Helper};
use tokio::runtime::Handle;

use super::output::{FAINT, Look};
use super::{completion, words};

/// Maximum number of history entries.
const HISTORY: usize = 10_000;

pub(super) struct Editor {
    editor: rustyline::Editor<Assistant, FileHistory>,
    look: Look,
    /// History file, if enabled.
    file: Option<PathBuf>,
}

/// Result of reading from the prompt.
pub(super) enum Typed {
    Line(String),
    /// Ctrl-C: the line is discarded.
    Nothing,
    /// Ctrl-D.
    End,
}

/// Completion and hint provider for rustyline.
struct Assistant {
    runtime: Handle,
    client: Option<Client>,
    hinter: HistoryHinter,
}

impl Editor {
    pub(super) fn new(runtime: &Handle, look: Look) -> rustyline::Result<Editor> {
        let config = Config::builder()
            .max_history_size(HISTORY)?
            .history_ignore_space(true)
            .completion_type(CompletionType::List)
            .color_mode(if look.colours { ColorMode::Enabled } else { ColorMode::Disabled })
            .build();
        let mut editor = rustyline::Editor::with_config(config)?;
        let hinter = HistoryHinter::new();
        editor.set_helper(Some(Assistant { runtime: runtime.clone(), client: None, hinter }));
        let file = history_file();
        if let Some(file) = &file {
            // The file does not exist on first use.
            let _ = editor.load_history(file);
        }
        Ok(Editor { editor, look, file })
    }

    /// Returns a function that prints above the prompt during editing. It never blocks: text sent between two prompts
    /// may be delayed until the next one.
    pub(super) fn printer(&mut self) -> impl Fn(String) + Clone + Send + Sync + 'static {
        let (sender, texts) = mpsc::channel::<String>();
        if let Ok(mut printer) = self.editor.create_external_printer() {
            // Ends with the sender.
            std::thread::spawn(move || texts.into_iter().try_for_each(|text| printer.print(text)));
        }
        move |text| {
            let _ = sender.send(text);
        }
    }

    pub(super) fn read(&mut self, prompt: &str, client: Option<Client>) -> rustyline::Result<Typed> {
        if let Some(assistant) = self.editor.helper_mut() {
            assistant.client = client;
        }
        let styled = if self.look.colours { format!("{FAINT}{prompt}{FAINT:#}") } else { prompt.to_owned() };
        let read = self.editor.readline(&(prompt, styled));
        if let Some(assistant) = self.editor.helper_mut() {
            // Drop the clone, or it would keep the session open.
            assistant.client = None;
        }
        match read {
            Ok(line) => {
                self.remember(&line)?;
                Ok(Typed::Line(line))
            }
            Err(ReadlineError::Interrupted) => Ok(Typed::Nothing),
            Err(ReadlineError::Eof) => Ok(Typed::End),
            Err(error) => Err(error),
        }
    }

    /// Adds a line to the history unless it may contain a password.
    fn remember(&mut self, line: &str) -> rustyline::Result<()> {
        if words::may_have_password(line) {
            return Ok(());
        }
        if self.editor.add_history_entry(line)?
            && let Some(file) = &self.file
        {
            // Failing to save the history is not fatal.
            let _ = file.parent().map(std::fs::create_dir_all);
            let _ = self.editor.append_history(file);
        }
        Ok(())
    }
}

/// Returns `OSTLER_HISTORY`, or the default path in the XDG state directory.
fn history_file() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    if let Some(file) = variable("OSTLER_HISTORY") {
        return (!file.as_os_str().is_empty()).then_some(file);
    }
    let state = variable("XDG_STATE_HOME").filter(|path| path.is_absolute());
    let state = state.or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(state.join(Path::new("ostler/history")))
}

impl Helper for Assistant {}
impl Validator for Assistant {}

impl Hinter for Assistant {
    type Hint = String;

    fn hint(&self, line: &str, position: usize, context: &Context<'_>) -> Option<String> {
        self.hinter.hint(line, position, context)
    }
}

impl Highlighter for Assistant {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        Cow::Owned(format!("{FAINT}{hint}{FAINT:#}"))
    }
}

impl Completer for Assistant {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        Ok(completion::complete(&line[..position], |parent| {
            let client = self.client.clone()?;
            self.runtime.block_on(completion::children(&client, parent))
        }))
    }
}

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

use super::output::{FAINT, OutputFormat};
use super::{completion, words};

/// Maximum number of history entries.
const HISTORY: usize = 10_000;

pub(super) struct Editor {
    editor: rustyline::Editor<PromptHelper, FileHistory>,
    format: OutputFormat,
    /// History file, if enabled.
    file: Option<PathBuf>,
}

/// Result of reading from the prompt.
pub(super) enum PromptInput {
    Line(String),
    /// Ctrl-C: the line is discarded.
    Nothing,
    /// Ctrl-D.
    End,
}

/// Completion and hint provider for rustyline.
struct PromptHelper {
    runtime: Handle,
    client: Option<Client>,
    hinter: HistoryHinter,
}

impl Editor {
    pub(super) fn new(runtime: &Handle, format: OutputFormat) -> rustyline::Result<Editor> {
        let config = Config::builder()
            .max_history_size(HISTORY)?
            .history_ignore_space(true)
            .completion_type(CompletionType::List)
            .color_mode(if format.colours { ColorMode::Enabled } else { ColorMode::Disabled })
            .build();
        let mut editor = rustyline::Editor::with_config(config)?;
        let hinter = HistoryHinter::new();
        editor.set_helper(Some(PromptHelper { runtime: runtime.clone(), client: None, hinter }));
        let file = history_file();
        if let Some(file) = &file {
            // The file does not exist on first use.
            let _ = editor.load_history(file);
        }
        Ok(Editor { editor, format, file })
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

    pub(super) fn read(&mut self, prompt: &str, client: Option<Client>) -> rustyline::Result<PromptInput> {
        if let Some(helper) = self.editor.helper_mut() {
            helper.client = client;
        }
        let styled =
            if self.format.colours { format!("{FAINT}{prompt}{FAINT:#}") } else { prompt.to_owned() };
        let read = self.editor.readline(&(prompt, styled));
        if let Some(helper) = self.editor.helper_mut() {
            // Drop the clone, or it would keep the session open.
            helper.client = None;
        }
        match read {
            Ok(line) => {
                self.remember(&line)?;
                Ok(PromptInput::Line(line))
            }
            Err(ReadlineError::Interrupted) => Ok(PromptInput::Nothing),
            Err(ReadlineError::Eof) => Ok(PromptInput::End),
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

impl Helper for PromptHelper {}
impl Validator for PromptHelper {}

impl Hinter for PromptHelper {
    type Hint = String;

    fn hint(&self, line: &str, position: usize, context: &Context<'_>) -> Option<String> {
        self.hinter.hint(line, position, context)
    }
}

impl Highlighter for PromptHelper {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        Cow::Owned(format!("{FAINT}{hint}{FAINT:#}"))
    }
}

impl Completer for PromptHelper {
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

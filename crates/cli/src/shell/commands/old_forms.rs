//! The last arguments of ZooKeeper 3.4's commands, as zkCli 3.9 treats them.

use clap::Args;

// The version in `set PATH DATA VERSION` and similar forms, which zkCli ignores.
#[derive(Args, Debug)]
pub(super) struct TrailingVersion {
    #[arg(hide = true, value_name = "VERSION", allow_negative_numbers = true)]
    ignored_version: Option<i32>,
}

impl TrailingVersion {
    pub(super) fn warn(&self) {
        if let Some(version) = self.ignored_version.filter(|&version| version != -1) {
            eprintln!(
                "warning: the last argument is ignored, as in zkCli; to check the version, use -v {version}"
            );
        }
    }
}

// The last word of `get PATH watch` and similar forms, which stands for `-w`.
#[derive(Args, Debug)]
pub(super) struct TrailingWatch {
    #[arg(hide = true, value_name = "WATCH", value_parser = ["watch", "true", "1"])]
    word: Option<String>,
}

impl TrailingWatch {
    pub(super) fn is_given(&self) -> bool {
        self.word.is_some()
    }
}

//! The last arguments of ZooKeeper 3.4's commands.

use clap::Args;

// The version in `set PATH DATA VERSION` and similar forms, which stands for `-v`. zkCli ignores it, and overwrites.
#[derive(Args, Debug)]
pub(super) struct TrailingVersion {
    #[arg(hide = true, value_name = "VERSION", allow_negative_numbers = true, conflicts_with = "version")]
    pub(super) last_version: Option<i32>,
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

//! The last arguments of ZooKeeper 3.4's commands.

use clap::Args;
use ostler_client::Version;

// The version in `set PATH DATA VERSION` and similar forms, which stands for `-v`. zkCli ignores it, and overwrites.
#[derive(Args, Debug)]
pub(super) struct TrailingVersion {
    #[arg(hide = true, value_name = "VERSION", allow_negative_numbers = true, conflicts_with = "version")]
    last_version: Option<i32>,
}

impl TrailingVersion {
    /// Returns this version, or that of `-v`. Both no value and -1 match any version.
    pub(super) fn or(&self, option: Option<i32>) -> Version {
        self.last_version.or(option).filter(|&version| version != -1).map_or(Version::Any, Version::Exactly)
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

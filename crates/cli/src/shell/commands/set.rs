//! `set`.

use clap::Args;

use super::old_forms::TrailingVersion;
use crate::shell::data::decode_base64;
use crate::shell::failure::{At, Failure, Result};
use crate::shell::request_size;
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;

/// Replace the data of a znode
#[derive(Args, Debug)]
pub(crate) struct Set {
    /// Print the new stat
    #[arg(short)]
    stat: bool,
    /// Write only if the data version matches
    #[arg(short, value_name = "VERSION", allow_negative_numbers = true)]
    version: Option<i32>,
    /// DATA is in base64
    #[arg(short)]
    base64: bool,
    path: String,
    #[arg(allow_negative_numbers = true)]
    data: String,
    #[command(flatten)]
    trailing: TrailingVersion,
}

impl Set {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let data = match self.base64 {
            true => decode_base64(&self.data).map_err(Failure::Usage)?,
            false => self.data.clone().into_bytes(),
        };
        let client = session.client()?;
        request_size::check_if_large(&client, &self.path, request_size::of_set(&self.path, data.len()))
            .await?;
        let stat = client.set_data(&self.path, &data, self.trailing.or(self.version)).await.at(&self.path)?;
        if self.stat {
            session.out.show(&StatOutput::from(stat))?;
        }
        Ok(())
    }
}

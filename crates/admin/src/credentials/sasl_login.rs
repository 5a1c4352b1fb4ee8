//! Checks a password against the users of the JAAS file.

use ostler_engine::SaslSettings;
use ostler_sasl::{ClientSession, ClientStep, Credentials, Failure, ServerSession, Step};
use ostler_types::AuthId;

/// Upper bound on the steps of a SASL exchange. No mechanism needs this many.
const MAX_SASL_STEPS: usize = 8;

/// Runs both sides of a SASL exchange for `user:password`, as a login on the client port would.
pub(super) fn log_in(sasl: &SaslSettings, credentials: &[u8]) -> Result<Vec<AuthId>, Failure> {
    let text = std::str::from_utf8(credentials).ok().and_then(|text| text.split_once(':'));
    let (user, password) = text.ok_or(Failure::Malformed("USER:PASSWORD is expected"))?;
    let nonce = || {
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).expect("the operating system provides random numbers");
        nonce
    };
    let mut server = ServerSession::new(&sasl.mechanism, nonce());
    let mut client = ClientSession::new(&Credentials::password(user, password), "localhost", nonce());
    let mut answer = Vec::new();
    for _ in 0..MAX_SASL_STEPS {
        let ClientStep::Send(token) = client.step(&answer) else { return Err(Failure::AfterEnd) };
        match server.step(&token) {
            Step::Continue(token) => answer = token,
            Step::Done { user, .. } => {
                let is_super = sasl.super_users.contains(&user);
                let identities = is_super.then(|| AuthId::new("super", "")).into_iter();
                return Ok(identities.chain([AuthId::new("sasl", user)]).collect());
            }
            Step::Failed(failure) => return Err(failure),
        }
    }
    Err(Failure::AfterEnd)
}

//! Client side of DIGEST-MD5: responds to the challenge and verifies that the server also has the password.

use std::fmt;
use std::sync::Arc;

use subtle::ConstantTimeEq;

use super::directives::{Directives, push_quoted};
use super::response::{Inputs, hex, keys, latin1};
use super::{DIGEST_URI, MAX_ANSWER_BYTES, MAX_CHALLENGE_BYTES, Nonce};
use crate::{ClientStep, Failure};

/// A user name and password.
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

/// Omits the password.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Login state of one connection.
#[derive(Debug)]
pub(crate) struct Exchange {
    login: Arc<Login>,
    nonce: Nonce,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Begun,
    Greeted,
    Answered(Proof),
}

/// The `rspauth` digest, which proves that the server has the password.
type Proof = [u8; 32];

impl Exchange {
    pub(crate) fn new(login: Arc<Login>, nonce: Nonce) -> Exchange {
        Exchange { login, nonce, phase: Phase::Begun }
    }

    pub(crate) fn step(&mut self, token: &[u8]) -> Result<ClientStep, Failure> {
        let (phase, answer) = match &self.phase {
            Phase::Begun => (Phase::Greeted, Vec::new()),
            Phase::Greeted if token.is_empty() => return Err(Failure::NoLogins),
            Phase::Greeted => {
                let (answer, proof) = answer(&self.login, &self.nonce, token)?;
                (Phase::Answered(proof), answer)
            }
            Phase::Answered(_) if token.is_empty() => return Err(Failure::Refused),
            Phase::Answered(proof) => return verify(proof, token).map(|()| ClientStep::Done),
        };
        self.phase = phase;
        Ok(ClientStep::Send(answer))
    }
}

/// Returns the response to `challenge` and the proof that the server must send back.
fn answer(login: &Login, cnonce: &Nonce, challenge: &[u8]) -> Result<(Vec<u8>, Proof), Failure> {
    let Login { user, password } = login;
    Failure::check_length(challenge, MAX_CHALLENGE_BYTES)?;
    let challenge = Directives::parse(challenge)?;
    let nonce = challenge.required("nonce")?;
    if challenge.optional("algorithm")?.is_some_and(|algorithm| algorithm != b"md5-sess") {
        return Err("the algorithm is not md5-sess".into());
    }
    let offers_auth =
        |qop: &[u8]| qop.split(|&byte| byte == b',').any(|offered| offered.trim_ascii() == b"auth");
    if !challenge.optional("qop")?.is_none_or(offers_auth) {
        return Err("qop=auth is not offered".into());
    }
    let realm = challenge.all("realm").next().unwrap_or_default();
    let is_utf8 = challenge.optional("charset")?.is_some();

    let mut token = Vec::new();
    let user_bytes = if is_utf8 { None } else { latin1(user) };
    push_quoted(&mut token, "username", user_bytes.as_deref().unwrap_or(user.as_bytes()));
    push_quoted(&mut token, ",realm", realm);
    push_quoted(&mut token, ",nonce", nonce);
    let cnonce = hex(cnonce);
    push_quoted(&mut token, ",cnonce", &cnonce);
    push_quoted(&mut token, ",digest-uri", DIGEST_URI.as_bytes());
    let inputs = Inputs { nonce, cnonce: &cnonce, authzid: None, digest_uri: DIGEST_URI.as_bytes() };
    let [key, _] = keys(user, &String::from_utf8_lossy(realm), password);
    token.extend_from_slice(b",nc=00000001,qop=auth,response=");
    token.extend_from_slice(&inputs.response(&key));
    if is_utf8 {
        token.extend_from_slice(b",charset=utf-8");
    }
    Failure::check_length(&token, MAX_ANSWER_BYTES)?;
    Ok((token, inputs.response_auth(&key)))
}

/// Verifies the server's final token.
fn verify(proof: &Proof, token: &[u8]) -> Result<(), Failure> {
    Failure::check_length(token, MAX_CHALLENGE_BYTES)?;
    let shown = Directives::parse(token)?;
    if shown.required("rspauth")?.ct_eq(proof).into() { Ok(()) } else { Err(Failure::Impostor) }
}

//! Server side of DIGEST-MD5: the user table, the challenge, and verification of the response.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use subtle::ConstantTimeEq;

use super::directives::{Directives, push_quoted};
use super::response::{Inputs, Key, hex, keys};
use super::{DIGEST_URI, MAX_ANSWER_BYTES, NAME, Nonce, REALM};
use crate::jaas::Section;
use crate::{Credential, Failure, Step};

/// The users of a server, each with the current password and perhaps an old one. Only password hashes are stored.
#[derive(Clone, Default)]
pub(crate) struct Users(BTreeMap<String, Vec<[Key; 2]>>);

impl Users {
    /// Collects the options `user_NAME` and `old_user_NAME` from all modules of a section. For duplicate names the last one wins.
    pub(crate) fn of(section: &Section, super_password: Option<&str>) -> Users {
        let passwords = |prefix: &'static str| {
            let options = section.modules.iter().flat_map(|module| module.options());
            BTreeMap::from_iter(
                options.filter_map(|(option, password)| Some((option.strip_prefix(prefix)?, password))),
            )
        };
        let old = passwords("old_user_");
        let users = passwords("user_").into_iter().map(|(name, password)| {
            let accepted = [super_password.filter(|_| name == "super").unwrap_or(password)]
                .into_iter()
                .chain(old.get(name).copied());
            (name.to_owned(), accepted.map(|password| keys(name, REALM, password)).collect())
        });
        Users(users.collect())
    }

    /// Returns a hash of each of the user's passwords.
    pub(crate) fn keys(&self, name: &str) -> impl Iterator<Item = Key> {
        self.0.get(name).into_iter().flatten().map(|[key, _]| *key)
    }

    /// Returns the hashes of all passwords. Each covers the name of its user.
    pub(crate) fn all_keys(&self) -> Vec<u8> {
        self.0.values().flatten().flat_map(|[key, _]| *key).collect()
    }

    /// Whether there are no users.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Prints only the user names.
impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Login state of one connection.
#[derive(Debug)]
pub(crate) struct Exchange {
    users: Arc<Users>,
    nonce: Nonce,
    challenged: bool,
    /// The hash of the password that the client has proved.
    pub(crate) credential: Credential,
}

impl Exchange {
    pub(crate) fn new(users: Arc<Users>, nonce: Nonce) -> Exchange {
        Exchange { users, nonce, challenged: false, credential: Credential::default() }
    }

    pub(crate) fn step(&mut self, token: &[u8]) -> Result<Step, Failure> {
        if self.challenged {
            let (user, key, token) = verify_response(&self.users, &self.nonce, token)?;
            self.credential = Credential(Some(key));
            return Ok(Step::Done { token: Some(token), user });
        }
        if !token.is_empty() {
            return Err(Failure::OtherMechanism { mechanism: NAME });
        }
        self.challenged = true;
        Ok(Step::Continue(challenge(&self.nonce)))
    }
}

fn challenge(nonce: &Nonce) -> Vec<u8> {
    let mut token = Vec::new();
    push_quoted(&mut token, "realm", REALM.as_bytes());
    push_quoted(&mut token, ",nonce", &hex(nonce));
    token.extend_from_slice(b",charset=utf-8,algorithm=md5-sess");
    token
}

/// Verifies the response to the challenge with `nonce`. Returns the user, the hash of the password and the server's final token.
fn verify_response(users: &Users, nonce: &Nonce, token: &[u8]) -> Result<(String, Key, Vec<u8>), Failure> {
    Failure::check_length(token, MAX_ANSWER_BYTES)?;
    let answer = Directives::parse(token)?;
    let user = text(answer.required("username")?);
    let nonce = hex(nonce);
    let count = answer.optional("nc")?.map(text);
    let is_first = count.is_none_or(|count: String| u32::from_str_radix(&count, 16) == Ok(1));
    if answer.required("nonce")? != nonce || !is_first {
        return Err(Failure::Repeated { user });
    }
    let digest_uri = answer.required("digest-uri")?;
    if answer.required("realm")? != REALM.as_bytes()
        || !digest_uri.eq_ignore_ascii_case(DIGEST_URI.as_bytes())
    {
        return Err(Failure::OtherService { user });
    }
    if answer.optional("qop")?.is_some_and(|qop| qop != b"auth") {
        return Err("only qop=auth is supported".into());
    }
    let (cnonce, authzid) = (answer.required("cnonce")?, answer.optional("authzid")?);
    let inputs = Inputs { nonce: &nonce, cnonce, authzid, digest_uri };
    let shown = answer.required("response")?;

    // Do the same work for an unknown user, so that timing does not reveal which names exist.
    let known = users.0.get(&user);
    let passwords = known.map_or(&[[[0; 16]; 2]][..], Vec::as_slice).iter().cycle().take(2);
    let mut keys = passwords.flat_map(|encodings| encodings.iter().map(|key| (encodings[0], key)));
    let fitting = keys.find(|(_, key)| inputs.response(key).ct_eq(shown).into());
    match (known, fitting) {
        (None, _) => Err(Failure::UnknownUser { user }),
        (_, None) => Err(Failure::WrongPassword { user }),
        (_, Some((hash, key))) => Ok((user, hash, [b"rspauth=", &inputs.response_auth(key)[..]].concat())),
    }
}

/// Decodes text as UTF-8, which the challenge requests, or else as ISO 8859-1, the default of RFC 2831.
fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().map(|&byte| char::from(byte)).collect(),
    }
}

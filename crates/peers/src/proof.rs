//! Mutual proof of the shared secret without revealing it: the bytes appended to the Hello and the answer, and the
//! third handshake message. See `docs/reference/peer-protocol.md`, "Authentication".

use std::fmt;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::hmac;
use ring::rand::SystemRandom;

use crate::hello::BadGreeting;
use crate::secret::{AGREED_BYTES, Secret};

const NONCE_BYTES: usize = 32;
const PUBLIC_KEY_BYTES: usize = 32;
const PROOF_BYTES: usize = 32;
/// Maximum number of secrets that a server proves, and so of proofs it computes per received Hello.
pub(crate) const MAX_SECRETS: usize = 8;
/// The longest third message.
pub(crate) const MAX_CONFIRM_BYTES: usize = 1 + PUBLIC_KEY_BYTES + AGREED_BYTES + 16;

/// Domain separation prefixes, so that a proof for one purpose is invalid for any other.
mod purpose {
    pub(crate) const HELLO: &[u8] = b"ostler peer hello\0";
    pub(crate) const ANSWER: &[u8] = b"ostler peer answer\0";
    pub(crate) const CONFIRM: &[u8] = b"ostler peer confirm\0";
    pub(crate) const HAND_OVER: &[u8] = b"ostler peer secret\0";
    pub(crate) const FROM_DIALER: &[u8] = b"ostler peer frames from the server that dialed\0";
    pub(crate) const FROM_DIALED: &[u8] = b"ostler peer frames from the server that was dialed\0";
}

/// The proofs appended to a Hello or an answer.
#[derive(Clone, PartialEq, Eq)]
pub struct Proofs {
    /// Public key to encrypt a secret with, if the sender has no secret and accepts one.
    pub(crate) wants: Option<[u8; PUBLIC_KEY_BYTES]>,
    /// One proof per secret of the sender; in an answer, only for the common secret.
    proofs: Vec<[u8; PROOF_BYTES]>,
    /// Length of the message prefix that the proofs cover.
    proven: usize,
}

impl fmt::Debug for Proofs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proofs({} proofs, wants one: {})", self.proofs.len(), self.wants.is_some())
    }
}

impl Proofs {
    /// Decodes the bytes after the first `known` bytes of `payload`. Returns `None` if the sender's release has no
    /// proofs.
    pub fn decode(payload: &[u8], known: usize) -> Result<Option<Proofs>, BadGreeting> {
        let cut = BadGreeting("its proofs are truncated");
        let rest = payload.get(known..).unwrap_or_default();
        if rest.is_empty() {
            return Ok(None);
        }
        let (&wants, rest) = rest.get(NONCE_BYTES..).and_then(|rest| rest.split_first()).ok_or(cut)?;
        let (wants, rest) = match wants {
            0 => (None, rest),
            _ => {
                let (key, rest) = rest.split_first_chunk::<PUBLIC_KEY_BYTES>().ok_or(cut)?;
                (Some(*key), rest)
            }
        };
        let (&count, rest) = rest.split_first().ok_or(cut)?;
        let proofs = rest.as_chunks::<PROOF_BYTES>().0.get(..usize::from(count)).ok_or(cut)?;
        if proofs.len() > MAX_SECRETS {
            return Err(BadGreeting("it has too many proofs"));
        }
        Ok(Some(Proofs { wants, proofs: proofs.to_vec(), proven: payload.len() - rest.len() }))
    }

    /// Returns whether the sender has a secret.
    pub(crate) fn has_secret(&self) -> bool {
        !self.proofs.is_empty()
    }

    /// Returns the first of `secrets` that the sender of `hello` has proven.
    pub(crate) fn in_hello<'s>(&self, hello: &[u8], secrets: &'s [Secret]) -> Option<&'s Secret> {
        self.find(&[purpose::HELLO, &hello[..self.proven]], secrets)
    }

    /// Returns the first of `secrets` that the sender of `answer` has proven.
    pub(crate) fn in_answer<'s>(
        &self,
        hello: &[u8],
        answer: &[u8],
        secrets: &'s [Secret],
    ) -> Option<&'s Secret> {
        let parts = [purpose::ANSWER, &length(hello), hello, &answer[..self.proven]];
        self.find(&parts, secrets)
    }

    fn find<'s>(&self, parts: &[&[u8]], secrets: &'s [Secret]) -> Option<&'s Secret> {
        let message = parts.concat();
        secrets.iter().find(|secret| {
            // In constant time.
            self.proofs.iter().any(|proof| hmac::verify(secret.key(), &message, proof).is_ok())
        })
    }
}

fn length(bytes: &[u8]) -> [u8; 4] {
    (bytes.len() as u32).to_le_bytes()
}

fn sign(key: &hmac::Key, parts: &[&[u8]]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(key);
    parts.iter().for_each(|part| context.update(part));
    context.sign()
}

/// No random numbers are available, or the peer's key is invalid.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("key generation or key agreement failed")]
pub(crate) struct KeyError;

/// The private half of the key in [`Proofs::wants`].
pub(crate) struct EphemeralKey(EphemeralPrivateKey);

/// Appends this server's proofs to a Hello.
pub(crate) fn append_hello_proofs(hello: &mut Vec<u8>, secrets: &[Secret]) -> Result<(), KeyError> {
    append_proof_header(hello, secrets.len(), None)?;
    let proofs: Vec<_> = secrets.iter().map(|secret| sign(secret.key(), &[purpose::HELLO, hello])).collect();
    proofs.iter().for_each(|proof| hello.extend_from_slice(proof.as_ref()));
    Ok(())
}

/// Appends to an answer the proof of the common secret, or a public key that requests a secret.
pub(crate) fn append_answer_proof(
    answer: &mut Vec<u8>,
    hello: &[u8],
    common: Option<&Secret>,
    wants: bool,
) -> Result<Option<EphemeralKey>, KeyError> {
    let ephemeral_key = wants.then(|| EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()));
    let ephemeral_key = ephemeral_key.transpose().map_err(|_| KeyError)?;
    let public =
        ephemeral_key.as_ref().map(|key| key.compute_public_key()).transpose().map_err(|_| KeyError)?;
    append_proof_header(answer, common.iter().len(), public.as_ref().map(AsRef::as_ref))?;
    if let Some(secret) = common {
        let proof = sign(secret.key(), &[purpose::ANSWER, &length(hello), hello, answer]);
        answer.extend_from_slice(proof.as_ref());
    }
    Ok(ephemeral_key.map(EphemeralKey))
}

/// Appends the fields that precede the proofs.
fn append_proof_header(out: &mut Vec<u8>, proofs: usize, wants: Option<&[u8]>) -> Result<(), KeyError> {
    let mut nonce = [0; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(|_| KeyError)?;
    out.extend_from_slice(&nonce);
    out.push(u8::from(wants.is_some()));
    out.extend_from_slice(wants.unwrap_or_default());
    out.push(proofs as u8);
    Ok(())
}

/// The Hello and the answer of a connection, with their proofs. The third message and all frames are bound to it.
pub(crate) struct Transcript {
    bytes: Vec<u8>,
}

impl Transcript {
    pub fn new(hello: &[u8], answer: &[u8]) -> Transcript {
        Transcript { bytes: [&length(hello), hello, answer].concat() }
    }

    /// Returns the third message for a connection without a common secret.
    pub(crate) fn no_confirmation() -> Vec<u8> {
        vec![0]
    }

    /// Returns the third message that confirms `secret`.
    pub(crate) fn confirm(&self, secret: &Secret) -> Vec<u8> {
        let mut out = vec![1];
        out.extend_from_slice(sign(secret.key(), &[purpose::CONFIRM, &self.bytes]).as_ref());
        out
    }

    /// Returns whether `message` confirms `secret`.
    pub(crate) fn is_confirmed(&self, secret: &Secret, message: &[u8]) -> bool {
        let signed = [purpose::CONFIRM, &self.bytes].concat();
        matches!(message, [1, proof @ ..] if hmac::verify(secret.key(), &signed, proof).is_ok())
    }

    /// Returns the third message that delivers `secret`, encrypted for the public key `wants`.
    pub fn encrypt_secret(
        &self,
        secret: &Secret,
        wants: [u8; PUBLIC_KEY_BYTES],
    ) -> Result<Vec<u8>, KeyError> {
        let own = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).map_err(|_| KeyError)?;
        let public = own.compute_public_key().map_err(|_| KeyError)?;
        let key = self.shared_key(own, &wants, public.as_ref())?;
        let mut sealed = secret.text().as_bytes().to_vec();
        key.seal_in_place_append_tag(only_nonce(), Aad::empty(), &mut sealed).map_err(|_| KeyError)?;
        Ok([&[2][..], public.as_ref(), &sealed].concat())
    }

    /// Decrypts the secret in a message from [`encrypt_secret`](Self::encrypt_secret).
    pub fn decrypt_secret(&self, message: &[u8], ephemeral_key: EphemeralKey) -> Option<Secret> {
        let (&[2], rest) = message.split_first_chunk()? else { return None };
        let (public, sealed) = rest.split_first_chunk::<PUBLIC_KEY_BYTES>()?;
        let key = self.shared_key(ephemeral_key.0, public, public).ok()?;
        let mut sealed = sealed.to_vec();
        Secret::agreed(key.open_in_place(only_nonce(), Aad::empty(), &mut sealed).ok()?)
    }

    /// Derives a single-use key. `giver` is the public key of the server that has the secret.
    fn shared_key(
        &self,
        own: EphemeralPrivateKey,
        other: &[u8],
        giver: &[u8],
    ) -> Result<LessSafeKey, KeyError> {
        agree_ephemeral(own, &UnparsedPublicKey::new(&X25519, other), |shared| {
            let shared = hmac::Key::new(hmac::HMAC_SHA256, shared);
            let key = sign(&shared, &[purpose::HAND_OVER, giver, &self.bytes]);
            UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).map(LessSafeKey::new)
        })
        .and_then(|key| key)
        .map_err(|_| KeyError)
    }

    /// Derives the MACs for frames from the dialing server and from the accepting one.
    pub(crate) fn macs(&self, secret: &Secret) -> [Mac; 2] {
        [purpose::FROM_DIALER, purpose::FROM_DIALED].map(|from| {
            let key = sign(secret.key(), &[from, &self.bytes]);
            let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).expect("both have 32 bytes");
            Mac { key: LessSafeKey::new(key), frames: 0 }
        })
    }
}

/// Each key encrypts one message.
fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Length of the MAC after a frame.
pub const MAC_BYTES: usize = 16;

/// Authenticates the frames of one direction of a connection. Detects changed, dropped, replayed and inserted frames.
#[derive(Debug)]
pub struct Mac {
    key: LessSafeKey,
    /// Number of frames so far, used as the nonce.
    frames: u64,
}

impl Mac {
    /// Returns the MAC of the next frame.
    pub fn next(&mut self, payload: &[u8]) -> [u8; MAC_BYTES] {
        self.next_of_kind(0, payload)
    }

    /// Returns the MAC of the next frame, which also covers its kind.
    pub(crate) fn next_of_kind(&mut self, kind: u8, payload: &[u8]) -> [u8; MAC_BYTES] {
        let mut nonce = [0; NONCE_LEN];
        nonce[8] = kind;
        nonce[..8].copy_from_slice(&self.frames.to_le_bytes());
        self.frames += 1;
        // Several times as fast as an HMAC where the processor has no instructions for SHA-256.
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(payload), &mut []);
        *tag.expect("a frame is short enough").as_ref().first_chunk().expect("a tag has 16 bytes")
    }
}

#[cfg(test)]
pub(crate) fn mac_for_tests() -> Mac {
    let [mac, _] = Transcript::new(b"", b"").macs(&Secret::new("a secret"));
    mac
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn secret(letter: &str) -> Secret {
        Secret::new(&letter.repeat(AGREED_BYTES))
    }

    fn shown(payload: &[u8], known: usize) -> Proofs {
        Proofs::decode(payload, known).unwrap().unwrap()
    }

    #[test]
    fn both_find_the_secret_that_they_have_in_common() {
        let (a, b, c) = (secret("a"), secret("b"), secret("c"));
        let mut hello = b"hello".to_vec();
        append_hello_proofs(&mut hello, &[a, b.clone()]).unwrap();
        let theirs = shown(&hello, 5);
        assert_eq!(theirs.in_hello(&hello, std::slice::from_ref(&c)), None);
        let both = [c, b.clone()];
        let common = theirs.in_hello(&hello, &both);
        assert_eq!(common, Some(&b));
        let mut answer = b"answer".to_vec();
        assert!(append_answer_proof(&mut answer, &hello, common, false).unwrap().is_none());
        let ours = shown(&answer, 6);
        assert_eq!(ours.in_answer(&hello, &answer, &both), common);
        assert_eq!(ours.in_answer(&answer, &answer, &both), None, "the answer to another Hello");
        hello[0] ^= 1;
        assert_eq!(theirs.in_hello(&hello, &both), None, "a proof is about all that was said");
        let transcript = Transcript::new(&hello, &answer);
        let confirmed = transcript.confirm(&b);
        assert!(confirmed.len() <= MAX_CONFIRM_BYTES);
        assert!(transcript.is_confirmed(&b, &confirmed));
        assert!(!transcript.is_confirmed(&both[0], &confirmed));
        assert!(!Transcript::new(&answer, &hello).is_confirmed(&b, &confirmed), "another connection's");
        assert!(!transcript.is_confirmed(&b, &Transcript::no_confirmation()));
    }

    #[test]
    fn only_the_recipient_can_decrypt_a_secret() {
        let given = secret("f");
        let mut answer = b"answer".to_vec();
        let ephemeral_key = append_answer_proof(&mut answer, b"hello", None, true).unwrap().unwrap();
        let wants = shown(&answer, 6).wants.unwrap();
        let transcript = Transcript::new(b"hello", &answer);
        let message = transcript.encrypt_secret(&given, wants).unwrap();
        assert_eq!(message.len(), MAX_CONFIRM_BYTES);
        assert!(!message.windows(4).any(|part| part == b"ffff"), "it is encrypted");
        let other = append_answer_proof(&mut Vec::new(), b"", None, true).unwrap().unwrap();
        assert_eq!(transcript.decrypt_secret(&message, other), None);
        assert_eq!(transcript.decrypt_secret(&message, ephemeral_key), Some(given));
    }

    #[test]
    fn hellos_are_unique_and_transcripts_are_unambiguous() {
        let [one, other] = [(); 2].map(|()| {
            let mut hello = Vec::new();
            append_hello_proofs(&mut hello, &vec![secret("a"); MAX_SECRETS]).unwrap();
            hello
        });
        assert!(one != other && shown(&one, 0).has_secret());
        assert_eq!(Transcript::new(b"ab", b"c").bytes, b"\x02\0\0\0abc");
        assert_eq!(Transcript::no_confirmation(), [0]);
    }

    #[test]
    fn macs_depend_on_position_direction_and_connection() {
        let macs = |hello: &[u8]| Transcript::new(hello, b"answer").macs(&secret("a"));
        let ([mut one, mut back], [mut other, _]) = (macs(b"1"), macs(b"2"));
        let first = one.next(b"frame");
        let all = [first, one.next(b"frame"), back.next(b"frame"), other.next(b"frame")];
        assert!((1..4).all(|at| all[at] != first));
        assert_eq!(macs(b"1")[0].next(b"frame"), first);
    }

    proptest! {
        #[test]
        fn hostile_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400), known in 0..100usize) {
            let known_here = [secret("a")];
            if let Ok(Some(shown)) = Proofs::decode(&bytes, known) {
                prop_assert!(shown.proofs.len() <= MAX_SECRETS);
                prop_assert_eq!(shown.in_hello(&bytes, &known_here), None);
                prop_assert_eq!(shown.in_answer(&bytes, &bytes, &known_here), None);
            }
            let transcript = Transcript::new(&bytes, &bytes);
            prop_assert!(!transcript.is_confirmed(&known_here[0], &bytes));
        }
    }
}

//! Console logins, keyed by cookie token.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ostler_types::AuthId;
use parking_lot::Mutex;

use super::login_throttle::evict_oldest;

/// A login expires after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum number of logins. Beyond it the least recently used login is evicted.
const MAX_LOGINS: usize = 1_000;

/// The result of a password login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Login {
    /// Identities with the schemes `digest` and `sasl`, and `super` for the super user.
    pub(crate) identities: Vec<AuthId>,
    /// Whether an ACL or a setting names this user with this password.
    pub(crate) is_known: bool,
}

#[derive(Default)]
pub(crate) struct Logins {
    by_token: Mutex<HashMap<String, (Login, Instant)>>,
}

impl Logins {
    /// Stores a login and returns its secret token.
    pub(crate) fn begin(&self, login: Login, now: Instant) -> String {
        let mut secret = [0; 16];
        getrandom::fill(&mut secret).expect("the operating system provides random numbers");
        let token = format!("{:032x}", u128::from_be_bytes(secret));
        let mut all = self.by_token.lock();
        all.retain(|_, (_, used)| now.saturating_duration_since(*used) < IDLE_TIMEOUT);
        evict_oldest(&mut all, MAX_LOGINS, |(_, used)| *used);
        all.insert(token.clone(), (login, now));
        token
    }

    pub(crate) fn find(&self, token: &str, now: Instant) -> Option<Login> {
        let mut all = self.by_token.lock();
        let (login, used) = all.get_mut(token)?;
        if now.saturating_duration_since(*used) >= IDLE_TIMEOUT {
            all.remove(token);
            return None;
        }
        *used = now;
        Some(login.clone())
    }

    pub(crate) fn end_all(&self) {
        self.by_token.lock().clear();
    }

    pub(crate) fn end(&self, token: &str) {
        self.by_token.lock().remove(token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login() -> Login {
        Login { identities: vec![AuthId::new("digest", "a:x")], is_known: true }
    }

    #[test]
    fn a_login_lasts_as_long_as_it_is_used() {
        let (logins, start) = (Logins::default(), Instant::now());
        let token = logins.begin(login(), start);
        assert_eq!(logins.find(&token, start + IDLE_TIMEOUT / 2), Some(login()));
        assert_eq!(logins.find(&token, start + IDLE_TIMEOUT), Some(login()), "it was used meanwhile");
        assert_eq!(logins.find(&token, start + 2 * IDLE_TIMEOUT), None);
        let [one, other] = [(); 2].map(|()| logins.begin(login(), start));
        logins.end(&one);
        assert_eq!((logins.find(&one, start), logins.find(&other, start)), (None, Some(login())));
    }

    #[test]
    fn the_number_of_logins_is_limited() {
        let (logins, start) = (Logins::default(), Instant::now());
        let first = logins.begin(login(), start);
        let mut last = String::new();
        for number in 1..=MAX_LOGINS {
            last = logins.begin(login(), start + Duration::from_millis(number as u64));
        }
        assert_eq!(logins.by_token.lock().len(), MAX_LOGINS);
        let now = start + Duration::from_secs(2);
        assert!(logins.find(&first, now).is_none() && logins.find(&last, now).is_some());
    }
}

//! The four-letter words and their whitelist.

use std::fmt;

macro_rules! words {
    ($($(#[$doc:meta])* $variant:ident = $text:literal,)*) => {
        /// ZooKeeper's four-letter words and two Ostler extensions. A word is sent as the first four bytes of a client
        /// connection; the server replies with text and closes the connection.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Word {
            $($(#[$doc])* $variant,)*
        }

        impl Word {
            /// All words, in alphabetical order.
            pub const ALL: &[Word] = &[$(Word::$variant,)*];

            /// The word as it is sent.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Word::$variant => $text,)*
                }
            }

            /// Parses a word. Read as a length prefix, every word far exceeds the maximum frame size, so the first four
            /// bytes distinguish words from handshakes.
            pub fn from_bytes(bytes: [u8; 4]) -> Option<Word> {
                Word::ALL.iter().copied().find(|word| word.as_str().as_bytes() == bytes)
            }
        }
    };
}

words! {
    /// Settings in use.
    Conf = "conf",
    /// Full details of all connections.
    Cons = "cons",
    /// Reset the statistics of all connections.
    Crst = "crst",
    /// Sizes of the data directories.
    Dirs = "dirs",
    /// Sessions and ephemerals.
    Dump = "dump",
    /// The program's environment.
    Envi = "envi",
    /// Show the trace mask.
    Gtmk = "gtmk",
    /// History of the tree's digest.
    Hash = "hash",
    /// Whether the server is read-only.
    Isro = "isro",
    /// Metrics for monitoring.
    Mntr = "mntr",
    /// The busiest and the slowest paths. Ostler's own.
    Path = "path",
    /// Whether the server runs.
    Ruok = "ruok",
    /// Reset the server's statistics.
    Srst = "srst",
    /// Summary of the server.
    Srvr = "srvr",
    /// Summary of the server and its connections.
    Stat = "stat",
    /// Set the trace mask; eight bytes follow.
    Stmk = "stmk",
    /// Watches of every kind by path. Ostler's own.
    Wcha = "wcha",
    /// Watches by session.
    Wchc = "wchc",
    /// Watches by path.
    Wchp = "wchp",
    /// Summary of the watches.
    Wchs = "wchs",
}

/// ClickHouse Keeper's words that move the leader. They have no login, so only their own names in the whitelist enable them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderWord {
    /// Make this server the leader.
    Rqld,
    /// Give up leadership.
    Ydld,
}

impl LeaderWord {
    pub const ALL: [LeaderWord; 2] = [LeaderWord::Rqld, LeaderWord::Ydld];

    pub fn as_str(self) -> &'static str {
        match self {
            LeaderWord::Rqld => "rqld",
            LeaderWord::Ydld => "ydld",
        }
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<LeaderWord> {
        LeaderWord::ALL.into_iter().find(|word| word.as_str().as_bytes() == bytes)
    }
}

/// Side effects of a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The word only reports.
    None,
    /// Resets the statistics of every connection.
    ResetConnections,
    /// Resets the server's statistics: latency, packet counters and the counters of `mntr`.
    ResetServer,
    /// Eight bytes follow, big-endian: the new trace mask.
    SetTraceMask,
}

impl Word {
    /// The word's side effect.
    pub fn effect(self) -> Effect {
        match self {
            Word::Crst => Effect::ResetConnections,
            Word::Srst => Effect::ResetServer,
            Word::Stmk => Effect::SetTraceMask,
            Word::Conf
            | Word::Cons
            | Word::Dirs
            | Word::Dump
            | Word::Envi
            | Word::Gtmk
            | Word::Hash
            | Word::Isro
            | Word::Mntr
            | Word::Path
            | Word::Ruok
            | Word::Srvr
            | Word::Stat
            | Word::Wcha
            | Word::Wchc
            | Word::Wchp
            | Word::Wchs => Effect::None,
        }
    }

    /// Whether any peer may use the word, because it changes nothing, and shows no client's address and no name of a znode.
    ///
    /// This is the one table of what is public. It also decides for the HTTP command of each word, and [`Word::Mntr`] decides for the
    /// top-level znodes in metrics. A word that the operator has listed is public anyway.
    pub const fn is_public(self) -> bool {
        match self {
            Word::Conf
            | Word::Dirs
            | Word::Envi
            | Word::Gtmk
            | Word::Hash
            | Word::Isro
            | Word::Ruok
            | Word::Srvr
            | Word::Wchs => true,
            Word::Cons
            | Word::Crst
            | Word::Dump
            | Word::Mntr
            | Word::Path
            | Word::Srst
            | Word::Stat
            | Word::Stmk
            | Word::Wcha
            | Word::Wchc
            | Word::Wchp => false,
        }
    }

    /// Whether the reply is ZooKeeper's "not currently serving" message while the server is not serving. The other
    /// words do not depend on the tree (`isro` then replies `null`).
    pub fn needs_serving(self) -> bool {
        !matches!(self, Word::Ruok | Word::Isro | Word::Envi | Word::Gtmk | Word::Stmk)
    }
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The set of enabled words: `4lw.commands.whitelist`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Whitelist(u32);

impl Whitelist {
    /// Every word.
    pub fn all() -> Whitelist {
        Word::ALL.iter().copied().collect()
    }

    /// Whether `word` is enabled.
    pub fn allows(self, word: Word) -> bool {
        self.0 & bit(word) != 0
    }

    /// Returns the enabled words in alphabetical order.
    pub fn words(self) -> impl Iterator<Item = Word> {
        Word::ALL.iter().copied().filter(move |&word| self.allows(word))
    }
}

fn bit(word: Word) -> u32 {
    1 << word as u32
}

impl FromIterator<Word> for Whitelist {
    fn from_iter<I: IntoIterator<Item = Word>>(words: I) -> Self {
        Whitelist(words.into_iter().fold(0, |bits, word| bits | bit(word)))
    }
}

impl fmt::Display for Whitelist {
    /// Formats the set as a value of `4lw.commands.whitelist`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Whitelist::all() {
            return f.write_str("*");
        }
        for (i, word) in self.words().enumerate() {
            write!(f, "{}{word}", if i == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

impl fmt::Debug for Whitelist {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Whitelist({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_known_by_their_bytes_and_nothing_else_is() {
        assert_eq!(Word::from_bytes(*b"ruok"), Some(Word::Ruok));
        assert_eq!(Word::from_bytes(*b"RUOK"), None);
        assert_eq!(Word::from_bytes([0, 0, 0, 44]), None);
        assert_eq!(Word::from_bytes([0xff, 0xf4, 0xff, 0xfd]), None, "an interrupt of telnet");
        for &word in Word::ALL {
            assert_eq!(Word::from_bytes(word.as_str().as_bytes().try_into().unwrap()), Some(word));
        }
    }

    #[test]
    fn a_whitelist_allows_what_it_was_given() {
        let some: Whitelist = [Word::Srvr, Word::Mntr].into_iter().collect();
        assert!(some.allows(Word::Mntr) && !some.allows(Word::Ruok));
        assert_eq!(some.to_string(), "mntr, srvr");
        assert_eq!(Whitelist::all().to_string(), "*");
        assert_eq!(Whitelist(0).to_string(), "");
        assert_eq!(Whitelist::all().words().count(), Word::ALL.len());
    }
}

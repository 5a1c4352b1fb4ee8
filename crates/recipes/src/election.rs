//! Leader election.

use ostler_client::Client;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::error::{Error, cancelled};
use crate::fence::{Fence, Held};
use crate::wait_queue::{Contender, Layout, WaitQueue};

/// Elects one leader among many candidates. The others wait to take over, in the order in which they joined.
///
/// [`campaign`](Self::campaign) waits for a single term, for programs that lead only occasionally.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::Election;
///
/// # async fn lead() {}
/// let election = Election::new(&client, "/app/leader").id("host-1:8080");
/// loop {
///     let term = election.campaign().await?;
///     match term.while_held(lead()).await {
///         Ok(()) => break,
///         Err(how) => println!("no longer the leader: {how}"),
///     }
/// }
/// # Ok(()) });
/// ```
///
/// [`join`](Self::join) runs for election continuously, for programs that periodically check whether they are the
/// leader.
#[derive(Clone, Debug)]
pub struct Election {
    wait_queue: WaitQueue,
}

impl Election {
    /// Creates a handle for the election at `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let election = Election::new(&client, "/app/leader");
    /// // Querying does not join the election.
    /// assert_eq!(election.leader().await?, None);
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> Election {
        Election { wait_queue: WaitQueue::new(client, path, "latch-") }
    }

    /// Sets the znode naming scheme, to interoperate with recipes other than Curator's `LeaderLatch`.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Election, ElectionLayout};
    ///
    /// // Shared with programs that use Curator's `LeaderSelector`.
    /// let election = Election::new(&client, "/app/leader").layout(ElectionLayout::CuratorSelector);
    /// assert!(election.campaign().await?.path().contains("-lock-"));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn layout(mut self, layout: ElectionLayout) -> Election {
        let (layout, marker) = match layout {
            ElectionLayout::CuratorLatch => (Layout::Curator, "latch-"),
            ElectionLayout::CuratorSelector => (Layout::Curator, "lock-"),
            ElectionLayout::Kazoo => (Layout::Kazoo, "__lock__"),
        };
        (self.wait_queue.layout, self.wait_queue.marker) = (layout, marker);
        self
    }

    /// Sets the id that others see for this candidate, for instance in [`leader`](Self::leader).
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let election = Election::new(&client, "/app/leader").id("host-1:8080");
    /// let _term = election.campaign().await?;
    /// assert_eq!(election.leader().await?.expect("there is one").data, b"host-1:8080");
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn id(mut self, id: impl Into<Vec<u8>>) -> Election {
        self.wait_queue.data = id.into();
        self
    }

    /// Waits until this candidate is the leader. Leadership lasts until the returned value is dropped or lost. Dropping
    /// the future withdraws the candidate.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let election = Election::new(&client, "/app/leader");
    /// let first = election.campaign().await?;
    /// let token = first.token();
    /// drop(first);
    /// // The next leader's token is greater. A service that compares tokens can refuse late writes of the first
    /// // leader.
    /// assert!(election.campaign().await?.token() > token);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn campaign(&self) -> Result<Held, Error> {
        Ok(self.wait_queue.acquire().await?)
    }

    /// Runs for election in the background until the returned candidate is dropped. The candidate rejoins after each
    /// term, and in the successor session, if any, when a session ends.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let election = Election::new(&client, "/app/leader");
    /// let mut first = election.join();
    /// first.elected().await?;
    /// let mut second = election.join();
    /// assert!(second.leading().is_none());
    /// // The first candidate resigns, and the second one takes over.
    /// drop(first);
    /// second.elected().await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn join(&self) -> Candidate {
        let (sender, term) = watch::channel(Term::Waiting);
        let task = tokio::spawn(run_candidate(self.wait_queue.clone(), sender));
        Candidate { term, task }
    }

    /// The leader, if there is one. It may have changed by the time the caller sees this.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let election = Election::new(&client, "/app/leader").id("host-1:8080");
    /// assert_eq!(election.leader().await?, None);
    /// let term = election.campaign().await?;
    /// assert_eq!(election.leader().await?.expect("there is one").path, term.path());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn leader(&self) -> Result<Option<Contender>, Error> {
        Ok(self.wait_queue.contenders().await?.into_iter().next())
    }

    /// The leader, followed by the waiting candidates in order.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let election = Election::new(&client, "/app/leader");
    /// let _term = election.clone().id("host-1").campaign().await?;
    /// for (place, candidate) in election.candidates().await?.iter().enumerate() {
    ///     println!("{place}: {}", String::from_utf8_lossy(&candidate.data));
    /// }
    /// # assert_eq!(election.candidates().await?.len(), 1);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn candidates(&self) -> Result<Vec<Contender>, Error> {
        Ok(self.wait_queue.contenders().await?)
    }
}

/// The recipe that an [`Election`] interoperates with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ElectionLayout {
    /// Apache Curator's `LeaderLatch`.
    #[default]
    CuratorLatch,
    /// Apache Curator's `LeaderSelector`.
    CuratorSelector,
    /// kazoo's `Election`.
    Kazoo,
}

/// The state of a candidate.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::{Election, Term};
///
/// let candidate = Election::new(&client, "/app/leader").join();
/// let mut term = candidate.term();
/// loop {
///     match &*term.borrow_and_update() {
///         Term::Waiting => println!("ready"),
///         Term::Leading(fence) => {
///             println!("leading, with token {}", fence.token());
///             break;
///         }
///         Term::Over(error) => return Err(error.clone().into()),
///     }
///     term.changed().await?;
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub enum Term {
    /// The candidate is waiting. Another candidate is the leader, or there is none yet.
    Waiting,
    /// The candidate is the leader.
    Leading(Fence),
    /// The candidate has stopped: there will be no further session, or a server rejected its request.
    Over(Error),
}

/// A candidate in an [`Election`]. Dropping it withdraws from the election.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::Version;
/// use ostler_recipes::Election;
///
/// let mut candidate = Election::new(&client, "/app/leader").id("host-1:8080").join();
/// let first = candidate.elected().await?;
/// # client.delete(first.path(), Version::Any).await?;
/// // Another client has deleted the candidate's znode.
/// println!("no longer the leader: {}", first.lost().await);
/// // The candidate rejoins automatically.
/// assert!(candidate.elected().await?.token() > first.token());
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping it withdraws from the election"]
pub struct Candidate {
    term: watch::Receiver<Term>,
    task: JoinHandle<()>,
}

impl Candidate {
    /// Returns the fence for writes if this candidate is the leader, according to its local state.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let mut candidate = Election::new(&client, "/app/leader").join();
    /// # candidate.elected().await?;
    /// // Check this before work that only the leader does.
    /// if let Some(fence) = candidate.leading() {
    ///     fence.multi().create("/app/cleaned", b"", ostler_client::CreateMode::Persistent).commit().await?;
    /// }
    /// # assert!(client.exists("/app/cleaned").await?.is_some());
    /// # Ok(()) });
    /// ```
    pub fn leading(&self) -> Option<Fence> {
        match &*self.term.borrow() {
            Term::Leading(fence) if !fence.is_known_lost() => Some(fence.clone()),
            Term::Leading(_) | Term::Waiting | Term::Over(_) => None,
        }
    }

    /// Waits until this candidate leads.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::Election;
    ///
    /// let mut candidate = Election::new(&client, "/app/leader").join();
    /// candidate.elected().await?;
    /// client.close().await?;
    /// // There will be no further session.
    /// # candidate.term().wait_for(|term| matches!(term, ostler_recipes::Term::Over(_))).await?;
    /// assert!(candidate.elected().await.is_err());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// The error of [`Term::Over`].
    pub async fn elected(&mut self) -> Result<Fence, Error> {
        let is_settled = |term: &Term| match term {
            Term::Waiting => false,
            Term::Leading(fence) => !fence.is_known_lost(),
            Term::Over(_) => true,
        };
        let term = self.term.wait_for(is_settled).await;
        match term.as_deref() {
            Ok(Term::Leading(fence)) => Ok(fence.clone()),
            Ok(Term::Over(error)) => Err(error.clone()),
            Ok(Term::Waiting) | Err(_) => Err(cancelled().into()),
        }
    }

    /// Returns a receiver for the candidate's current state and its changes.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Election, Term};
    ///
    /// let candidate = Election::new(&client, "/app/leader").join();
    /// let mut term = candidate.term();
    /// term.wait_for(|term| matches!(term, Term::Leading(_))).await?;
    /// drop(candidate);
    /// term.wait_for(|term| matches!(term, Term::Waiting)).await?;
    /// # Ok(()) });
    /// ```
    pub fn term(&self) -> watch::Receiver<Term> {
        self.term.clone()
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        // Aborting the task also releases its znode.
        self.task.abort();
    }
}

async fn run_candidate(wait_queue: WaitQueue, term: watch::Sender<Term>) {
    let term = Publisher(term);
    loop {
        match wait_queue.acquire().await {
            Ok(held) => {
                term.0.send_replace(Term::Leading(held.fence()));
                held.lost().await;
                term.0.send_replace(Term::Waiting);
            }
            Err(error) => {
                term.0.send_replace(Term::Over(error.into()));
                return;
            }
        }
    }
}

/// Clears the published leadership when the task is dropped, so that a dropped candidate never appears to lead.
struct Publisher(watch::Sender<Term>);

impl Drop for Publisher {
    fn drop(&mut self) {
        self.0.send_if_modified(|term| {
            let was_leading = matches!(term, Term::Leading(_));
            if was_leading {
                *term = Term::Waiting;
            }
            was_leading
        });
    }
}

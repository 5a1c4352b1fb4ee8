//! Executes the commands `open`, `ephemeral`, `owner`, `delete` and `close` that calls.py describes. `open` answers only 0, because the
//! crate `zookeeper` does not reveal its session id.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, panic, process, thread};

/// The error is ZooKeeper's code, or a text if the library has none.
pub type Result<T> = std::result::Result<T, String>;

pub trait Session: Sized + Send + Sync + 'static {
    fn open(servers: &str, timeout: Duration, report: impl Fn(&str) + Clone + Send + 'static)
    -> Result<Self>;
    /// Returns the created path.
    fn ephemeral(&self, path: &str, data: Vec<u8>) -> Result<String>;
    /// Returns the ephemeral owner and the length of the data, and sets a watch.
    fn owner(&self, path: &str) -> Result<(i64, usize)>;
    fn delete(&self, path: &str) -> Result<()>;
}

pub fn serve<S: Session>() -> ! {
    // A panic in a library's thread would otherwise look like a lost connection.
    panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        process::exit(101)
    }));
    let sessions = Arc::new(Mutex::new(BTreeMap::new()));
    for line in io::stdin().lines().map_while(io::Result::ok) {
        let sessions = sessions.clone();
        thread::spawn(move || {
            let words: Vec<_> = line.split(' ').collect();
            let (Ok(result) | Err(result)) = execute::<S>(&sessions, &words);
            println!("{} {result}", words[0]);
        });
    }
    process::exit(0)
}

fn execute<S: Session>(sessions: &Mutex<BTreeMap<String, Arc<S>>>, words: &[&str]) -> Result<String> {
    let &[label, operation, path, _, size, _] = words else { panic!("invalid command {words:?}") };
    let number = label.split_once('.').map_or(label, |(number, _)| number).to_owned();
    let size: usize = size.parse().expect("the size is a number");
    let sessions = || sessions.lock().expect("a panic ends the process");
    let session = || sessions()[&number].clone();
    match operation {
        "ephemeral" => return session().ephemeral(path, vec![b'x'; size]).map(|path| format!("0 {path}")),
        "owner" => return session().owner(path).map(|(owner, length)| format!("0 {owner:x} {length}")),
        "delete" => session().delete(path)?,
        "open" => {
            let label = format!("{number}.state");
            let report = move |state: &str| println!("{label} {state}");
            let session = S::open(path, Duration::from_millis(size as u64), report)?;
            sessions().insert(number, Arc::new(session));
        }
        "close" => drop(sessions().remove(&number)),
        _ => panic!("unknown operation {operation}"),
    }
    Ok("0".into())
}

//! Fixtures of the examples: a new server for each, started from the binary under test, and a state machine without a server.

use std::error::Error;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ostler_client::machine::{Caller, Config, Machine};
use ostler_client::{Client, Zxid};

/// Timeout of a server's start, and of an example.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The server's binary, its port, and the directory for its data.
pub struct Setup {
    pub program: PathBuf,
    pub port: u16,
    pub scratch: PathBuf,
}

pub static SETUP: OnceLock<Setup> = OnceLock::new();

fn setup() -> &'static Setup {
    SETUP.get().expect("main has set it")
}

/// Creates an empty directory.
pub fn directory() -> PathBuf {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let directory = setup().scratch.join(COUNT.fetch_add(1, Ordering::Relaxed).to_string());
    std::fs::create_dir_all(&directory).expect("the scratch directory is writable");
    directory
}

/// A server that is killed on drop.
struct Server(Child);

impl Server {
    /// `users` is the text of a JAAS file, or empty.
    fn start(users: &str) -> Server {
        let (setup, directory) = (setup(), directory());
        let mut settings = format!(
            "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\npreAllocSize=1024\n",
            directory.join("data").display(),
            setup.port
        );
        if !users.is_empty() {
            let jaas = directory.join("jaas.conf");
            std::fs::write(&jaas, users).expect("the scratch directory is writable");
            settings += &format!("ostler.jaasFile={}\n", jaas.display());
        }
        let (file, log) = (directory.join("zoo.cfg"), directory.join("log"));
        std::fs::write(&file, settings).expect("the scratch directory is writable");
        let child = Command::new(&setup.program)
            .arg("serve")
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).expect("the scratch directory is writable"))
            .spawn();
        let server = Server(child.expect("the binary can be started"));
        let started = Instant::now();
        while !is_serving(setup.port) {
            assert!(started.elapsed() < TIMEOUT, "no server: {:?}", std::fs::read_to_string(&log));
            std::thread::sleep(Duration::from_millis(5));
        }
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn is_serving(port: u16) -> bool {
    let ask = || -> io::Result<String> {
        let mut socket = std::net::TcpStream::connect(("127.0.0.1", port))?;
        socket.set_read_timeout(Some(Duration::from_secs(2)))?;
        socket.write_all(b"srvr")?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer)?;
        Ok(answer)
    };
    ask().is_ok_and(|answer| answer.contains("Mode: "))
}

/// Runs an example with the connection string of a new, empty server.
pub fn serve(example: impl AsyncFnOnce(&str) -> Result<(), Box<dyn Error>>) {
    serve_users("", example);
}

/// Like [`serve`], with the SASL user `ann`.
pub fn with_users(example: impl AsyncFnOnce(&str) -> Result<(), Box<dyn Error>>) {
    serve_users("Server { DigestLoginModule required user_ann=\"her password\"; };", example);
}

fn serve_users(users: &str, example: impl AsyncFnOnce(&str) -> Result<(), Box<dyn Error>>) {
    let _server = Server::start(users);
    let address = format!("127.0.0.1:{}", setup().port);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime
        .expect("a runtime can be created")
        .block_on(async { tokio::time::timeout(TIMEOUT, example(&address)).await });
    result.expect("the example ends").expect("the example succeeds");
}

/// Runs an example with a client of a new, empty server.
pub fn run(example: impl AsyncFnOnce(Client) -> Result<(), Box<dyn Error>>) {
    serve(async |servers| {
        let client = Client::connect(servers).await?;
        example(client.clone()).await?;
        client.close().await?;
        Ok(())
    });
}

/// The caller of the requests that examples submit to a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester;

impl Caller for Requester {}

/// Settings of a machine that does not track writes in doubt.
pub fn config() -> Config {
    Config {
        session_timeout: Duration::from_secs(30),
        timeout_jitter: 0.0,
        read_only: false,
        resume: None,
        last_zxid_seen: Zxid::ZERO,
        backoff: Default::default(),
        attempt_timeout: None,
        expire_by_clock: true,
        successor: false,
        retry: Default::default(),
        exactly_once: false,
        max_outstanding: 100,
        max_reply_bytes: 1 << 20,
        max_watches_bytes: 1 << 17,
        seed: 7,
        plants: Default::default(),
    }
}

/// A machine in its initial state.
pub fn machine() -> Machine<Requester> {
    Machine::new(config(), Duration::ZERO)
}

//! A store with the backups of several clusters: an original and its copy, or a cluster and its successor.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use ostler_server::backup::{Store, StoreSettings};
use ostler_types::{CreateMode, open_acl};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::copies::{THREE, copy, create, start_with, znodes};
use crate::ensemble::Ensemble;
use crate::s3::{Behaviour, S3};
use crate::server::{Server, block_on, command, run, text, wait_for, write_config};

const WARNING: &str = "another copy of this cluster has used the backup store";

/// A store in a directory or a bucket, and a directory for other files.
struct Backups {
    dir: TempDir,
    s3: Option<S3>,
}

impl Backups {
    fn new(s3: Option<S3>) -> Backups {
        Backups { dir: tempfile::tempdir().unwrap(), s3 }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn address(&self) -> String {
        if self.s3.is_some() {
            "s3://bucket/prefix".to_owned()
        } else {
            self.path("store").display().to_string()
        }
    }

    fn settings(&self) -> String {
        format!("ostler.backup.to={}\nostler.backup.logSeconds=1", self.address())
    }

    fn command(&self) -> Command {
        let mut command = command();
        command.envs(self.s3.iter().flat_map(S3::environment));
        command
    }

    fn store(&self) -> Store {
        let variables =
            self.s3.iter().flat_map(S3::environment).map(|(name, value)| (name.to_owned(), value));
        Store::open(&self.address(), &StoreSettings::new(variables)).unwrap()
    }

    /// Starts the standalone server of this host.
    fn serve(&self, host: &str) -> Server {
        std::fs::create_dir_all(self.path(host)).unwrap();
        Server::spawn(self.command().arg("serve").arg(write_config(&self.path(host), &self.settings())))
    }

    fn snapshot(&self, subcommand: &str, arguments: &[&str]) -> Output {
        self.command().args(["snapshot", subcommand, &self.address()]).args(arguments).output().unwrap()
    }

    fn has(&self, folder: &str, znode: &str) -> bool {
        self.snapshot("show", &[znode, "--cluster", folder]).status.success()
    }

    /// Waits for a folder whose newest state has this znode.
    fn folder_with(&self, znode: &str) -> String {
        wait_for(&format!("a backup of {znode}"), || {
            let folders = self.store().clusters().unwrap().into_iter();
            folders.map(|folder| format!("{folder:016x}")).find(|folder| self.has(folder, znode))
        })
    }

    /// Waits until a restore needs no `--cluster`, and returns the folder that it selects.
    fn selected(&self) -> String {
        let report: Value = wait_for("a restore without a choice", || {
            let output = self.snapshot("restore", &["--dry-run", "--json"]);
            serde_json::from_slice(&output.stdout).map_err(|_| text(&output.stderr))
        });
        report["cluster_id"].as_str().unwrap().to_owned()
    }

    /// Checks that a restore lists these folders and writes nothing, and that `--cluster` restores the first.
    fn check_restore_asks(&self, folders: [&str; 2], into: &Path) {
        let into = into.to_str().unwrap();
        let refused = self.snapshot("restore", &["--into", into]);
        let message = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(3), "{refused:?}");
        assert!(
            folders.iter().chain(&["--cluster", "last running at"]).all(|part| message.contains(part)),
            "{message}"
        );
        assert!(!Path::new(into).exists());
        let restored = self.snapshot("restore", &["--into", into, "--cluster", folders[0]]);
        assert!(restored.status.success(), "{restored:?}");
    }

    /// Waits until the heartbeat of `later` has outlived the one that `earlier` has now.
    fn outlive(&self, later: &str, earlier: &str) {
        let heartbeat =
            |folder| self.store().heartbeat(u64::from_str_radix(folder, 16).unwrap()).unwrap().unwrap();
        let expires_ms = heartbeat(earlier).expires_ms;
        wait_for("a later heartbeat", || heartbeat(later).time_ms > expires_ms);
    }

    fn move_out(&self, folder: &str) {
        std::fs::rename(self.path("store").join(folder), self.path(folder)).unwrap();
    }
}

fn create_on(server: &Server, path: &str) {
    block_on(async {
        server.client().await.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap()
    });
}

fn has_warning(address: impl ToString) -> bool {
    let status = run(&["status", &address.to_string()]);
    let words =
        (text(&status.stdout) + &text(&status.stderr)).split_whitespace().collect::<Vec<_>>().join(" ");
    words.to_lowercase().contains(WARNING)
}

/// Clones an idle standalone server. Returns both servers and their folders.
fn clone_standalone(backups: &Backups) -> ([Server; 2], [String; 2]) {
    let original = backups.serve("original");
    create_on(&original, "/before");
    let folder = backups.folder_with("/before");
    original.signal(Signal::STOP);
    let copied =
        Command::new("cp").arg("-a").args([backups.path("original"), backups.path("clone")]).status();
    original.signal(Signal::CONT);
    assert!(copied.unwrap().success());
    let id = u64::from_str_radix(&folder, 16).unwrap();
    let clone = backups.serve("clone");
    block_on(async { clone.client().await.delete("/before", -1).await.unwrap() });
    create_on(&clone, "/staging");
    let of_clone = backups.folder_with("/staging");
    assert_ne!(of_clone, folder, "the clone has written to the folder of its original");
    create_on(&original, "/after");
    assert_eq!(backups.folder_with("/after"), folder);
    assert!(backups.has(&folder, "/before") && !backups.has(&folder, "/staging"));
    assert_eq!(backups.store().contents(id).unwrap().holes(), []);
    backups.check_restore_asks([&folder, &of_clone], &backups.path("restored"));
    ([original, clone], [folder, of_clone])
}

#[test]
fn a_clone_of_a_standalone_server_leaves_the_backups_of_its_original_alone() {
    let backups = Backups::new(None);
    let ([original, clone], [folder, of_clone]) = clone_standalone(&backups);
    wait_for("warnings", || has_warning(original.address) && has_warning(clone.address));

    clone.stop();
    let clone = backups.serve("clone");
    create_on(&clone, "/restarted");
    assert_eq!(backups.folder_with("/restarted"), of_clone);

    clone.stop();
    backups.move_out(&of_clone);
    wait_for("the end of the warning", || !has_warning(original.address));
    assert_eq!(backups.selected(), folder);
}

#[test]
fn a_clone_gets_its_own_folder_in_a_bucket() {
    clone_standalone(&Backups::new(Some(S3::start())));
}

#[test]
fn a_bucket_keeps_an_existing_log_file_if_it_supports_conditional_writes() {
    for (behaviour, is_replaced) in [(Behaviour::Well, false), (Behaviour::NoConditions, true)] {
        let s3 = S3::start();
        s3.set_behaviour(behaviour);
        let store = Backups::new(Some(s3)).store();
        let created = [b"one", b"two"].map(|content| store.backend().create("a/b", content).unwrap());
        assert_eq!(created, [true, is_replaced]);
        assert_eq!(store.backend().read("a/b", 0..3).unwrap(), if is_replaced { "two" } else { "one" });
    }
}

/// The copy has the lines of its original, so it runs on the same hosts while the original is stopped.
#[test]
fn an_ensemble_whose_copy_has_the_same_addresses_keeps_a_complete_backup() {
    let (backups, mut ensemble) = (Backups::new(None), Ensemble::new(3));
    ensemble.form(&THREE, &backups.settings());
    create(&ensemble, 1, "/before");
    let first = backups.folder_with("/before");
    let disk = |id: u8| backups.path(&format!("disk-{id}"));
    THREE.into_iter().for_each(|id| ensemble.stop(id));
    THREE.into_iter().for_each(|id| ensemble.back_up(id, &disk(id)));

    THREE.into_iter().for_each(|id| ensemble.start(id));
    ensemble.wait_until_all_serve();
    create(&ensemble, 1, "/staging");
    assert_eq!(backups.folder_with("/staging"), first, "nothing tells this copy from a restart");
    assert!(!has_warning(ensemble.address(1)));
    THREE.into_iter().for_each(|id| ensemble.stop(id));

    THREE.into_iter().for_each(|id| ensemble.restore(id, &disk(id)));
    THREE.into_iter().for_each(|id| ensemble.start(id));
    let leader = ensemble.wait_until_all_serve();
    create(&ensemble, 1, "/after");
    let own = backups.folder_with("/after");
    assert!(own != first && backups.has(&own, "/before") && !backups.has(&own, "/staging"));
    wait_for("warnings", || THREE.into_iter().all(|id| has_warning(ensemble.address(id))));
    backups.check_restore_asks([&own, &first], &backups.path("restored"));

    // The next writer continues in the new folder.
    let writer = THREE.into_iter().find(|&id| id != leader).unwrap();
    ensemble.kill(writer);
    create(&ensemble, leader, "/later");
    assert_eq!(backups.folder_with("/later"), own);
    backups.move_out(&first);
    wait_for("the end of the warning", || !has_warning(ensemble.address(leader)));
    assert_eq!(backups.selected(), own);
}

/// Starts copies of the disks of three servers on hosts 4 to 6. Returns the folders of the original and of the copy.
fn relocate(backups: &Backups, ensemble: &mut Ensemble, is_original_running: bool) -> [String; 2] {
    ensemble.form(&THREE, &backups.settings());
    create(ensemble, 1, "/before");
    let original = backups.folder_with("/before");
    let id = u64::from_str_radix(&original, 16).unwrap();
    for from in THREE {
        // Each server has recorded the folder, and has every entry in it.
        let position = ensemble.data_dir(from).join("ostler/backup-position");
        wait_for("a poll", || position.exists() && backups.store().heartbeat(id).unwrap().is_some());
        assert_eq!(znodes(ensemble, from), ["before"]);
    }
    for from in THREE {
        if is_original_running {
            ensemble.signal(from, Signal::STOP);
            ensemble.back_up(from, &ensemble.data_dir(from + 3));
            ensemble.signal(from, Signal::CONT);
        } else {
            copy(ensemble, from, from + 3);
        }
    }
    [4, 5, 6].into_iter().for_each(|id| start_with(ensemble, id, &[4, 5, 6], &backups.settings()));
    ensemble.leader(&[4, 5, 6]);
    create(ensemble, 4, "/moved");
    [original, backups.folder_with("/moved")]
}

#[test]
fn a_restore_asks_if_a_copy_with_its_own_lines_runs_beside_an_idle_original() {
    let (backups, mut ensemble) = (Backups::new(None), Ensemble::numbered(vec![1, 2, 3, 1, 2, 3]));
    let [original, of_copy] = relocate(&backups, &mut ensemble, true);
    backups.check_restore_asks([&original, &of_copy], &backups.path("at-once"));
    backups.outlive(&of_copy, &original);
    THREE.into_iter().for_each(|id| ensemble.kill(id));
    backups.outlive(&of_copy, &original);
    backups.check_restore_asks([&original, &of_copy], &backups.path("after-the-loss"));
}

#[test]
fn a_renumbered_ensemble_is_restored_without_a_choice() {
    let (backups, mut ensemble) = (Backups::new(None), Ensemble::numbered(vec![1, 2, 3, 1, 2, 3]));
    let [_, renumbered] = relocate(&backups, &mut ensemble, false);
    assert_eq!(backups.selected(), renumbered);
    assert!(!has_warning(ensemble.address(4)));
}

#[test]
fn a_restored_ensemble_is_restored_again_without_a_choice() {
    let (backups, mut ensemble) = (Backups::new(None), Ensemble::new(3));
    ensemble.form(&THREE, &backups.settings());
    create(&ensemble, 1, "/before");
    backups.folder_with("/before");
    for id in THREE {
        ensemble.stop(id);
        ensemble.replace_disk(id);
    }
    // Only the last server knows of the restore, and it does not write the backups.
    let restored = backups.snapshot("restore", &["--into", ensemble.data_dir(3).to_str().unwrap()]);
    assert!(restored.status.success(), "{restored:?}");
    THREE.into_iter().for_each(|id| ensemble.start(id));
    ensemble.wait_until_all_serve();
    create(&ensemble, 1, "/after");
    assert_eq!(backups.folder_with("/after"), backups.selected());
    assert!(!has_warning(ensemble.address(1)));
}

#[test]
fn a_restore_asks_after_an_empty_restart_and_not_after_a_restore() {
    let backups = Backups::new(None);
    let data = backups.path("host/data");
    let server = backups.serve("host");
    create_on(&server, "/before");
    let original = backups.folder_with("/before");
    server.kill();
    std::fs::remove_dir_all(&data).unwrap();
    let server = backups.serve("host");
    create_on(&server, "/empty");
    let empty = backups.folder_with("/empty");
    backups.outlive(&empty, &original);
    server.stop();

    std::fs::remove_dir_all(&data).unwrap();
    backups.check_restore_asks([&original, &empty], &data);
    backups.move_out(&empty);
    let server = backups.serve("host");
    create_on(&server, "/after");
    let restored = backups.folder_with("/after");
    assert!(backups.has(&restored, "/before") && !has_warning(server.address));
    assert_eq!(backups.selected(), restored);
}

//! A missing volume is not an empty database.

use std::fs;
use std::path::Path;

use crate::ensemble::Ensemble;
use crate::server::{Server, run, text, write_config};

fn refusal(dir: &Path, settings: &str) -> String {
    let output = run(&["serve", write_config(dir, settings).to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(3), "{}", text(&output.stderr));
    text(&output.stderr)
}

#[test]
fn an_empty_mount_point_is_refused_and_stays_empty() {
    let dir = tempfile::tempdir().unwrap();
    let [data, log] = ["data", "log"].map(|name| dir.path().join(name));
    let settings = format!("datadir.autocreate=false\ndataLogDir={}", log.display());
    for (volume, made) in [(data, "version-2"), (log, "ostler")] {
        let missing = format!("{}/ostler does not exist", volume.display());
        assert!(refusal(dir.path(), &settings).contains(&missing));
        fs::create_dir(&volume).unwrap();
        assert!(refusal(dir.path(), &settings).contains(&missing));
        assert_eq!(fs::read_dir(&volume).unwrap().count(), 0);
        fs::create_dir(volume.join(made)).unwrap();
    }
    Server::start(dir.path(), &settings).stop();
}

#[test]
fn the_marker_allows_one_empty_start() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "db.autocreate=false";
    for _ in 0..2 {
        assert!(refusal(dir.path(), settings).contains("db.autocreate is false"));
    }
    fs::write(dir.path().join("data/initialize"), "").unwrap();
    for _ in 0..2 {
        Server::start(dir.path(), settings).stop();
    }
    fs::remove_dir_all(dir.path().join("data/ostler")).unwrap();
    assert!(refusal(dir.path(), settings).contains("db.autocreate is false"));
}

#[test]
fn empty_members_wait_for_a_majority_of_markers() {
    let mut ensemble = Ensemble::new(3);
    for id in 1..=3 {
        ensemble.configure(id, &[1, 2, 3].map(|id| (id, "participant")), "db.autocreate=false");
        ensemble.start(id);
    }
    ensemble.wait_for_log(1, "db.autocreate is false on server 1, server 2, server 3");
    for id in [2, 3] {
        ensemble.wait_for_log(id, "db.autocreate is false");
        fs::write(ensemble.data_dir(id).join("initialize"), "").unwrap();
    }
    ensemble.wait_until_all_serve();
}

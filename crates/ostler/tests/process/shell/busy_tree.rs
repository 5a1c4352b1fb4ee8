//! Recursive commands while another client changes the tree. A relay holds a chosen request until the change is made.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use ostler_wire::{OpCode, RequestHeader};
use tempfile::TempDir;

use super::{play, shell};
use crate::relay::{Action, Direction, Relay};
use crate::server::{Server, text};

/// A script that runs before the next request that has this operation and contains this path.
type Change<'a> = (OpCode, &'a str, &'a str);

struct Tree {
    server: Server,
    dir: TempDir,
}

fn transcript(script: &str) -> String {
    format!("> {}", script.replace("; ", "\n> "))
}

impl Tree {
    /// Starts a server with `/t`, and creates `znodes` in it.
    fn new(znodes: &[impl AsRef<str>]) -> Tree {
        let dir = tempfile::tempdir().unwrap();
        let tree = Tree { server: Server::start(dir.path(), ""), dir };
        tree.run(
            &znodes
                .iter()
                .fold("create /t".to_owned(), |script, znode| script + "; create /t/" + znode.as_ref()),
        );
        tree
    }

    /// Returns the output of commands that are separated by semicolons.
    fn run(&self, script: &str) -> String {
        let played = play(&transcript(script), &self.server.address.to_string(), self.dir.path());
        Vec::from_iter(
            played.lines().filter(|line| !line.starts_with("> ") && !line.starts_with("exit status")),
        )
        .join("\n")
    }

    /// Returns the exit status and all output of a command.
    fn race(&self, line: &str, changes: &[Change<'_>]) -> (i32, String) {
        let changes = changes.iter().map(|&(op, path, script)| (op, path.to_owned(), transcript(script)));
        let left = Arc::new(Mutex::new(VecDeque::from_iter(changes)));
        let (changes, address, dir) = (left.clone(), self.server.address, self.dir.path().to_owned());
        let filter = move |direction, frame: &mut Vec<u8>| {
            if direction == Direction::ToServer
                && let Ok((header, body)) = RequestHeader::decode(&frame[4..])
            {
                let due = changes.lock().unwrap().pop_front_if(|(op, path, _)| {
                    OpCode::from_code(header.op) == Some(*op) && text(body).contains(path.as_str())
                });
                if let Some((.., script)) = due {
                    play(&script, &address.to_string(), &dir);
                }
            }
            Action::Forward
        };
        let relay = Relay::filtered(vec![address], move |_| filter.clone());
        let output = shell(&Vec::from_iter(format!("--wait 60 {} {line}", relay.address).split(' ')));
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(left.lock().unwrap().is_empty(), "a change was not made: {printed}");
        // A slow run also prints its progress, in lines that start with a number.
        let lines = printed.lines().filter(|line| !line.starts_with(char::is_numeric));
        (output.status.code().unwrap(), Vec::from_iter(lines).join("\n"))
    }
}

/// More names than the shell has requests in flight.
fn many() -> Vec<String> {
    (100..200).map(|number| format!("n{number}")).collect()
}

#[test]
fn set_acl_skips_vanished_znodes_and_finds_new_ones() {
    let tree = Tree::new(&many());
    let changes = [(OpCode::SetAcl, "/t", "create /t/new"), (OpCode::SetAcl, "/t/n100", "delete /t/n100")];
    assert_eq!(tree.race("setAcl -R /t world:anyone:dr", &changes), (0, String::new()));
    assert_eq!(tree.run("export /t").matches("world:anyone:dr").count(), 101);
}

#[test]
fn set_acl_goes_on_after_denied_znodes_and_names_them() {
    let tree = Tree::new(&["a x world:anyone:cr", "a/x", "b x world:anyone:c", "b/x", "c", "c/x"]);
    let expected = "Insufficient permission : /t/a\nInsufficient permission : /t/b\n\
                    the ACL was set on 4 of 6 znodes, and not below 1 unreadable znode";
    assert_eq!(tree.race("setAcl -R /t world:anyone:ra", &[]), (1, expected.to_owned()));
    assert_eq!(tree.run("getAcl /t/a/x; getAcl /t/c/x").matches(": ra").count(), 2);
    let error: serde_json::Value = tree.run("setAcl -R /t world:anyone:ra --json").parse().unwrap();
    assert_eq!((error["code"].as_i64(), error["path"].as_str()), (Some(-102), Some("/t/a")));
}

#[test]
fn set_acl_can_revoke_and_restore_the_callers_access() {
    let tree = Tree::new(&["a", "a/x"]);
    let (status, output) =
        tree.race("setAcl -R /t world:anyone:a", &[(OpCode::SetAcl, "/t", "create /t/new")]);
    assert!(status == 0 && output.starts_with("warning: a new child of /t "), "{output}");
    assert_eq!(tree.run("ls /t/a/x"), "Insufficient permission : /t/a/x");
    assert_eq!(tree.run("setAcl -R /t world:anyone:r; ls /t/a/x"), "[]");
}

#[test]
fn set_acl_changes_nothing_if_the_top_has_another_version() {
    let tree = Tree::new(&["a"]);
    let output = tree.run("setAcl /t world:anyone:ra; setAcl -R -v 0 /t world:anyone:r; set /t/a x");
    assert_eq!(output, "version No is not valid : /t");
}

#[test]
fn a_listing_with_watches_skips_vanished_znodes_and_shows_new_ones() {
    let tree = Tree::new(&["a", "b"]);
    let (status, output) =
        tree.race("ls -R -w /t", &[(OpCode::GetChildren2, "/t/a", "delete /t/a; create /t/b/new")]);
    assert!(status == 0 && output.starts_with("/t\n/t/a\n/t/b\n/t/b/new"), "{output}");
}

#[test]
fn deleteall_completes_although_every_batch_fails() {
    let tree = Tree::new(&["a", "b", "lock0"]);
    let scripts = Vec::from_iter(
        (0..10).map(|n| (format!("/t/lock{n}"), format!("delete /t/lock{n}; create /t/lock{}", n + 1))),
    );
    let mut changes =
        Vec::from_iter(scripts.iter().map(|(path, script)| (OpCode::Multi, path.as_str(), script.as_str())));
    changes.push((OpCode::Delete, "/t/lock10", "delete /t/lock10; create /t/last"));
    assert_eq!(tree.race("deleteall -b 3 /t", &changes), (0, String::new()));
    assert_eq!(tree.run("ls /"), "[zookeeper]");
}

#[test]
fn mv_loses_no_concurrent_write() {
    for (script, path) in
        [("delete /t/a; create /t/a new", "/t/a"), ("set /t/a new", "/t/a"), ("create /t/a/x new", "/t/a/x")]
    {
        let tree = Tree::new(&["a old", "b"]);
        let outcome = tree.race("mv /t /u", &[(OpCode::Multi, "/u", script)]);
        assert_eq!(outcome, (1, "/t/a was modified concurrently; nothing was moved".to_owned()));
        assert_eq!(tree.run(&format!("get {path}; ls /")), "new\n[t, zookeeper]");
    }
}

#[test]
fn mv_does_not_undo_a_concurrent_change_of_an_acl() {
    let tree = Tree::new(&["a", "b"]);
    let outcome = tree.race("mv /t /u", &[(OpCode::Multi, "/u", "setAcl /t/b world:anyone:r")]);
    assert_eq!(outcome, (1, "/t/b was modified concurrently; nothing was moved".to_owned()));
}

#[test]
fn an_acl_whose_hash_is_hidden_is_not_copied() {
    let tree = Tree::new(&["a"]);
    let (ann, admin) = ("addauth digest ann:secret", "addauth digest admin:secret");
    tree.run(&format!("{ann}; setAcl /t/a auth::cdrw,digest:admin:fvr2cB/fjGeAiX8g1aGhUm3ZICk=:ra"));
    for command in ["mv /t /u", "cp -r /t /u", "export /t {dir}/t.jsonl"] {
        let output = tree.run(&format!("{ann}; {command}; ls /"));
        assert!(output.contains("hides the password hash") && output.ends_with("[t, zookeeper]"), "{output}");
    }
    assert_eq!(tree.run(&format!("{admin}; mv /t /u")), "");
    assert_eq!(tree.run(&format!("{ann}; ls /u/a")), "[]");
    let masked =
        r#"{"ostler_export":1,"top":"/v"} {"path":"/","data":"","acl":["digest:ann:x:r"]} {"znodes":1}"#;
    std::fs::write(tree.dir.path().join("masked"), masked).unwrap();
    assert!(tree.run("import {dir}/masked").contains("lacks its password hash"));
}

#[test]
fn an_import_goes_to_the_exported_path_and_overwrites_no_ephemeral_znode() {
    let tree = Tree::new(&["a old"]);
    tree.run("create /a other; export /t {dir}/t.jsonl; set /t/a new");
    assert_eq!(tree.run("import --overwrite {dir}/t.jsonl; get /t/a; get /a"), "old\nother");
    let output = tree.run("delete /t/a; create -e /t/a held; import --overwrite {dir}/t.jsonl; get /t/a");
    assert!(output.contains("/t/a is now ephemeral") && output.ends_with("held"), "{output}");
}

#[test]
fn a_large_tree_is_copied_and_imported_over_a_part_of_itself() {
    let tree = Tree::new(&Vec::from_iter((0..2_100).map(|number| format!("{number} value"))));
    let check = "getAllChildrenNumber /copy; get /copy/7; get /copy/999";
    assert_eq!(
        tree.run(&format!("export /t {{dir}}/t.jsonl; cp -r /t /copy; {check}")),
        "2100\nvalue\nvalue"
    );
    tree.run("delete /copy/7; set /copy/999 other");
    assert_eq!(tree.run(&format!("import --overwrite {{dir}}/t.jsonl /copy; {check}")), "2100\nvalue\nvalue");
}

#[test]
fn an_import_overwrites_the_root_only_if_it_is_named() {
    let tree = Tree::new(&["a"]);
    for (name, header, cause) in
        [("old", "", "overwrite the root"), ("new", r#","chroot":"/t""#, "another chroot")]
    {
        let text = format!(
            r#"{{"ostler_export":1,"top":"/"{header}}} {{"path":"/","data":"{name}"}} {{"znodes":1}}"#
        );
        std::fs::write(tree.dir.path().join(name), text).unwrap();
        assert!(tree.run(&format!("import --overwrite {{dir}}/{name}")).contains(cause));
        assert_eq!(tree.run(&format!("import --overwrite {{dir}}/{name} /t; get /t")), name);
    }
}

#[test]
fn a_version_after_the_other_arguments_is_checked() {
    let tree = Tree::new(&["a old"]);
    for command in ["set /t/a new 7", "setAcl /t/a world:anyone:c 7", "delete /t/a 7"] {
        let output = tree.run(&format!("{command}; get /t/a"));
        assert!(output.contains("version") && output.ends_with("\nold"), "{output}");
    }
    assert_eq!(tree.run("set /t/a new 0; get /t/a"), "new");
}

#[test]
fn a_vanished_source_is_an_error() {
    for line in ["mv /t /u", "cp -r /t /u", "export /t"] {
        let (status, output) = Tree::new(&["a"]).race(line, &[(OpCode::GetAcl, "/t", "deleteall /t")]);
        assert!(status == 1 && output.ends_with("Node does not exist: /t"), "{line}: {output}");
    }
}

#[test]
fn a_copy_has_no_child_without_its_parent() {
    let tree = Tree::new(&many());
    tree.run("create /t/a; create /t/a/x");
    let changes =
        [(OpCode::GetAcl, "/t/a", "deleteall /t/a"), (OpCode::Create2, "/u", "create /t/a; create /t/a/x")];
    assert_eq!(tree.race("cp -r /t /u", &changes), (0, String::new()));
    assert_eq!(tree.run("getAllChildrenNumber /u"), "100");
}

#[test]
fn a_copy_of_a_consumed_queue_continues_after_its_last_item() {
    let tree = Tree::new(&["n -s"; 3]);
    assert_eq!(tree.race("cp -r /t /u", &[(OpCode::GetAcl, "/t", "delete /t/n0000000000")]).0, 0);
    assert_eq!(tree.run("create -s /u/n"), "Created /u/n0000000003");
}

#[test]
fn a_replaced_znode_is_exported_with_its_own_acl() {
    // The order of the two reads is not fixed.
    for op in [OpCode::GetAcl, OpCode::MultiRead] {
        let change = (op, "/t/a", "delete /t/a; create /t/a new world:anyone:r");
        let (_, output) = Tree::new(&["a old"]).race("export /t", &[change]);
        assert!(output.contains(r#""data":"new","acl":["world:anyone:r"]"#), "{output}");
    }
}

#[test]
fn diff_reports_a_znode_that_vanishes_on_one_side() {
    let (here, there) = (Tree::new(&["a", "b"]), Tree::new(&["a", "b"]));
    let line = format!("diff {} /t", there.server.address);
    assert_eq!(here.race(&line, &[(OpCode::GetAcl, "/t", "delete /t/a")]), (1, "only there /t/a".to_owned()));
}

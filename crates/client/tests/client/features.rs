//! ClickHouse Keeper's requests and their fallbacks, which must give the same results and errors.

use std::error::Error as AnyError;

use ostler_client::{
    Acl, Child, Client, CreateMode, CreateOptions, Error, ErrorCode, EventType, Feature, Perms, ReadResult,
    Version, WriteResult,
};

type Outcome = Result<(), Box<dyn AnyError>>;

/// Runs a case on a server that has the requests, and on one whose tree has a `/keeper` of its own, which hides them.
fn on_both(case: impl AsyncFn(&Client) -> Outcome) {
    for has_them in [true, false] {
        ostler_doctest::run(async |client| {
            if !has_them {
                client.ensure_path("/keeper").await?;
            }
            for feature in [Feature::RemoveRecursive, Feature::ListWithStatAndData] {
                assert_eq!(client.has_feature(feature).await?, has_them);
            }
            case(&client).await
        });
    }
}

/// Creates a znode that grants only these permissions to all clients.
async fn create_for(client: &Client, perms: Perms, path: &str) -> Outcome {
    let acl = vec![Acl::new(perms, "world", "anyone")];
    client.create(path, b"", CreateOptions::new(CreateMode::Persistent).acl(acl)).await?;
    Ok(())
}

/// The code of a refusal, and the request that it names.
fn refusal<T: std::fmt::Debug>(result: Result<T, Error>) -> (ErrorCode, String) {
    match result.unwrap_err() {
        Error::Server { code, request } => (code, request.to_string()),
        Error::Multi { index, code, request } => (code, format!("{index}: {request}")),
        other => panic!("{other:?}"),
    }
}

#[test]
fn children_with_stats_and_data() {
    on_both(async |client| {
        client.create("/p", b"", CreateMode::Persistent).await?;
        let mut expected = Vec::new();
        for (name, data) in [("a", &b"1"[..]), ("b", b"")] {
            let stat = client.create(&format!("/p/{name}"), data, CreateMode::Persistent).await?.stat;
            expected.push(Child { name: name.to_owned(), data: data.to_vec(), stat });
        }
        let (mut children, stat) = client.chroot("/p")?.get_children_with_data("/").await?;
        children.sort_by(|one, other| one.name.cmp(&other.name));
        assert_eq!((&children, Some(stat)), (&expected, client.exists("/p").await?));
        let (mut stats, _) = client.get_children_with_stats("/p").await?;
        stats.sort_by(|one, other| one.0.cmp(&other.0));
        assert!(stats.into_iter().eq(expected.into_iter().map(|child| (child.name, child.stat))));
        assert_eq!(client.get_children_with_data("/p/a").await?.0, []);

        let missing = client.get_children_with_stats("/none").await;
        assert_eq!(refusal(missing), (ErrorCode::NoNode, "getChildren /none".to_owned()));
        create_for(client, Perms::DELETE, "/p/secret").await?;
        let unreadable = client.get_children_with_data("/p").await;
        assert_eq!(refusal(unreadable), (ErrorCode::NoAuth, "getChildren /p".to_owned()));
        Ok(())
    });
}

#[test]
fn a_list_is_whole_even_if_no_answer_can_hold_it() {
    on_both(async |client| {
        client.create("/p", b"", CreateMode::Persistent).await?;
        let data = vec![b'x'; 1_000_000];
        for child in 0..35 {
            client.create(&format!("/p/{child}"), &data, CreateMode::Persistent).await?;
        }
        let (children, _) = client.get_children_with_data("/p").await?;
        assert!(children.len() == 35 && children.iter().all(|child| child.data == data));
        Ok(())
    });
}

#[test]
fn paths_of_all_descendants() {
    on_both(async |client| {
        for path in ["/p/b/x", "/p/a/y/z", "/p/c"] {
            client.ensure_path(path).await?;
        }
        create_for(client, Perms::DELETE | Perms::CREATE, "/p/secret").await?;
        client.ensure_path("/p/secret/below").await?;
        let below = client.chroot("/p")?;
        let expected = ["/a", "/b", "/c", "/a/y", "/b/x", "/a/y/z"];
        assert_eq!(below.get_all_children("/").await?, expected);
        assert_eq!(client.get_all_children("/p/b").await?, ["/p/b/x"]);
        let missing = client.get_all_children("/none").await;
        assert_eq!(refusal(missing), (ErrorCode::NoNode, "getChildren /none".to_owned()));
        Ok(())
    });
}

#[test]
fn recursive_deletes() {
    on_both(async |client| {
        for path in ["/p/a/x", "/p/b/y/z", "/q/a/b/c/d/e", "/r"] {
            client.ensure_path(path).await?;
        }
        // The right to delete a znode is its parent's.
        create_for(client, Perms::READ, "/p/a/fixed").await?;
        client.delete_recursive("/p").await?;
        assert_eq!(client.exists("/p").await?, None);
        // More znodes than one request may delete.
        client.chroot("/q")?.delete_recursive_in_parts("/a", 2).await?;
        assert_eq!(client.get_all_children("/q").await?, [""; 0]);

        let missing = client.delete_recursive("/p").await;
        assert_eq!(refusal(missing), (ErrorCode::NoNode, "delete /p".to_owned()));
        let root = client.delete_recursive("/").await;
        assert_eq!(refusal(root), (ErrorCode::BadArguments, "delete /".to_owned()));
        create_for(client, Perms::CREATE, "/r/secret").await?;
        client.ensure_path("/r/secret/a").await?;
        client.ensure_path("/r/b").await?;
        let refused = client.delete_recursive("/r").await;
        assert_eq!(refusal(refused), (ErrorCode::NoAuth, "getChildren /r/secret".to_owned()));
        assert_eq!(client.get_all_children_number("/r").await?, 3, "nothing was deleted");
        Ok(())
    });
}

#[test]
fn a_multi_that_checks_what_is_absent() {
    on_both(async |client| {
        client.create("/there", b"", CreateMode::Persistent).await?;
        let multi = client.multi().check_absent("/a").create("/b", b"", CreateMode::Persistent);
        // Its parents are missing too.
        let results = multi.check_absent("/x/y/z").check("/there", Version::Any).commit().await?;
        let [
            WriteResult::Checked,
            WriteResult::Created { path, .. },
            WriteResult::Checked,
            WriteResult::Checked,
        ] = &results[..]
        else {
            panic!("{results:?}")
        };
        assert_eq!(path, "/b");
        assert_eq!((client.exists("/a").await?, client.exists("/x").await?), (None, None));

        let multi = client.multi().check_absent("/a").delete("/b", Version::Any).check_absent("/there");
        assert_eq!(refusal(multi.commit().await), (ErrorCode::NodeExists, "2: check /there".to_owned()));
        let multi = client.multi().check_absent("/a").check_absent("/a/b").delete("/none", Version::Any);
        assert_eq!(refusal(multi.commit().await), (ErrorCode::NoNode, "2: delete /none".to_owned()));
        assert!(client.exists("/b").await?.is_some(), "nothing was carried out");
        // Each operation sees the effects of those before it.
        let multi = client.multi().delete("/b", Version::Any).check_absent("/b");
        multi.create("/b", b"", CreateMode::Persistent).commit().await?;
        Ok(())
    });
}

#[test]
fn a_multi_that_checks_what_is_unchanged() {
    on_both(async |client| {
        let old = client.create("/a", b"1", CreateMode::Persistent).await?.stat;
        let check = async |stat| {
            let multi = client.multi().check("/", Version::Any).check_unchanged("/a", stat);
            multi.commit().await
        };
        // Children and ACLs are no part of it.
        client.ensure_path("/a/b").await?;
        client.set_acl("/a", &ostler_client::open_acl(), Version::Any).await?;
        assert_eq!(check(&old).await?, [WriteResult::Checked, WriteResult::Checked]);
        let new = client.set_data("/a", b"1", Version::Any).await?;
        let changed = (ErrorCode::BadVersion, "1: check /a".to_owned());
        assert_eq!(refusal(check(&old).await), changed);
        check(&new).await?;
        client.delete_recursive("/a").await?;
        assert_eq!(refusal(check(&new).await), (ErrorCode::NoNode, "1: check /a".to_owned()));
        client.create("/a", b"1", CreateMode::Persistent).await?;
        assert_eq!(refusal(check(&old).await), changed, "its version is the same, but it is another znode");
        Ok(())
    });
}

#[test]
fn many_reads() {
    on_both(async |client| {
        let stat = client.create("/a", b"1", CreateMode::Persistent).await?.stat;
        create_for(client, Perms::DELETE, "/secret").await?;
        let reads = client.multi_read().exists("/a").exists("/none").get_data("/a").exists("/secret");
        let found = reads.get_children("/a").get_children("/none").send().await?;
        let expected = [
            Ok(ReadResult::Data(vec![], stat)),
            Err(ErrorCode::NoNode),
            Ok(ReadResult::Data(b"1".to_vec(), stat)),
            Err(ErrorCode::NoAuth),
            Ok(ReadResult::Children(vec![])),
            Err(ErrorCode::NoNode),
        ];
        assert_eq!(found, expected);
        // In ZooKeeper's form, on a connection that has used Keeper's.
        let found = client.multi_read().get_data("/none").get_data("/a").send().await?;
        assert_eq!(found, [Err(ErrorCode::NoNode), expected[2].clone()]);
        Ok(())
    });
}

#[test]
fn watches_see_a_recursive_delete() {
    on_both(async |client| {
        client.ensure_path("/p/a/b").await?;
        let (_, top) = client.exists_and_watch("/p").await?;
        let (_, bottom) = client.exists_and_watch("/p/a/b").await?;
        client.delete_recursive("/p").await?;
        assert_eq!((top.await?.kind, bottom.await?.kind), (EventType::NodeDeleted, EventType::NodeDeleted));
        Ok(())
    });
}

#[test]
fn a_lost_answer_is_no_error() {
    ostler_doctest::trouble(async |client, trouble| {
        client.ensure_path("/p/a/b").await?;
        // From now on the server's features are known.
        client.get_children_with_stats("/p").await?;
        trouble.lose_next_answer();
        client.delete_recursive("/p").await?;
        client.create("/p", b"", CreateMode::Persistent).await?;
        trouble.lose_next_answer();
        client.multi().check_absent("/q").create("/q", b"", CreateMode::Persistent).commit().await?;
        assert!(client.exists("/p").await?.is_some() && client.exists("/q").await?.is_some());
        Ok(())
    });
}

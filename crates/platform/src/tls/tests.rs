use std::path::PathBuf;

use ostler_tls::{Authority, Issued, StoreFile};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

struct Host {
    dir: tempfile::TempDir,
    authority: Authority,
    certificates: Certificates,
}

impl Host {
    fn new(audiences: &[Audience]) -> Host {
        let authority = Authority::new("Old", 2 * DAY).unwrap();
        let host = Host {
            dir: tempfile::tempdir().unwrap(),
            authority,
            certificates: Certificates::for_hosts(vec!["zk1".to_owned()]),
        };
        let settings = TlsSettings {
            key_store: Some(StoreFile::new(
                host.write("keys.pem", server(&host.authority, "zk1").pem().reveal()),
            )),
            trust_store: Some(StoreFile::new(host.write("trust.pem", &host.authority.trust_pem()))),
            ..TlsSettings::default()
        };
        audiences.iter().for_each(|&audience| drop(host.certificates.load(audience, &settings).unwrap()));
        host
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.dir.path().join(name), text).unwrap();
        self.dir.path().join(name)
    }

    fn clients(&self) -> Arc<Keys> {
        self.certificates.get(Audience::Clients).unwrap()
    }

    fn reload(&self) -> Vec<String> {
        self.certificates.reload(|audience, new, old| audience.regression(new, old, &["zk1".to_owned()]))
    }
}

fn server(authority: &Authority, name: &str) -> Issued {
    authority.server(&[name.to_owned()], 300 * DAY).unwrap()
}

#[test]
fn a_bad_renewal_is_reported_and_not_used_until_it_is_repaired() {
    let (host, other) = (Host::new(&[Audience::Clients]), Authority::new("New", DAY).unwrap());
    let first = host.clients().current();
    let pem = |issued: Issued| issued.pem().reveal().to_owned();
    for (file, cause) in [
        ("half a fi".to_owned(), "keys.pem: "),
        (pem(host.authority.client("zk1", DAY).unwrap()), "lacks server authentication"),
        (pem(server(&host.authority, "zk2")), "it is not for zk1"),
        (pem(server(&other, "zk1")), "it is signed by an authority that is not in the trust store"),
    ] {
        host.write("keys.pem", &file);
        host.certificates.reload_during_start();
        for causes in [host.reload(), host.reload()] {
            assert!(causes[0].contains(cause), "{causes:?}");
        }
        assert_eq!(host.clients().current().stores.chain(), first.stores.chain());
    }
    host.write("trust.pem", &(host.authority.trust_pem() + &other.trust_pem()));
    assert_eq!(host.reload(), [""; 0]);
    assert_eq!(host.clients().current().path[1].subject, "CN=New");
}

#[test]
fn a_store_that_the_servers_refuse_is_not_used_for_clients() {
    let host = Host::new(&[Audience::Servers, Audience::Clients]);
    let first = host.clients().current();
    host.write("trust.pem", &Authority::new("New", DAY).unwrap().trust_pem());
    assert_eq!(host.reload().len(), 1);
    assert_eq!(host.clients().current().stores.trusted(), first.stores.trusted());
}

#[test]
fn the_expiry_includes_the_authority() {
    let left = Host::new(&[Audience::Clients]).certificates.seconds_left(SystemTime::now() + DAY / 2);
    assert_eq!(left.unwrap() / 86_400, 1);
}

#[test]
fn revocations_reach_open_connections_despite_a_bad_renewal() {
    let host = Host::new(&[Audience::Clients]);
    let stores = ["a", "b", "c"].map(|name| {
        StoreFile::new(host.write(name, host.authority.client(name, DAY).unwrap().pem().reveal()))
    });
    let open = stores.each_ref().map(|store| {
        let settings = TlsSettings {
            key_store: Some(store.clone()),
            ..host.clients().current().stores.settings().clone()
        };
        host.clients()
            .register(Some(Stores::read(&settings, true).unwrap().chain()), ([10, 0, 0, 7], 1).into())
            .unwrap()
    });
    let list = host.write("revoked.pem", &host.authority.revoke(&stores[..1], None).unwrap());
    host.write("revoked.pem", &host.authority.revoke(&stores[2..], Some(&list)).unwrap());
    host.write("keys.pem", "damaged");
    host.clients().set_revocation_file(Some(list));
    assert_eq!(host.reload().len(), 1);
    host.write("keys.pem", server(&host.authority, "zk1").pem().reveal());
    host.clients().set_revocation_file(None);
    assert_eq!(open.map(|certificate| certificate.is_revoked()), [true, false, true]);
    assert!(host.clients().presented().is_empty(), "the connections have closed");
    assert_eq!(host.reload(), [""; 0]);
    assert!(host.clients().current().stores.settings().revoked.is_some());
}

#[test]
fn a_truncated_or_unrelated_trust_store_is_not_used() {
    let (host, other) = (Host::new(&[Audience::Clients]), Authority::new("New", DAY).unwrap().trust_pem());
    for (file, cause) in
        [(host.authority.trust_pem() + &other[..200], "truncated"), (other, "none of the authorities")]
    {
        host.write("trust.pem", &file);
        assert!(host.reload().concat().contains(cause), "{cause}");
    }
}

#[test]
fn a_list_is_not_replaced_by_one_that_cannot_be_verified() {
    let (host, other) = (Host::new(&[Audience::Clients]), Authority::new("Old", DAY).unwrap());
    let lost = StoreFile::new(host.write("a", host.authority.client("a", DAY).unwrap().pem().reveal()));
    let list = host.write("revoked.pem", &host.authority.revoke(&[lost], None).unwrap());
    host.clients().set_revocation_file(Some(list));
    assert_eq!(host.reload(), [""; 0]);
    let before = host.clients().current();
    host.write("revoked.pem", &other.revoke(&[], None).unwrap());
    assert!(host.reload().concat().contains("no longer has a valid list of CN=Old"));
    assert_eq!(host.clients().current().stores.fingerprints(), before.stores.fingerprints());
}

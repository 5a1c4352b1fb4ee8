//! Revocation lists of other tools, and damaged ones.

use std::time::Duration;

use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::rustls::pki_types::pem::PemObject;
use ostler_tls::{Authority, Reloader, Side, Stores, TlsError, TlsSettings};

use crate::common::{TestAuthority, connect, settings, store};

/// Returns the files of `stores/lists` whose names are joined by `+`.
fn text(names: &str) -> String {
    names
        .split('+')
        .map(|name| std::fs::read_to_string(store(&format!("lists/{name}.pem")).path).unwrap())
        .collect()
}

fn der(name: &str) -> Vec<u8> {
    pem::parse(text(name)).unwrap().into_contents()
}

fn load(dir: &TestAuthority, trust: &[u8], lists: &[u8]) -> Result<Stores, TlsError> {
    let [trust_store, revoked] = [("trust", trust), ("lists", lists)].map(|(name, bytes)| {
        let file = dir.write(name, "");
        std::fs::write(&file.path, bytes).unwrap();
        file
    });
    Stores::read(
        &TlsSettings {
            trust_store: Some(trust_store),
            revoked: Some(revoked.path),
            ..TlsSettings::default()
        },
        true,
    )
}

/// Checks that a handshake and an open connection get the same verdict.
fn is_revoked(stores: &Stores, chain: &str) -> bool {
    let text = text(chain);
    let chain = Vec::from_iter(CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap));
    let refusal = stores.refusal(&chain, Side::Server);
    assert_eq!(
        refusal.as_ref().is_some_and(|it| it.cause.contains("revoked")),
        stores.revokes(&chain),
        "{refusal:?}"
    );
    stores.revokes(&chain)
}

fn warnings(stores: &Stores) -> String {
    stores.client().unwrap().warnings.concat()
}

#[test]
fn the_verdicts_are_those_of_openssl() {
    let (dir, verdicts) =
        (TestAuthority::new(), std::fs::read_to_string(store("lists/verdicts.txt").path).unwrap());
    for line in verdicts.lines() {
        let [trust, lists, chain, verdict] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        let stores = load(&dir, text(trust).as_bytes(), text(lists).as_bytes()).unwrap();
        assert_eq!(is_revoked(&stores, chain), verdict == "revoked", "{line}");
    }
    assert!(verdicts.lines().count() > 50);
}

#[test]
fn a_list_that_may_not_apply_is_reported() {
    let dir = TestAuthority::new();
    for (trust, lists, expected) in [
        ("root", "v1+v2+cfssl", ""),
        ("root+root-none", "v2", "its revocation list is not used"),
        ("root", "v2+of-p521", "list 2, of CN=Large,O=Example, is signed by no trusted authority"),
        ("root", "of-p521+p521", "no trusted authority"),
        ("rotated", "v2", "no trusted authority"),
        ("root", "of-middle", "intermediate authority"),
        ("root", "of-middle+middle", ""),
        ("root", "sha1", "cannot be checked"),
        ("root+middle", "no-middle", "the trusted authority CN=Middle,O=Example is revoked"),
    ] {
        let found = warnings(&load(&dir, text(trust).as_bytes(), text(lists).as_bytes()).unwrap());
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{trust} {lists}: {found}"
        );
    }
}

#[test]
fn the_loss_of_a_list_is_noticed() {
    let dir = TestAuthority::new();
    for (before, after, is_lost) in [
        (["root", "v2"], ["root", "sha512"], false),
        (["root", "v2"], ["rotated", "v2"], false),
        (["root+rotated", "rotated-none"], ["root+rotated", "v2"], false),
        (["root+rsa", "v2+of-rsa"], ["root+rsa", "rsa-none"], true),
        (["root", "v2+of-middle+middle"], ["root", "v2"], true),
        (["root", "v2+of-middle"], ["root", "v2"], true),
        (["root+rsa", "of-middle+middle+of-rsa"], ["rsa", "of-rsa"], false),
        (["root", "v2"], ["root", "rotated-none"], true),
    ] {
        let [old, new] = [before, after]
            .map(|[trust, lists]| load(&dir, text(trust).as_bytes(), text(lists).as_bytes()).unwrap());
        assert_eq!(new.missing_revocations(&old).is_some(), is_lost, "{before:?} {after:?}");
    }
}

#[test]
fn a_reload_does_not_go_back_to_an_older_list() {
    let (dir, day) = (TestAuthority::new(), Duration::from_secs(86_400));
    let authority = Authority::new("Test", day).unwrap();
    let lost = [dir.write("lost", authority.client("lost", day).unwrap().pem().reveal())];
    let [older, newer] = [&[][..], &lost].map(|stores| authority.revoke(stores, None).unwrap());
    let settings = TlsSettings {
        trust_store: Some(dir.write("trust", &authority.trust_pem())),
        revoked: Some(dir.write("lists", &older).path),
        ..TlsSettings::default()
    };
    let (_, mut reloader) = Reloader::client(settings).unwrap();
    let mut reload = |list: &str| {
        dir.write("lists", list);
        reloader.check();
        reloader.check().unwrap().map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(reload(&newer), Ok(()));
    assert!(reload(&older).unwrap_err().contains("has an older list of CN=Test"));
    assert_eq!(reload(&(older.clone() + &newer)), Ok(()));
}

#[test]
fn a_list_of_another_key_applies_by_name_unless_the_own_key_has_one() {
    let dir = TestAuthority::new();
    for (trust, lists, expected) in
        [("root+rotated", "v2", true), ("rotated", "v2", true), ("root+rotated", "v2+rotated-none", false)]
    {
        let stores = load(&dir, text(trust).as_bytes(), text(lists).as_bytes()).unwrap();
        assert_eq!(is_revoked(&stores, "rotated-2"), expected, "{trust} {lists}");
    }
}

#[test]
fn the_descriptions_of_openssl_are_no_damage() {
    let described = "Certificate Revocation List (CRL):\n        Version 2 (0x1)\nRevoked Certificates:\n"
        .to_owned()
        + &text("v2");
    let stores = load(&TestAuthority::new(), text("root").as_bytes(), described.as_bytes()).unwrap();
    assert!(is_revoked(&stores, "root-2"));
}

#[test]
fn the_loss_of_the_setting_is_noticed_while_the_file_exists() {
    let dir = TestAuthority::new();
    let old = load(&dir, text("root").as_bytes(), text("v2").as_bytes()).unwrap();
    let settings = TlsSettings { trust_store: Some(store("lists/root.pem")), ..TlsSettings::default() };
    let new = Stores::read(&settings, true).unwrap();
    assert!(new.missing_revocations(&old).unwrap().contains("restore the setting"));
    std::fs::remove_file(dir.write("lists", "").path).unwrap();
    assert_eq!(new.missing_revocations(&old), None);
}

#[test]
fn sections_that_cannot_revoke_are_accepted_beside_a_list() {
    for tag in ["X509 CERTIFICATE", "TRUSTED CERTIFICATE", "EC PARAMETERS", "PUBLIC KEY"] {
        let file = text("root").replace("CERTIFICATE", tag) + &text("v2");
        let stores = load(&TestAuthority::new(), text("root").as_bytes(), file.as_bytes()).unwrap();
        assert!(is_revoked(&stores, "root-2"), "{tag}");
    }
}

#[test]
fn a_second_key_of_an_authority_may_sign_its_lists() {
    let stores = load(&TestAuthority::new(), text("root").as_bytes(), text("delegated").as_bytes()).unwrap();
    assert_eq!(
        (["root-2", "root-3"].map(|it| is_revoked(&stores, it)), warnings(&stores)),
        ([true, false], String::new())
    );
}

#[test]
fn a_file_that_would_apply_in_part_is_refused_with_the_position() {
    let (dir, first) = (TestAuthority::new(), text("rsa-none").into_bytes());
    let next_line = format!("line {} ", first.split(|&byte| byte == b'\n').count());
    let (second, mut forged, mut unreadable) = (text("v2").into_bytes(), der("v2"), der("v1"));
    let mut forged_v1 = der("v1");
    [&mut forged, &mut forged_v1].into_iter().for_each(|list| *list.last_mut().unwrap() ^= 1);
    // The last time in the list is that of an entry.
    let time = unreadable.windows(15).rposition(|it| it[..2] == [0x17, 13] && it[14] == b'Z').unwrap();
    unreadable[time + 4] = b'x';
    for (file, expected) in [
        ([&first, &second[..200]].concat(), &*next_line),
        ([&first, &second[..3]].concat(), &next_line),
        ([&first[..], b"-", &second[..10]].concat(), &next_line),
        ([&first[..], &der("v2")].concat(), &next_line),
        ([&first, &second[..14], &second[40..]].concat(), "no matching END line"),
        ([der("rsa-none"), second.clone()].concat(), "list 1 is followed by other data"),
        ([&first, text("v2").replace("X509 CRL", "PKCS7").as_bytes()].concat(), "section 2 is neither"),
        (forged, "has an invalid signature"),
        (forged_v1, "has an invalid signature"),
        ([&first[..], b"<html>\n<h1>Bad Gateway</h1>\n"].concat(), &next_line),
        (
            [&b"Certificate Revocation List (CRL):\n".repeat(2)[..], &first].concat(),
            "line 2 has text in place",
        ),
        ([&b"404 page not found"[..], &first].concat(), "line 1 has text in place of a revocation list"),
        ([&first[..], b"Certificate Revocation List (CRL):\n  Version 2\n"].concat(), &next_line),
        (unreadable, "list 1 "),
    ] {
        let error = load(&dir, text("root+rsa").as_bytes(), &file).unwrap_err().to_string();
        assert!(error.contains("lists: ") && error.contains(expected), "{expected}: {error}");
    }
}

/// Returns the parts of a file as an editor, a tool or an interrupted copy may leave them, and whether all are intact.
fn rewritten(random: &mut fastrand::Rng, names: &[&str]) -> (Vec<u8>, bool) {
    let mut parts = Vec::from_iter(names.iter().map(|name| text(name)));
    random.shuffle(&mut parts);
    let separator =
        ["", "\n", "-", "# a comment -----\n", "issuer=O = Example, CN = Root\n"][random.usize(..5)];
    let whole = match (parts.join(separator), random.u8(..6)) {
        (text, 0) => text.replace('\n', "\r\n"),
        (text, 1) => format!("\u{feff}{}", text.trim_end()),
        (text, _) => text,
    };
    let mut bytes = whole.clone().into_bytes();
    let at = random.usize(1..bytes.len());
    match random.u8(..8) {
        0 => return (bytes, true),
        // A file that ends between two sections is another valid file.
        1 | 2 if whole[..whole.floor_char_boundary(at)].matches("-----BEGIN").count() == parts.len() => {
            bytes.truncate(at)
        }
        3 => drop(bytes.drain(at..bytes.len().min(at + random.usize(1..100)))),
        4 => bytes[at..].iter_mut().take(random.usize(1..2_000)).for_each(|byte| *byte = 0),
        5 => bytes.insert(at, random.u8(..)),
        6 => {
            let mut binary = der(names[0]);
            let at = random.usize(..binary.len());
            binary[at] ^= u8::from(random.bool()) << random.u8(..8);
            let armored = pem::encode(&pem::Pem::new(pem::parse(text(names[0])).unwrap().tag(), &*binary));
            bytes = [
                text(&names[1..].join("+")).into_bytes(),
                if random.bool() { binary } else { armored.into_bytes() },
            ]
            .concat();
        }
        _ => bytes[at] ^= 1 << random.u8(..8),
    }
    (bytes, false)
}

#[test]
fn damaged_files_never_readmit_a_certificate_silently() {
    let dir = TestAuthority::new();
    for seed in 0..1_000 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let lists = [["v1", "v2", "cfssl"][random.usize(..3)], "of-rsa", "of-middle"];
        let names = [["middle", "root", "rsa"], lists];
        let (mut files, damaged) =
            (names.map(|names| text(&names.join("+")).into_bytes()), usize::from(seed % 4 > 0));
        let is_intact;
        (files[damaged], is_intact) = rewritten(random, &names[damaged]);
        let Ok(stores) = load(&dir, &files[0], &files[1]) else {
            assert!(!is_intact, "seed {seed}");
            continue;
        };
        let is_accepted = |name| {
            let text = text(name);
            let chain = Vec::from_iter(CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap));
            stores.refusal(&chain, Side::Server).is_none()
        };
        let readmits = ["root-2", "rsa-2", "middle-2+middle", "rotated-2"].into_iter().any(is_accepted);
        let warnings = warnings(&stores);
        assert!(!readmits || !warnings.is_empty(), "seed {seed}");
        assert!(!is_intact || warnings.is_empty() && is_accepted("middle-3"), "seed {seed}: {warnings}");
    }
}

#[test]
fn a_p521_key_works_on_both_sides() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let both = settings(&store("lists/p521-server.pem"), &store("lists/p521.pem"));
        let client = TlsSettings { protocols: vec![protocol.to_owned()], ..both.clone() };
        connect(&both, &client, "zk1.example.com").map_err(|refused| refused.reason()).unwrap();
    }
}

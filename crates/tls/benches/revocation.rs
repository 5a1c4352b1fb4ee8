//! The cost of a revocation list with 100,000 serial numbers: its load, and a handshake with it and without it.
//!
//! `cargo bench -p ostler-tls`

use std::sync::Arc;
use std::time::{Duration, Instant};

use ostler_tls::rustls::client::Resumption;
use ostler_tls::rustls::{ClientConfig, ClientConnection, ConnectionCommon, ServerConfig, ServerConnection};
use ostler_tls::{Authority, StoreFile, TlsSettings};
use rcgen::{CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const DAY: Duration = Duration::from_secs(86_400);
const SERIAL_NUMBERS: u128 = 100_000;
const HANDSHAKES: usize = 2_000;

fn main() -> Result<()> {
    let (dir, authority) = (tempfile::tempdir()?, Authority::new("CA", DAY)?);
    let write =
        |name: &str, text: &str| std::fs::write(dir.path().join(name), text).map(|()| dir.path().join(name));
    let plain = TlsSettings {
        key_store: Some(StoreFile::new(write(
            "keys",
            authority.server(&["zk".to_owned()], DAY)?.pem().reveal(),
        )?)),
        trust_store: Some(StoreFile::new(write("trust", &authority.trust_pem())?)),
        ..TlsSettings::default()
    };
    let revoking = TlsSettings { revoked: Some(write("list", &list(&authority)?)?), ..plain.clone() };
    let began = Instant::now();
    let servers = [revoking.server()?.config, plain.server()?.config];
    println!("load: {:.0?}", began.elapsed());
    let mut client = ClientConfig::clone(&plain.client()?.config);
    client.resumption = Resumption::disabled();
    let (client, mut times) = (Arc::new(client), [Vec::new(), Vec::new()]);
    for turn in 0..2 * HANDSHAKES {
        times[turn % 2].push(handshake(&servers[turn % 2], &client)?);
    }
    let [with, without] = times.map(|mut times| *times.select_nth_unstable(HANDSHAKES / 2).1);
    println!(
        "the server's median handshake: {with:.0?} with the list, {without:.0?} without ({:.3})",
        with.div_duration_f64(without)
    );
    Ok(())
}

fn list(authority: &Authority) -> Result<String> {
    let key = KeyPair::from_pem(authority.issued().pem().reveal())?;
    let (issuer, now) =
        (Issuer::from_ca_cert_pem(&authority.trust_pem(), key)?, time::OffsetDateTime::now_utc());
    let entry = |number: u128| RevokedCertParams {
        serial_number: (1 << 126 | number).to_be_bytes().to_vec().into(),
        revocation_time: now,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: now,
        next_update: now + DAY,
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: (0..SERIAL_NUMBERS).map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    Ok(list.signed_by(&issuer)?.pem()?)
}

/// Returns the time that the server takes.
fn handshake(server: &Arc<ServerConfig>, client: &Arc<ClientConfig>) -> Result<Duration> {
    let mut client = ClientConnection::new(client.clone(), "zk".try_into()?)?;
    let (mut server, mut time) = (ServerConnection::new(server.clone())?, Duration::ZERO);
    while server.is_handshaking() {
        let began = Instant::now();
        pass(&mut client, &mut server)?;
        time += began.elapsed();
        pass(&mut server, &mut client)?;
    }
    Ok(time)
}

fn pass<A, B>(from: &mut ConnectionCommon<A>, to: &mut ConnectionCommon<B>) -> Result<()> {
    let mut bytes = Vec::new();
    from.write_tls(&mut bytes)?;
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest)?;
        to.process_new_packets()?;
    }
    Ok(())
}

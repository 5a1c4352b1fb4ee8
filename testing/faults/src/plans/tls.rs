//! One self-signed certificate for all servers of a trial, and the settings that use it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject as _};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use crate::server::file;
use crate::{Failure, Result, isolation, network};

pub const PORT: u16 = 2281;

pub struct Tls {
    /// Lines for `zoo.cfg`.
    pub settings: String,
    /// The file for the proxy's `--client-configuration`.
    pub client_configuration: PathBuf,
    pub connector: TlsConnector,
}

impl Tls {
    pub fn create(dir: &Path, servers: u8) -> Result<Tls> {
        let [keys, trust] = ["keys.pem", "trust.pem"].map(|name| dir.join(name).display().to_string());
        let names: Vec<_> = (1..=servers).map(|id| format!("IP:{}", network::address(id))).collect();
        let request = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=server \
             -addext basicConstraints=CA:FALSE -addext subjectAltName={}",
            names.join(",")
        );
        isolation::run(
            "openssl",
            &request.split(' ').chain(["-keyout", &keys, "-out", &trust]).collect::<Vec<_>>(),
        )?;
        let certificate = file(dir, fs::read_to_string(&trust))?;
        file(dir, fs::read_to_string(&keys).and_then(|key| fs::write(&keys, key + &certificate)))?;

        let stores =
            |prefix| format!("{prefix}.keyStore.location={keys}\n{prefix}.trustStore.location={trust}\n");
        let settings = format!(
            "secureClientPort={PORT}\nssl.clientAuth=none\nsslQuorum={}\n{}{}\
             serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n",
            servers > 1,
            stores("ssl"),
            stores("ssl.quorum")
        );
        let client_configuration = dir.join("client.properties");
        file(
            dir,
            fs::write(
                &client_configuration,
                format!("zookeeper.client.secure=true\n{}", stores("zookeeper.ssl")),
            ),
        )?;
        let connector = connector(&certificate).map_err(|error| Failure::Run(format!("{trust}: {error}")))?;
        Ok(Tls { settings, client_configuration, connector })
    }
}

#[expect(deprecated, reason = "rustls deprecates ring, which is the provider of the whole workspace")]
fn connector(certificate: &str) -> std::result::Result<TlsConnector, Box<dyn std::error::Error>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(certificate.as_bytes())?)?;
    let builder = ClientConfig::builder_with_provider(crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}

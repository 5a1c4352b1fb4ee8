//! A private certificate authority that issues server and client certificates.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime};

use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
};
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;

use crate::certificate::{self, CertificateInfo, Signer};
use crate::error::{Problem, TlsError};
use crate::revoked::Lists;
use crate::secret::Secret;
use crate::store::{StoreFile, read_file};

/// New certificates are backdated by this much to tolerate clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(3600);

/// Maximum lifetime. Keeps dates well below the year 9999, the limit of X.509.
const MAX_LIFETIME: Duration = Duration::from_secs(100 * 366 * 24 * 3600);

/// A private certificate authority (CA). Trusting its certificate means trusting every certificate it has signed.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

impl Authority {
    /// Creates an authority with a new key. `name` appears in error messages.
    pub fn new(name: &str, lifetime: Duration) -> Result<Self, TlsError> {
        let mut params = params(name, &[], lifetime)?;
        // Path length 0: no intermediate authorities.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let certificate = params.self_signed(&key).map_err(generation_error)?.der().clone();
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    /// Loads an authority from a key store that holds its key and certificate.
    pub fn load(store: &StoreFile) -> Result<Self, TlsError> {
        let unfit = |_| Problem::Damaged("not a certificate authority".to_owned()).at(&store.path);
        let (key, mut chain) = store.own_key()?;
        let certificate = chain.swap_remove(0);
        let is_authority = certificate::parse(&certificate).is_ok_and(|it| it.is_ca());
        if !is_authority {
            return Err(unfit(rcgen::Error::CouldNotParseCertificate));
        }
        let key = KeyPair::try_from(&key).map_err(unfit)?;
        let issuer = Issuer::from_ca_cert_der(&certificate, key).map_err(unfit)?;
        Ok(Self { issuer, certificate })
    }

    /// Returns the authority's own certificate and key. Do not store them on a server.
    pub fn issued(&self) -> Issued {
        Issued {
            key: self.issuer.key().serialize_der(),
            certificate: self.certificate.clone(),
            authority: None,
        }
    }

    /// Issues a server certificate for these host names and addresses; the first becomes the Common Name. It is also
    /// valid for client authentication, because the servers of an ensemble connect to each other.
    pub fn server(&self, names: &[String], lifetime: Duration) -> Result<Issued, TlsError> {
        let Some(name) = names.first() else {
            return Err(TlsError::Setting(
                "a server's certificate needs a host name or an address".to_owned(),
            ));
        };
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params(name, names, lifetime)?, usages)
    }

    /// Issues a client certificate. Its identity in ACLs is `x509:CN=name`.
    pub fn client(&self, name: &str, lifetime: Duration) -> Result<Issued, TlsError> {
        self.issue(params(name, &[], lifetime)?, vec![ExtendedKeyUsagePurpose::ClientAuth])
    }

    fn issue(
        &self,
        mut params: CertificateParams,
        usages: Vec<ExtendedKeyUsagePurpose>,
    ) -> Result<Issued, TlsError> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(generation_error)?.der().clone();
        Ok(Issued { key: key.serialize_der(), certificate, authority: Some(self.certificate.clone()) })
    }

    /// Returns the certificates of these PEM files, without keys and without this authority's own.
    #[doc(hidden)]
    pub fn issued_pem(&self, stores: &[StoreFile]) -> Result<String, TlsError> {
        Ok(self.others_in(stores)?.iter().map(|der| pem("CERTIFICATE", der)).collect())
    }

    fn others_in(&self, stores: &[StoreFile]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let all = stores
            .iter()
            .map(|store| store.trusted().map(|(trusted, _)| trusted))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(all.into_iter().flatten().filter(|der| *der != self.certificate).collect())
    }

    /// Returns a revocation list in PEM with the certificates of these PEM files, and those of an `earlier` list. It needs no update
    /// while the authority is valid.
    #[doc(hidden)]
    pub fn revoke(&self, key_stores: &[StoreFile], earlier: Option<&Path>) -> Result<String, TlsError> {
        let read = |path| Lists::parse(&read_file(path)?).map_err(|problem| problem.at(path));
        let mut serials: BTreeSet<_> =
            earlier.map(read).transpose()?.unwrap_or_default().serial_numbers().collect();
        for der in self.others_in(key_stores)? {
            serials.insert(certificate::parse(&der).map_err(rustls::Error::from)?.serial.to_bytes_be());
        }
        let now = OffsetDateTime::from(SystemTime::now() - CLOCK_SKEW);
        let entry = |serial: Vec<u8>| RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        };
        let key_id = Signer::of(&certificate::parse(&self.certificate).map_err(rustls::Error::from)?).key_id;
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: self.issued().info()?.ends.into(),
            crl_number: (serials.len() as u64).into(),
            issuing_distribution_point: None,
            revoked_certs: serials.into_iter().map(entry).collect(),
            key_identifier_method: key_id.map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified),
        };
        Ok(pem("X509 CRL", list.signed_by(&self.issuer).map_err(generation_error)?.der()))
    }

    /// Returns a PEM trust store that contains only this authority.
    pub fn trust_pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    /// Returns a PKCS#12 trust store for Java clients.
    pub fn trust_pkcs12(&self, password: &Secret) -> Result<Vec<u8>, TlsError> {
        let mut store = KeyStore::new();
        store.add_entry("authority", KeyStoreEntry::Certificate(java(&self.certificate)?));
        store.writer(password.reveal()).write().map_err(generation_error)
    }
}

/// A key and its certificate, to be written to files.
pub struct Issued {
    key: Vec<u8>,
    certificate: CertificateDer<'static>,
    /// The authority that has signed it, unless it is self-signed.
    authority: Option<CertificateDer<'static>>,
}

impl Issued {
    /// Returns a PEM key store: the key, in PKCS#8 as ZooKeeper requires, and the certificate.
    pub fn pem(&self) -> Secret {
        Secret::new(pem("PRIVATE KEY", &self.key) + &self.certificate_pem())
    }

    /// Returns only the certificate, which is public.
    pub fn certificate_pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    /// A key store for Java clients, with the authority's certificate in the chain.
    pub fn pkcs12(&self, password: &Secret) -> Result<Vec<u8>, TlsError> {
        let key = PrivateKey::from_der(&self.key).map_err(generation_error)?;
        let chain = [&self.certificate].into_iter().chain(&self.authority).map(java);
        let chain = PrivateKeyChain::new("key", key, chain.collect::<Result<Vec<_>, _>>()?);
        let mut store = KeyStore::new();
        store.add_entry("key", KeyStoreEntry::PrivateKeyChain(chain));
        store.writer(password.reveal()).write().map_err(generation_error)
    }

    /// Returns the certificate's subject, names and validity period.
    pub fn info(&self) -> Result<CertificateInfo, TlsError> {
        Ok(CertificateInfo::read(&self.certificate).map_err(rustls::Error::from)?)
    }
}

/// Generates a P-256 key. Handshakes in `ring` are much faster with it than with P-384, rcgen's default.
fn new_key() -> Result<KeyPair, TlsError> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(generation_error)
}

fn params(common_name: &str, names: &[String], lifetime: Duration) -> Result<CertificateParams, TlsError> {
    let bad_name =
        |_| TlsError::Setting(format!("{names:?}: one of these is not a valid host name or address"));
    let mut params = CertificateParams::new(names).map_err(bad_name)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    if lifetime > MAX_LIFETIME {
        return Err(TlsError::Setting("a certificate's lifetime must not exceed 100 years".to_owned()));
    }
    let now = SystemTime::now();
    params.not_before = OffsetDateTime::from(now - CLOCK_SKEW);
    params.not_after = OffsetDateTime::from(now + lifetime);
    Ok(params)
}

fn pem(tag: &str, der: &[u8]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(tag, der), config)
}

fn java(certificate: &CertificateDer<'_>) -> Result<Certificate, TlsError> {
    Certificate::from_der(certificate).map_err(generation_error)
}

/// Wraps a library error. With the inputs used here, one occurs only if the system's random number generator fails.
fn generation_error(error: impl std::fmt::Display) -> TlsError {
    TlsError::Setting(format!("failed to create the certificate: {error}"))
}

//! Settings for TLS on the client ports.

use std::num::NonZeroU32;

use ostler_tls::TlsSettings;

#[derive(Clone, Debug, PartialEq)]
pub struct ClientTls {
    /// `client.portUnification`: the plaintext port also accepts TLS.
    pub is_unified: bool,
    /// Stores, protocols and whether clients need a certificate: the settings that begin with `ssl.`.
    pub settings: TlsSettings,
    /// `ssl.clientHostnameVerification`, if `ssl.hostnameVerification` is on as well.
    pub checks_client_names: bool,
    /// `ssl.allowReverseDnsLookup`: whether hostname verification may use reverse DNS. False if names are not verified.
    pub looks_names_up: bool,
    /// `X509AuthenticationProvider.superUser`.
    pub super_user: Option<String>,
    /// `netty.server.outstandingHandshake.limit`; `None` is no limit.
    pub max_handshakes: Option<NonZeroU32>,
    /// `netty.server.earlyDropSecureConnectionHandshakes`.
    pub drops_early: bool,
}

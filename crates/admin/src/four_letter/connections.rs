//! `cons`, and the connection lines of `stat`.

use std::fmt::{self, Write};
use std::net::{IpAddr, SocketAddr};

use ostler_types::{Zxid, java};

use crate::reports::ConnectionReport;

/// Formats the response to `cons`.
pub fn cons(connections: &[ConnectionReport]) -> String {
    let mut out = String::new();
    for connection in connections {
        write_connection(&mut out, connection, Detail::Full);
    }
    out.push('\n');
    out
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Brief,
    Full,
}

pub(super) fn write_connection(out: &mut String, connection: &ConnectionReport, detail: Detail) {
    let ConnectionReport { peer, queued, received, sent, session, .. } = connection;
    let interest = connection.interest();
    let _ =
        write!(out, " {}[{interest:x}](queued={queued},recved={received},sent={sent}", JavaAddress(*peer));
    if let (Detail::Full, Some(session)) = (detail, session) {
        let _ = write!(
            out,
            ",sid={},lop={},est={},to={}",
            session.id, session.last_operation, session.established_unix_ms, session.timeout_ms
        );
        if let Some(cxid) = session.last_cxid.filter(|&cxid| cxid >= 0) {
            let _ = write!(out, ",lcxid={cxid:#x}");
        }
        let latency = &session.latency_ms;
        let _ = write!(
            out,
            ",lzxid={},lresp={},llat={},minlat={},avglat={},maxlat={}",
            session.last_zxid.unwrap_or(Zxid(-1)),
            session.last_response_ms,
            session.last_latency_ms,
            latency.min,
            latency.sum.checked_div(latency.count).unwrap_or(0),
            latency.max
        );
    }
    out.push_str(")\n");
}

/// Displays a socket address as Java prints an unresolved address.
pub(super) struct JavaAddress(pub(super) SocketAddr);

impl fmt::Display for JavaAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.ip().to_canonical() {
            IpAddr::V4(ip) => write!(f, "/{ip}")?,
            IpAddr::V6(ip) => write!(f, "/[{}]", java::ipv6(ip))?,
        }
        write!(f, ":{}", self.0.port())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use ostler_types::SessionId;

    use super::*;
    use crate::reports::{LastOperation, SessionReport, Summary};

    pub(in crate::four_letter) fn fresh() -> ConnectionReport {
        ConnectionReport {
            peer: "127.0.0.1:43200".parse().unwrap(),
            reading: false,
            writing: false,
            queued: 0,
            received: 1,
            sent: 0,
            session: None,
        }
    }

    pub(in crate::four_letter) fn working() -> ConnectionReport {
        ConnectionReport {
            peer: "127.0.0.1:43164".parse().unwrap(),
            reading: true,
            received: 309,
            sent: 311,
            session: Some(SessionReport {
                id: SessionId(0x1000011441c0000),
                last_operation: LastOperation::GetData,
                established_unix_ms: 1_795_199_810_615,
                timeout_ms: 30_000,
                last_cxid: Some(0x134),
                last_zxid: Some(Zxid(0x132)),
                last_response_ms: 2_109_731,
                last_latency_ms: 0,
                latency_ms: Summary { count: 309, sum: 200, min: 0, max: 10 },
            }),
            ..fresh()
        }
    }

    #[test]
    fn cons_is_zookeepers() {
        assert_eq!(
            cons(&[fresh(), working()]),
            " /127.0.0.1:43200[0](queued=0,recved=1,sent=0)\n \
             /127.0.0.1:43164[1](queued=0,recved=309,sent=311,sid=0x1000011441c0000,lop=GETD,est=1795199810615,\
             to=30000,lcxid=0x134,lzxid=0x132,lresp=2109731,llat=0,minlat=0,avglat=0,maxlat=10)\n\n"
        );
        assert_eq!(cons(&[]), "\n");
    }

    #[test]
    fn after_crst_there_is_no_cxid_and_no_zxid() {
        let mut reset = working();
        reset.session.as_mut().unwrap().last_cxid = None;
        reset.session.as_mut().unwrap().last_zxid = None;
        reset.session.as_mut().unwrap().last_operation = LastOperation::None;
        let text = cons(&[reset]);
        assert!(text.contains(",lop=NA,est=1795199810615,to=30000,lzxid=0xffffffffffffffff,"), "{text}");
    }

    #[test]
    fn addresses_print_as_in_java_and_negative_xids_do_not() {
        let peer = |text: &str| JavaAddress(text.parse().unwrap()).to_string();
        assert_eq!(peer("[::1]:2181"), "/[0:0:0:0:0:0:0:1]:2181");
        assert_eq!(peer("[::ffff:10.0.0.1]:7"), "/10.0.0.1:7");
        let mut pinged = working();
        pinged.session.as_mut().unwrap().last_cxid = Some(-2);
        pinged.writing = true;
        let text = cons(&[pinged]);
        assert!(!text.contains("lcxid") && text.contains("[5]("), "{text}");
    }
}

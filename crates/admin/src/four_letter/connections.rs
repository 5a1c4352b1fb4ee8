//! `cons`, and the connection lines of `stat`.

use std::fmt::{self, Write};
use std::net::{IpAddr, SocketAddr};

use ostler_engine::ConnectionInfo;
use ostler_types::{Xid, java};

use crate::reports::{ConnectionReport, Detail};

/// Formats the response to `cons`.
pub(super) fn cons(connections: &[ConnectionReport]) -> String {
    let mut out = String::new();
    for connection in connections {
        write_connection(&mut out, connection, Detail::Full);
    }
    out.push('\n');
    out
}

pub(super) fn write_connection(out: &mut String, connection: &ConnectionReport, detail: Detail) {
    let ConnectionReport { info, established_unix_ms, last_response_ms } = connection;
    let ConnectionInfo { outstanding, received, sent, session, timeout_ms, .. } = info;
    let (peer, interest) = (JavaAddress(info.peer), connection.interest());
    let _ = write!(out, " {peer}[{interest:x}](queued={outstanding},recved={received},sent={sent}");
    if detail == Detail::Full && connection.has_session() {
        let operation = connection.last_operation();
        let _ = write!(out, ",sid={session},lop={operation},est={established_unix_ms},to={timeout_ms}");
        // Negative xids, such as those of pings, are not shown.
        if let Some(Xid(cxid @ 0..)) = info.last_xid {
            let _ = write!(out, ",lcxid={cxid:#x}");
        }
        let _ = write!(
            out,
            ",lzxid={},lresp={last_response_ms},llat={},minlat={},avglat={},maxlat={}",
            connection.last_zxid(),
            info.last_latency_ms,
            info.min_latency_ms,
            connection.average_latency_ms(),
            info.max_latency_ms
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
pub(crate) mod tests {
    use ostler_types::time::{Millis, MonoTime};
    use ostler_types::{SessionId, Zxid};
    use ostler_wire::OpCode;

    use super::*;

    fn report(info: ConnectionInfo) -> ConnectionReport {
        ConnectionReport::new(info, MonoTime(2_109_736), 1_795_199_810_715)
    }

    pub(crate) fn fresh() -> ConnectionReport {
        report(ConnectionInfo {
            peer: "127.0.0.1:43200".parse().unwrap(),
            session: SessionId::NONE,
            timeout_ms: 0,
            outstanding: 0,
            received: 1,
            sent: 0,
            age_ms: Millis(100),
            last_op: None,
            last_xid: None,
            last_zxid: Zxid(-1),
            last_response_ago_ms: None,
            last_latency_ms: 0,
            min_latency_ms: 0,
            total_latency_ms: 0,
            answered: 0,
            last_heard: MonoTime::ZERO,
            max_latency_ms: 0,
            reading: false,
            writing: false,
            is_encrypted: false,
        })
    }

    pub(in crate::four_letter) fn working() -> ConnectionReport {
        report(ConnectionInfo {
            peer: "127.0.0.1:43164".parse().unwrap(),
            session: SessionId(0x1000011441c0000),
            timeout_ms: 30_000,
            received: 309,
            sent: 311,
            last_op: Some(OpCode::GetData),
            last_xid: Some(Xid(0x134)),
            last_zxid: Zxid(0x132),
            last_response_ago_ms: Some(Millis(5)),
            total_latency_ms: 200,
            answered: 309,
            max_latency_ms: 10,
            reading: true,
            ..fresh().info
        })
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
        reset.info.last_xid = None;
        reset.info.last_zxid = Zxid(-1);
        reset.info.last_op = Some(OpCode::Auth);
        let text = cons(&[reset]);
        assert!(text.contains(",lop=NA,est=1795199810615,to=30000,lzxid=0xffffffffffffffff,"), "{text}");
    }

    #[test]
    fn addresses_print_as_in_java_and_negative_xids_do_not() {
        let peer = |text: &str| JavaAddress(text.parse().unwrap()).to_string();
        assert_eq!(peer("[::1]:2181"), "/[0:0:0:0:0:0:0:1]:2181");
        assert_eq!(peer("[::ffff:10.0.0.1]:7"), "/10.0.0.1:7");
        let mut pinged = working();
        pinged.info.last_xid = Some(Xid(-2));
        pinged.info.writing = true;
        let text = cons(&[pinged]);
        assert!(!text.contains("lcxid") && text.contains("[5]("), "{text}");
    }
}

//! The list of approaching limits, in each place that shows it.

use ostler_client::connection::raw::RawConnection;
use ostler_types::Xid;
use ostler_wire::Request;

use crate::ensemble::Ensemble;
use crate::http::get;
use crate::local_socket::succeeded;
use crate::server::{block_on, run, wait_for};
use crate::session_proxy::bad_input::open_session;
use crate::session_proxy::{SessionProxy, create};

pub const HTTP: &str = "admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort=0";

fn status(ensemble: &Ensemble) -> String {
    succeeded(run(&["status", &ensemble.address(1).to_string(), "--timeout", "20000"]))
}

#[test]
fn large_znodes_are_found_after_a_restart_and_named_only_to_administrators() {
    let mut ensemble = Ensemble::single(HTTP);
    block_on(async {
        let client = ensemble.client(1).await;
        create(&client, "/payroll").await;
        client.set_data("/payroll", &vec![0; 900_000], -1).await.unwrap();
        for number in 0..106 {
            let width = if (8..98).contains(&number) { 10_000 } else { 1_000 };
            create(&client, &format!("/payroll/{number:0width$}")).await;
        }
    });
    ensemble.stop(1);
    ensemble.start_until_it_serves(1);
    let http = |target| get(ensemble.http_address(1), target, "X-Forwarded-For: 192.0.2.1\r\n").unwrap().body;
    for (kind, clause) in [
        ("value_size", "value of /payroll is 148487 bytes"),
        ("list_size", "children of /payroll is 132063 bytes"),
    ] {
        wait_for(clause, || status(&ensemble).contains(clause) && http("/api/v1/overview").contains(kind));
        for public in [ensemble.word(1, "srvr"), ensemble.word(1, "mntr"), http("/api/v1/overview")] {
            assert!(public.contains(kind) && !public.contains("payroll"), "{public}");
        }
    }
    let events =
        wait_for("the event", || Some(http("/api/v1/events")).filter(|it| it.contains("limit_approaching")));
    assert!(!events.contains("payroll"), "{events}");

    succeeded(run(&["shell", &ensemble.address(1).to_string(), "deleteall", "/payroll"]));
    ensemble.wait_for_report(1, "jute.maxbuffer", false);
}

#[test]
fn an_idle_counter_is_in_the_api_but_is_no_warning() {
    let ensemble = Ensemble::single(HTTP);
    let http = |path| get(ensemble.http_address(1), path, "").unwrap().body;
    block_on(async {
        let mut connection = RawConnection::connect(ensemble.address(1)).await.unwrap();
        open_session(&mut connection).await;
        let mut request = Vec::new();
        Request::GetData { path: "/".into(), watch: false }.encode(Xid(2_000_000_000), &mut request);
        connection.send(&request).await.unwrap();
        connection.read_frame().await.unwrap();
        let overview =
            wait_for("the entry", || Some(http("/api/v1/overview")).filter(|it| it.contains("is_distant")));
        assert!(overview.contains(r#""problems":[]"#), "{overview}");
        assert!(http("/metrics").contains(r#"ostler_limits_distant{key="xids"} 1"#));
        assert!(!status(&ensemble).contains("xids") && !ensemble.log(1).contains("xids"));
    });
}

#[test]
fn a_high_xid_is_listed_with_and_without_a_proxy() {
    let ensemble = Ensemble::single("");
    let proxy = SessionProxy::ready(&[ensemble.address(1)], &[]);
    block_on(async {
        for address in [ensemble.address(1), proxy.process.address] {
            let mut connection = RawConnection::connect(address).await.unwrap();
            open_session(&mut connection).await;
            for (xid, is_listed) in [(i32::MAX - 500_000, true), (1, false)] {
                let mut request = Vec::new();
                Request::GetData { path: "/".into(), watch: false }.encode(Xid(xid), &mut request);
                connection.send(&request).await.unwrap();
                connection.read_frame().await.unwrap();
                ensemble.wait_for_report(1, "request counter", is_listed);
                assert_eq!(status(&ensemble).contains(") has 500000 xids left"), is_listed);
            }
        }
    });
}

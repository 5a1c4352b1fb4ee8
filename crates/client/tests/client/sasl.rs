//! Failure cases of SASL logins.
#![cfg(feature = "sasl")]

use std::time::Duration;

use ostler_client::sasl::Login;
use ostler_client::{Client, ConnectError, Options};
use ostler_doctest::Trouble;

fn ann() -> Options {
    Options::new().login(Login::password("ann", "her password"))
}

async fn is_ann(client: &Client) -> bool {
    client.who_am_i().await.unwrap().iter().any(|identity| identity.scheme == "sasl" && identity.id == "ann")
}

#[test]
fn every_connection_logs_in() {
    ostler_doctest::with_users(async |servers| {
        let trouble = Trouble::default();
        let client = trouble.for_client(ann()).connect(servers).await?;
        let session = client.status().borrow().session;
        trouble.lose_next_answer();
        assert!(client.exists("/").await?.is_some());
        assert!(is_ann(&client).await);
        assert_eq!(client.status().borrow().session, session);
        Ok(())
    });
}

#[test]
fn a_server_that_takes_no_logins_is_left_with_the_reason() {
    ostler_doctest::serve(async |servers| {
        let connected = ann().connect_timeout(Duration::from_secs(2)).connect(servers).await;
        let Err(ConnectError::TimedOut { last: Some(error), .. }) = connected else {
            panic!("{:?}", connected.map(drop))
        };
        assert!(error.to_string().contains("SASL is not enabled on the server"), "{error}");
        Ok(())
    });
}

#[test]
fn a_rejected_login_reports_the_reason() {
    ostler_doctest::with_users(async |servers| {
        let wrong = Options::new().login(Login::password("ann", "another")).connect(servers).await;
        let Err(error @ ConnectError::SessionEnded(_)) = wrong else { panic!("{:?}", wrong.map(drop)) };
        assert!(error.to_string().contains("the server refuses the login"), "{error}");
        Ok(())
    });
}

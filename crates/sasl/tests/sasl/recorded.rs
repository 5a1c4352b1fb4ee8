//! Recorded responses of other implementations to this server's challenge, with the server proofs they accepted.

use ostler_sasl::jaas::JaasFile;
use ostler_sasl::{Mechanism, ServerSession, ServerSettings, Step};

const USERS: &str = r#"Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_bob="secret" "user_jörg \"q\\"="päss,wörd\"\\ " user_日本="パス";
};"#;

/// Client, user, response to the nonce of 16 sevens, and the server's final token that the client accepted.
const RECORDED: [(&str, &str, &str, &str); 9] = [
    (
        "Java 17",
        "bob",
        r#"charset=utf-8,username="bob",realm="zk-sasl-md5",nonce="07070707070707070707070707070707",nc=00000001,cnonce="iQwUbkM1B+sJwx1dncXt0j8NNDxEsj0mmAEfStLO",digest-uri="zookeeper/zk-sasl-md5",maxbuf=65536,response=45ec0495ac2a65d5e01d89ac13682142,qop=auth"#,
        "rspauth=78cddbedd522b11427fc9975ac4eef90",
    ),
    (
        "Cyrus SASL 2.1.28",
        "bob",
        r#"username="bob",realm="zk-sasl-md5",nonce="07070707070707070707070707070707",cnonce="bqo8HwV2H7jEyjBIxBMMJUUKClpg/f5GcjpbK987kOM=",nc=00000001,qop=auth,digest-uri="zookeeper/zk-sasl-md5",response=dc3f4ae447c3f507b8fe7174197886a4"#,
        "rspauth=784778ac9efba54e929a68db990213e3",
    ),
    (
        "pure-sasl 0.6.2",
        "bob",
        r#"qop=auth,realm="zk-sasl-md5",username="bob",nonce="07070707070707070707070707070707",cnonce="6460239992974353",nc=00000001,digest-uri="zookeeper/zk-sasl-md5",response=976209602f0b8da3211f751d15174320"#,
        "rspauth=92ac9b1623e68dbfdf78c3328e553e48",
    ),
    (
        "Java 17",
        r#"jörg "q\"#,
        r#"charset=utf-8,username="jörg \"q\\",realm="zk-sasl-md5",nonce="07070707070707070707070707070707",nc=00000001,cnonce="uAjDVC3E29Dqow4wDZcSKLWvdvpUN0ZYIwshFafW",digest-uri="zookeeper/zk-sasl-md5",maxbuf=65536,response=754a6ea696db27dc099b0bf9c7174f7b,qop=auth"#,
        "rspauth=58f8d723ea6ccbd627ff1ae4281dcfa3",
    ),
    (
        "Cyrus SASL 2.1.28",
        r#"jörg "q\"#,
        r#"username="jörg \"q\\",realm="zk-sasl-md5",nonce="07070707070707070707070707070707",cnonce="pjtHWCk0pmU6ipZsN1eP8Ag9i2/J1VJdnmtxZD9J8Eg=",nc=00000001,qop=auth,digest-uri="zookeeper/zk-sasl-md5",response=7a58a11e83ac4a73caaabb8ee684acbf"#,
        "rspauth=5ba8ab7b39bfb53407d5c3e31d2f6104",
    ),
    (
        "pure-sasl 0.6.2",
        r#"jörg "q\"#,
        r#"qop=auth,realm="zk-sasl-md5",username="jörg \"q\\",nonce="07070707070707070707070707070707",cnonce="1572812306475072",nc=00000001,digest-uri="zookeeper/zk-sasl-md5",response=e8fdc7bbe5b0a078016e5168b7a31fab"#,
        "rspauth=a03fd80908c04136065f99ce0e612e6b",
    ),
    (
        "Java 17",
        "日本",
        r#"charset=utf-8,username="日本",realm="zk-sasl-md5",nonce="07070707070707070707070707070707",nc=00000001,cnonce="SgdWesfdXmaaCK2bWxjXBEJAWW07TDH2XcExO7rJ",digest-uri="zookeeper/zk-sasl-md5",maxbuf=65536,response=5965c123f8cb343024fd24e40f468848,qop=auth"#,
        "rspauth=ffea3db5d7fdda20c3fa57a13a8acd15",
    ),
    (
        "Cyrus SASL 2.1.28",
        "日本",
        r#"username="日本",realm="zk-sasl-md5",nonce="07070707070707070707070707070707",cnonce="kTdtJWy0kvaD9G+8i0FzUrk/GCmBxjsy4g5KZg/TESY=",nc=00000001,qop=auth,digest-uri="zookeeper/zk-sasl-md5",response=3c20cfec23a72c968af91d4405d7380b"#,
        "rspauth=322654f5c6aac7ce0e6fe6265c4f7a1c",
    ),
    (
        "pure-sasl 0.6.2",
        "日本",
        r#"qop=auth,realm="zk-sasl-md5",username="日本",nonce="07070707070707070707070707070707",cnonce="739592012278536",nc=00000001,digest-uri="zookeeper/zk-sasl-md5",response=b9f4ddd7a688cdaf0e648ce0ed0b131a"#,
        "rspauth=6c1ff58942922b811db2c77e7a34066d",
    ),
];

#[test]
fn clients_of_others_log_in() {
    let file = JaasFile::parse(USERS, &|_| None).unwrap();
    let mechanism =
        Mechanism::of_server(file.section("Server").unwrap(), &ServerSettings::default()).unwrap();
    for (client, user, answer, proof) in RECORDED {
        let mut session = ServerSession::new(&mechanism, [7; 16]);
        let challenge = r#"realm="zk-sasl-md5",nonce="07070707070707070707070707070707",charset=utf-8,algorithm=md5-sess"#;
        assert_eq!(session.step(b""), Step::Continue(challenge.into()));
        let done = Step::Done { token: Some(proof.into()), user: user.to_owned() };
        assert_eq!(session.step(answer.as_bytes()), done, "{client}");
    }
}

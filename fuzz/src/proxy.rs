//! The proxy between a client and servers that both send arbitrary bytes.
//!
//! Input: steps. The first byte of each selects valid or arbitrary bytes from either side, the loss of a server, or the passing of
//! time, and may add a reload. The input is also decoded as the state of a reload. Checks: no panic, bounded memory, a deadline that
//! advances, no output for the client after the relay has ended, and a state that a reload does not change.

use ostler_proxy::machine::{Relay, RelayOptions, Servers, state};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, ServerId, SessionId, Zxid};
use ostler_wire::fence::{Fence, Fenced};
use ostler_wire::host_report::HostReport;
use ostler_wire::inquiry::{self, Inquiry};
use ostler_wire::proxy::{Hello, MoveReason, ReplyWindow, Status, Welcome};
use ostler_wire::xid_report::XidReport;
use ostler_wire::{ConnectRequest, ConnectResponse};

use crate::pieces::Pieces;

const TIMEOUT_MS: i32 = 6_000;
const MAX_MEMORY: usize = 64 << 20;
const FIRST_RELOADING_STEP: u8 = 240;

pub fn proxy(data: &[u8]) {
    let _ = (Hello::find(data), Status::decode_with_details(data));
    let _ =
        (ReplyWindow::find(data), Inquiry::decode(data), HostReport::decode(data), XidReport::decode(data));
    let _ = (Fence::find(data), Fenced::find(data));
    let _ = state::decode::<(Relay, Servers)>(
        &[&state::MAGIC[..], &state::VERSION.to_be_bytes(), data].concat()[..],
    );
    let (mut input, mut now) = (Pieces(data), MonoTime(1_000));
    let mut relay = Relay::new(RelayOptions::default(), now);
    // The xid of the request that the server received last, so that replies can match it.
    let mut xid = [0; 4];
    while !input.is_empty() {
        let has_ended = relay.close_reason().is_some();
        let step = input.byte();
        match step % 17 {
            0 => relay.client_sent(&connect_request(), now),
            1 => relay.server_sent(&connect_response(input.byte()), now),
            2 => relay.client_sent(input.chunk(), now),
            3 => relay.server_sent(input.chunk(), now),
            4 => relay.client_sent(&frame(&[input.chunk()]), now),
            5 => relay.server_sent(&frame(&[input.chunk()]), now),
            6 => relay.server_sent(&frame(&[&xid, input.chunk()]), now),
            7 if relay.has_server() => relay.server_closed(now),
            8 if relay.has_server() => relay.leave_server(MoveReason::ServerSilent, now),
            9 => relay.rebalance(),
            10 => {
                now = now + Millis(input.word().into());
                relay.tick(now);
            }
            11 => relay.client_closed(now),
            12 => relay.candidate_sent(inquiry::CONFIRMED, now),
            13 => relay.candidate_sent(&connect_response(input.byte()), now),
            14 => relay.candidate_sent(input.chunk(), now),
            15 => relay.candidate_closed(now),
            16 => relay.set_allowance(input.word().into()),
            _ => {}
        }
        if step >= FIRST_RELOADING_STEP {
            let saved = encoded(&relay);
            relay = state::decode(&saved[..]).unwrap();
            assert!(encoded(&relay) == saved);
        }
        relay.take_promotion();
        if relay.wants_candidate().is_some() {
            relay.candidate_connecting(now);
        }
        relay.wrote_to_candidate(relay.to_candidate().len());
        if relay.wants_server(now) {
            relay.connecting(Some(1), now);
        }
        while let [_, _, _, _, rest @ ..] = relay.to_server() {
            xid = rest.first_chunk().copied().unwrap_or(xid);
            relay.wrote_to_server(relay.to_server().len(), now);
        }
        assert!(!has_ended || relay.to_client().is_empty());
        relay.wrote_to_client(relay.to_client().len(), now);
        while relay.next_event().is_some() {}
        assert!(relay.memory() < MAX_MEMORY);
        relay.tick(now);
        assert!(relay.deadline() > now || relay.wants_server(now), "the event loop would spin");
    }
}

fn encoded(relay: &Relay) -> Vec<u8> {
    let mut bytes = Vec::new();
    state::encode(relay, &mut bytes).unwrap();
    bytes
}

fn frame(parts: &[&[u8]]) -> Vec<u8> {
    let payload = parts.concat();
    [&(payload.len() as u32).to_be_bytes()[..], &payload].concat()
}

fn connect_request() -> Vec<u8> {
    let mut bytes = Vec::new();
    let (last_zxid_seen, session, password) = (Zxid::ZERO, SessionId::NONE, Some(&[0; 16][..]));
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen,
        timeout_ms: TIMEOUT_MS,
        session,
        password,
        read_only: None,
    }
    .encode(&mut bytes);
    bytes
}

fn connect_response(generation: u8) -> Vec<u8> {
    let (mut bytes, session, password) = (Vec::new(), SessionId(9), Some(&[7; 16][..]));
    ConnectResponse {
        protocol_version: 0,
        timeout_ms: TIMEOUT_MS,
        session,
        password,
        read_only: Some(false),
    }
    .encode(&mut bytes);
    Welcome {
        ensemble: 1,
        server: ServerId::from(generation % 3 + 1),
        generation: Generation(generation.into()),
        max_frame: 1 << 20,
    }
    .append_to(&mut bytes, 0);
    if generation.is_multiple_of(2) {
        ReplyWindow(1 << 10).append_to(&mut bytes, 0);
    }
    if generation.is_multiple_of(4) {
        Fenced { is_attaching: generation.is_multiple_of(8) }.append_to(&mut bytes, 0);
    }
    bytes
}

//! Features that Apache ZooKeeper does not have: ClickHouse Keeper's clients, proxies, the virtual subtree and tenants.
//!
//! This folder may use `request`, `connection`, `stats`, `limits` and `session`. Each extension keeps its state private, on the
//! connections too. The other folders query it, as with `is_proxied`, and the coordinators call it mainly at these points:
//!
//! | Point | [`keeper`] | [`proxied`] | [`records`] | [`tenants`] |
//! |---|---|---|---|---|
//! | first frame | `begin_transport` | `write_status`, `answer_inquiry`, `accept_hello` | | |
//! | session established | `observe_handshake` | `welcome` | | `version_at_creation` |
//! | request arrives | `observe_request` | | | `assign`, `join` |
//! | read | `observe_multi_read`, `observe_get_data` | `replay_pin`, `is_replay_step` | `is_record_read`, `reads::serve` | `exceeds_watch_limit`, `count_watch` |
//! | write | `allows`, `introduction` | | `RecordsWrite` | `meter_write`, `check_size` |
//! | output | | `owe_progress`, `report_progress` | | |
//! | close | `send_rejection` | `report_closing` | | |

pub(super) mod history_budget;
pub(super) mod keeper;
pub(super) mod proxied;
pub(super) mod records;
pub(super) mod tenants;

//! Features that Apache ZooKeeper does not have: ClickHouse Keeper's clients, proxies, the virtual subtree and tenants.
//!
//! This folder may use `request`, `connection`, `stats`, `limits` and `session`. Each extension keeps its state private, on the
//! connections too. The other folders query it, as with `is_proxied`, and call it mainly at these points:
//!
//! | Point | [`keeper`] | [`proxied`] | [`records`] | [`tenants`] |
//! |---|---|---|---|---|
//! | first frame | `handle_keeper_handshake` | `answer_status`, `take_inquiry`, `accept_hello` | | |
//! | session established | `observe_handshake` | `welcome_proxy` | | `version_at_creation` |
//! | request arrives | `observe_request` | | | `clear_for_tenant` |
//! | read | `observe_multi_read` | `replay_pin`, `is_replay_step` | `is_record_read`, `serve_record` | `exceeds_watch_limit` |
//! | write | `allows`, `introduction` | | `RecordsWrite` | `meter_write`, `check_tenant_size` |
//! | output | | `owe_progress`, `report_progress` | | |
//! | close | `send_rejection` | `report_closing` | | |

pub(super) mod history_budget;
pub(super) mod keeper;
pub(super) mod proxied;
pub(super) mod records;
pub(super) mod tenants;

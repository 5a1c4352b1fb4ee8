//! The stored lines to which a server's file does not lead (decision 28, row 1). If the data is a copy, they are those of its
//! original, so they are not dialed, opened or written to the file.

use std::collections::{BTreeMap, BTreeSet};

use ostler_config::EnsembleConfig;
use ostler_engine::identity::{leads_to, share_address};
use ostler_types::ServerId;
use ostler_types::member::ServerSpec;

pub(super) const REASON: &str = "its server.N lines name other hosts than the members in its data, so it contacts only the \
    servers in its lines; if the lines are out of date, correct them. If all hosts are new, start them with the same lines and, \
    with reconfigEnabled=true, pass those to `ostler reconfig --file`. If the data is a single copy, or the others are lost, make \
    it a cluster of its own with `ostler recover`";

#[derive(Default)]
pub(super) struct ForeignLines {
    lines: Vec<(ServerId, ServerSpec)>,
    /// Members that are missing from the file, but have dialed this server.
    callers: BTreeSet<ServerId>,
    /// Set once new lines can only come from the ensemble that this server is in contact with.
    is_final: bool,
}

impl ForeignLines {
    /// Removes the foreign lines from `stored`, in which the line in effect is the last of each server. `is_current` means that
    /// the server has no older changes left to apply.
    pub(super) fn filter(
        &mut self,
        config: &EnsembleConfig,
        stored: &mut BTreeMap<ServerId, Vec<ServerSpec>>,
        is_current: bool,
    ) {
        if !self.is_final {
            let members =
                stored.iter().filter_map(|(&server, lines)| Some((server, lines.last()?.clone()))).collect();
            let leads_there = leads_to(config.server_id, &config.servers, &members);
            let is_foreign = |(server, line): &(ServerId, ServerSpec)| {
                !leads_there
                    && !line.has_wildcard()
                    && !config.servers.get(server).is_some_and(|it| share_address(it, line))
            };
            let all = stored
                .iter()
                .flat_map(|(&server, lines)| lines.iter().map(move |line| (server, line.clone())));
            (self.lines, self.is_final) = (all.filter(is_foreign).collect(), leads_there || is_current);
        }
        self.lines.retain(|(server, line)| {
            !self.callers.contains(server)
                && stored.get(server).into_iter().flatten().any(|it| share_address(it, line))
        });
        // A server's own line may be only its listen address.
        if self.lines.iter().all(|&(server, _)| server == config.server_id) {
            self.lines.clear();
        }
        for (server, foreign) in &self.lines {
            stored.entry(*server).or_default().retain(|line| !share_address(line, foreign));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(super) fn contains(&self, server: ServerId) -> bool {
        self.lines.iter().any(|&(foreign, _)| foreign == server)
    }

    /// Accepts the stored line of a server that has dialed this one, if that is the line which it announces.
    pub(super) fn accept_caller(&mut self, server: ServerId, announced: &ServerSpec) {
        if self.lines.iter().any(|(foreign, line)| *foreign == server && share_address(line, announced)) {
            self.callers.insert(server);
        }
    }
}

//! Short ids that the command line accepts in place of the names of rows.

/// Each alias with the name of its row.
pub(super) const ALIASES: &[(&str, &str)] = &[
    ("P1", "produce-large"),
    ("P2", "produce-small"),
    ("P3", "produce-compressed"),
    ("P7", "produce-single"),
    ("S1", "produce-synced"),
    ("D1", "durability-cost"),
    ("C2", "consume"),
    ("L1", "latency"),
    ("N1", "many-partitions"),
    ("N3", "idle-connections"),
    ("G1", "rebalances"),
    ("G2", "offset-commits"),
    ("K1", "compaction"),
    ("Z1", "footprint"),
    ("M1", "create-topics"),
    ("P4", "replicated-large"),
    ("P5", "replicated-small"),
    ("P6", "replicated-wide"),
    ("P7R", "replicated-single"),
    ("P8", "transactions"),
    ("P9", "keyed-producers"),
    ("S1R", "replicated-synced"),
    ("L1R", "replicated-latency"),
    ("L2", "batch-latency"),
    ("O1", "openmessaging-fixed"),
    ("O2", "openmessaging-max"),
    ("F1", "controller-failover"),
    ("F2", "leader-failover"),
    ("F3", "follower-pause"),
    ("F5", "replica-catch-up"),
    ("N1R", "replicated-partitions"),
    ("P1T", "produce-large-tls"),
    ("C2T", "consume-tls"),
    ("H1", "tls-handshakes"),
    ("P5T", "replicated-small-tls"),
    ("A1", "acl-checks"),
];

/// The name of the row that `text` means, which is a name or an alias.
pub(super) fn resolve(text: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == text).map_or(text, |(_, name)| name)
}

pub(super) fn alias_of(row: &str) -> Option<&'static str> {
    ALIASES.iter().find(|(_, name)| *name == row).map(|(alias, _)| *alias)
}

#[cfg(test)]
mod tests {
    use super::super::ROWS;
    use super::*;

    #[test]
    fn every_alias_means_one_row() {
        for (alias, name) in ALIASES {
            assert_eq!(ROWS.iter().filter(|row| row.name == resolve(alias)).count(), 1, "{alias}");
            assert_eq!(alias_of(name), Some(*alias));
            assert_eq!(resolve(name), *name);
        }
    }
}

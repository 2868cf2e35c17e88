//! Counts the members' subscriptions, so that a change of one member does not require a scan of all members.

pub(crate) mod metadata_hash;
pub(crate) mod regex;

use klamm_metadata::PersistentMap;

use crate::group::ConsumerMemberValue;

/// The number of members for each subscribed topic, regular expression, assignor and protocol.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Subscriptions {
    topics: Counts,
    regexes: Counts,
    assignors: Counts,
    classic_protocols: Counts,
    classic_members: usize,
}

impl Subscriptions {
    pub(super) fn add(&mut self, member: &ConsumerMemberValue) {
        member.topics.iter().for_each(|topic| self.topics.add(topic));
        member.regex.iter().for_each(|regex| self.regexes.add(regex));
        member.assignor.iter().for_each(|assignor| self.assignors.add(assignor));
        if let Some(classic) = &member.classic {
            self.classic_members += 1;
            classic.protocols.iter().for_each(|(name, _)| self.classic_protocols.add(name));
        }
    }

    /// Removes a member that was added before.
    pub(super) fn remove(&mut self, member: &ConsumerMemberValue) {
        member.topics.iter().for_each(|topic| self.topics.remove(topic));
        member.regex.iter().for_each(|regex| self.regexes.remove(regex));
        member.assignor.iter().for_each(|assignor| self.assignors.remove(assignor));
        if let Some(classic) = &member.classic {
            self.classic_members -= 1;
            classic.protocols.iter().for_each(|(name, _)| self.classic_protocols.remove(name));
        }
    }

    pub(super) fn has_topic(&self, name: &str) -> bool {
        self.topics.0.contains_key(name)
    }

    /// The topics that members subscribe to by name, sorted.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.0.keys().map(String::as_str)
    }

    pub(super) fn has_regex(&self, regex: &str) -> bool {
        self.regexes.0.contains_key(regex)
    }

    /// The members' regular expressions, sorted.
    pub(super) fn regexes(&self) -> impl Iterator<Item = &str> {
        self.regexes.0.keys().map(String::as_str)
    }

    /// The assignor that most members prefer. The first one in `offered` wins a tie.
    pub(super) fn preferred_assignor<'a>(&self, offered: &'a [String]) -> Option<&'a str> {
        let votes = |name: &String| self.assignors.0.get(name).copied().unwrap_or(0);
        // `max_by_key` returns the last of several maxima.
        offered.iter().rev().max_by_key(|name| votes(name)).map(String::as_str)
    }

    pub(super) fn classic_members(&self) -> usize {
        self.classic_members
    }

    /// Whether all classic members except `itself` support the assignment protocol `name`.
    pub(super) fn others_support(&self, name: &str, itself: Option<&ConsumerMemberValue>) -> bool {
        let classic = itself.and_then(|itself| itself.classic.as_ref());
        let own = classic.is_some_and(|classic| classic.protocols.iter().any(|(known, _)| known == name));
        let supporters = self.classic_protocols.0.get(name).copied().unwrap_or(0);
        supporters - usize::from(own) == self.classic_members - usize::from(classic.is_some())
    }

    /// Whether all classic members support the assignment protocol `name`.
    pub(super) fn all_support(&self, name: &str) -> bool {
        self.others_support(name, None)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Counts(PersistentMap<String, usize>);

impl Counts {
    fn add(&mut self, name: &str) {
        match self.0.get_mut(name) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(name.to_owned(), 1)),
        }
    }

    fn remove(&mut self, name: &str) {
        match self.0.get_mut(name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.0.remove(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_assignor_with_most_votes_wins_and_the_first_of_equals() {
        let offered = ["uniform".to_owned(), "range".to_owned()];
        let voter = |assignor: &str| ConsumerMemberValue {
            instance: None,
            rack: None,
            client_id: String::new(),
            client_host: String::new(),
            topics: Vec::new(),
            regex: None,
            rebalance_timeout_ms: 0,
            assignor: Some(assignor.to_owned()),
            classic: None,
        };
        let mut subscriptions = Subscriptions::default();
        assert_eq!(subscriptions.preferred_assignor(&offered), Some("uniform"));
        subscriptions.add(&voter("range"));
        assert_eq!(subscriptions.preferred_assignor(&offered), Some("range"));
        subscriptions.add(&voter("uniform"));
        assert_eq!(subscriptions.preferred_assignor(&offered), Some("uniform"));
        subscriptions.remove(&voter("uniform"));
        subscriptions.remove(&voter("range"));
        assert_eq!(subscriptions, Subscriptions::default());
    }
}

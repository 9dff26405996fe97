//! Decides which browsers may use the gateway.
//!
//! A printed address holds a ticket, which the page exchanges for the session key. A ticket works once, because
//! an address stays in logs and in a browser's command line, where other local users can read it. The key is sent
//! in a header: a cookie would also go to every other port of this host.

use crate::cert::new_secret;
use std::collections::VecDeque;

/// The number of unused tickets that stay valid.
const TICKETS_MAX: usize = 16;

/// Secrets are compared by their hashes, which takes constant time.
pub(super) struct Sessions {
    key: String,
    tickets: VecDeque<blake3::Hash>,
}

impl Sessions {
    pub(super) fn new() -> Sessions {
        Sessions { key: new_secret(), tickets: VecDeque::new() }
    }

    pub(super) fn issue(&mut self) -> String {
        // 128 bits keep the address on one line of a terminal.
        let ticket = new_secret().split_off(32);
        self.tickets.push_front(blake3::hash(ticket.as_bytes()));
        self.tickets.truncate(TICKETS_MAX);
        ticket
    }

    /// Returns the session key for an unused ticket.
    pub(super) fn redeem(&mut self, ticket: &[u8]) -> Option<String> {
        let index = self.tickets.iter().position(|issued| *issued == blake3::hash(ticket))?;
        self.tickets.remove(index);
        Some(self.key.clone())
    }

    pub(super) fn admits(&self, key: &[u8]) -> bool {
        blake3::hash(key) == blake3::hash(self.key.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_ticket_gives_the_key_once_and_is_no_key_itself() {
        let mut sessions = Sessions::new();
        let tickets: Vec<_> = (0..=TICKETS_MAX).map(|_| sessions.issue().into_bytes()).collect();
        assert_eq!(sessions.redeem(&tickets[0]), None);
        assert!(!sessions.admits(&tickets[1]) && !sessions.admits(b""));
        let key = sessions.redeem(&tickets[1]).unwrap();
        assert_eq!(sessions.redeem(&tickets[1]), None);
        assert!(sessions.admits(key.as_bytes()) && !Sessions::new().admits(key.as_bytes()));
    }
}

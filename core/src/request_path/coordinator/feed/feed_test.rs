//! Scenario tests of the change feed.

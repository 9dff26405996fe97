//! Tests of the checker of clocks (C20).

use merganser_tests::properties::c20_clocks::on_refusal;

#[test]
fn one_of_two_members_may_refuse_only_a_time_to_live() {
    assert_eq!(on_refusal("a", 0, vec![60_000], 0, true), Ok(()));
    assert!(on_refusal("a", 0, vec![60_000], 0, false).is_err());
    assert!(on_refusal("a", 0, vec![0], 0, true).is_err());
}

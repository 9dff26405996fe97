//! Tests the number and size of the messages that anti-entropy sends.

use merganser_tests::anti_entropy_cost::{Pair, table};

#[test]
fn an_idle_round_is_two_messages_and_one_key_costs_no_more_than_its_slot() -> anyhow::Result<()> {
    let rows = table(20_000, 10)?;
    let [idle, one, many] = [0, 1, 2].map(|row| rows[row].1);
    assert_eq!((idle.messages, idle.heads), (2, 0));
    assert!(idle.bytes < 100, "{idle:?}");
    assert!(one.messages <= 2 * 10 && one.bytes < 12_000 && one.states <= 1, "{one:?}");
    assert!(many.states <= 2 * 2_000, "{many:?}");
    Ok(())
}

#[test]
fn one_key_of_a_large_slot_costs_few_bytes() {
    let sizes: &[u32] =
        if merganser_long_tests::exhaustive() { &[28_500, 285_000, 2_850_000] } else { &[2_850, 28_500] };
    let mut bytes = Vec::new();
    for &count in sizes {
        let mut pair = Pair::of_one_slot(count);
        pair.until_idle();
        let [cold, warm] = [count / 2, count / 3].map(|number| {
            pair.write_one(number);
            assert!(!pair.is_equal());
            let cost = pair.until_idle();
            assert!(pair.is_equal());
            cost
        });
        println!("{count} keys\n  after a restart: {cold:?}\n  later: {warm:?}");
        assert!(cold.bytes < 100_000 && warm.bytes < 100_000);
        assert!(cold.heads < 2 * u64::from(count) + 20_000 && warm.heads < 20_000);
        bytes.push(cold.bytes);
    }
    assert!(bytes.windows(2).all(|pair| pair[1] <= 2 * pair[0]), "{bytes:?}");
}

#[test]
fn steady_writes_list_few_keys() {
    let count = if merganser_long_tests::exhaustive() { 285_000 } else { 10_000 };
    let mut pair = Pair::of_one_slot(count);
    pair.until_idle();
    let cost = pair.under_writes(1_500);
    println!("{count} keys, 1,500 writes in 30 s: {cost:?}");
    assert!(pair.is_equal());
    assert!(cost.heads > 0 && cost.listed < 1_000);
}

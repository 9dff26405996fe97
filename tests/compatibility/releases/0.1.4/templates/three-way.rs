//! A shopping cart that keeps every change. A cart is a JSON map from item to quantity: `{"milk":2,"tea":1}`.
//!
//! When two clients change a cart concurrently, the store keeps both versions as siblings and calls this
//! plugin with them and their *base*, the cart that both started from. Comparing each with the base shows what
//! its client added, changed or removed.

use std::collections::{BTreeMap, BTreeSet};

use merganser_plugin_sdk::testing::Choices;
use merganser_plugin_sdk::{Base, KeyInfo, Rejection, Report, Sibling, ThreeWay, Verdict, export_three_way};

/// The plugin.
pub struct Cart;

/// An ordered map, so that equal carts serialize to equal bytes.
type Items = BTreeMap<String, u32>;

/// Parses a cart. No value (a deleted cart, or a base that is absent or lost) is an empty cart.
fn parse(value: Option<&[u8]>) -> Result<Items, Rejection> {
    serde_json::from_slice(value.unwrap_or(b"{}"))
        .map_err(|e| Rejection::malformed(format!("not a cart: {e}")))
}

/// Merges the quantities of one item. `None` means that a cart does not have it.
fn quantity(base: Option<u32>, left: Option<u32>, right: Option<u32>) -> Option<u32> {
    if left == base {
        right
    } else if right == base {
        left
    } else {
        // Both changed it: the larger quantity wins, and any quantity beats a removal.
        left.max(right)
    }
}

impl ThreeWay for Cart {
    fn merge(_: &KeyInfo, base: &Base, left: &Sibling, right: &Sibling) -> Verdict {
        let mut report = Report::empty();
        if *base == Base::Lost {
            // Without the base, a removed item returns, and nobody can tell which. "" means the whole cart.
            report.discarded.push(String::new());
        }
        let [Ok(base), Ok(left), Ok(right)] = [base.value(), left.value(), right.value()].map(parse) else {
            // `validate` rejects such values. If one was stored anyway, keep both siblings.
            return Verdict::Unresolved("a version is not a cart".into());
        };
        let mut merged = Items::new();
        let items: BTreeSet<_> = base.keys().chain(left.keys()).chain(right.keys()).collect();
        for item in items {
            let [base, left, right] = [&base, &left, &right].map(|cart| cart.get(item).copied());
            if let Some(quantity) = quantity(base, left, right) {
                merged.insert(item.clone(), quantity);
            }
            // Tell the writer about each item that both sides changed.
            if left != base && right != base {
                let paths = if left == right { &mut report.coincided } else { &mut report.discarded };
                paths.push(item.clone());
            }
        }
        report.submit();
        Verdict::keep_as(serde_json::to_vec(&merged).expect("a map of numbers is JSON"), "application/json")
    }

    fn validate(_: &KeyInfo, value: &[u8]) -> Result<(), Rejection> {
        parse(Some(value)).map(|_| ())
    }

    /// Generates carts on which `merganser plugin check` tests the laws.
    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let mut choices = Choices::new(seed);
        let mut items = Items::new();
        for name in ["bread", "eggs", "milk", "tea"] {
            if choices.below(3) > 0 {
                items.insert(name.into(), choices.below(4) as u32);
            }
        }
        serde_json::to_vec(&items).ok()
    }
}

export_three_way!(Cart);

/// Makes calls with small carts faster.
#[cfg(target_arch = "wasm32")]
#[global_allocator]
static ALLOCATOR: merganser_plugin_sdk::Arena<{ 24 << 10 }> = merganser_plugin_sdk::Arena::new();

#[cfg(test)]
mod tests {
    use merganser_plugin_sdk::laws;
    use merganser_plugin_sdk::testing::{base, key, sibling, tombstone};

    use super::*;

    fn merge(base: Base, left: &str, right: &str) -> Verdict {
        Cart::merge(&key("cart/7"), &base, &sibling(1, 1, left), &sibling(2, 2, right))
    }

    fn cart(json: &str) -> Verdict {
        Verdict::keep_as(json, "application/json")
    }

    #[test]
    fn a_removal_and_an_addition_both_apply() {
        let merged = merge(base(r#"{"milk":3,"tea":1}"#), r#"{"milk":1}"#, r#"{"milk":3,"tea":1,"eggs":6}"#);
        assert_eq!(merged, cart(r#"{"eggs":6,"milk":1}"#));
    }

    #[test]
    fn of_two_changes_the_larger_wins_and_a_change_beats_a_removal() {
        let merged = merge(base(r#"{"milk":4,"tea":1}"#), r#"{"milk":2}"#, r#"{"milk":3,"tea":0}"#);
        assert_eq!(merged, cart(r#"{"milk":3,"tea":0}"#));
    }

    #[test]
    fn overlapping_changes_are_reported() {
        merge(base(r#"{"milk":1,"tea":1}"#), r#"{"milk":2,"eggs":6}"#, r#"{"milk":3}"#);
        assert_eq!(
            Report::take(),
            Some(Report { discarded: vec!["milk".into()], coincided: vec!["tea".into()] })
        );
    }

    #[test]
    fn without_a_base_every_item_is_an_addition() {
        for base in [Base::None, Base::Lost] {
            assert_eq!(merge(base, r#"{"milk":1,"tea":1}"#, r#"{"milk":2}"#), cart(r#"{"milk":2,"tea":1}"#));
        }
    }

    #[test]
    fn a_concurrent_delete_removes_the_items_that_it_saw() {
        let edit = sibling(1, 1, r#"{"milk":1,"tea":1}"#);
        let merged = Cart::merge(&key("cart/7"), &base(r#"{"milk":1}"#), &edit, &tombstone(2, 2));
        assert_eq!(merged, cart(r#"{"tea":1}"#));
    }

    #[test]
    fn only_carts_are_valid() {
        assert!(Cart::validate(&key("cart/7"), b"[]").is_err());
        assert!(Cart::validate(&key("cart/7"), br#"{"milk":-1}"#).is_err());
        assert_eq!(Cart::validate(&key("cart/7"), br#"{"milk":1}"#), Ok(()));
    }

    #[test]
    fn the_laws_of_a_three_way_merge_hold() {
        let carts: [&[u8]; 4] = [b"{}", br#"{"milk":1}"#, br#"{"tea":1, "milk":2}"#, br#"{"tea":3}"#];
        assert_eq!(laws::three_way::<Cart>(&carts), Ok(()));
    }
}

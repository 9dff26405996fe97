//! Tests of edits, phases and forecasts, as pure functions of a layout. Scenario tests with data are in
//! `transfer`.

use super::*;
use crate::base::id::Millis;
use crate::base::ring::ReplicationFactor;
use crate::base::ring::{RingNode, VNODES_DEFAULT};
use crate::base::wire::Reader;
use crate::model::catalog::Catalog;

const AT: Millis = Millis(1_000);

fn id(name: &str) -> NodeId {
    NodeId::from_name(name)
}

/// Returns a layout of founders and candidates, all with listed disks.
fn layout(founders: &[&str], candidates: &[&str]) -> Layout {
    let member =
        |name: &&str| Member { name: (*name).into(), ring: RingNode::new(id(name), "", 1.0, VNODES_DEFAULT) };
    let mut layout = Layout::first(&founders.iter().map(member).collect::<Vec<_>>(), TokenFunction::Nested);
    candidates.iter().for_each(|name| invite(&mut layout, name));
    founders.iter().chain(candidates).for_each(|name| layout.admit(id(name), DiskId(id(name).0)));
    layout
}

fn invite(layout: &mut Layout, name: &str) {
    let (client_address, peer_address) = (format!("{name}:1"), format!("{name}:2"));
    layout.invite(
        name,
        (Datacenter::DEFAULT, ""),
        Newcomer { since: 2, admission: Admission::Invited, client_address, peer_address },
    );
}

/// Applies comma-separated edits in their `Display` syntax.
fn edited(layout: &Layout, edits: &str) -> Result<Layout, String> {
    let edit = |text: &str| match text.split([' ', '=']).collect::<Vec<_>>()[..] {
        ["add", name] => Edit::Add(name.into()),
        ["leave", name] => Edit::Leave(name.into()),
        ["lose", name] => Edit::Lose(name.into()),
        ["weight", name, weight] => Edit::Weight(name.into(), weight.parse().unwrap()),
        ["zone", name, zone] => Edit::Zone(name.into(), zone.into()),
        ["replace", old, new] => Edit::Replace(old.into(), new.into()),
        _ => panic!("{text}"),
    };
    layout.edited(&edits.split(", ").map(edit).collect::<Vec<_>>(), AT, |_| None)
}

/// Runs a change to its end, and returns the phases that it went through.
fn finish(layout: &mut Layout) -> Vec<Phase> {
    let mut phases = Vec::new();
    while let Some(phase) = layout.phase() {
        phases.push(phase);
        layout.advance(AT, |_| Vec::new());
    }
    phases
}

#[test]
fn edits_that_cannot_be_are_refused_with_the_way_out() {
    let mut layout = layout(&["a", "b", "c"], &["d"]);
    invite(&mut layout, "e");
    let rows = [
        ("add x", "cluster invite x"),
        ("add e", "serve --join"),
        ("add a", "a member already"),
        ("add d, add d", "twice"),
        ("add d, leave d", "added and leave"),
        ("weight d=2", "add it too"),
        ("weight a=-1", "0 to 1024"),
        ("weight a=NaN", "0 to 1024"),
        ("weight a=1", "nothing would change"),
        ("leave a, weight a=2", "earlier edit"),
        ("leave a, leave b, weight c=0", "no member would be left"),
        ("lose e", "let it leave"),
        ("lose a, lose b", "cluster recover"),
        ("lose a, add d", "let it leave or replace it"),
    ];
    for (edits, said) in rows {
        let refusal = edited(&layout, edits).expect_err(edits);
        assert!(refusal.contains(said), "{edits}: {refusal}");
    }
    let moving = edited(&layout, "add d").unwrap();
    assert!(edited(&moving, "leave a").unwrap_err().contains("cluster abort"));
    assert!(!edited(&moving, "lose a").unwrap().involved().contains(&id("a")), "a loss cannot wait");
}

#[test]
fn an_aborted_change_leads_back_to_the_members_with_which_it_began() {
    let before = layout(&["a", "b", "c"], &["d"]);
    let rows = [(0, vec![Phase::Settled]), (1, vec![Phase::Settled]), (2, vec![Phase::Back, Phase::Settled])];
    for (steps, phases) in rows {
        let mut layout = edited(&before, "add d, leave a, zone b=east").unwrap();
        (0..steps).for_each(|_| layout.advance(AT, |_| Vec::new()));
        assert!(layout.abort(AT));
        assert_eq!(finish(&mut layout), phases);
        assert_eq!(Layout { ended: Vec::new(), ..layout }, before);
    }
    let mut settled = edited(&before, "add d").unwrap();
    settled.enter(Phase::Settled, AT);
    assert!(!settled.abort(AT));
}

#[test]
fn a_replacement_gets_the_keys_of_the_replaced_member_and_nothing_else_moves() {
    let mut layout = edited(&layout(&["a", "b", "c", "d"], &["e"]), "replace b=e").unwrap();
    let forecast = layout.forecast(ReplicationFactor::of(3), None);
    assert_eq!(BTreeSet::from_iter(forecast.flows.keys().map(|(_, to)| *to)), [id("e")].into());
    assert_eq!(forecast.shares[&id("b")].0, forecast.shares[&id("e")].1);
    assert_eq!(finish(&mut layout), [Phase::Copy, Phase::Join, Phase::Switch, Phase::Settled]);
    invite(&mut layout, "b");
    assert_ne!(
        layout.member("b").unwrap().ring.seed,
        layout.member("e").unwrap().ring.seed,
        "the name is free, its tokens are not"
    );
}

#[test]
fn a_layout_in_any_phase_is_read_as_it_was_written_and_never_in_part() {
    let mut layout =
        edited(&layout(&["a", "b", "c"], &["d", "e"]), "replace b=d, add e, weight e=0.5, zone a=east")
            .unwrap();
    let edits = [Edit::Add("f".into()), Edit::Leave("a".into()), Edit::Weight("c".into(), 2.0)];
    layout = layout.with_queued(&edits, AT).unwrap();
    layout.clear_queue(AT, "aborted");
    layout = layout.with_queued(&edits, AT).unwrap();
    layout = layout
        .with_queued(&[Edit::Zone("a".into(), "z".into()), Edit::Replace("a".into(), "b".into())], AT)
        .unwrap();
    for version in 3..8 {
        let before = layout.clone();
        layout.advance(AT, |node| vec![crate::base::id::ActorId(node.0)]);
        layout.assign_versions(&before, version);
        let bytes = Metadata::first(layout.clone(), Catalog::default()).encode();
        assert_eq!(Metadata::read(&mut Reader::new(bytes.clone())).unwrap().layout, layout);
        assert!(
            (0..bytes.len()).all(|length| Metadata::read(&mut Reader::new(bytes.slice(..length))).is_err())
        );
    }
}

#[test]
fn the_queue_is_bounded_takes_no_loss_and_lets_no_change_pass_it() {
    let mut layout = edited(&layout(&["a", "b", "c"], &["d"]), "add d").unwrap();
    let weight = |weight| Edit::Weight("d".into(), f64::from(weight));
    assert!(layout.with_queued(&[Edit::Lose("a".into())], AT).unwrap_err().contains("without --queue"));
    assert!(layout.with_queued(&vec![weight(2); 129], AT).unwrap_err().contains("divide"));
    (2..10).for_each(|new| layout = layout.with_queued(&[weight(new)], AT).unwrap());
    assert!(layout.with_queued(&[weight(1)], AT).unwrap_err().contains("8 changes are queued"));
    assert_eq!(layout.projected().member("d").unwrap().ring.weight, 9.0);
    finish(&mut layout);
    assert!(edited(&layout, "weight a=2").unwrap_err().contains("--queue"));
}

/// A change moves at most 15% more than the minimum, which is the total share that members gain.
#[test]
fn a_member_that_comes_or_goes_moves_little_more_than_its_own_share() {
    for cluster in 0..40 {
        let names: Vec<String> = (0..5 + cluster % 9).map(|node| format!("c{cluster}n{node}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let founded = layout(&names[1..], &names[..1]);
        let mut layout = founded.edited(&[], AT, |_| None).unwrap_or(founded);
        finish(&mut layout);
        for edits in [format!("add {}", names[0]), format!("leave {}", names[1])] {
            let Forecast { shares, flows, .. } =
                edited(&layout, &edits).unwrap().forecast(ReplicationFactor::of(3), None);
            let least: f64 = shares.values().map(|(before, after)| (after - before).max(0.0)).sum();
            assert!(flows.values().sum::<f64>() <= 1.15 * least, "{names:?}: {edits}");
        }
    }
}

#[test]
fn a_change_without_edits_evens_the_shares_of_founders_once_and_a_replacement_trims_nobody() {
    let names: Vec<String> = (0..16).map(|node| format!("n{node}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let is_even = |layout: &Layout| layout.ring().loads().iter().all(|load| (load - 1.0).abs() <= 0.05);
    let founded = layout(&names, &["x"]);
    assert!(!is_even(&founded));
    let forecast = edited(&founded, "replace n0=x").unwrap().forecast(ReplicationFactor::of(3), None);
    let moved = forecast.shares[&id("n0")].0;
    assert_eq!(forecast.flows.values().sum::<f64>(), moved);
    assert!(forecast.flows.iter().all(|((_, to), share)| *to == id("x") && *share < moved / 3.0));

    assert_eq!(edited(&founded, "leave x").unwrap().forecast(ReplicationFactor::of(3), None).flows.len(), 0);

    let mut layout = founded.edited(&[], AT, |_| None).unwrap();
    layout.assign_versions(&founded, 3);
    let bytes = Metadata::first(layout.clone(), Catalog::default()).encode();
    assert_eq!(Metadata::read(&mut Reader::new(bytes)).unwrap().layout, layout);
    finish(&mut layout);
    assert!(is_even(&layout) && layout.members.iter().all(|it| it.ring.weight == 1.0 || it.name == "x"));
    assert!(layout.edited(&[], AT, |_| None).unwrap_err().contains("nothing would change"));
}

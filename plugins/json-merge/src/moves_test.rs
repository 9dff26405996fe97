//! Examples of moves. In the tables, `A` stands for `{'id':'a'}`, and `A(...)` for that with more members.

use merganser_plugin_sdk::testing::base;

use crate::lib_test::{self, merge};

fn check(rules: &str, rows: &str) {
    let mut text = rows.replace(')', "}");
    for letter in 'A'..='Z' {
        let open = format!("{{'id':'{}'", letter.to_ascii_lowercase());
        text = text.replace(&format!("{letter}("), &format!("{open},")).replace(letter, &format!("{open}}}"));
    }
    lib_test::check(rules, &text);
}

#[test]
fn moves_within_an_array_all_apply() {
    let rows = "[A,B,C,D,E] | [E,A,B,C,D] | [A,C,B,D,E] | [E,A,C,B,D] |
        [A,B,C,D,E,F] | [A,B,C,F,D,E] | [B,C,A,D,E,F] | [B,C,A,F,D,E] |
        [A,B,C,D] | [B,A,C,D] | [A,B,D,C] | [B,A,D,C] |
        [A,B,C] | [C,A,B] | [A,B,C,D] | [C,A,B,D] |
        [A,B] | [B,A] | [C,A,B,D] | [C,B,A,D] |
        [A,B] | [B,A] | [A,B('n':1)] | [B('n':1),A] |";
    check("", rows);
    check("'':'by-key:id'", rows);
    check(
        "",
        "['a','b','c','d'] | ['d','a','b','c'] | ['a','c','b','d'] | ['d','a','c','b'] |
         [1,2,3,4] | [4,1,2,3] | [1,3,2,4] | [4,1,3,2] |
         [9,0,0] | [0,9,0] | [0,0,9] | [0,0,9] | !",
    );
}

#[test]
fn two_moves_of_one_element_are_reported() {
    check(
        "",
        "[A,B,C,D,E,F,G] | [B,C,A,D,E,G,F] | [B,C,D,A,E,F,G] | [B,C,D,A,E,G,F] | !
         [A,B,C,D,E] | [B,C,A,E,D] | [B,C,A,D,E] | [B,C,A,E,D] | =
         [A,B] | [B,A] | [B,A,C] | [B,A,C] | =
         [A,B,C] | [C,A,B] | [A,C,B] | [C,A,B] | =
         [A,B,C,D] | [C,A,B,D] | [A,B,D,C] | [C,A,B,D] | !
         [A,B,C,D,E,F,G] | [G,F,E,D,C,B,A] | [F,D,B,G,E,C,A] | [F,D,B,G,E,C,A] | !
         {'x':[A],'y':[],'z':[]} | {'x':[],'y':[A('n':1)],'z':[]} | {'x':[],'y':[],'z':[A]} | {'x':[],'y':[],'z':[A('n':1)]} | !/z/0
         {'x':[A],'y':[B]} | {'x':[],'y':[A,B]} | {'x':[],'y':[B,A]} | {'x':[],'y':[B,A]} | !/y/1
         {'x':[A],'y':[]} | {'x':[],'y':[A]} | {'x':[B],'y':[A]} | {'x':[B],'y':[A]} | =/y/0
         {'x':[A,B,C]} | {'x':[B,C],'y':[A]} | {'x':[B,C,A]} | {'x':[B,C],'y':[A]} | !/x",
    );
    check(
        "'':'unresolved'",
        "[A,B,C,D] | [B,C,A,D] | [B,C,D,A] | conflict at '': both sides reordered the array
         {'x':[A]} | {'y':[A]} | {'z':[A]} | conflict at '/z/0': the moves of both sides exclude each other",
    );
}

#[test]
fn an_edit_follows_its_object() {
    check(
        "'':['unresolved','removal-unresolved'], '/y/*/hi':'max'",
        "{'x':[A],'y':[]} | {'x':[],'y':[A]} | {'x':[A('n':1)],'y':[]} | {'x':[],'y':[A('n':1)]} |
         {'x':[A]} | {'y':[A]} | {'x':[A('n':1)]} | {'y':[A('n':1)]} |
         {'x':[A]} | {'y':[A('hi':2)]} | {'x':[A('hi':1)]} | {'y':[A('hi':2)]} | !/y/0/hi
         [A,B] | [C('k':[A,B])] | [A,B('n':1)] | [C('k':[A,B('n':1)])] |
         [[A,B],[C]] | [[B],[C,A]] | [[A('n':1),B],[C]] | [[B],[C,A('n':1)]] |",
    );
    check(
        "'/*':'by-key:sku'",
        "{'x':[{'sku':1}]} | {'y':[{'sku':1}]} | {'x':[{'sku':1,'n':2}]} | {'y':[{'sku':1,'n':2}]} |",
    );
}

#[test]
fn a_move_against_a_removal_follows_the_rule() {
    let (within, between) = ("[A,B,C] | [C,A,B] | [A,B]", "{'x':[A]} | {'x':[],'y':[A]} | {'x':[]}");
    check("", &format!("{within} | [A,B] | ! \n {between} | {{'x':[],'y':[A]}} | !/y/0"));
    check("", "[A,B,C] | [C('n':1),A,B] | [A,B] | [C('n':1),A,B] | !/0");
    check("'/x':'removal-wins'", &format!("{between} | {{'x':[],'y':[]}} | !/y"));
    let reason = "one side moved the value, and the other removed it";
    check("'':'removal-unresolved'", &format!("{within} | conflict at '/0': {reason}"));
    check("'':'removal-unresolved'", &format!("{between} | conflict at '/y/0': {reason}"));
    check("", "['a','b','c'] | ['c','a','b'] | ['a','b'] | ['a','b'] | ! \n [A,B] | [B,A] | [A] | [A] | =");
}

#[test]
fn a_removed_column_takes_no_other_card() {
    let into = "{'x':[A],'y':[B]} | {'x':[],'y':[B,A]} | {'x':[A]}";
    check("", &format!("{into} | {{'x':[],'y':[B,A]}} | !/y"));
    check("'':'removal-wins'", &format!("{into} | {{'x':[A]}} | !/x/0"));
    check("'':'removal-wins'", "{'x':[A],'y':[]} | {'y':[A]} | {'x':[A]} | {'x':[A]} | !/x !/x/0");
    check(
        "",
        "{'x':[A,B],'y':[]} | {'x':[B],'y':[A]} | {'y':[]} | {'y':[A]} | !/y/0
         {'x':[A],'y':[]} | {'x':[],'y':[A]} | {'x':[A],'y':null} | {'x':[A],'y':null} | !/x/0",
    );
}

#[test]
fn a_cycle_undoes_the_earlier_move() {
    check(
        "",
        "[A('k':[]),B('k':[]),C] | [B('k':[A('k':[C])])] | [A('k':[B('k':[])]),C] | [A('k':[C,B('k':[])])] | !/0",
    );
}

#[test]
fn another_object_with_the_id_is_no_move() {
    check(
        "'':'removal-wins'",
        "{'users':[{'id':7,'name':'a'}]} | {'users':[],'posts':[{'id':6},{'id':7,'title':'t'}]} | {'users':[{'id':7,'name':'b'}]} | {'users':[],'posts':[{'id':6},{'id':7,'title':'t'}]} | !/users
         {'x':[A,B('t':1)],'y':[A]} | {'x':[A],'y':[A,B('t':2)]} | {'x':[A,B('t':3)],'y':[A]} | {'x':[A],'y':[A,B('t':2)]} | !/x
         {'x':[A,B]} | {'x':[A],'y':[A]} | {'x':[A('n':1)]} | {'x':[A('n':1)],'y':[A]} | =/x",
    );
}

#[test]
fn a_moved_and_edited_card_is_not_duplicated() {
    let rows = [
        // Its new column was empty.
        "{'x':[{'id':9,'t':'a'}]} | {'y':[{'id':9,'t':'b'}]} | {'z':[{'id':9,'t':'a'}]} | {'y':[],'z':[{'id':9,'t':'b'}]}",
        // It exchanged a member.
        "{'x':[A('t':'a','due':5)]} | {'y':[A('t':'a','end':6)]} | {'z':[A('t':'a','due':5)]} | {'y':[],'z':[A('t':'a','end':6)]}",
        // Another card has a copy.
        "{'w':[A],'x':[A,B,C]} | {'w':[A],'x':[A,B],'y':[C('n':1)]} | {'w':[A],'x':[A,B,C('n':2)]} | {'w':[A],'x':[A,B],'y':[C('n':2)]}",
        // Another card has the id of a column.
        "[A('k':[A,C]),B] | [A('k':[A]),B('k':[C('n':1)])] | [A('k':[A,C('n':2)]),B] | [A('k':[A]),B('k':[C('n':2)])]",
    ];
    check("", &rows.join("\n"));
}

#[test]
fn a_card_that_both_added_appears_once() {
    let apart = "{'x':[],'y':[]} | {'x':[A('t':5)],'y':[]} | {'x':[],'y':[A('t':5)]}";
    check("", &format!("{apart} | {{'x':[],'y':[A('t':5)]}} | !/y/0 =/y/0"));
    check(
        "'':'unresolved'",
        &format!("{apart} | conflict at '/y/0': the moves of both sides exclude each other"),
    );
    check(
        "",
        "{} | {'x':[A('t':5,'n':2)]} | {'y':[A('t':6)]} | {'x':[],'y':[A('t':6,'n':2)]} | !/y/0 !/y/0/t =/y/0/id
         [X('k':[B]),Y('k':[])] | [X('k':[B,A('t':5)]),Y('k':[])] | [X('k':[C,B]),Y('k':[A('t':5)])] | [X('k':[C,B]),Y('k':[A('t':5)])]
         {} | {'x':[A('k':[B('t':5)])]} | {'y':[A('k':[B('t':5)])]} | {'x':[],'y':[A('k':[B('t':5)])]}
         {} | {'x':[{'id':3,'t':5,'ok':false}]} | {'y':[{'id':3,'t':5,'ok':true}]} | {'x':[],'y':[{'id':3,'t':5,'ok':true}]}
         [{'id':1,'k':[]},{'id':2,'k':[]}] | [{'id':1,'k':[{'id':1,'t':5}]},{'id':2,'k':[]}] | [{'id':1,'k':[]},{'id':2,'k':[{'id':1,'t':5}]}] | [{'id':1,'k':[]},{'id':2,'k':[{'id':1,'t':5}]}]
         [B] | [A('t':5),B] | [B,A('t':5)] | [B,A('t':5)] | =/1",
    );
    check(
        "'/*':'by-key:sku'",
        "{} | {'x':[{'sku':1,'t':5}]} | {'y':[{'sku':1,'t':5}]} | {'x':[],'y':[{'sku':1,'t':5}]}",
    );
    check(
        "'':'removal-wins'",
        "{'x':[],'y':[]} | {'x':[A('t':5)]} | {'x':[],'y':[A('t':5)]} | {'x':[A('t':5)]}",
    );
}

#[test]
fn one_user_can_be_assigned_to_two_cards() {
    let rows = [
        // It is a bare reference.
        "[A,B] | [A('k':[U]),B] | [A,B('k':[U])] | [A('k':[U]),B('k':[U])] | !/1/k/0",
        // It is listed elsewhere.
        "{'all':[U('t':5)]} | {'all':[U('t':5)],'x':[U('t':5)]} | {'all':[U('t':5)],'y':[U('t':5)]} | {'all':[U('t':5)],'x':[U('t':5)],'y':[U('t':5)]} |",
        // Another user has two cards.
        "[A,B,C('k':[V]),D('k':[V])] | [A('k':[U('t':5)]),B,C('k':[V]),D('k':[V])] | [A,B('k':[U('t':5)]),C('k':[V]),D('k':[V])] | [A('k':[U('t':5)]),B('k':[U('t':5)]),C('k':[V]),D('k':[V])] | !/1/k/0",
        // Both cards are new.
        "[] | [A('k':[U('t':5)])] | [B('k':[U('t':5)])] | [A('k':[U('t':5)]),B('k':[U('t':5)])] | !/1/k/0",
    ];
    check("", &rows.join("\n"));
}

#[test]
fn two_objects_with_the_next_number_stay() {
    check(
        "",
        "{} | {'x':[{'id':3,'t':'a','s':'new'}]} | {'y':[{'id':3,'t':'b','s':'new'}]} | {'x':[{'id':3,'t':'a','s':'new'}],'y':[{'id':3,'t':'b','s':'new'}]} | !/y/0
         {} | {'x':[{'id':'c3','t':'a'}]} | {'y':[{'id':'c3','t':'b'}]} | {'x':[{'id':'c3','t':'a'}],'y':[{'id':'c3','t':'b'}]} | !/y/0
         {} | {'x':[{'id':3,'name':'a'}]} | {'y':[{'id':3,'t':'b'}]} | {'x':[{'id':3,'name':'a'}],'y':[{'id':3,'t':'b'}]} |",
    );
}

#[test]
fn another_shape_is_reported_as_a_guess() {
    check(
        "",
        "{'x':[A('s':'on','name':'n')],'y':[]} | {'x':[],'y':[A('s':'on','title':'t')]} | {'x':[A('s':'off','name':'n')],'y':[]} | {'x':[],'y':[A('s':'off','title':'t')]} | !/y/0",
    );
}

#[test]
fn plain_values_and_sets_are_not_followed() {
    check("", "{'x':['a']} | {'y':['a']} | {'z':['a']} | {'y':['a'],'z':['a']} | =/x");
    for rule in ["'/*':'set'", "'/*':'value'"] {
        check(rule, "{'x':[A]} | {'y':[A]} | {'z':[A]} | {'y':[A],'z':[A]} | =/x");
    }
}

#[test]
fn a_changed_column_does_not_move_its_cards() {
    check(
        "",
        "[{'t':1,'k':[A,B,C]}] | ['new',{'t':2,'k':[A,B,C]}] | [{'t':1,'k':[A,B]}] | ['new',{'t':2,'k':[A,B]}] | !/1
         {'x':[A('k':[B])]} | {'y':[A('k':[B])]} | {'x':[A('k':[])]} | {'y':[A('k':[])]} |",
    );
}

#[test]
fn guesses_are_reported() {
    let replaced = "[{'t':'milk','done':false}] | [{'t':'eggs','done':false}] | [{'t':'milk','done':true}]";
    check("", &format!("{replaced} | [{{'t':'eggs','done':true}}] | !/0"));
    let reason = "both sides changed an element that nothing identifies";
    check("'':'unresolved'", &format!("{replaced} | conflict at '/0': {reason}"));
    check(
        "",
        "['a','b','c'] | ['a','b','x'] | ['c','a','b'] | ['x','a','b'] | ! !/0
         {'x':[{'id':1,'t':'a'}]} | {'y':[B,{'id':1,'t':'b'}]} | {'x':[{'id':1,'t':'a','n':1}]} | {'y':[B,{'id':1,'t':'b','n':1}]} | !/y/1
         {'x':[A('t':1)]} | {'y':[A('t':1)]} | {'y':[A('u':1)]} | {'y':[A('u':1)]} | !/y/0 =/x",
    );
}

#[test]
fn moves_cannot_nest_too_deeply() {
    let deep =
        |id, inner: &str| format!(r#"{{"id":"{id}","k":{}{inner}{}}}"#, "[".repeat(50), "]".repeat(50));
    let [a, b, c] = ["a", "b", "c"].map(|id| deep(id, ""));
    let (earlier, later) = (format!("[{},{c}]", deep("a", &b)), format!("[{a},{}]", deep("b", &c)));
    assert!(merge("", base(format!("[{a},{b},{c}]")), &earlier, &later).ends_with("too deeply"));
}

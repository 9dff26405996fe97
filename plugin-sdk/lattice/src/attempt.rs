//! The interface `attempts`. It needs no export macro, so that a type cannot lose its guarantees by omitting one.

use std::cell::RefCell;

use merganser_plugin_sdk::Span;

/// What the node knows about one attempt to apply an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The writes to the key that are in the state but not in the operation's `seen`. Empty if `seen` names no write.
    pub unseen: Vec<Span>,
    /// Writes that precede the operation but have not reached this node, such as its client's own.
    pub missing: Vec<Span>,
    /// Whether an earlier attempt with the same id may be stored where this node cannot see it.
    pub is_retry: bool,
    /// Whether the state includes a fresh read of all the key's replicas, so that the ids of old operations may go.
    pub may_forget: bool,
}

thread_local! {
    static CURRENT: RefCell<Option<Attempt>> = const { RefCell::new(None) };
}

impl Attempt {
    /// Returns the attempt of the running `apply`. It is `None` in other calls, and on nodes before release 0.1.4.
    pub fn current() -> Option<Attempt> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Calls `apply` with this as the current attempt. A native test uses it in place of a node.
    pub fn run<T>(self, apply: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self));
        let result = apply();
        CURRENT.set(outer);
        result
    }
}

#[cfg(target_arch = "wasm32")]
#[allow(unreachable_pub)]
mod bindings {
    use super::{Attempt, CURRENT, Span};
    use exports::merganser::lattice::attempts;

    wit_bindgen::generate!({
        path: ["../wit", "../wit-lattice"],
        inline: "package merganser:sdk; world attempts-part { export merganser:lattice/attempts@1.0.0; }",
        world: "merganser:sdk/attempts-part",
        generate_all,
    });

    struct Exported;

    impl attempts::Guest for Exported {
        fn set_attempt(
            unseen: Vec<attempts::Span>,
            missing: Vec<attempts::Span>,
            is_retry: bool,
            may_forget: bool,
        ) {
            let span = |attempts::Span { actor, after, upto }| Span { actor, after, upto };
            CURRENT.set(Some(Attempt {
                unseen: unseen.into_iter().map(span).collect(),
                missing: missing.into_iter().map(span).collect(),
                is_retry,
                may_forget,
            }));
        }
    }

    export!(Exported);
}

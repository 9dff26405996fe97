//! A thread that makes plugin calls, and the thread that takes its place after the engine has failed on it.
//!
//! What a panic of the engine leaves behind goes with its thread. In: work. Out: a thread that does the work until it is over.
//! Absent: the calls themselves.

use crate::niceness;

/// What a worker does after one piece of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    GoOn,
    /// The engine has failed on this thread: another thread goes on.
    Replace,
    /// The node stops.
    End,
}

/// Does `work` again and again on a thread of this name.
pub(super) fn start(name: String, mut work: impl FnMut() -> Next + Send + 'static) -> std::io::Result<()> {
    let started = std::thread::Builder::new().name(name.clone()).spawn(move || {
        niceness::yield_to_others();
        let last = std::iter::repeat_with(&mut work).find(|next| *next != Next::GoOn);
        if last == Some(Next::Replace)
            && let Err(error) = start(name.clone(), work)
        {
            tracing::error!(%error, name, "plugin_worker_lost");
        }
    });
    started.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_on_which_the_engine_failed_makes_no_other_call_and_a_new_one_goes_on() {
        let (sender, threads) = std::sync::mpsc::channel();
        let mut steps = [Next::GoOn, Next::Replace, Next::GoOn, Next::End].into_iter();
        let work = move || {
            sender.send(std::thread::current().id()).unwrap();
            steps.next().unwrap()
        };
        start("plugin-0".into(), work).unwrap();
        let [first, second, third, fourth] = threads.iter().collect::<Vec<_>>()[..] else {
            panic!("four calls")
        };
        assert!(first == second && second != third && third == fourth);
    }
}

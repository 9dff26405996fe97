//! The `merganser-bench` binary. See the library crate for documentation.

fn main() -> anyhow::Result<()> {
    merganser_bench::main()
}

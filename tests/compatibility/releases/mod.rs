#[path = "7e2c27e/mod.rs"]
pub mod release_7e2c27e;
#[path = "f57b2aa/mod.rs"]
pub mod release_f57b2aa;

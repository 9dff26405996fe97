#[path = "0.1.0/mod.rs"]
pub mod release_0_1_0;
#[path = "0.1.1/mod.rs"]
pub mod release_0_1_1;
#[path = "0.1.2/mod.rs"]
pub mod release_0_1_2;
#[path = "0.1.3/mod.rs"]
pub mod release_0_1_3;

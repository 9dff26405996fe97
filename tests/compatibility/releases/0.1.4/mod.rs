#[path = "examples/src/lib.rs"]
pub mod examples;
#[path = "templates/lattice.rs"]
mod lattice_template;
#[path = "templates/resolver.rs"]
mod resolver_template;
#[path = "templates/three-way.rs"]
mod three_way_template;
#[path = "templates/replicated-type.rs"]
mod replicated_type_template;

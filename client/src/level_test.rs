//! Tests for the spellings of levels.

use super::*;

#[test]
fn levels_are_parsed_as_people_write_them() {
    for level in [Level::One, Level::Quorum, Level::Replicas(2), Level::LocalOne, Level::EachQuorum] {
        assert_eq!(level.to_string().parse(), Ok(level));
    }
    assert_eq!("local-Quorum".parse(), Ok(Level::LocalQuorum));
    for wrong in ["", "local", "0", "-1"] {
        assert!(wrong.parse::<Level>().unwrap_err().contains("LOCAL_QUORUM"), "{wrong}");
    }
}

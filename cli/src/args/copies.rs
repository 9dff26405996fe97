//! Parsers for numbers that are given for each datacenter, such as `eu=3,us=3`.

use merganser_client::proto::{Copies, KeyspaceCopies};
use merganser_core::base::ring::Datacenter;
use std::fmt;

/// A positive number for each of some distinct datacenters, in the order in which they were given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PerDatacenter(pub(crate) Vec<(Datacenter, u32)>);

impl PerDatacenter {
    pub(crate) fn to_proto(&self) -> Vec<Copies> {
        self.0.iter().map(|(datacenter, n)| Copies { datacenter: datacenter.to_string(), n: *n }).collect()
    }
}

impl fmt::Display for PerDatacenter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::output::copies_text(&self.to_proto()))
    }
}

/// Parses a list such as `eu=3,us=3`.
pub(crate) fn per_datacenter(text: &str) -> Result<PerDatacenter, String> {
    let mut list: Vec<(Datacenter, u32)> = Vec::new();
    for item in text.split(',') {
        let (name, number) =
            item.split_once('=').ok_or("expected DATACENTER=NUMBER, as in eu=3 or eu=3,us=3")?;
        let datacenter = name.trim().parse()?;
        if list.iter().any(|(earlier, _)| *earlier == datacenter) {
            return Err(format!("{datacenter} is listed twice"));
        }
        let number = match number.trim() {
            "0" => return Err(format!("leave {datacenter} out instead of giving it 0")),
            number => positive(number)?,
        };
        list.push((datacenter, number));
    }
    Ok(PerDatacenter(list))
}

/// Parses `carts:eu=3,us=3`, or `carts:5` for that number in each of the keyspace's datacenters.
pub(crate) fn keyspace_copies(text: &str) -> Result<KeyspaceCopies, String> {
    let (keyspace, copies) = text
        .split_once(':')
        .filter(|(keyspace, _)| !keyspace.trim().is_empty())
        .ok_or("expected a keyspace and its copies, as in carts:5 or carts:eu=3,us=3")?;
    let copies = match copies.contains(|c: char| c == '=' || c.is_alphabetic()) {
        true => per_datacenter(copies)?.to_proto(),
        false => vec![Copies { datacenter: String::new(), n: positive(copies.trim())? }],
    };
    Ok(KeyspaceCopies { keyspace: keyspace.trim().to_owned(), copies })
}

fn positive(text: &str) -> Result<u32, String> {
    text.parse().ok().filter(|number| *number > 0).ok_or_else(|| format!("{text:?} is not a positive number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_its_order_and_names_each_datacenter_once() {
        assert_eq!(per_datacenter("us=2, eu = 3").unwrap().to_string(), "us=2,eu=3");
        for (text, why) in [
            ("3", "DATACENTER=NUMBER"),
            ("eu=3,", "DATACENTER=NUMBER"),
            ("eu=3,eu=2", "eu is listed twice"),
            ("eu=0", "leave eu out"),
            ("eu=-1", "not a positive number"),
            ("eu=4294967296", "not a positive number"),
            ("EU=3", "a-z"),
            ("=3", "a-z"),
        ] {
            let error = per_datacenter(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn a_number_alone_names_no_datacenter() {
        let copies = |datacenter: &str, n| Copies { datacenter: datacenter.into(), n };
        let of_carts = |copies| Ok(KeyspaceCopies { keyspace: "carts".into(), copies });
        assert_eq!(keyspace_copies("carts:5"), of_carts(vec![copies("", 5)]));
        assert_eq!(keyspace_copies("carts:eu=3,us=1"), of_carts(vec![copies("eu", 3), copies("us", 1)]));
        for wrong in ["carts", "eu=3,us=3", ":5", "carts:", "carts:0", "carts:eu", "carts:5,eu=3"] {
            assert!(keyspace_copies(wrong).is_err(), "{wrong}");
        }
    }
}

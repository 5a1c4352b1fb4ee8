//! The weighted mix of operations in the load.

use std::fmt;
use std::str::FromStr;

/// Type of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// getData of a random znode.
    Get,
    /// setData of a random znode.
    Set,
    /// exists of a random znode.
    Exists,
    /// getChildren2 of one znode.
    Children,
    /// create of a new znode for this session.
    Create,
    /// delete of the oldest znode the session has created; a create if there is none.
    Delete,
    /// multi of setData, or of the operations in a profile.
    Multi,
}

impl Operation {
    pub(crate) const COUNT: usize = 7;
    pub(crate) const ALL: [Operation; Self::COUNT] = [
        Operation::Get,
        Operation::Set,
        Operation::Exists,
        Operation::Children,
        Operation::Create,
        Operation::Delete,
        Operation::Multi,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Operation::Get => "get",
            Operation::Set => "set",
            Operation::Exists => "exists",
            Operation::Children => "children",
            Operation::Create => "create",
            Operation::Delete => "delete",
            Operation::Multi => "multi",
        }
    }
}

/// Relative weights of the operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix {
    /// In the order of [`Operation::ALL`].
    weights: [u32; Operation::COUNT],
    total: u32,
}

impl Mix {
    /// Returns the operations that occur.
    pub(super) fn weights(&self) -> impl Iterator<Item = (Operation, u32)> {
        Operation::ALL.into_iter().zip(self.weights).filter(|&(_, weight)| weight > 0)
    }
}

impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut weights = [0; Operation::COUNT];
        if let Some((get, set)) = text.split_once('/') {
            let percent = |text: &str| text.parse::<u32>().map_err(|_| expected());
            (weights[Operation::Get as usize], weights[Operation::Set as usize]) =
                (percent(get)?, percent(set)?);
            if weights.iter().try_fold(0u32, |sum, &weight| sum.checked_add(weight)) != Some(100) {
                return Err("percentages must add up to 100".into());
            }
        } else {
            for part in text.split(',') {
                let (name, weight) = part.split_once('=').unwrap_or((part, "1"));
                let operation = Operation::ALL.into_iter().find(|operation| operation.name() == name);
                let weight = weight.parse().ok().filter(|weight| (1..=1_000_000).contains(weight));
                let (Some(operation), Some(weight)) = (operation, weight) else { return Err(expected()) };
                if std::mem::replace(&mut weights[operation as usize], weight) != 0 {
                    return Err(format!("{name} is listed twice"));
                }
            }
        }
        Ok(Mix { weights, total: weights.iter().sum() })
    }
}

fn expected() -> String {
    let names = Operation::ALL.map(Operation::name).join(", ");
    format!("expected OPERATION=WEIGHT,... of {names}, or percentages of get and set such as 90/10")
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<_> = self.weights().collect();
        match all[..] {
            [(only, _)] => f.write_str(only.name()),
            [(Operation::Get, get), (Operation::Set, set)] if self.total == 100 => write!(f, "{get}/{set}"),
            _ => {
                let parts: Vec<_> =
                    all.iter().map(|(operation, weight)| format!("{}={weight}", operation.name())).collect();
                f.write_str(&parts.join(","))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_has_its_weight() {
        for (text, expected) in [
            ("get", vec![(Operation::Get, 1)]),
            ("90/10", vec![(Operation::Get, 90), (Operation::Set, 10)]),
            ("create,delete", vec![(Operation::Create, 1), (Operation::Delete, 1)]),
            (
                "multi=3,exists=2,children=5",
                vec![(Operation::Exists, 2), (Operation::Children, 5), (Operation::Multi, 3)],
            ),
        ] {
            let mix: Mix = text.parse().unwrap();
            assert_eq!(mix.weights().collect::<Vec<_>>(), expected, "{text}");
        }
    }

    #[test]
    fn display_and_parse_round_trip() {
        for (text, shown) in [
            ("get=7", "get"),
            ("get=90,set=10", "90/10"),
            ("delete,create", "create=1,delete=1"),
            ("set=1,get=2", "get=2,set=1"),
        ] {
            let mix: Mix = text.parse().unwrap();
            assert_eq!(mix.to_string(), shown);
            assert_eq!(shown.parse::<Mix>().unwrap().to_string(), shown);
        }
    }

    #[test]
    fn invalid_input_is_rejected() {
        for bad in [
            "",
            "100",
            "50/51",
            "50/40",
            "1/2/97",
            "a/b",
            "4294967295/101",
            "get=0",
            "get,get",
            "put",
            "get=",
            "get=x",
            "get,",
            "get=4294967295,set=4294967295",
        ] {
            assert!(bad.parse::<Mix>().is_err(), "{bad}");
        }
    }
}

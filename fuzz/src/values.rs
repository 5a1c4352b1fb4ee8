//! Booleans, sizes, durations, times and server lists. The target `config` covers properties files.

use std::time::Duration;

use ostler_client::ConnectString;
use ostler_values::{Unit, boolean, duration, moment, size};

const NOW_MS: i64 = 1_797_732_600_000;

/// The input is a text for every parser. Surrounding spaces must not change a result, and a value that is printed must
/// read back.
pub fn values(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let all = |text: &str| {
        (
            boolean::parse(text),
            size::parse(text, 1 << 20),
            duration::parse(text, Duration::from_secs(3_600)),
            [Unit::Bytes, Unit::Milliseconds, Unit::Days].map(|unit| unit.count(text)),
            moment::parse(text, NOW_MS),
            text.parse::<ConnectString>(),
        )
    };
    let results = all(text);
    assert_eq!(all(&format!(" {text}\t")), results);
    let (_, size, duration, _, moment, list) = results;
    if let Ok(bytes) = size {
        assert_eq!(size::parse(&format!("{bytes}B"), 1 << 20), Ok(bytes));
    }
    if let Ok(time) = duration {
        let text = format!("{}s {}ns", time.as_secs(), time.subsec_nanos());
        assert_eq!(duration::parse(&text, Duration::ZERO), Ok(time));
    }
    if let Ok(moment) = moment {
        assert!((0..moment::DAY_MS).contains(&(moment.last_ms() - moment.ms)));
    }
    if let Ok(list) = list {
        let servers: Vec<String> = list.servers.iter().map(ToString::to_string).collect();
        assert_eq!(format!("zk://{}{}", servers.join(", "), list.chroot).parse(), Ok(list));
    }
}

//! Accepts zkCli's startup options, so that existing scripts only need a different program name.

use std::ffi::OsString;

/// Translates zkCli's options in an `ostler shell` command line into ours.
///
/// Only options before CONNECT or the command are translated: a later `-r` belongs to the command.
pub fn with_zkcli_options(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut given = arguments.into_iter();
    let mut ours: Vec<OsString> = given.by_ref().take(2).collect();
    if ours.get(1).is_none_or(|command| command != "shell") {
        ours.extend(given);
        return ours;
    }
    while let Some(word) = given.next() {
        match word.to_str() {
            Some("-server" | "-timeout" | "-client-configuration") => {
                let mut option = OsString::from("-");
                option.push(word);
                ours.push(option);
                ours.extend(given.next());
            }
            Some("-D") => ours.extend([word].into_iter().chain(given.next())),
            Some(option) if option.starts_with("-D") => ours.push(word),
            Some("-r") => ours.push("--read-only".into()),
            // The shell always waits for a connection.
            Some("-waitforconnection") => {}
            _ => {
                ours.push(word);
                break;
            }
        }
    }
    ours.extend(given);
    ours
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> String {
        let words = with_zkcli_options(line.split(' ').map(OsString::from));
        words.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn options_of_zkcli_are_those_of_the_shell() {
        assert_eq!(
            translated("ostler shell -server zk1:2181,zk2/a ls -R /"),
            "ostler shell --server zk1:2181,zk2/a ls -R /"
        );
        assert_eq!(
            translated("ostler shell -timeout 5000 -r -waitforconnection -server zk1 get /a"),
            "ostler shell --timeout 5000 --read-only --server zk1 get /a"
        );
        // Clap reports the missing value.
        assert_eq!(translated("ostler shell -server"), "ostler shell --server");
    }

    #[test]
    fn command_options_are_not_translated() {
        for line in [
            "ostler",
            "ostler shell",
            "ostler shell zk1 reconfig -r",
            "ostler shell ls -server",
            "ostler top -r",
        ] {
            assert_eq!(translated(line), line);
        }
    }
}

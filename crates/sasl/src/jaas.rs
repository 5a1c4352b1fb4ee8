//! Parser for JAAS files, which hold the login configuration of Java programs and the users of a ZooKeeper server.
//!
//! ```
//! use ostler_sasl::jaas::JaasFile;
//!
//! let text = r#"
//!     Server {
//!         org.apache.zookeeper.server.auth.DigestLoginModule required
//!         user_super="adminsecret"
//!         user_bob="bobsecret";
//!     };
//! "#;
//! let file = JaasFile::parse(text, &|_property| None)?;
//! let module = &file.section("Server").unwrap().modules[0];
//! assert_eq!(module.option("user_bob"), Some("bobsecret"));
//! # Ok::<(), ostler_sasl::jaas::JaasError>(())
//! ```
//!
//! Every file that Java accepts is parsed the same way ([`Configuration`]). For files that Java rejects, the error
//! explains the fix. Errors never include values, which may be passwords.
//!
//! [`Configuration`]: https://docs.oracle.com/en/java/javase/17/docs/api/java.base/javax/security/auth/login/Configuration.html

mod tokens;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};

use ostler_values::jvm_flags::expand;
use tokens::{Token, Tokens};

/// Size limit, far above any real JAAS file.
const MAX_BYTES: u64 = 1 << 20;

/// Reads the text of a JAAS file, for [`JaasFile::parse`].
///
/// # Errors
/// If the file cannot be read, is neither UTF-8 nor UTF-16, or is larger than 1 MiB.
pub fn text(file: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if file.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is larger than 1 MiB"));
    }
    ostler_values::text::decode_strictly(&bytes)
}

/// The sections of a file.
#[derive(Clone, Debug, Default)]
pub struct JaasFile {
    sections: Vec<Section>,
}

/// A section: the text between `Name {` and `};`.
#[derive(Clone, Debug)]
pub struct Section {
    /// Such as `Server` or `Client`.
    pub name: String,
    /// Login modules. There is usually exactly one.
    pub modules: Vec<Module>,
}

/// A login module: a Java class and its options, terminated by `;`.
#[derive(Clone)]
pub struct Module {
    /// Fully qualified class name.
    pub class: String,
    options: BTreeMap<String, String>,
    /// The names that occur again, with another value.
    repeated: Vec<String>,
}

/// A syntax error in a JAAS file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct JaasError {
    /// Line number, starting at 1.
    pub line: usize,
    problem: String,
}

impl JaasError {
    fn new(line: usize, problem: impl Into<String>) -> JaasError {
        JaasError { line, problem: problem.into() }
    }
}

impl JaasFile {
    /// Parses `text`. `property` returns the value of a system property, which the file references as `${name}`.
    pub fn parse(text: &str, property: &dyn Fn(&str) -> Option<String>) -> Result<JaasFile, JaasError> {
        // Windows editors prepend a byte order mark.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut parser = Parser { tokens: Tokens::new(text), property };
        let mut sections: Vec<Section> = Vec::new();
        while let (line, Some(token)) = parser.tokens.next()? {
            let Token::Text(name) = token else {
                return Err(JaasError::new(
                    line,
                    "a section must begin with its name, such as Server or Client",
                ));
            };
            let section = parser.section(name)?;
            if sections.iter().any(|earlier| earlier.name == section.name) {
                let problem = format!("duplicate section {:?}: merge the two", section.name);
                return Err(JaasError::new(line, problem));
            }
            sections.push(section);
        }
        Ok(JaasFile { sections })
    }

    /// Returns the section with this case-sensitive name. An empty section is treated as missing, as in Java.
    pub fn section(&self, name: &str) -> Option<&Section> {
        self.sections.iter().find(|section| section.name == name && !section.modules.is_empty())
    }

    /// Returns the [warnings](Section::warnings) of all sections.
    #[doc(hidden)]
    pub fn warnings(&self) -> Vec<String> {
        self.sections.iter().flat_map(Section::warnings).collect()
    }

    pub fn section_names(&self) -> impl Iterator<Item = &str> {
        self.sections.iter().map(|section| section.name.as_str())
    }

    /// Whether the file contains a password. Kerberos keeps its secrets in other files.
    pub fn has_passwords(&self) -> bool {
        let mut options = self.sections.iter().flat_map(|section| &section.modules).flat_map(Module::options);
        options.any(|(name, _)| name == "password" || name.starts_with("user_"))
    }

    /// Lists the section names, for the error message about a missing section.
    pub fn sections_found(&self) -> String {
        let names: Vec<_> = self.section_names().map(|name| format!("{name:?}")).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    }
}

impl Section {
    /// Describes the passwords that Java accepts, but that are probably mistakes.
    #[doc(hidden)]
    pub fn warnings(&self) -> Vec<String> {
        let is_password =
            |name: &str| name == "password" || name.starts_with("user_") || name.starts_with("old_user_");
        let (mut warnings, mut seen) = (Vec::new(), BTreeMap::new());
        for module in &self.modules {
            for (name, value) in module.options().filter(|(name, _)| is_password(name)) {
                let subject = format!("{name:?} in section {:?}", self.name);
                let is_changed = seen.insert(name, value).is_some_and(|before| before != value);
                if is_changed || module.repeated.iter().any(|it| it == name) {
                    warnings.push(format!("{subject} occurs twice, and only the last counts; remove one"));
                }
                if value.is_empty() {
                    warnings.push(format!("{subject} has an empty password; set one, or remove it"));
                }
            }
        }
        warnings
    }
}

impl Module {
    /// Returns the value of the option with this case-sensitive name.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// All options with their values, ordered by name.
    pub fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Omits the values, which may be passwords.
impl fmt::Debug for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&String> = self.options.keys().collect();
        f.debug_struct("Module").field("class", &self.class).field("options", &names).finish()
    }
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    property: &'a dyn Fn(&str) -> Option<String>,
}

impl Parser<'_> {
    /// Parses the rest of a section after its name. Errors omit the name, because text outside a section may be
    /// anything.
    fn section(&mut self, name: String) -> Result<Section, JaasError> {
        self.expect(Token::Open, "put { between the name of the section and its login module")?;
        let mut modules = Vec::new();
        loop {
            match self.tokens.next()? {
                (_, Some(Token::Text(class))) => modules.push(self.module(class)?),
                (_, Some(Token::Close)) => break,
                (line, _) => {
                    return Err(JaasError::new(
                        line,
                        "expected the class of a login module, or }; to close the section",
                    ));
                }
            }
        }
        self.expect(Token::Semicolon, "put a semicolon after the } that ends the section")?;
        Ok(Section { name, modules })
    }

    /// Parses the rest of a module after its class name.
    fn module(&mut self, class: String) -> Result<Module, JaasError> {
        const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
        match self.tokens.next()? {
            (_, Some(Token::Text(flag))) if FLAGS.iter().any(|known| flag.eq_ignore_ascii_case(known)) => {}
            (line, _) => {
                return Err(JaasError::new(
                    line,
                    "put 'required' between the login module's class and its options",
                ));
            }
        }
        let (mut options, mut repeated) = (BTreeMap::new(), Vec::new());
        loop {
            match self.tokens.next()? {
                (_, Some(Token::Text(option))) => {
                    let value = self.value(&option)?;
                    let is_changed =
                        options.insert(option.clone(), value.clone()).is_some_and(|before| before != value);
                    repeated.extend(is_changed.then_some(option));
                }
                (_, Some(Token::Semicolon)) => return Ok(Module { class, options, repeated }),
                (line, Some(Token::Close) | None) => {
                    return Err(JaasError::new(
                        line,
                        "put a semicolon after the last option of the login module",
                    ));
                }
                (line, _) => {
                    return Err(JaasError::new(
                        line,
                        "an option is written name=\"value\", without spaces in the name",
                    ));
                }
            }
        }
    }

    /// Parses `=` and the value after an option's name.
    fn value(&mut self, option: &str) -> Result<String, JaasError> {
        // The error omits the name: without '=' it may be the second half of a password.
        self.expect(
            Token::Equals,
            "an option is written name=\"value\"; a value with spaces needs the quotes",
        )?;
        match self.tokens.next()? {
            (line, Some(Token::Text(value))) => expand(&value, self.property).ok_or_else(|| {
                let problem = format!("the value of {option:?} names a system property that is not set: set it with -D, or write the value itself");
                JaasError::new(line, problem)
            }),
            (line, _) => Err(JaasError::new(line, format!("{option:?} has no value: write {option}=\"value\""))),
        }
    }

    fn expect(&mut self, expected: Token, problem: &str) -> Result<(), JaasError> {
        let (line, found) = self.tokens.next()?;
        if found == Some(expected) { Ok(()) } else { Err(JaasError::new(line, problem)) }
    }
}

#[cfg(test)]
mod tests;

//! Reads the users of a JAAS file: `user_NAME="PASSWORD"` in its section `Server`, as ZooKeeper's
//! `DigestLoginModule` has them.
//!
//! Java's own rules hold for words, quotes and comments; beyond them, numbers without quotes and
//! comments with `#` are accepted.

use std::collections::BTreeMap;

/// The section with the users.
const SECTION: &str = "Server";
/// Precedes the name of each user.
const PREFIX: &str = "user_";

/// Why a JAAS file has no users.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    /// It does not follow the grammar.
    #[error("line {line}: expected {expected}, found {found}")]
    Syntax {
        /// The line, from 1.
        line: usize,
        /// What belongs there.
        expected: &'static str,
        /// What is there.
        found: String,
    },
    /// A value refers to a system property.
    #[error("line {line}: {value} refers to a property of the JVM; write the password itself")]
    Property {
        /// The line.
        line: usize,
        /// The reference.
        value: String,
    },
    /// It has no section for servers.
    #[error(
        "no section named {SECTION} (found: {0}); name the section of the ensemble's servers so"
    )]
    NoSection(String),
    /// The section has no users.
    #[error(
        "section {SECTION} has no users; add {PREFIX}NAME=\"PASSWORD\" to its DigestLoginModule"
    )]
    NoUsers,
    /// The section is for Kerberos.
    #[error(
        "section {SECTION} has no users but a Krb5LoginModule, and Kerberos is not supported; use \
         a DigestLoginModule with {PREFIX}NAME=\"PASSWORD\""
    )]
    Kerberos,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Word(String),
    Sign(char),
    End,
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            // Never the text, which can be a password.
            Self::Word(_) => f.write_str("a name or value"),
            Self::Sign(sign) => write!(f, "{sign:?}"),
            Self::End => f.write_str("the end of the file"),
        }
    }
}

struct Tokens<'t> {
    rest: std::iter::Peekable<std::str::Chars<'t>>,
    line: usize,
}

impl Tokens<'_> {
    fn char(&mut self) -> Option<char> {
        let next = self.rest.next();
        self.line += usize::from(next == Some('\n'));
        next
    }

    fn skip_line(&mut self) {
        while self.rest.peek().is_some_and(|next| *next != '\n') {
            self.char();
        }
    }

    fn next(&mut self) -> Result<Token, JaasError> {
        loop {
            let Some(first) = self.char() else { return Ok(Token::End) };
            match first {
                '#' => self.skip_line(),
                '/' if self.rest.peek() == Some(&'*') => {
                    self.char();
                    let mut before = ' ';
                    while let Some(next) = self.char() {
                        if (before, next) == ('*', '/') {
                            break;
                        }
                        before = next;
                    }
                }
                '/' => self.skip_line(),
                quote @ ('"' | '\'') => return self.quoted(quote),
                space if space <= ' ' => {}
                first if is_word(first) => {
                    let mut word = String::from(first);
                    while let Some(next) = self.rest.next_if(|next| is_word(*next)) {
                        word.push(next);
                    }
                    return Ok(Token::Word(word));
                }
                sign => return Ok(Token::Sign(sign)),
            }
        }
    }

    fn quoted(&mut self, quote: char) -> Result<Token, JaasError> {
        let mut word = String::new();
        let line = self.line;
        loop {
            match self.char() {
                Some(end) if end == quote => return Ok(Token::Word(word)),
                Some('\\') => word.extend(self.escaped()),
                None | Some('\n') => {
                    let expected = "a closing quote";
                    let found = "the end of the line".to_owned();
                    return Err(JaasError::Syntax { line, expected, found });
                }
                Some(next) => word.push(next),
            }
        }
    }

    /// The character that stands for the ones behind a backslash.
    fn escaped(&mut self) -> Option<char> {
        let first = self.char()?;
        Some(match first {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            '0'..='7' => {
                let max = if first <= '3' { 3 } else { 2 };
                let mut code = first.to_digit(8)?;
                for _ in 1..max {
                    let Some(next) = self.rest.next_if(|next| next.is_digit(8)) else { break };
                    code = code * 8 + next.to_digit(8)?;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }

    fn word(&mut self, expected: &'static str) -> Result<String, JaasError> {
        match self.next()? {
            Token::Word(word) => Ok(word),
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn sign(&mut self, sign: char, expected: &'static str) -> Result<(), JaasError> {
        match self.next()? {
            Token::Sign(found) if found == sign => Ok(()),
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn unexpected(&self, expected: &'static str, found: &Token) -> JaasError {
        JaasError::Syntax { line: self.line, expected, found: found.to_string() }
    }
}

fn is_word(next: char) -> bool {
    next.is_ascii_alphanumeric() || "$_-*.".contains(next) || next >= '\u{a0}'
}

/// The contents of a section.
#[derive(Debug, Default)]
struct JaasSection {
    users: BTreeMap<String, String>,
    has_kerberos: bool,
}

/// The users of the section `Server`, with their passwords.
pub(super) fn server_users(text: &str) -> Result<BTreeMap<String, String>, JaasError> {
    let mut tokens = Tokens { rest: text.chars().peekable(), line: 1 };
    let mut sections = BTreeMap::new();
    loop {
        match tokens.next()? {
            Token::End => break,
            Token::Word(name) => {
                let section = section(&mut tokens)?;
                sections.entry(name).or_insert(section);
            }
            other => return Err(tokens.unexpected("the name of a section", &other)),
        }
    }
    let Some(section) = sections.remove(SECTION) else {
        let names: Vec<String> = sections.into_keys().collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        return Err(JaasError::NoSection(names));
    };
    match section.users.is_empty() {
        true if section.has_kerberos => Err(JaasError::Kerberos),
        true => Err(JaasError::NoUsers),
        false => Ok(section.users),
    }
}

/// `{ MODULE FLAG KEY=VALUE … ; … };`
fn section(tokens: &mut Tokens<'_>) -> Result<JaasSection, JaasError> {
    let mut section = JaasSection::default();
    tokens.sign('{', "{ after the section's name")?;
    loop {
        match tokens.next()? {
            Token::Word(module) => section.has_kerberos |= module.ends_with("Krb5LoginModule"),
            Token::Sign('}') => break,
            other => return Err(tokens.unexpected("a login module or }", &other)),
        }
        tokens.word("required, requisite, sufficient or optional")?;
        loop {
            let key = match tokens.next()? {
                Token::Word(key) => key,
                Token::Sign(';') => break,
                other => {
                    return Err(tokens.unexpected("KEY=VALUE, or ; after the last one", &other));
                }
            };
            tokens.sign('=', "= after the key")?;
            let value = tokens.word("a value in quotes")?;
            if let Some(user) = key.strip_prefix(PREFIX) {
                if let Some(at) = value.find("${") {
                    let value = value[at..].split_inclusive('}').next().unwrap_or_default();
                    let line = tokens.line;
                    let value = value.to_owned();
                    return Err(JaasError::Property { line, value });
                }
                section.users.insert(user.to_owned(), value);
            }
        }
    }
    tokens.sign(';', "; after }")?;
    Ok(section)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(text: &str) -> Vec<(String, String)> {
        server_users(text).unwrap().into_iter().collect()
    }

    fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
        expected.iter().map(|(name, word)| ((*name).to_owned(), (*word).to_owned())).collect()
    }

    #[test]
    fn files_are_read_as_people_have_them() {
        let text = r#"
/** For the ensemble's servers **/
QuorumServer {
       org.apache.zookeeper.server.auth.DigestLoginModule required
       user_quorum="other";
};
Server {
       org.apache.zookeeper.server.auth.DigestLoginModule required
       user_super="admin-secret" // the operators
       user_solr="a \"b\" \\ \101 {;}"
       # user_old="gone"
       "user_kafka/host@REALM"='x y' user_n=123;
};
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="solr" password="p"; };
"#;
        let expected = [
            ("kafka/host@REALM", "x y"),
            ("n", "123"),
            ("solr", "a \"b\" \\ A {;}"),
            ("super", "admin-secret"),
        ];
        assert_eq!(users(text), pairs(&expected));
        // Kerberos beside it, in one line and with another end of lines.
        let text = "Server { com.sun.security.auth.module.Krb5LoginModule required\r\n \
                    keyTab=\"/etc/zk.keytab\";\r\n x.DigestLoginModule required user_b=\"\u{e4}\"; };";
        assert_eq!(users(text), pairs(&[("b", "\u{e4}")]));
    }

    #[test]
    fn what_is_wrong_is_said_with_its_place_and_without_passwords() {
        for (text, says) in [
            ("", "no section named Server (found: none)"),
            ("Client { M required; };", "(found: Client)"),
            ("Server { M required username=\"x\"; };", "has no users; add user_NAME"),
            ("Server { a.b.Krb5LoginModule required useKeyTab=true; };", "Kerberos"),
            ("Server {\n M required\n user_b=\"sesame\"\n};", "line 4: expected KEY=VALUE, or ;"),
            ("Server {\n M required\n user_b \"sesame\";};", "line 3: expected = after the key"),
            ("Server {\n M required user_b=\"sesame;\n};", "line 2: expected a closing quote"),
            ("Server { M required user_b=\"sesame\"; }", "expected ; after }, found the end"),
            ("Server { M required user_b=\"sesame${x.y}\"; };", "line 1: ${x.y} refers to"),
            ("Server { M required user_b=", "expected a value in quotes, found the end"),
            ("{", "line 1: expected the name of a section, found '{'"),
        ] {
            let error = server_users(text).unwrap_err().to_string();
            assert!(error.contains(says) && !error.contains("sesame"), "{text}: {error}");
        }
    }
}

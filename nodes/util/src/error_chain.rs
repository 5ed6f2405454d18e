//! Errors in logs and messages.

use std::error::Error;

/// An error and its causes on one line. A cause that the line already contains is left out.
pub fn error_chain(error: &dyn Error) -> String {
    let mut line = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let text = cause.to_string();
        if !line.contains(&text) {
            line = format!("{line}: {text}");
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    #[derive(Debug)]
    struct Failure(&'static str, Option<Box<Self>>);

    impl fmt::Display for Failure {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Failure {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(self.1.as_deref()?)
        }
    }

    #[test]
    fn each_cause_is_printed_once() {
        let refused = Failure("refused", None);
        let connect = Failure("connect: refused", Some(refused.into()));
        let pull = Failure("pull", Some(connect.into()));
        assert_eq!(error_chain(&pull), "pull: connect: refused");
    }
}

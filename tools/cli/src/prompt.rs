//! Questions on the terminal before something is removed.

use std::io::{self, Write};

use crate::exit;

/// Asks a question on stderr; returns whether the next line of stdin begins with `y`. The end of stdin is a no.
pub async fn confirm(question: String) -> io::Result<bool> {
    let ask = move || {
        exit::print_part(format_args!("{question} [y/N] "));
        io::stderr().flush()?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        Ok(is_yes(&answer))
    };
    // A blocked read of stdin must not keep Ctrl-C from ending the command.
    tokio::task::spawn_blocking(ask).await.map_err(io::Error::other)?
}

fn is_yes(answer: &str) -> bool {
    answer.trim_start().starts_with(['y', 'Y'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_is_a_yes() {
        assert!(is_yes("y\n") && is_yes(" Yes\n"));
        assert!(!is_yes("\n") && !is_yes("") && !is_yes("no\n") && !is_yes("/x\n"));
    }
}

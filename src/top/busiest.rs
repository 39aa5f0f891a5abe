//! The lists of the busiest users and clients.

use cairn_cli::quoting::one_line;
use cairn_engine::fs::{TrafficCounts, TrafficList};

use crate::commands::sessions::Description;
use crate::commands::traffic::{cells, limit_text, name_of, users_of};
use crate::names::Names;

/// Lines about those who have done something in the last seconds, the busiest first.
#[derive(Debug, Clone, Default)]
pub struct Busiest {
    /// One for each user.
    pub users: Vec<String>,
    /// One for each client.
    pub clients: Vec<String>,
}

impl Busiest {
    /// Formats what the leader has listed.
    pub fn of(list: &TrafficList, names: &mut Names) -> Busiest {
        let is_busy = |rates: Option<TrafficCounts>| rates.unwrap_or_default() != TrafficCounts::default();
        let mut busiest = Busiest::default();
        for user in list.users.iter().filter(|user| is_busy(user.per_second)) {
            let name = one_line(&name_of(user, names));
            busiest.users.push(row(&name, cells(user.per_second), &limit_text(user.limit)));
        }
        for client in list.clients.iter().filter(|client| is_busy(client.per_second)) {
            let Description { program, host, pid, .. } = Description::parse(&client.client);
            let name = one_line(format!("{program} {host}:{pid}").trim_end_matches([' ', ':']));
            busiest.clients.push(row(&name, cells(client.per_second), &users_of(client, list, names)));
        }
        busiest
    }

    /// Returns both lists with their headers.
    pub fn lists(&self) -> [(String, &[String]); 2] {
        let header = |first, last| row(first, ["REQUESTS/s", "READ/s", "WRITE/s"].map(String::from), last);
        [(header("USER", "LIMIT"), &self.users), (header("CLIENT", "USERS"), &self.clients)]
    }
}

fn row(name: &str, [requests, read, written]: [String; 3], last: &str) -> String {
    format!("{name:<27.27} {requests:>10} {read:>10} {written:>10}  {last}")
}

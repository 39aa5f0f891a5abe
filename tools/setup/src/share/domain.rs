//! The membership of this machine in an Active Directory domain.
//!
//! The join and winbind belong to the machine's own `smb.conf`. The server of the shares uses the same account and the same
//! winbind, so it only needs the settings that say who the machine and its users are.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use super::table::HEADER;
use super::{programs, samba};

const MACHINE_CONFIG: &str = "/etc/samba/smb.conf";

/// The beginnings of the parameters that are copied.
const KEYS: [&str; 12] = [
    "allow trusted domains",
    "dedicated keytab file",
    "idmap config",
    "kerberos ",
    "netbios name",
    "password server",
    "realm",
    "security",
    "template ",
    "username map",
    "winbind ",
    "workgroup",
];

/// Returns the settings for the server of the shares, if the machine is a member of a domain. Fails if that is not certain.
pub fn settings() -> Result<Option<String>> {
    if !Path::new(MACHINE_CONFIG).exists() {
        return Ok(None);
    }

    let global = samba::global_section(Path::new(MACHINE_CONFIG))?;

    // A member without winbind would refuse the users who have passwords on this machine, too.
    let settings = member_settings(&global);
    if settings.is_some() && !winbind_answers() {
        bail!("winbind does not answer; start it, and repeat this command");
    }
    Ok(settings)
}

/// Whether winbind runs. This waits for as long as it hangs.
pub fn winbind_answers() -> bool {
    programs::run(Command::new("wbinfo").arg("--ping")).is_ok()
}

fn member_settings(global: &str) -> Option<String> {
    let lines = Vec::from_iter(global.lines().map(str::trim));
    if !lines.iter().any(|line| line.eq_ignore_ascii_case("security = ads")) {
        return None;
    }

    let copied = lines.iter().filter(|line| KEYS.iter().any(|key| line.starts_with(key)));
    let copied = String::from_iter(copied.map(|line| format!("{line}\n")));
    Some(format!("{HEADER}server role = member server\n{copied}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_identity_of_a_member_is_copied() {
        let standalone = "[global]\n\tmap to guest = Bad User\n\tworkgroup = LAB\n";
        assert_eq!(member_settings(standalone), None);

        let member = format!("{standalone}\tsecurity = ADS\n\tidmap config lab : backend = rid\n");
        let copied = "workgroup = LAB\nsecurity = ADS\nidmap config lab : backend = rid\n";
        assert_eq!(member_settings(&member), Some(format!("{HEADER}server role = member server\n{copied}")));
    }
}

//! What `conclaved setup` prints: the new secrets, the trade-offs and the next steps.

use std::io::{IsTerminal as _, stdout};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_runtime::commands::key_output::print;
use conclave_runtime::config::{Destination, NodeConfig, Seal};
use conclave_runtime::tls::{api_ca_file, canonical_domain};
use serde_json::{Value, json};

use crate::adoption::Adoption;
use crate::cluster::Created;
use crate::configure::MAIN_FILE;
use crate::invitation::Invitation;
use crate::layout::Layout;
use crate::terminal::{Terminal, quoted, read_line};

#[derive(Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    #[default]
    #[value(alias = "table")]
    Text,
    Json,
}

pub(crate) struct Report<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) config: &'a NodeConfig,
    pub(crate) format: Format,
}

impl Report<'_> {
    pub(crate) fn created(&self, created: &Created, terminal: Terminal) -> anyhow::Result<()> {
        let Created { shares, threshold, invitation, join_code, safeguards } = created;
        let Invitation { name, link, expire_time } = invitation;
        let shares = Vec::from_iter(shares.iter().map(|share| STANDARD.encode(share)));
        if self.format == Format::Json {
            eprintln!("{}\n{DOCTOR}", self.seal_advice());
            return self.print_json(json!({
                "changed": true, "shares": shares, "threshold": threshold, "link": link,
                "expire_time": expire_time, "join_code": join_code.text(),
                "safeguards": safeguards,
            }));
        }
        if *safeguards {
            print("\nSafeguards are on. `conclave operator safeguards` lists their effects.\n")?;
        }
        let kind = if self.needs_shares() { "Unseal" } else { "Recovery" };
        let lines = (1..).zip(&shares).map(|(at, share)| format!("  {kind} share {at}: {share}\n"));
        print(&format!(
            "\n{}\n{}\n\n{}\n\
             The shares are shown only now. Give each to a different person, and keep none on\n\
             this machine. Tell them that {threshold} shares and a backup reveal every secret.\n\
             If no administrator can log in, {threshold} of them let one back in:\n  \
             {}\n",
            self.files(),
            self.seal_advice(),
            String::from_iter(lines),
            self.layout.command("recover-admin NAME"),
        ))?;
        if terminal.is_interactive && stdout().is_terminal() {
            read_line("\nPress Enter once you have saved the shares. ")?;
        }
        Ok(print(&format!(
            "\n{}\n\n\
             Then choose the password of {name}, with this command or by opening the link in a\n\
             browser. The link works once, until {expire_time}.\n  \
             conclave login {}\n\n{}\n  {}\nFor a new line, run:\n  {}\n\n{DOCTOR}\n",
            self.start(),
            quoted(link),
            join_advice(self.config),
            join_code.command(self.layout),
            self.layout.command("add-node"),
        ))?)
    }

    /// `members` has the cluster's present names, which include this node's if it is a replacement.
    pub(crate) fn joining(
        &self,
        settings: Option<&Adoption>,
        members: &[String],
    ) -> anyhow::Result<()> {
        if self.format == Format::Json {
            return self.print_json(json!({"changed": true, "settings": settings}));
        }
        let own_name = self.config.storage.node_name.as_str();
        let advice = match members.iter().filter(|name| *name != own_name).count() {
            1 => "A cluster of two nodes stops if either fails, so run at least three.\n",
            _ => "",
        };
        Ok(print(&format!(
            "\n{}\n{}\n\n{}\n\n\
             The node then joins; check that with `conclave operator members`. The other nodes\n\
             must be able to connect to {}.\n{advice}",
            self.files(),
            self.seal_advice(),
            self.start(),
            self.config.cluster_addr,
        ))?)
    }

    pub(crate) fn unchanged(&self) -> anyhow::Result<()> {
        eprintln!("This server is already set up. Nothing was changed, and nobody was invited.");
        if self.format == Format::Json {
            return self.print_json(json!({"changed": false}));
        }
        Ok(print(&format!(
            "{}\n\nFor a new invitation, have the shares that setup printed last, and run:\n  {}\n",
            self.start(),
            self.layout.command("recover-admin NAME"),
        ))?)
    }

    fn print_json(&self, mut document: Value) -> anyhow::Result<()> {
        document["address"] = self.config.api_addr.to_string().into();
        document["directory"] = self.layout.directory.to_string_lossy().into();
        document["start"] = self.layout.start_command().into();
        Ok(print(&format!("{document:#}\n"))?)
    }

    fn files(&self) -> String {
        let Self { layout, config, .. } = self;
        let mut rows = vec![
            ("Configuration", layout.directory.join(MAIN_FILE)),
            ("Data", config.storage.path.clone()),
        ];
        if config.auto_tls.is_some() {
            rows.push(("CA certificate", api_ca_file(&config.storage.path)));
        }
        rows.extend(config.backups.iter().filter_map(|schedule| match &schedule.destination {
            Destination::Directory(path) => Some(("Backups", path.clone())),
            _ => None,
        }));
        rows.dedup();
        let rows = rows.iter().map(|(title, path)| format!("{title:<16}{}\n", path.display()));
        String::from_iter(rows)
            + "Keep copies of the backups on another machine. The same goes for the audit log, if\n\
            you need more than its last gigabyte.\n"
    }

    fn seal_advice(&self) -> String {
        match &self.config.seal {
            Seal::StaticFile(file) => format!(
                "The server unseals itself with {}.\n\
                 Anyone who has both this key and the data or a backup can read every secret.\n\
                 Keep a copy of it apart from the backups, for restoring them. If it is lost, the\n\
                 recovery shares can replace it, so protect them like the key.",
                file.display()
            ),
            _ if self.needs_shares() => {
                "The server stores no key, so a stolen disk reveals nothing. It needs shares after\n\
                 every start. If too many are lost, so are the data and the backups."
                    .into()
            }
            seal => format!(
                "The server unseals itself with its {} seal. It needs that key at every\n\
                 start, and to restore a backup. If it is lost, the recovery shares can replace it,\n\
                 so protect them like the key.",
                seal.name()
            ),
        }
    }

    fn start(&self) -> String {
        let Self { layout, config, .. } = self;
        let how = match (layout.is_service(), layout.is_container) {
            (true, _) => ", now and at every boot",
            (_, true) => " in a container with the same volume and a restart policy",
            _ => " (use a service manager to start it at every boot)",
        };
        let start = format!("Start the server{how}:\n  {}", layout.start_command());
        if !self.needs_shares() {
            return start;
        }
        let sudo = if layout.is_service() { "sudo " } else { "" };
        let address = quoted(&config.api_addr.to_string());
        let ca = quoted(&api_ca_file(&config.storage.path).to_string_lossy());
        let ca = if config.auto_tls.is_some() { format!(" -ca-cert={ca}") } else { String::new() };
        format!(
            "{start}\nAfter every start, run this once for each share that is needed:\n  \
             {sudo}conclave operator unseal -address={address}{ca}"
        )
    }

    fn needs_shares(&self) -> bool {
        self.config.seal.name() == "shamir"
    }
}

/// The text above a join command.
pub(crate) fn join_advice(config: &NodeConfig) -> String {
    let place = if config.cluster_addr.is_loopback() {
        "with another --dir. Other machines cannot join,\nbecause this node has a loopback address"
    } else {
        "on its machine while this server runs"
    };
    let address = config.api_addr.address();
    let has_domain = canonical_domain(address.host()).is_some_and(|name| name.contains('.'));
    let names = if config.auto_tls.is_some() && !has_domain && !address.is_loopback() {
        "\nUse its IP address: the cluster's CA signs only for names in domains that it knows."
    } else {
        ""
    };
    format!(
        "To add a node, run this line {place}.{names}\n\
         It works once, for an hour. Keep it secret: it hands over the seal."
    )
}

const DOCTOR: &str = "\
Before you store real secrets, log in and run this. It lists what is missing, such
as a backup on another machine, or the proof that your shares work:
  conclave doctor";
